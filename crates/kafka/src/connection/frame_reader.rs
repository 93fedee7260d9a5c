//! Reads request frames from the socket. A frame is a big-endian i32 size followed by that many
//! bytes.
//!
//! Invariants:
//! - An announced size alone reserves no memory. A frame acquires its share of the request budget
//!   only after its first bytes have arrived.
//! - The sender must then keep up a minimum transfer rate.
//! - The buffer of a large frame grows only as its bytes arrive.
//! - The large batches of a Produce request are read into buffers of their own, if it begins with one.

use std::pin::{Pin, pin};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use floe_env::timer_deadline;
use floe_kafka_codec::{BatchFinder, LARGE_BATCH_BYTES_MIN, Search, SeparateBatch};
use futures::FutureExt as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, BufReader};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::coop;
use tokio::time::{Instant, Sleep};

use crate::GatewayLimits;
use crate::connection::limits::within;
use crate::connection::request_budget::{RequestBudget, SMALL_BYTES_MAX, is_produce};

/// How many bytes of a request frame are read before memory for the frame is acquired from the shared request
/// budget. A small frame fits entirely within this size.
const TRUSTED_BYTES: usize = SMALL_BYTES_MAX;

/// The size of the read buffer. It lets one system call read a small request, and larger reads bypass it.
const BUFFER_BYTES: usize = 1 << 10;

/// While it searches for large batches, the reader takes this much more than it needs, which covers the next header.
const READ_AHEAD_BYTES: usize = 512;
// A large batch must never be read completely before it is found.
const _: () = assert!(TRUSTED_BYTES + READ_AHEAD_BYTES < LARGE_BATCH_BYTES_MIN);

/// Why reading from a connection has ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadEnd {
    /// The peer closed, between two frames.
    #[error("closed by the peer")]
    Closed,
    /// The connection failed, or the peer closed it in the middle of a frame.
    #[error("connection lost: {0}")]
    Lost(#[from] std::io::Error),
    /// The announced frame size is not positive or exceeds the limit.
    #[error("invalid frame size {size}; the valid range is 1 to {max} bytes")]
    FrameSize {
        /// The announced size.
        size: i32,
        /// The limit that currently applies to the connection.
        max: usize,
    },
    /// The connection was idle for too long.
    #[error("no request within {0:?}")]
    Idle(Duration),
    /// The client started to send a frame, but the rest of the frame did not arrive in time.
    #[error("a frame of {size} bytes did not arrive in time")]
    Stalled {
        /// The announced size.
        size: usize,
    },
}

/// The body of a request frame, and the permit that reserves the frame's memory in the request budget.
pub(crate) struct RequestFrame {
    pub(crate) bytes: Bytes,
    /// The large batches of a Produce request, which were cut out of `bytes`.
    pub(crate) batches: Vec<SeparateBatch>,
    pub(crate) budget: OwnedSemaphorePermit,
    /// How long a Produce request waited for the permit. It is zero for other requests.
    pub(crate) throttled: Duration,
}

/// The progress of one frame. The client must send each *share* of it within `stall_limit`.
struct Transfer {
    size_bytes: usize,
    missing_bytes: usize,
    share_left_bytes: usize,
    share_due_at: Option<Instant>,
}

impl Transfer {
    fn new(size_bytes: usize) -> Self {
        Self {
            size_bytes,
            missing_bytes: size_bytes,
            share_left_bytes: 0,
            share_due_at: None,
        }
    }

    /// The time for the rest of the current share. Begins the next share if there is no rest.
    fn time_left(&mut self, limits: &GatewayLimits) -> Duration {
        let now = timer_deadline(Duration::ZERO);
        if let Some(due_at) = self.share_due_at
            && self.share_left_bytes > 0
        {
            return due_at.saturating_duration_since(now);
        }

        let share_bytes = limits.bytes_per_second_min as f64 * limits.stall_limit.as_secs_f64();
        // Rounded down, but never nothing.
        self.share_left_bytes = (share_bytes as usize).max(1);
        self.share_due_at = Some(now + limits.stall_limit);
        limits.stall_limit
    }
}

/// Reads the requests of one connection.
pub(crate) struct FrameReader<R> {
    stream: BufReader<R>,
    /// Expires at or before the deadline for the next frame. It is not reset for every frame, which would cost more
    /// than checking the deadline when it expires.
    idle: Pin<Box<Sleep>>,
    budget: RequestBudget,
    /// A memory budget for this connection alone. Until the client has authenticated, it is used instead of the
    /// budget that all connections share.
    own_budget: Option<RequestBudget>,
    limits: GatewayLimits,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(crate) fn new(stream: R, budget: RequestBudget, limits: GatewayLimits) -> Self {
        Self {
            stream: BufReader::with_capacity(BUFFER_BYTES, stream),
            idle: Box::pin(tokio::time::sleep(limits.first_request_limit)),
            budget,
            own_budget: None,
            limits,
        }
    }

    /// Gives the connection a private memory budget while the client is unauthenticated. Without a private
    /// budget, such a client could exhaust the budget that all connections share by starting frames and never
    /// finishing them.
    pub(crate) fn use_own_budget(&mut self, is_unauthenticated: bool) {
        if is_unauthenticated != self.own_budget.is_some() {
            self.own_budget =
                is_unauthenticated.then(|| RequestBudget::for_unauthenticated(&self.limits));
        }
    }

    /// Waits for the next frame and reads its size. This is cancel safe only until the first byte
    /// arrives.
    pub(crate) async fn size(&mut self, wait: Duration, max: usize) -> Result<usize, ReadEnd> {
        let mut size = [0; 4];
        let deadline = timer_deadline(wait);
        if deadline < self.idle.deadline() {
            self.idle.as_mut().reset(deadline);
        }

        let mut read = loop {
            tokio::select! {
                biased;
                read = self.stream.read(&mut size) => break read?,
                () = &mut self.idle => match self.idle.deadline() < deadline {
                    true => self.idle.as_mut().reset(deadline),
                    false => return Err(ReadEnd::Idle(wait)),
                },
            }
        };
        if read == 0 {
            return Err(ReadEnd::Closed);
        }

        let rest = async {
            while read < size.len() {
                match self.stream.read(&mut size[read..]).await? {
                    0 => return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof)),
                    more => read += more,
                }
            }
            Ok(())
        };
        let stalled = |_| ReadEnd::Stalled { size: 4 };
        within(self.limits.stall_limit, rest)
            .await
            .map_err(stalled)??;

        let claimed = i32::from_be_bytes(size);
        match usize::try_from(claimed) {
            Ok(size) if size > 0 && size <= max => Ok(size),
            _ => Err(ReadEnd::FrameSize { size: claimed, max }),
        }
    }

    /// Reads the body of a frame whose `size` was just read. Waits for the memory budget after the
    /// first bytes have arrived.
    pub(crate) async fn body(&mut self, size: usize) -> Result<RequestFrame, ReadEnd> {
        let mut frame = BytesMut::with_capacity(size.min(TRUSTED_BYTES));
        let mut transfer = Transfer::new(size);
        self.fill(&mut frame, size.min(TRUSTED_BYTES), &mut transfer)
            .await?;

        let budget = self.own_budget.as_ref().unwrap_or(&self.budget);
        let (budget, throttled) = acquire_timed(budget, size, &frame).await;
        transfer.share_left_bytes = 0;

        // Small batches are cheaper to read together, and the frame of an unauthenticated client may be no request.
        let mut batches = Vec::new();
        if size > LARGE_BATCH_BYTES_MIN
            && self.own_budget.is_none()
            && matches!(BatchFinder::default().search(&frame), Search::Found { .. })
        {
            batches = Box::pin(self.read_batches(&mut frame, &mut transfer)).await?;
        }

        self.fill_reserved(&mut frame, transfer.missing_bytes, &mut transfer)
            .await?;
        Ok(RequestFrame {
            bytes: frame.freeze(),
            batches,
            budget,
            throttled,
        })
    }

    /// Reads the large batches of a Produce request into buffers of their own, and what lies between them into `frame`.
    async fn read_batches(
        &mut self,
        frame: &mut BytesMut,
        transfer: &mut Transfer,
    ) -> Result<Vec<SeparateBatch>, ReadEnd> {
        let mut finder = BatchFinder::default();
        let mut batches = Vec::new();
        loop {
            match finder.search(frame) {
                Search::Incomplete(needed_bytes) if needed_bytes <= transfer.missing_bytes => {
                    let count = (needed_bytes + READ_AHEAD_BYTES).min(transfer.missing_bytes);
                    self.fill_reserved(frame, count, transfer).await?;
                }
                Search::Found {
                    size_bytes,
                    missing_bytes,
                } if missing_bytes <= transfer.missing_bytes => {
                    let capacity_bytes = size_bytes.min(self.limits.first_frame_bytes_max);
                    let mut batch = BytesMut::with_capacity(capacity_bytes);
                    let position = finder.cut(frame, &mut batch);
                    self.fill(&mut batch, missing_bytes, transfer).await?;

                    let records = batch.freeze();
                    batches.push(SeparateBatch { position, records });
                }
                // The decoder reports a request that is longer than its frame.
                Search::Incomplete(_) | Search::Found { .. } | Search::End => return Ok(batches),
            }
        }
    }

    /// Like [`Self::fill`] for bytes that the memory budget covers. Growing the buffer by doubling would cost extra copies.
    async fn fill_reserved(
        &mut self,
        buffer: &mut BytesMut,
        count: usize,
        transfer: &mut Transfer,
    ) -> Result<(), ReadEnd> {
        let ordinary = self.limits.first_frame_bytes_max;
        buffer.reserve(count.min(ordinary.saturating_sub(buffer.len())));
        self.fill(buffer, count, transfer).await
    }

    /// Appends the next `count` bytes of the frame to `buffer`, and enforces the minimum transfer rate.
    async fn fill(
        &mut self,
        buffer: &mut BytesMut,
        count: usize,
        transfer: &mut Transfer,
    ) -> Result<(), ReadEnd> {
        let size = transfer.size_bytes;
        let end = buffer.len() + count;
        while buffer.len() < end {
            let time_left = transfer.time_left(&self.limits);
            let step_bytes = transfer.share_left_bytes.min(end - buffer.len());
            let upto = buffer.len() + step_bytes;
            let arrived = within(time_left, self.read_to(buffer, upto, end)).await;
            arrived.map_err(|_| ReadEnd::Stalled { size })??;

            transfer.share_left_bytes -= step_bytes;
            transfer.missing_bytes -= step_bytes;
        }
        Ok(())
    }

    async fn read_to(
        &mut self,
        frame: &mut BytesMut,
        upto: usize,
        size: usize,
    ) -> std::io::Result<()> {
        while frame.len() < upto {
            if frame.len() == frame.capacity() {
                // Double the capacity, but not beyond the final size.
                frame.reserve(frame.len().min(size - frame.len()));
            }
            let wanted = (frame.capacity().min(upto) - frame.len()) as u64;
            if (&mut self.stream).take(wanted).read_buf(frame).await? == 0 {
                return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof));
            }
        }
        Ok(())
    }
}

/// Acquires a frame's share of the budget, and measures the wait if the frame is a Produce request.
async fn acquire_timed(
    budget: &RequestBudget,
    size: usize,
    begun: &[u8],
) -> (OwnedSemaphorePermit, Duration) {
    // Tokio makes a busy task yield even if the permit is free. That must happen here, so that it is not measured.
    coop::consume_budget().await;
    let mut acquiring = pin!(coop::unconstrained(budget.acquire(size, begun)));
    if let Some(permit) = acquiring.as_mut().now_or_never() {
        return (permit, Duration::ZERO);
    }
    let since = timer_deadline(Duration::ZERO);
    let permit = acquiring.await;
    match is_produce(begun) {
        true => (permit, since.elapsed()),
        false => (permit, Duration::ZERO),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use floe_kafka_codec::messages::{ProducePartition, ProduceRequest, ProduceTopic};
    use floe_kafka_codec::{Message as _, Request as _, RequestHeader};
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    fn reader(bytes: &[u8], limits: GatewayLimits) -> FrameReader<std::io::Cursor<Vec<u8>>> {
        let budget = RequestBudget::new(&limits);
        FrameReader::new(std::io::Cursor::new(bytes.to_vec()), budget, limits)
    }

    #[tokio::test]
    async fn sizes_that_are_none_end_the_connection() {
        for claimed in [0, -1, i32::MIN, i32::MAX, 101] {
            let mut reader = reader(&i32::to_be_bytes(claimed), GatewayLimits::default());
            let end = reader.size(Duration::from_secs(1), 100).await.unwrap_err();
            assert!(matches!(end, ReadEnd::FrameSize { size, .. } if size == claimed));
        }
    }

    #[tokio::test]
    async fn a_frame_comes_whole_however_it_is_cut() {
        let body: Vec<u8> = (0..200_000u32).map(|i| i as u8).collect();
        let mut sent = 200_000i32.to_be_bytes().to_vec();
        sent.extend(&body);
        let (client, server) = tokio::io::duplex(1000);
        let limits = GatewayLimits::default();
        let mut reader = FrameReader::new(server, RequestBudget::new(&limits), limits);
        let mut client = client;
        let write = client.write_all(&sent);
        let read = async {
            let size = reader.size(Duration::from_secs(9), 1 << 20).await.unwrap();
            reader.body(size).await.unwrap()
        };
        let (written, frame) = tokio::join!(write, read);
        written.unwrap();
        assert_eq!(frame.bytes, body);
    }

    /// A request with two topics, each with batches of these sizes, and its frame without the size.
    fn produce(version: i16, sizes_bytes: &[usize]) -> (ProduceRequest, Bytes) {
        let partition = |(nth, &size_bytes): (usize, &usize)| ProducePartition {
            index: i32::try_from(nth).unwrap(),
            records: (size_bytes > 0).then(|| vec![nth as u8 + 1; size_bytes].into()),
        };
        let topic = |name: &str| ProduceTopic {
            name: name.to_owned(),
            partition_data: sizes_bytes.iter().enumerate().map(partition).collect(),
        };
        let request = ProduceRequest {
            transactional_id: Some("id".to_owned()),
            acks: -1,
            timeout_ms: 1000,
            topic_data: vec![topic("first"), topic("second")],
        };

        let frame = request.to_frame(version, 7, Some("client")).unwrap();
        (request, frame.to_bytes().slice(4..))
    }

    fn decoded(frame: &Bytes) -> Option<ProduceRequest> {
        let (header, body) = RequestHeader::decode(frame).ok()?;
        ProduceRequest::decode(&body, header.api_version).ok()
    }

    /// Reads `sent` as a frame, and returns its request and the number of its separate batches.
    async fn received(sent: &[u8]) -> (Option<ProduceRequest>, usize) {
        let mut reader = reader(&[sent, b"next"].concat(), GatewayLimits::default());
        let frame = reader.body(sent.len()).await.unwrap();
        assert_eq!(reader.body(4).await.unwrap().bytes, b"next"[..]);

        let count = frame.batches.len();
        let mut request = decoded(&frame.bytes);
        if let Some(request) = &mut request {
            request.restore_batches(frame.batches);
        }
        (request, count)
    }

    #[tokio::test]
    async fn each_large_batch_is_read_into_a_buffer_of_its_size() {
        const LARGE: usize = LARGE_BATCH_BYTES_MIN;
        for version in [3, 8, 9, 12] {
            let (request, sent) = produce(version, &[100, 128_000, 0, LARGE - 1, LARGE, 5]);
            assert!(received(&sent).await == (Some(request), 4), "{version}");

            let mut reader = reader(&sent, GatewayLimits::default());
            for batch in reader.body(sent.len()).await.unwrap().batches {
                let buffer = batch.records.try_into_mut().unwrap();
                assert_eq!(buffer.capacity(), buffer.len());
            }

            let (request, sent) = produce(version, &[15 << 10; 16]);
            assert!(received(&sent).await == (Some(request), 0), "{version}");
        }
    }

    #[tokio::test]
    async fn a_malformed_produce_request_decodes_as_if_it_were_read_in_one_piece() {
        for version in [8, 9] {
            let (_, intact) = produce(version, &[40_000, 3, 40_000]);
            let outside_batches = (0..intact.len()).filter(|at| {
                let near = &intact[at.saturating_sub(1)..intact.len().min(at + 2)];
                near != [1; 3] && near != [3; 3]
            });

            for at in outside_batches {
                let mut variants = vec![intact[..=at].to_vec()];
                for byte in [0, 1, 0x7f, 0xff] {
                    let mut altered = intact.to_vec();
                    altered[at] = byte;
                    variants.push(altered);
                }

                for sent in variants {
                    let (request, _) = received(&sent).await;
                    assert!(request == decoded(&sent.into()), "{version} {at}");
                }
            }
        }
    }

    #[tokio::test]
    async fn the_minimum_rate_covers_all_batches_of_a_request_together() {
        let limits = GatewayLimits {
            stall_limit: Duration::from_millis(200),
            bytes_per_second_min: 100 << 20,
            ..GatewayLimits::default()
        };
        let (_, sent) = produce(9, &[40_000; 20]);
        let (mut client, server) = tokio::io::duplex(sent.len());
        let mut reader = FrameReader::new(server, RequestBudget::new(&limits), limits);

        let trickle = async {
            for part in sent.chunks(40_000) {
                client.write_all(part).await.unwrap();
                tokio::time::sleep(limits.stall_limit / 4).await;
            }
        };
        tokio::select! {
            () = trickle => panic!("the frame was accepted"),
            read = reader.body(sent.len()) => assert!(matches!(read, Err(ReadEnd::Stalled { .. }))),
        }
    }

    #[tokio::test]
    async fn a_produce_request_reports_how_long_it_waited_for_memory() {
        const HELD: Duration = Duration::from_millis(20);
        let limits = GatewayLimits {
            in_progress_bytes_max: 100,
            ..GatewayLimits::default()
        };
        // The API key of Produce is 0.
        let mut reader = reader(&[0; 200], limits);
        let first = reader.body(100).await.unwrap();
        assert_eq!(first.throttled, Duration::ZERO);
        let release = async {
            tokio::time::sleep(HELD).await;
            drop(first);
        };
        let (second, ()) = tokio::join!(reader.body(100), release);
        assert!(second.unwrap().throttled >= HELD);
    }

    #[tokio::test]
    async fn a_busy_connection_with_free_memory_reports_no_wait() {
        // Tokio makes a task yield after 128 operations.
        const REQUESTS: usize = 1000;
        let mut reader = reader(&[0; 10 * REQUESTS], GatewayLimits::default());
        for _ in 0..REQUESTS {
            assert_eq!(reader.body(10).await.unwrap().throttled, Duration::ZERO);
        }
    }

    #[tokio::test]
    async fn a_large_claim_takes_no_memory_and_a_short_frame_is_lost() {
        let mut reader = reader(&[0; 10], GatewayLimits::default());
        let end = reader.body(100 << 20).await.err().unwrap();
        assert!(matches!(end, ReadEnd::Lost(_)));
    }
}
