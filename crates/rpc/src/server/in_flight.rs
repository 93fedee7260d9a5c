//! The requests that one server connection is processing.
//!
//! Invariants:
//! - Handlers start in arrival order. Each is polled once in the connection's task before the next
//!   request is read, and is spawned as a task only if it has not finished by then.
//! - A request counts towards the limits from its admission until its handler finishes or is
//!   dropped.

use std::collections::{BTreeMap, HashMap};
use std::future::{Future, poll_fn};
use std::io;
use std::panic::AssertUnwindSafe;
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use tarpc::{Response, ServerError};
use tokio::task::{self, AbortHandle, JoinSet};
use tokio::time::timeout;

use crate::ServerLimits;
use crate::transport::frame::FrameError;

/// Requests being worked on by one connection.
pub(crate) struct InFlight<Resp> {
    limits: ServerLimits,
    bytes: usize,
    running: BTreeMap<u64, RunningRequest>,
    /// Request ids by task. The map is never iterated, so its order does not affect determinism.
    by_task: HashMap<task::Id, u64>,
    handlers: JoinSet<Option<Result<Resp, ServerError>>>,
}

/// The properties of one request that count towards the connection's limits on requests in progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestLoad {
    pub(crate) id: u64,
    /// How long the caller waits, clamped.
    pub(crate) ttl: Duration,
    /// Bytes of the request's frame.
    pub(crate) size_bytes: usize,
}

struct RunningRequest {
    handler: AbortHandle,
    size_bytes: usize,
}

impl<Resp: Send + 'static> InFlight<Resp> {
    pub(crate) fn new(limits: ServerLimits) -> Self {
        Self {
            limits,
            bytes: 0,
            running: BTreeMap::new(),
            by_task: HashMap::new(),
            handlers: JoinSet::new(),
        }
    }

    /// Whether another request may be read.
    pub(crate) fn has_capacity(&self) -> bool {
        let below = self.running.len() < self.limits.requests_in_flight
            && self.bytes < self.limits.bytes_in_flight;
        below || self.running.is_empty()
    }

    /// Starts the handler of a request. Returns the reply if the handler completes immediately. Otherwise the
    /// method `finished` returns the reply later.
    pub(crate) async fn start<F>(
        &mut self,
        admitted: RequestLoad,
        handler: F,
    ) -> Result<Option<Response<Resp>>, FrameError>
    where
        F: Future<Output = Result<Resp, ServerError>> + Send + 'static,
    {
        let RequestLoad {
            id,
            ttl,
            size_bytes,
        } = admitted;
        if self.running.contains_key(&id) {
            return Err(FrameError::DuplicateRequest { id });
        }
        let mut work = Box::pin(bounded(ttl, handler));
        let first = poll_fn(|context| Poll::Ready(work.as_mut().poll(context))).await;
        if let Poll::Ready(message) = first {
            return Ok(message.map(|message| reply(id, message)));
        }
        let handler = self.handlers.spawn(work);
        self.by_task.insert(handler.id(), id);
        self.bytes += size_bytes;
        self.running.insert(
            id,
            RunningRequest {
                handler,
                size_bytes,
            },
        );
        Ok(None)
    }

    /// Drops the handler of a request whose caller no longer waits.
    pub(crate) fn cancel(&mut self, id: u64) {
        if let Some(running) = self.running.get(&id) {
            running.handler.abort();
        }
    }

    /// Waits for a handler to finish. Returns `None` immediately if none is running, and
    /// `Some(None)` if the request was cancelled or expired and needs no reply.
    pub(crate) async fn finished(&mut self) -> Option<Option<Response<Resp>>> {
        let ended = self.handlers.join_next_with_id().await?;
        let task = match &ended {
            Ok((task, _)) => *task,
            Err(error) => error.id(),
        };
        let Some(id) = self.by_task.remove(&task) else {
            return Some(None);
        };
        if let Some(running) = self.running.remove(&id) {
            self.bytes -= running.size_bytes;
        }
        // Panics are caught inside the task, so a join error means that it was cancelled.
        let message = ended.ok().and_then(|(_, message)| message);
        Some(message.map(|message| reply(id, message)))
    }

    /// Drops all handlers and waits until they are gone.
    pub(crate) async fn end(mut self) {
        self.handlers.shutdown().await;
    }
}

/// Runs a handler and turns a panic into an error. After `ttl` it drops the handler and returns `None`.
async fn bounded<Resp>(
    ttl: Duration,
    work: impl Future<Output = Result<Resp, ServerError>>,
) -> Option<Result<Resp, ServerError>> {
    let guarded = AssertUnwindSafe(work).catch_unwind();
    let ended = timeout(ttl, guarded).await.ok()?;
    Some(ended.unwrap_or_else(|_| Err(panic_error())))
}

fn reply<Resp>(request_id: u64, message: Result<Resp, ServerError>) -> Response<Resp> {
    Response {
        request_id,
        message,
    }
}

/// The reply to a request whose handler panicked before returning its future.
pub(crate) fn panicked<Resp>(request_id: u64) -> Response<Resp> {
    reply(request_id, Err(panic_error()))
}

fn panic_error() -> ServerError {
    ServerError::new(io::ErrorKind::Other, "handler panicked".to_owned())
}
