//! The server side of one connection after the handshake.
//!
//! One task reads requests, starts handlers and writes replies.
//!
//! Invariants:
//! - Reading stops while a limit is reached or the peer does not read its replies. Memory is
//!   therefore bounded, and TCP slows down a peer that sends too fast.
//! - Writing never waits for reading.
//! - A peer that reads no replies is disconnected only when other connections need that memory.

use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use floe_env::Stream;
use futures::{Sink, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tarpc::{Response, ServerError};
use tokio::io::{ReadHalf, WriteHalf};
use tokio::sync::{Mutex, MutexGuard};
use tokio_util::codec::{FramedRead, FramedWrite};
use tokio_util::sync::CancellationToken;

use crate::limits::BUFFER_BYTES;
use crate::server::in_flight::{self, InFlight};
use crate::transport::codec::{IncomingMessage, ReplyWriter, RequestReader};
use crate::transport::frame::FrameError;
use crate::{Context, ServerLimits};

/// Lets a request handler pause reading from its connection, so that later requests stay in the socket. All clones
/// control the same connection.
#[derive(Clone, Default)]
pub struct ReadGate(Arc<Mutex<()>>);

impl ReadGate {
    /// Pauses reading from the connection until the returned guard is dropped. If a handler calls this before its
    /// first await, the next request cannot overtake the handler's request.
    pub async fn close(&self) -> MutexGuard<'_, ()> {
        // Yielding for fairness here would let the next request be read first.
        tokio::task::unconstrained(self.0.lock()).await
    }
}

/// One connection that is served.
pub(crate) struct Session<Req, Resp, H, W> {
    requests: FramedRead<ReadHalf<Stream>, RequestReader<Req>>,
    replies: FramedWrite<WriteHalf<Stream>, ReplyWriter>,
    /// The newest reply, kept until it has been written to the socket. A reply counts against the memory budget for
    /// replies until its payloads are dropped, so keeping the reply here also accounts for its encoded copy in the
    /// write buffer of `replies`. At most [`BUFFER_BYTES`] of older replies in that buffer go uncounted.
    unflushed: Option<Response<Resp>>,
    in_flight: InFlight<Resp>,
    handler: H,
    taking_limit: Duration,
    /// Returns a future that resolves when other connections are waiting for memory for their replies.
    memory_wanted: W,
    read_gate: ReadGate,
}

impl<Req, Resp, H, F, W, G> Session<Req, Resp, H, W>
where
    Req: DeserializeOwned,
    Resp: Serialize + Send + 'static,
    H: Fn(Context, Req) -> F,
    F: Future<Output = Result<Resp, ServerError>> + Send + 'static,
    W: Fn() -> G,
    G: Future<Output = ()>,
{
    pub(crate) fn new(
        stream: Stream,
        frame_bytes_max: usize,
        limits: ServerLimits,
        handler: H,
        memory_wanted: W,
    ) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        let reading = RequestReader::new(frame_bytes_max);
        let writing = ReplyWriter::new(frame_bytes_max);
        let mut replies = FramedWrite::new(writer, writing);
        replies.set_backpressure_boundary(BUFFER_BYTES);
        Self {
            requests: FramedRead::with_capacity(reader, reading, BUFFER_BYTES),
            replies,
            unflushed: None,
            in_flight: InFlight::new(limits),
            handler,
            taking_limit: limits.taking_limit,
            memory_wanted,
            read_gate: ReadGate::default(),
        }
    }

    pub(crate) fn with_read_gate(self, read_gate: ReadGate) -> Self {
        Self { read_gate, ..self }
    }

    /// Serves until the connection closes or breaks, or `stop` is cancelled. All handlers have
    /// ended when this returns.
    pub(crate) async fn run(mut self, stop: &CancellationToken) -> Result<(), FrameError> {
        let outcome = tokio::select! {
            biased;
            () = stop.cancelled() => Ok(()),
            outcome = self.serve() => outcome,
        };
        self.in_flight.end().await;
        outcome
    }

    async fn serve(&mut self) -> Result<(), FrameError> {
        loop {
            let may_write = self.replies.write_buffer().len() < BUFFER_BYTES;
            // This timer restarts with every reply that is added to the buffer.
            let not_taken = async {
                tokio::time::sleep(self.taking_limit).await;
                (self.memory_wanted)().await;
            };
            let next_request = async {
                drop(self.read_gate.close().await);
                self.requests.next().await
            };
            tokio::select! {
                biased;
                Some(reply) = self.in_flight.finished(), if may_write => {
                    if let Some(reply) = reply {
                        self.answer(reply)?;
                    }
                }
                flushed = poll_fn(|context| Sink::<&Response<Resp>>::poll_flush(Pin::new(&mut self.replies), context)), if self.unflushed.is_some() => {
                    flushed?;
                    self.unflushed = None;
                }
                incoming = next_request, if may_write && self.in_flight.has_capacity() => {
                    match incoming {
                        Some(incoming) => self.take(incoming?).await?,
                        None => return Ok(()),
                    }
                }
                () = not_taken, if self.unflushed.is_some() => return Err(FrameError::NotTaken),
            }
        }
    }

    async fn take(&mut self, incoming: IncomingMessage<Req>) -> Result<(), FrameError> {
        match incoming {
            IncomingMessage::Cancel { id } => self.in_flight.cancel(id),
            IncomingMessage::Request { admitted, message } => {
                let context = crate::call::context(admitted.ttl);
                let making = AssertUnwindSafe(|| (self.handler)(context, message));
                let reply = match catch_unwind(making) {
                    Ok(work) => self.in_flight.start(admitted, work).await?,
                    Err(_) => Some(in_flight::panicked(admitted.id)),
                };
                if let Some(reply) = reply {
                    self.answer(reply)?;
                }
            }
        }
        Ok(())
    }

    /// Encodes a reply into the write buffer. The caller has checked that the buffer has space.
    fn answer(&mut self, reply: Response<Resp>) -> Result<(), FrameError> {
        let reply = self.unflushed.insert(reply);
        Pin::new(&mut self.replies).start_send(&*reply)
    }
}
