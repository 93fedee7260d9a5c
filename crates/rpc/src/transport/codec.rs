//! Encodes requests and replies into frames.
//!
//! | frame | bytes (bincode, standard) |
//! |---|---|
//! | request | 0 u8, id u64, time to live in ms u32, the service's request enum |
//! | cancel | 1 u8, id u64 |
//! | request with [attachments](super::attachments) | 2 u8, the same as a request, their sizes |
//! | reply | id u64, `Result` of the service's response enum or the text of a `ServerError` |
//!
//! Frames contain no clock readings and no random values.
//!
//! Invariants:
//! - A reply reaches its caller only if it belongs to the method that was called. The generated
//!   client relies on this.
//! - A reply that is too large for a frame is replaced by an error reply, so the connection
//!   survives.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::marker::PhantomData;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tarpc::{ClientMessage, Response, ServerError};
use tokio_util::codec::{Decoder, Encoder};

use crate::call::{Pulse, TimedRequest};
use crate::limits::{BUFFER_BYTES, TTL_MAX};
use crate::payload::PinPolicy;
use crate::server::in_flight::RequestLoad;
use crate::splice::Splice;
use crate::transport::attachments::{ArrivingRequest, put_sizes, with_attachments};
use crate::transport::frame::{FrameError, Framing, SplicedBody};
use crate::wire::{self, WireError};
use crate::{ClientApiRequest, ClientApiResponse, PeerApiRequest, PeerApiResponse};

const REQUEST: u8 = 0;
const CANCEL: u8 = 1;
const REQUEST_WITH_ATTACHMENTS: u8 = 2;
/// After attachments, reads are this short, because whatever they take of the next attachment must be copied.
const SHORT_READ_BYTES: usize = 4 << 10;
/// Reads return to their usual size after this many frames without attachments, which is more than heartbeats explain.
const SHORT_READ_FRAMES: u8 = 16;
/// The first byte of an `Ok` in bincode.
const OK: u8 = 0;

/// The request or response type of a service.
pub(crate) trait Message: DeserializeOwned {
    /// Whether some connections of the service have the smaller limit of control frames. That limit needs a second
    /// copy of the type's decoder.
    const HAS_CONTROL_FRAMES: bool;
    /// Clients cannot send attachments, because their memory budget covers only frames.
    const CAN_HAVE_ATTACHMENTS: bool = false;

    /// Whether the request whose frame begins with these bytes can list names, which grow most when they are decoded.
    fn can_list_names(_begun: &[u8]) -> bool {
        false
    }
}

impl Message for ClientApiRequest {
    const HAS_CONTROL_FRAMES: bool = false;

    fn can_list_names(begun: &[u8]) -> bool {
        // The method follows the kind, the id and the timeout.
        let head = wire::decode_start::<(u8, u64, u32, u32)>(begun);
        head.is_ok_and(|((.., method), _)| super::methods::can_list_names(method as usize))
    }
}

impl Message for ClientApiResponse {
    const HAS_CONTROL_FRAMES: bool = false;
}

impl Message for PeerApiRequest {
    const HAS_CONTROL_FRAMES: bool = true;
    const CAN_HAVE_ATTACHMENTS: bool = true;
}

impl Message for PeerApiResponse {
    const HAS_CONTROL_FRAMES: bool = true;
}

/// Decodes a frame that holds an `M` inside the envelope `T`.
fn decode_message<M: Message, T: DeserializeOwned>(
    frame: &Bytes,
    limit_bytes: usize,
    pinning: PinPolicy,
) -> Result<T, WireError> {
    if M::HAS_CONTROL_FRAMES {
        wire::decode_frame(frame, limit_bytes, pinning)
    } else {
        wire::decode_large_frame(frame, limit_bytes, pinning)
    }
}

/// What a server reads.
#[derive(Debug)]
pub(crate) enum IncomingMessage<Req> {
    Request { admitted: RequestLoad, message: Req },
    Cancel { id: u64 },
}

/// Reads what clients send.
pub(crate) struct RequestReader<Req> {
    framing: Framing,
    limit_bytes: usize,
    arriving: Option<ArrivingRequest>,
    /// The frames that may still follow before reads have their usual size again.
    short_reads_left: u8,
    message: PhantomData<fn() -> Req>,
}

impl<Req> RequestReader<Req> {
    pub(crate) fn new(framing: Framing, limit_bytes: usize) -> Self {
        Self {
            framing,
            limit_bytes,
            arriving: None,
            short_reads_left: 0,
            message: PhantomData,
        }
    }
}

impl<Req: Message> Decoder for RequestReader<Req> {
    type Item = IncomingMessage<Req>;
    type Error = FrameError;

    fn decode(
        &mut self,
        arrived: &mut BytesMut,
    ) -> Result<Option<IncomingMessage<Req>>, FrameError> {
        if self.arriving.is_some() {
            return self.receive_attachments(arrived);
        }

        let Some(mut frame) = self.framing.take(arrived, self.limit_bytes)? else {
            return Ok(None);
        };
        let size_bytes = frame.len();
        let message = match frame.try_get_u8().map_err(|_| WireError::Empty)? {
            REQUEST => self.request(&frame, size_bytes)?,
            CANCEL => IncomingMessage::Cancel {
                id: wire::decode_frame(&frame, self.limit_bytes, PinPolicy::Free)?,
            },
            REQUEST_WITH_ATTACHMENTS if Req::CAN_HAVE_ATTACHMENTS => {
                self.arriving = Some(ArrivingRequest::new(frame, self.limit_bytes)?);
                return self.receive_attachments(arrived);
            }
            found => return Err(WireError::Version { found }.into()),
        };

        if self.short_reads_left == 1 {
            replace_buffer(arrived, BUFFER_BYTES);
        }
        self.short_reads_left = self.short_reads_left.saturating_sub(1);
        Ok(Some(message))
    }
}

impl<Req: Message> RequestReader<Req> {
    fn request(
        &self,
        frame: &Bytes,
        size_bytes: usize,
    ) -> Result<IncomingMessage<Req>, FrameError> {
        let (id, ttl_ms, message): (u64, u32, Req) =
            decode_message::<Req, _>(frame, self.limit_bytes, PinPolicy::Bounded)?;
        let admitted = RequestLoad {
            id,
            ttl: Duration::from_millis(u64::from(ttl_ms)).min(TTL_MAX),
            size_bytes,
        };
        Ok(IncomingMessage::Request { admitted, message })
    }

    /// Returns the arriving request once it is complete.
    fn receive_attachments(
        &mut self,
        arrived: &mut BytesMut,
    ) -> Result<Option<IncomingMessage<Req>>, FrameError> {
        let Some(mut request) = self.arriving.take_if(|it| it.receive(arrived)) else {
            return Ok(None);
        };
        replace_buffer(arrived, SHORT_READ_BYTES);
        self.short_reads_left = SHORT_READ_FRAMES;

        let decode = || self.request(&request.frame, request.size_bytes);
        let message = with_attachments(&mut request.attachments, decode)?;
        if !request.attachments.is_empty() {
            return Err(FrameError::Attachments);
        }
        Ok(Some(message))
    }
}

/// Changes how much the next read from the socket takes, unless bytes are waiting that this would have to copy again.
fn replace_buffer(arrived: &mut BytesMut, capacity_bytes: usize) {
    if arrived.len() <= SHORT_READ_BYTES {
        let begun = std::mem::replace(arrived, BytesMut::with_capacity(capacity_bytes));
        arrived.extend_from_slice(&begun);
    }
}

/// Writes what a server answers.
pub(crate) struct ReplyWriter {
    framing: Framing,
    limit_bytes: usize,
}

impl ReplyWriter {
    pub(crate) fn new(framing: Framing, limit_bytes: usize) -> Self {
        Self {
            framing,
            limit_bytes,
        }
    }
}

impl<Resp: Serialize> Encoder<&Response<Resp>> for ReplyWriter {
    type Error = FrameError;

    fn encode(&mut self, reply: &Response<Resp>, out: &mut BytesMut) -> Result<(), FrameError> {
        let id = reply.request_id;
        let written = self.framing.put(out, |out| {
            let message = reply.message.as_ref().map_err(|error| &error.detail);
            wire::append(&(id, message), out, self.limit_bytes)
        });
        let Err(error) = written else { return Ok(()) };
        let failed: Result<(), String> = Err(error.to_string());
        self.framing.put(out, |out| {
            wire::append(&(id, failed), out, self.limit_bytes)
        })?;
        Ok(())
    }
}

/// Encodes a client's requests and decodes the replies.
pub(crate) struct ClientCodec<Req, Resp> {
    framing: Framing,
    limit_bytes: usize,
    pulse: Pulse,
    /// Whether the server supports attachments.
    pub(crate) sends_attachments: bool,
    /// Maps the id of each request that awaits a reply to the method that was called. A method is identified by the
    /// first byte of the encoded request enum.
    awaited: BTreeMap<u64, u8>,
    messages: PhantomData<fn(Req) -> Resp>,
}

impl<Req, Resp> ClientCodec<Req, Resp> {
    pub(crate) fn new(framing: Framing, limit_bytes: usize, pulse: Pulse) -> Self {
        Self {
            framing,
            limit_bytes,
            pulse,
            sends_attachments: false,
            awaited: BTreeMap::new(),
            messages: PhantomData,
        }
    }

    pub(crate) fn end_connection(&self) {
        self.pulse.stop.cancel();
    }
}

impl<Req: Serialize, Resp> ClientCodec<Req, Resp> {
    /// Appends the frame of `message` to `out`, except for the parts that it adds to the empty `splices`. After an error,
    /// `out` is unchanged, and the caller must discard `splices`.
    pub(crate) fn encode(
        &mut self,
        message: ClientMessage<TimedRequest<Req>>,
        out: &mut BytesMut,
        splices: Option<&mut Vec<Splice>>,
    ) -> Result<(), FrameError> {
        let limit_bytes = self.limit_bytes;
        match message {
            ClientMessage::Request(request) => {
                self.encode_request(request.id, &request.message, out, splices)?;
            }
            ClientMessage::Cancel { request_id, .. } => {
                self.awaited.remove(&request_id);
                self.framing.put(out, |out| {
                    out.put_u8(CANCEL);
                    wire::append(&request_id, out, limit_bytes)
                })?;
            }
            // tarpc has no other messages today, and a server would not understand a new one.
            _ => {}
        }
        Ok(())
    }

    fn encode_request(
        &mut self,
        id: u64,
        request: &TimedRequest<Req>,
        out: &mut BytesMut,
        mut splices: Option<&mut Vec<Splice>>,
    ) -> Result<(), WireError> {
        let limit_bytes = self.limit_bytes;
        let ttl_ms = u32::try_from(request.ttl.as_millis()).unwrap_or(u32::MAX);
        let mut method = None;
        let mut attachments = VecDeque::new();

        self.framing.put_spliced(out, |out| {
            let start = out.len();
            out.put_u8(REQUEST);
            wire::append(&(id, ttl_ms), out, limit_bytes)?;
            let head_bytes = out.len() - start;

            let mut append_body = || {
                let splices = splices.as_deref_mut();
                wire::append_spliced(&request.request, out, limit_bytes - head_bytes, splices)
            };
            let body_bytes = if self.sends_attachments {
                with_attachments(&mut attachments, append_body)?
            } else {
                append_body()?
            };
            method = out.get(start + head_bytes).copied();

            let mut size_bytes = head_bytes + body_bytes;
            if !attachments.is_empty() {
                out[start] = REQUEST_WITH_ATTACHMENTS;
                size_bytes += put_sizes(&attachments, out);
            }
            if size_bytes + attachments.iter().map(Bytes::len).sum::<usize>() > limit_bytes {
                return Err(WireError::TooLarge { limit_bytes });
            }

            Ok(SplicedBody {
                size_bytes,
                splices: splices.as_deref().map_or(&[][..], Vec::as_slice),
            })
        })?;

        for bytes in attachments {
            let at = out.len();
            match &mut splices {
                Some(splices) => splices.push(Splice { at, bytes }),
                None => out.extend_from_slice(&bytes),
            }
        }
        self.awaited.extend(method.map(|method| (id, method)));
        Ok(())
    }
}

impl<Req, Resp: Message> Decoder for ClientCodec<Req, Resp> {
    type Item = Response<Resp>;
    type Error = FrameError;

    fn decode(&mut self, arrived: &mut BytesMut) -> Result<Option<Response<Resp>>, FrameError> {
        if !arrived.is_empty() {
            self.pulse.received.fetch_add(1, Ordering::Relaxed);
        }
        while let Some(frame) = self.framing.take(arrived, self.limit_bytes)? {
            let (request_id, head_bytes) = wire::decode_start::<u64>(&frame)?;
            // A reply to a cancelled request may still come.
            let Some(method) = self.awaited.remove(&request_id) else {
                continue;
            };
            let body = frame.slice(head_bytes..);
            if matches!(body[..], [OK, answered, ..] if answered != method) {
                return Err(FrameError::WrongReply { id: request_id });
            }
            let message = reply_body(&body, self.limit_bytes)?;
            return Ok(Some(Response {
                request_id,
                message,
            }));
        }
        Ok(None)
    }
}

fn reply_body<Resp: Message>(
    body: &Bytes,
    limit_bytes: usize,
) -> Result<Result<Resp, ServerError>, WireError> {
    let message: Result<Resp, String> =
        decode_message::<Resp, _>(body, limit_bytes, PinPolicy::Free)?;
    Ok(message.map_err(|detail| ServerError::new(io::ErrorKind::Other, detail)))
}

#[cfg(test)]
mod tests;
