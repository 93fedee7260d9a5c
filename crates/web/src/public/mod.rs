//! An HTTP/1.1 server for the internet, which holds tens of thousands of mostly idle connections in bounded memory.
//!
//! Unlike [`Server`](crate::Server), it has no pages and no cookies, so it checks neither hosts nor origins. Hyper parses
//! each request and is dropped afterwards, because its buffers would more than double the memory of a connection.
//!
//! Invariants:
//! - The server waits for no body before its handler has admitted the request.
//! - A request that has arrived completely is handled to its end, even if its client disconnects.
//! - No connection outlives [`PublicServer::shutdown`].

mod connection;
mod ledger;
mod parser;
mod response;
mod socket;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use floe_env::{Env, Listener, SocketBudget};
use futures::future::BoxFuture;
use hyper::header::{HeaderName, HeaderValue};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use self::ledger::Ledger;
use crate::{Document, EventStream, Request};

/// The pause after a failed accept, or while every connection is busy.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);
/// In a burst, established connections get their turn after this many handshakes.
const ACCEPTS_PER_TURN: u64 = 16;
/// How long the requests in progress may take at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(15);

/// Response headers.
pub type Headers = Vec<(HeaderName, HeaderValue)>;

/// The limits of a [`PublicServer`].
#[derive(Clone, Copy, Debug)]
pub struct PublicLimits {
    /// The number of connections.
    pub connections_max: usize,
    /// The memory for all handshakes, requests and responses that wait for their clients. The kernel gets half as much.
    pub transfer_bytes_max: usize,
    /// The size of a request's body.
    pub body_bytes_max: usize,
    /// How long a connection is not read after status 401, 403 or 429, so that it cannot keep the server busy.
    pub refusal_pause: Duration,
}

/// How much of its limits a server uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PublicUsage {
    /// The open connections.
    pub connections: usize,
    /// The estimated memory of the transfers that wait for their clients.
    pub transfer_bytes: usize,
}

/// The response to a request.
#[derive(Debug)]
pub enum Reply {
    /// A complete response.
    Document(Document),
    /// Server-sent events, after which the connection is closed. The handler must end them before a shutdown.
    Events(EventStream),
}

/// Answers the requests of a [`PublicServer`].
pub trait PublicHandler: Send + Sync + 'static {
    /// What the handler keeps of an admitted request's head.
    type Admitted: Send;

    /// The headers to add to any response to this request.
    fn response_headers(&self, head: &Request) -> Headers;

    /// Authenticates a request, or responds without its body. This may be cancelled.
    fn admit<'a>(&'a self, head: &'a Request) -> BoxFuture<'a, Result<Self::Admitted, Reply>>;

    /// Answers an admitted request within a bounded time.
    fn answer(&self, admitted: Self::Admitted, body: Vec<u8>) -> BoxFuture<'_, Reply>;

    /// Called when the server itself refuses a request with this error code.
    fn note_refusal(&self, code: &'static str);
}

/// What all connections share.
struct Site<H> {
    handler: Arc<H>,
    limits: PublicLimits,
    ledger: Arc<Ledger>,
    env: Env,
}

/// A running server.
pub struct PublicServer {
    local_addr: SocketAddr,
    ledger: Arc<Ledger>,
    stop: CancellationToken,
    acceptor: AbortOnDropHandle<()>,
}

impl PublicServer {
    /// Serves on a bound listener, with TLS if `env` has it for the HTTP port.
    #[must_use]
    pub fn start<H: PublicHandler>(
        mut listener: Box<dyn Listener>,
        handler: Arc<H>,
        limits: PublicLimits,
        env: &Env,
    ) -> Self {
        listener.limit_buffers(&SocketBudget::new(limits.transfer_bytes_max / 2));
        let local_addr = listener.local_addr();

        let ledger = Arc::new(Ledger::new(
            limits.connections_max,
            limits.transfer_bytes_max,
        ));
        let site = Site {
            handler,
            limits,
            ledger: Arc::clone(&ledger),
            env: env.clone(),
        };

        let stop = CancellationToken::new();
        let acceptor = env
            .spawn
            .task(accept(listener, Arc::new(site), stop.clone()));
        Self {
            local_addr,
            ledger,
            stop,
            acceptor: AbortOnDropHandle::new(acceptor),
        }
    }

    /// The bound address.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Returns a function that reads the current usage.
    pub fn usage(&self) -> impl Fn() -> PublicUsage + Send + Sync + use<> {
        let ledger = Arc::clone(&self.ledger);
        move || ledger.usage()
    }

    /// Closes the listener and the idle connections, and waits for the requests in progress.
    pub async fn shutdown(self) {
        self.stop.cancel();
        if let Err(error) = self.acceptor.await {
            tracing::warn!(%error, "the HTTP server task failed");
        }
    }
}

async fn accept<H: PublicHandler>(
    mut listener: Box<dyn Listener>,
    site: Arc<Site<H>>,
    stop: CancellationToken,
) {
    let mut connections = JoinSet::new();
    let accepting = async {
        for number in 1..u64::MAX {
            let accepted = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::debug!(%error, "an HTTP connection was not accepted");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };

            while !site.ledger.make_room() {
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }

            // Free the tasks of closed connections.
            while connections.try_join_next().is_some() {}

            let slot = site.ledger.enter();
            connections.spawn(connection::serve(accepted, slot, Arc::clone(&site)));
            if number.is_multiple_of(ACCEPTS_PER_TURN) {
                floe_env::yield_to_ready_tasks().await;
            }
        }
    };
    stop.run_until_cancelled(accepting).await;

    drop(listener);
    site.ledger.stop();

    let ended = async { while connections.join_next().await.is_some() {} };
    drop(tokio::time::timeout(SHUTDOWN_GRACE, ended).await);
    connections.shutdown().await;
}
