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
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use floe_env::Stream;
use futures::{FutureExt as _, Sink, StreamExt};
use serde::Serialize;
use tarpc::{Response, ServerError};
use tokio::io::{ReadHalf, WriteHalf};
use tokio::sync::{Mutex, MutexGuard, OwnedSemaphorePermit};
use tokio::time::Instant;
use tokio_util::codec::{FramedRead, FramedWrite};
use tokio_util::sync::CancellationToken;

use crate::limits::BUFFER_BYTES;
use crate::server::frame_budget::{Arrival, BudgetedReader, FrameBudget, SMALL_BYTES_MAX};
use crate::server::in_flight::{self, InFlight};
use crate::transport::codec::{IncomingMessage, Message, ReplyWriter};
use crate::transport::frame::{FrameError, Framing};
use crate::{Context, ServerLimits};

/// Lets a request handler pause reading from its connection, so that later requests stay in the socket. All clones
/// control the same connection.
#[derive(Clone, Default)]
pub struct ReadGate {
    open: Arc<Mutex<()>>,
    budget: Option<FrameBudget>,
}

impl ReadGate {
    /// Creates a gate that also pauses reading while the next request does not fit `budget`. Such a connection keeps
    /// only small buffers between requests.
    #[must_use]
    pub fn within(budget: FrameBudget) -> Self {
        Self {
            open: Arc::default(),
            budget: Some(budget),
        }
    }

    /// Pauses reading from the connection until the returned guard is dropped. If a handler calls this before its
    /// first await, the next request cannot overtake the handler's request.
    pub async fn close(&self) -> MutexGuard<'_, ()> {
        // Yielding for fairness here would let the next request be read first.
        tokio::task::unconstrained(self.open.lock()).await
    }
}

/// One connection that is served.
pub(crate) struct Session<Req, Resp, H, W> {
    requests: FramedRead<ReadHalf<Stream>, BudgetedReader<Req>>,
    replies: FramedWrite<WriteHalf<Stream>, ReplyWriter>,
    /// The newest reply, kept until it has been written to the socket. A reply counts against the memory budget for
    /// replies until its payloads are dropped, so keeping the reply here also accounts for its encoded copy in the
    /// write buffer of `replies`. At most [`BUFFER_BYTES`] of older replies in that buffer go uncounted.
    unflushed: Option<Response<Resp>>,
    /// Whether the write buffer has grown since it was last empty.
    has_large_buffer: bool,
    in_flight: InFlight<Resp>,
    handler: H,
    taking_limit: Duration,
    /// Returns a future that resolves when other connections are waiting for memory for their replies.
    memory_wanted: W,
    read_gate: ReadGate,
}

impl<Req, Resp, H, F, W, G> Session<Req, Resp, H, W>
where
    Req: Message,
    Resp: Serialize + Send + 'static,
    H: Fn(Context, Req) -> F,
    F: Future<Output = Result<Resp, ServerError>> + Send + 'static,
    W: Fn() -> G,
    G: Future<Output = ()>,
{
    pub(crate) fn new(
        stream: Stream,
        framing: Framing,
        frame_bytes_max: usize,
        limits: ServerLimits,
        handler: H,
        memory_wanted: W,
    ) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        let reading = BudgetedReader::new(framing, frame_bytes_max);
        let writing = ReplyWriter::new(framing, frame_bytes_max);
        let mut replies = FramedWrite::new(writer, writing);
        replies.set_backpressure_boundary(BUFFER_BYTES);
        Self {
            requests: FramedRead::with_capacity(reader, reading, BUFFER_BYTES),
            replies,
            unflushed: None,
            has_large_buffer: false,
            in_flight: InFlight::new(limits),
            handler,
            taking_limit: limits.taking_limit,
            memory_wanted,
            read_gate: ReadGate::default(),
        }
    }

    pub(crate) fn with_read_gate(mut self, read_gate: ReadGate) -> Self {
        if let Some(budget) = &read_gate.budget {
            self.requests.decoder_mut().budget = Some(budget.clone());
            *self.requests.read_buffer_mut() = BytesMut::with_capacity(SMALL_BYTES_MAX);
        }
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
            let frame_deadline = self.requests.decoder().deadline();
            let next_request = async {
                drop(self.read_gate.close().await);
                let arrival = self.requests.next().await;
                if let Some(Ok(Arrival::LargeFrame { size_bytes })) = arrival {
                    self.requests.decoder_mut().reserve(size_bytes).await;
                }
                arrival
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
                    if std::mem::take(&mut self.has_large_buffer) && self.read_gate.budget.is_some() {
                        *self.replies.write_buffer_mut() = BytesMut::new();
                    }
                }
                incoming = next_request, if may_write && self.in_flight.has_capacity() => {
                    match incoming.transpose()? {
                        Some(Arrival::Message(message, memory)) => self.take(message, memory).await?,
                        Some(Arrival::LargeFrame { .. }) => {}
                        None => return Ok(()),
                    }
                }
                () = not_taken, if self.unflushed.is_some() => return Err(FrameError::NotTaken),
                () = expiry(frame_deadline) => return Err(io::Error::from(io::ErrorKind::TimedOut).into()),
            }
        }
    }

    /// Starts a request. Its reservation, `memory`, is released when its handler ends.
    async fn take(
        &mut self,
        incoming: IncomingMessage<Req>,
        memory: Option<OwnedSemaphorePermit>,
    ) -> Result<(), FrameError> {
        match incoming {
            IncomingMessage::Cancel { id } => self.in_flight.cancel(id),
            IncomingMessage::Request { admitted, message } => {
                let context = crate::call::context(admitted.ttl);
                let making = AssertUnwindSafe(|| (self.handler)(context, message));
                let reply = match catch_unwind(making) {
                    Ok(work) => {
                        let work = work.inspect(move |_| drop(memory));
                        self.in_flight.start(admitted, work).await?
                    }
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
        Pin::new(&mut self.replies).start_send(&*reply)?;
        self.has_large_buffer |= self.replies.write_buffer().len() > SMALL_BYTES_MAX;
        Ok(())
    }
}

/// Resolves at `deadline`, or never if there is none.
async fn expiry(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
