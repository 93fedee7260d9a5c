//! Timeouts and errors of a single RPC call.
//!
//! Invariants:
//! - No call outlives its timeout.
//! - If a call times out and no bytes arrived in the meantime, the connection is considered dead
//!   and is closed. It stays open if other replies arrived.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tarpc::client::stub::Stub;
use tarpc::client::{self, RpcError};
use tarpc::{RequestName, ServerError, context};
use tokio_util::sync::CancellationToken;

use crate::UnsupportedMethod;
use crate::limits::TTL_MAX;

/// Why a call received no response.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// No answer in time; the outcome is unknown.
    #[error("timed out waiting for a response")]
    Timeout,
    /// The connection is gone; the outcome is unknown.
    #[error("connection lost")]
    Closed,
    /// The request is larger than a frame; it was not sent.
    #[error("request too large")]
    TooLarge,
    /// The node lacks the method; the request was not sent.
    #[error("the node does not have this method")]
    Unsupported,
    /// The handler on the server failed, or its response exceeds the frame size limit.
    #[error("server failed: {0}")]
    Server(ServerError),
}

impl From<RpcError> for CallError {
    fn from(error: RpcError) -> Self {
        match error {
            RpcError::DeadlineExceeded => Self::Timeout,
            RpcError::Shutdown | RpcError::Channel(_) => Self::Closed,
            RpcError::Send(_) if UnsupportedMethod::is_cause_of(&error) => Self::Unsupported,
            RpcError::Send(_) => Self::TooLarge,
            RpcError::Server(error) => Self::Server(error),
        }
    }
}

/// A request, together with the time (`ttl`) for which the caller waits for the reply.
#[derive(Debug)]
pub struct TimedRequest<Req> {
    pub(crate) ttl: Duration,
    pub(crate) request: Req,
}

impl<Req: RequestName> RequestName for TimedRequest<Req> {
    fn name(&self) -> &str {
        self.request.name()
    }
}

/// Makes the calls of one service on one connection, each with the same timeout.
#[derive(Debug)]
pub struct CallStub<Req, Resp> {
    channel: client::Channel<TimedRequest<Req>, Resp>,
    timeout: Duration,
    pulse: Pulse,
}

/// Tracks whether a connection receives data, and allows closing it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pulse {
    /// Grows whenever bytes arrive.
    pub(crate) received: Arc<AtomicU64>,
    /// Cancelled to end the connection.
    pub(crate) stop: CancellationToken,
    /// Cancelled when the connection has ended.
    pub(crate) closed: CancellationToken,
}

/// Added to the deadline that is passed to tarpc, which checks deadlines against the real clock. The margin ensures
/// that Floe's own timeout, which may use simulated time, expires before tarpc's deadline.
const DEADLINE_SLACK: Duration = Duration::from_secs(5);
/// The timeout that `context::current` sets outside a handler.
const CONTEXT_DEFAULT: Duration = Duration::from_secs(10);

/// A context that expires `ttl` from now; `ttl` is a few minutes at most.
pub(crate) fn context(ttl: Duration) -> context::Context {
    let mut context = context::current();
    context.deadline = context.deadline - CONTEXT_DEFAULT + ttl;
    context
}

impl<Req, Resp> CallStub<Req, Resp> {
    pub(crate) fn new(channel: client::Channel<TimedRequest<Req>, Resp>, pulse: Pulse) -> Self {
        Self {
            channel,
            timeout: Duration::ZERO,
            pulse,
        }
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.pulse.stop.is_cancelled() || self.pulse.closed.is_cancelled()
    }

    pub(crate) async fn closed(&self) {
        self.pulse.closed.cancelled().await;
    }

    /// A counter that grows whenever bytes arrive on the connection.
    pub(crate) fn received(&self) -> u64 {
        self.pulse.received.load(Ordering::Relaxed)
    }

    /// Ends the connection, and with it all its calls.
    pub(crate) fn end_connection(&self) {
        self.pulse.stop.cancel();
    }

    /// Returns the same connection with another timeout, capped at the server's limit of two
    /// minutes.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self {
            timeout: timeout.min(TTL_MAX),
            ..self.clone()
        }
    }
}

impl<Req, Resp> Clone for CallStub<Req, Resp> {
    fn clone(&self) -> Self {
        Self {
            channel: self.channel.clone(),
            timeout: self.timeout,
            pulse: self.pulse.clone(),
        }
    }
}

impl<Req: RequestName, Resp> Stub for CallStub<Req, Resp> {
    type Req = Req;
    type Resp = Resp;

    /// Sends the request with this stub's timeout. The deadline in the caller's context is ignored.
    async fn call(&self, _: context::Context, request: Req) -> Result<Resp, RpcError> {
        let received = self.pulse.received.load(Ordering::Relaxed);
        let timed = TimedRequest {
            ttl: self.timeout,
            request,
        };
        let call = self
            .channel
            .call(context(self.timeout + DEADLINE_SLACK), timed);
        match tokio::time::timeout(self.timeout, call).await {
            Ok(outcome) => {
                if let Err(RpcError::Shutdown | RpcError::Channel(_)) = outcome {
                    self.end_connection();
                }
                outcome
            }
            Err(_) => {
                if self.pulse.received.load(Ordering::Relaxed) == received {
                    self.end_connection();
                }
                Err(RpcError::DeadlineExceeded)
            }
        }
    }
}
