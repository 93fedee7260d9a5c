//! The stream of a connection's client side, as a sink of requests and a source of replies.
//!
//! Large batch bodies are written to the socket from the memory that they already occupy, so a leader does not copy its
//! records once per follower.
//!
//! Invariants:
//! - A request is queued completely or not at all.
//! - No request is accepted while [`BUFFER_BYTES`] or more are unsent.
//! - A failed read or write ends the connection without an error, for which tarpc would log a warning per call.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes, BytesMut};
use floe_env::Stream;
use futures::{Sink, StreamExt as _};
use serde::Serialize;
use tarpc::{ClientMessage, Response};
use tokio::io::AsyncWrite as _;
use tokio_util::codec::FramedRead;

use crate::call::TimedRequest;
use crate::limits::BUFFER_BYTES;
use crate::splice::Splice;
use crate::transport::codec::{ClientCodec, Message};
use crate::transport::frame::FrameError;

/// The maximum number of slices in one write.
const SLICES_MAX: usize = 256;

/// The transport that tarpc's dispatcher uses.
pub(crate) struct ClientStream<Req, Resp> {
    framed: FramedRead<Stream, ClientCodec<Req, Resp>>,
    unsent: Unsent,
}

/// The bytes that wait for the socket: first `parts`, and then `buffer`.
struct Unsent {
    parts: VecDeque<Bytes>,
    buffer: BytesMut,
}

impl Unsent {
    fn size_bytes(&self) -> usize {
        self.parts.iter().map(Bytes::len).sum::<usize>() + self.buffer.len()
    }

    /// Inserts the splices of the frame that has just been encoded into `buffer`.
    fn insert(&mut self, splices: Vec<Splice>) {
        let mut start = 0;
        for Splice { at, bytes } in splices {
            let before = self.buffer.split_to(at - start).freeze();
            self.parts.extend([before, bytes]);
            start = at;
        }
    }

    fn advance(&mut self, mut count: usize) {
        while let Some(part) = self.parts.front_mut() {
            if count < part.len() {
                return part.advance(count);
            }
            count -= part.len();
            self.parts.pop_front();
        }
        self.buffer.advance(count);
    }

    fn poll_write_all(
        &mut self,
        stream: &mut Stream,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.parts.is_empty() || !self.buffer.is_empty() {
            let stream = Pin::new(&mut *stream);
            let written = if self.parts.is_empty() {
                stream.poll_write(context, &self.buffer)
            } else {
                let parts = self.parts.iter().map(|part| IoSlice::new(part));
                let slices = parts.chain([IoSlice::new(&self.buffer)]);
                let slices: Vec<_> = slices.take(SLICES_MAX).collect();
                stream.poll_write_vectored(context, &slices)
            };
            match ready!(written)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => self.advance(count),
            }
        }
        Pin::new(stream).poll_flush(context)
    }
}

impl<Req, Resp: Message> ClientStream<Req, Resp> {
    pub(crate) fn new(stream: Stream, codec: ClientCodec<Req, Resp>) -> Self {
        Self {
            framed: FramedRead::with_capacity(stream, codec, BUFFER_BYTES),
            unsent: Unsent {
                parts: VecDeque::new(),
                buffer: BytesMut::with_capacity(BUFFER_BYTES),
            },
        }
    }
}

impl<Req, Resp: Message> futures::Stream for ClientStream<Req, Resp> {
    type Item = Result<Response<Resp>, FrameError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match ready!(self.get_mut().framed.poll_next_unpin(context)) {
            Some(Err(FrameError::Corrupt)) => {
                tracing::warn!("refused a corrupt reply from a peer; reconnecting");
            }
            Some(Err(error)) => tracing::debug!(%error, "connection broke"),
            reply => return Poll::Ready(reply),
        }
        Poll::Ready(None)
    }
}

impl<Req: Serialize, Resp> Sink<ClientMessage<TimedRequest<Req>>> for ClientStream<Req, Resp> {
    type Error = FrameError;

    fn poll_ready(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<(), FrameError>> {
        match self.unsent.size_bytes() < BUFFER_BYTES {
            true => Poll::Ready(Ok(())),
            false => self.poll_flush(context),
        }
    }

    fn start_send(
        self: Pin<&mut Self>,
        message: ClientMessage<TimedRequest<Req>>,
    ) -> Result<(), FrameError> {
        let Self { framed, unsent } = self.get_mut();
        let mut splices = Vec::new();
        // A stream without vectored writes would need one write for each part.
        let wanted = framed.get_ref().is_write_vectored().then_some(&mut splices);
        framed
            .decoder_mut()
            .encode(message, &mut unsent.buffer, wanted)?;
        unsent.insert(splices);
        Ok(())
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<(), FrameError>> {
        let Self { framed, unsent } = self.get_mut();
        let Err(error) = ready!(unsent.poll_write_all(framed.get_mut(), context)) else {
            return Poll::Ready(Ok(()));
        };

        tracing::debug!(%error, "connection broke");
        // This wakes the connection's driver, which drops the dispatcher.
        framed.decoder().end_connection();
        Poll::Pending
    }

    fn poll_close(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), FrameError>> {
        ready!(self.as_mut().poll_flush(context))?;
        let stream = Pin::new(self.get_mut().framed.get_mut());
        stream.poll_shutdown(context).map_err(FrameError::from)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use floe_record::{EntryBody, StampedBatch};
    use futures::{FutureExt as _, SinkExt as _};
    use tokio::io::{AsyncReadExt as _, DuplexStream};
    use tokio_util::codec::Decoder as _;

    use super::*;
    use crate::call::Pulse;
    use crate::transport::codec::{IncomingMessage, RequestReader};
    use crate::transport::frame::Framing;
    use crate::{PeerApiRequest, PeerApiResponse, samples};

    const LIMIT: usize = 1 << 20;

    fn codec() -> ClientCodec<PeerApiRequest, PeerApiResponse> {
        ClientCodec::new(Framing::Plain, LIMIT, Pulse::default())
    }

    /// A connection that holds at most `capacity` unread bytes.
    fn connection(
        capacity: usize,
    ) -> (ClientStream<PeerApiRequest, PeerApiResponse>, DuplexStream) {
        let (near, far) = tokio::io::duplex(capacity);
        (ClientStream::new(Box::new(near), codec()), far)
    }

    fn append(batches: Vec<StampedBatch>) -> ClientMessage<TimedRequest<PeerApiRequest>> {
        let entries = vec![samples::entry(4, EntryBody::Data(batches))];
        let requests = vec![samples::append(entries)];
        ClientMessage::Request(tarpc::Request {
            context: tarpc::context::current(),
            id: 1,
            message: TimedRequest {
                ttl: Duration::from_secs(1),
                request: PeerApiRequest::Append { requests },
            },
        })
    }

    #[tokio::test]
    async fn partial_writes_and_refused_requests_leave_the_ordinary_encoding() {
        let requests: [&[usize]; 6] = [
            &[10],
            &[5000, 10, 9000, 10],
            &[5000, 600_000, 600_000],
            &[7000],
            &[4200; 140],
            &[10],
        ];
        for capacity in [97, 5000, 2 * LIMIT] {
            let (mut stream, mut far) = connection(capacity);
            let (mut expected, mut received) = (BytesMut::new(), Vec::new());
            let sending = async {
                for sizes in requests {
                    let batches: Vec<_> = sizes.iter().copied().map(samples::batch).collect();
                    let fits = sizes.iter().sum::<usize>() < LIMIT;
                    let copied = codec().encode(append(batches.clone()), &mut expected, None);
                    assert_eq!(copied.is_ok(), fits);
                    assert_eq!(stream.feed(append(batches)).await.is_ok(), fits);
                }
                stream.close().await.unwrap();
            };
            let ((), read) = tokio::join!(sending, far.read_to_end(&mut received));
            assert_eq!(read.unwrap(), expected.len());
            assert!(received == expected, "capacity {capacity}");
        }
    }

    /// Whether the batches of the append in this frame match their CRCs.
    fn has_intact_batches(frame: &[u8]) -> Result<bool, FrameError> {
        let mut reader = RequestReader::new(Framing::Checksummed, LIMIT);
        match reader.decode(&mut BytesMut::from(frame))? {
            Some(IncomingMessage::Request {
                message: PeerApiRequest::Append { requests },
                ..
            }) => Ok(requests[0].has_intact_batches()),
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn every_bit_of_an_append_is_covered_and_those_of_large_batches_only_once() {
        let (near, mut far) = tokio::io::duplex(LIMIT);
        let codec =
            ClientCodec::<_, PeerApiResponse>::new(Framing::Checksummed, LIMIT, Pulse::default());
        let mut stream = ClientStream::new(Box::new(near), codec);
        let batches = [4100, 10, 4200].map(samples::batch);
        stream.feed(append(batches.to_vec())).await.unwrap();
        stream.close().await.unwrap();

        let mut frame = Vec::new();
        far.read_to_end(&mut frame).await.unwrap();
        assert!(has_intact_batches(&frame).unwrap());

        let mut exempt_bits = 0;
        for bit in 0..8 * frame.len() {
            let mut altered = frame.clone();
            altered[bit / 8] ^= 1 << (bit % 8);

            match has_intact_batches(&altered) {
                Err(FrameError::Corrupt) => {}
                Err(FrameError::Wire(_)) | Ok(false) => exempt_bits += 1,
                outcome => panic!("bit {bit}: {outcome:?}"),
            }
        }
        assert_eq!(
            exempt_bits,
            8 * (batches[0].body().len() + batches[2].body().len())
        );
    }

    /// The bytes of appends with batches of these sizes, for a follower that supports attachments.
    async fn sent_with_attachments(framing: Framing, requests: &[&[usize]]) -> Vec<u8> {
        let (near, mut far) = tokio::io::duplex(4 * LIMIT);
        let mut codec = ClientCodec::<_, PeerApiResponse>::new(framing, LIMIT, Pulse::default());
        codec.sends_attachments = true;
        let mut stream = ClientStream::new(Box::new(near), codec);
        for sizes in requests {
            let batches = sizes.iter().copied().map(samples::batch).collect();
            let fits = sizes.iter().sum::<usize>() < LIMIT;
            assert_eq!(stream.feed(append(batches)).await.is_ok(), fits);
        }
        stream.close().await.unwrap();

        let mut sent = Vec::new();
        far.read_to_end(&mut sent).await.unwrap();
        sent
    }

    /// Decodes `sent` in reads of up to `read_bytes`. Returns the batches of each append, and the number of those whose last
    /// byte still lies where a read has put it.
    fn received(
        framing: Framing,
        mut sent: &[u8],
        read_bytes: usize,
    ) -> Result<(Vec<Vec<StampedBatch>>, usize), FrameError> {
        let mut reader = RequestReader::new(framing, LIMIT);
        let mut arrived = BytesMut::with_capacity(BUFFER_BYTES);
        let mut appends = Vec::new();
        let mut read_ends = Vec::new();
        while !sent.is_empty() {
            arrived.reserve(1);
            let room_bytes = arrived.capacity() - arrived.len();
            let (read, rest) = sent.split_at(sent.len().min(read_bytes).min(room_bytes));
            arrived.extend_from_slice(read);
            read_ends.push(arrived.as_ptr_range().end);
            sent = rest;

            while let Some(IncomingMessage::Request { message, .. }) =
                reader.decode(&mut arrived)?
            {
                let PeerApiRequest::Append { requests } = message else {
                    panic!("{message:?}");
                };
                appends.push(requests[0].entries[0].0.batches().to_vec());
            }
        }

        let is_in_place = |it: &&StampedBatch| read_ends.contains(&it.body().as_ptr_range().end);
        let in_place = appends.iter().flatten().filter(is_in_place).count();
        Ok((appends, in_place))
    }

    #[tokio::test]
    async fn a_follower_keeps_each_large_batch_in_the_buffer_that_it_was_read_into() {
        let requests: [&[usize]; 5] = [
            &[128_000; 7],
            &[10],
            &[600_000, 600_000],
            &[5000, 40_000, 10, 70_000, 9000],
            &[10],
        ];
        let fitting = requests.iter().filter(|sizes| sizes[0] != 600_000);
        let entry = |sizes: &&[usize]| {
            let batches = sizes.iter().copied().map(samples::batch).collect();
            samples::entry(4, EntryBody::Data(batches)).0
        };
        let expected: Vec<_> = fitting.map(|it| entry(it).batches().to_vec()).collect();

        for framing in [Framing::Plain, Framing::Checksummed] {
            let sent = sent_with_attachments(framing, &requests).await;
            for read_bytes in [97, 5000, LIMIT] {
                let (appends, in_place) = received(framing, &sent, read_bytes).unwrap();
                assert_eq!(appends, expected);
                assert!(in_place >= 8, "{in_place} with reads of {read_bytes}");

                let mut batches = appends.iter().flatten();
                assert!(batches.all(|batch| batch.held_bytes() == batch.body().len()));
            }
        }
    }

    #[tokio::test]
    async fn a_wrong_list_of_attachments_is_refused() {
        let intact = sent_with_attachments(Framing::Plain, &[&[40_000], &[40_000]]).await;
        let frame_end = 4 + (&intact[..]).get_u32() as usize;
        let (size_at, count_at) = (frame_end - 8, frame_end - 4);

        for (at, value) in [
            (size_at, 0),
            (size_at, 40_000),
            (size_at, u32::MAX),
            (count_at, 0),
            (count_at, 30),
            (count_at, u32::MAX),
        ] {
            let mut altered = intact.clone();
            altered[at..at + 4].copy_from_slice(&value.to_be_bytes());
            assert!(received(Framing::Plain, &altered, LIMIT).is_err());
        }
    }

    #[tokio::test]
    async fn a_large_body_is_not_copied_but_delays_the_next_request() {
        let (mut stream, _far) = connection(16);
        let batch = samples::batch(2 * BUFFER_BYTES);
        stream.feed(append(vec![batch.clone()])).await.unwrap();
        assert_eq!(stream.unsent.parts[1].as_ptr(), batch.body().as_ptr());
        assert!(stream.feed(append(vec![batch])).now_or_never().is_none());
    }
}
