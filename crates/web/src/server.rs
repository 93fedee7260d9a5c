//! The server: one acceptor task that owns all its connections.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use floe_env::{
    AcceptedConnection, ClientDescriptors, Connection, Env, Listener, Net, Port, SecuredStream,
    Stream, TlsError, Vfs,
};
use futures::future::BoxFuture;
use hyper::body::{Body as _, Incoming};
use hyper::header::{ACCEPT_ENCODING, CACHE_CONTROL, CONNECTION, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;

use crate::answer::{Body, protect};
use crate::slots::{Slot, Slots};
use crate::timed_writes::TimedWrites;
use crate::{Answer, Assets, Document, EventStream, Guards, Peer, Request};
use crate::{events, request_body};

/// The unsent bytes at which a connection stops taking data, so that few old events wait for a stalled browser.
const UNSENT_BYTES_MAX: u32 = 4 << 10;
/// The maximum number of concurrent `/api` requests. An event stream counts only until it has started.
const API_REQUESTS_MAX: usize = 32;
/// How long a further request waits for its turn. This outlasts a burst of clients, and a leader election.
const TURN_TIMEOUT: Duration = Duration::from_secs(3);
/// The timeout for receiving the next request's headers, which also closes idle connections.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// Like [`HEAD_TIMEOUT`], for applications. Their libraries close idle connections earlier, so no request meets a
/// connection that is just being closed.
const APPLICATION_IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// An application's request with a body of at most this size does not count toward [`API_REQUESTS_MAX`].
const SMALL_BODY_BYTES: u64 = 32 << 10;
/// The size of a connection's read buffer, which limits the size of the request headers.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// The timeout for reading a request's body, and again for handling the request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause after a failed accept, so that running out of descriptors does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long responses in progress may take to finish at shutdown.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(500);
/// The response to a plaintext request on a port that requires TLS.
const TLS_ONLY: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
    This port requires TLS: use https:// instead of http://.\n";

/// Answers the HTTP requests that a server receives. The server calls the handler for several requests concurrently.
///
/// The server holds it as a trait object, so that Hyper is compiled once instead of once per handler.
pub trait Handler: Send + Sync + 'static {
    /// Whether the clients are applications instead of browsers. All paths then belong to the API, requests wait
    /// instead of being refused when the server is busy, and idle connections stay open while there is room.
    fn serves_applications(&self) -> bool {
        false
    }

    /// Converts an error that the server itself has found to the handler's format.
    fn restate(&self, refusal: Document) -> Document {
        refusal
    }

    /// Decides from its headers whether to accept an `/api` request. A refused request uses no concurrency
    /// slot, and its body is not read.
    fn admit<'a>(&'a self, _head: &'a Request) -> BoxFuture<'a, Result<(), Document>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Called when the TLS handshake fails because the client's certificate is refused.
    fn note_refused_certificate(&self, _address: IpAddr, _error: &TlsError) {}

    /// Answers one request that has passed the server's host and origin checks and its limits.
    fn answer(&self, request: Request) -> BoxFuture<'_, Answer>;
}

/// A running HTTP server.
pub struct Server {
    local_addr: SocketAddr,
    stop: CancellationToken,
    acceptor: JoinHandle<()>,
    slots: Arc<Slots>,
}

impl Server {
    /// Serves on a bound listener.
    #[must_use]
    pub fn start(
        listener: Box<dyn Listener>,
        handler: impl Handler,
        assets: Assets,
        guards: Guards,
        env: &Env,
    ) -> Self {
        let unlimited = ClientDescriptors::default();
        Self::start_sharing(listener, Box::new(handler), assets, guards, unlimited, env)
    }

    /// Like `start`, but shares `descriptors` with the node's other clients.
    #[must_use]
    pub fn start_sharing(
        mut listener: Box<dyn Listener>,
        handler: Box<dyn Handler>,
        assets: Assets,
        guards: Guards,
        descriptors: ClientDescriptors,
        env: &Env,
    ) -> Self {
        let local_addr = listener.local_addr();
        listener.limit_unsent(UNSENT_BYTES_MAX);
        let slots = Arc::new(Slots::new(descriptors, handler.serves_applications()));
        let stop = CancellationToken::new();
        let site = Arc::new(Site {
            handler,
            assets,
            guards,
            slots: Arc::clone(&slots),
            api_requests: Semaphore::new(API_REQUESTS_MAX),
            net: Arc::clone(&env.net),
            vfs: Arc::clone(&env.vfs),
        });
        let acceptor = env.spawn.task(accept(listener, site, stop.clone()));
        Self {
            local_addr,
            stop,
            acceptor,
            slots,
        }
    }

    /// Returns a function that reads the number of open watches and other event streams, and their limit.
    pub fn watch_usage(&self) -> impl Fn() -> (usize, usize) + Send + use<> {
        let slots = Arc::clone(&self.slots);
        move || slots.stream_usage()
    }

    /// The bound address.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Closes the listener and all connections. Responses in progress, and event streams whose senders were
    /// dropped, get a short grace period.
    pub async fn shutdown(self) {
        self.stop.cancel();
        if let Err(error) = self.acceptor.await {
            tracing::warn!(%error, "the HTTP server task failed");
        }
    }
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server")
            .field("local_addr", &self.local_addr)
            .finish_non_exhaustive()
    }
}

async fn accept(mut listener: Box<dyn Listener>, site: Arc<Site>, stop: CancellationToken) {
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}

        let end = CancellationToken::new();
        let next = async {
            let connection = listener.accept().await?;
            std::io::Result::Ok((connection, site.slots.enter(end.clone()).await))
        };
        tokio::select! {
            () = stop.cancelled() => break,
            accepted = next => match accepted {
                Ok((connection, place)) => {
                    let serving = serve(connection, place, Arc::clone(&site), stop.clone());
                    connections.spawn(end.run_until_cancelled_owned(serving));
                    // A probe must get its turn before a burst of later connections evicts it.
                    tokio::task::yield_now().await;
                }
                Err(error) => {
                    tracing::debug!(%error, "an HTTP connection was not accepted");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            },
        }
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

/// Serves one connection. Errors are not reported, because they affect only that client.
async fn serve(connection: Connection, place: Slot, site: Arc<Site>, stop: CancellationToken) {
    let address = connection.peer_addr.ip();
    let securing = secure(&site, address, connection.stream);
    let Some(Some(SecuredStream { stream, uris, user })) = stop.run_until_cancelled(securing).await
    else {
        return;
    };
    let peer = Peer {
        address,
        is_encrypted: uris.is_some(),
        user,
    };
    let place = Arc::new(place);
    let head_timeout = match site.handler.serves_applications() {
        true => APPLICATION_IDLE_TIMEOUT,
        false => HEAD_TIMEOUT,
    };
    let service = service_fn(move |request| {
        let (site, peer, place) = (Arc::clone(&site), peer.clone(), Arc::clone(&place));
        async move { Ok::<_, Infallible>(site.respond(request, peer, &place).await) }
    });
    let stream = TokioIo::new(TimedWrites::new(stream));
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(head_timeout)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(stream, service);
    tokio::pin!(connection);
    tokio::select! {
        ended = connection.as_mut() => drop(ended),
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            drop(tokio::time::timeout(SHUTDOWN_GRACE, connection).await);
        }
    }
}

/// Performs the TLS handshake, if the port uses TLS.
async fn secure(site: &Site, address: IpAddr, stream: Stream) -> Option<SecuredStream> {
    let Some(tls) = site.net.tls(Port::Http) else {
        return Some(stream.into());
    };
    match tokio::time::timeout(HEAD_TIMEOUT, tls.accept(stream)).await {
        Ok(Ok(AcceptedConnection::Ready(secured))) => Some(secured),
        Ok(Ok(AcceptedConnection::Plain(mut stream))) => {
            let telling = async {
                // Read the request first: closing with unread bytes resets the connection and can lose the answer.
                let _read = stream.read(&mut vec![0; HEAD_BYTES_MAX]).await?;
                stream.write_all(TLS_ONLY).await?;
                stream.shutdown().await
            };
            drop(tokio::time::timeout(SHUTDOWN_GRACE, telling).await);
            None
        }
        Ok(Err(error)) => {
            tracing::debug!(%error, "the TLS handshake with an HTTP client failed");
            if matches!(error, TlsError::Certificate(_)) {
                site.handler.note_refused_certificate(address, &error);
            }
            None
        }
        Err(_) => None,
    }
}

struct Site {
    handler: Box<dyn Handler>,
    assets: Assets,
    guards: Guards,
    slots: Arc<Slots>,
    api_requests: Semaphore,
    net: Arc<dyn Net>,
    vfs: Arc<dyn Vfs>,
}

impl Site {
    async fn respond(
        &self,
        request: hyper::Request<Incoming>,
        peer: Peer,
        place: &Slot,
    ) -> Response<Body> {
        let encodings = request.headers().get(ACCEPT_ENCODING);
        let encodings = encodings.and_then(|value| value.to_str().ok());
        let takes_gzip = encodings.is_some_and(|names| names.contains("gzip"));
        let path = request.uri().path().to_owned();
        let mut response = match self.answer(request, peer, place).await {
            Err(refusal) => self.handler.restate(refusal).into_response(),
            Ok(None) => {
                let file = self.assets.file(&path, takes_gzip, &*self.vfs);
                file.unwrap_or_else(|| not_found().into_response())
            }
            Ok(Some(Answer::Document(document))) => document.into_response(),
            Ok(Some(Answer::Asset(name))) => self.assets.page(name, &path, &*self.vfs),
            Ok(Some(Answer::Events(events))) => self.stream(events.into(), place, "connections"),
            Ok(Some(Answer::Watch(events))) => self.stream(events, place, "watches"),
        };
        protect(&mut response);
        if !self.slots.may_keep_alive(place) {
            close_after(&mut response);
        }
        response
    }

    /// Starts an event stream, or ends it at once with the name of the `limit`.
    fn stream(&self, events: EventStream, place: &Slot, limit: &str) -> Response<Body> {
        if self.slots.admit_stream(place) {
            return event_stream(events);
        }

        let mut refusal = event_stream(EventStream::refused(limit));
        close_after(&mut refusal);
        refusal
    }

    /// `None` for an asset.
    async fn answer(
        &self,
        request: hyper::Request<Incoming>,
        peer: Peer,
        place: &Slot,
    ) -> Result<Option<Answer>, Document> {
        let (head, body) = request.into_parts();
        let request = Request::new(head, peer)?;
        if self.handler.serves_applications() {
            self.guards.check_application(&request)?;
            self.handler.admit(&request).await?;
            self.slots.admit(place);
            let _turn = match body.size_hint().upper() {
                Some(..=SMALL_BODY_BYTES) => None,
                Some(_) | None => self.api_requests.acquire().await.ok(),
            };
            return self
                .handle(request.with_body(request_body::read(body, REQUEST_TIMEOUT).await?))
                .await;
        }
        self.guards.check(&request)?;
        let turn = match request.parts().first() {
            Some(&"assets") => return Ok(None),
            Some(&"api") => {
                self.handler.admit(&request).await?;
                Some(self.turn(&request, place).await.ok_or_else(busy)?)
            }
            _ => None,
        };
        let request = match turn.is_some() {
            true => request.with_body(request_body::read(body, REQUEST_TIMEOUT).await?),
            false => request,
        };
        self.handle(request).await
    }

    /// Waits until an `/api` request may run. Returns `None` if the server is too busy.
    async fn turn(&self, request: &Request, place: &Slot) -> Option<SemaphorePermit<'_>> {
        let is_admitted = self.slots.admit(place);

        // An `EventSource` never reconnects after an error status, so its request waits for its turn. It counts as a
        // stream meanwhile, because thousands can arrive together.
        if request.wants_events() {
            self.slots.admit_stream(place);
            return self.api_requests.acquire().await.ok();
        }

        // An unadmitted connection would wait in the place of a probe.
        if !is_admitted {
            return self.api_requests.try_acquire().ok();
        }

        let turn = tokio::time::timeout(TURN_TIMEOUT, self.api_requests.acquire());
        turn.await.ok()?.ok()
    }

    async fn handle(&self, request: Request) -> Result<Option<Answer>, Document> {
        let answer = self.handler.answer(request);
        let answer = tokio::time::timeout(REQUEST_TIMEOUT, answer).await;
        answer.map(Some).map_err(|_| {
            let error = "the request timed out; a change may still have been applied";
            Document::error(StatusCode::GATEWAY_TIMEOUT, "timed_out", error)
        })
    }
}

fn close_after(response: &mut Response<Body>) {
    let close = HeaderValue::from_static("close");
    response.headers_mut().insert(CONNECTION, close);
}

fn event_stream(events: EventStream) -> Response<Body> {
    let mut response = Response::new(events::body(events));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    headers.insert(
        CACHE_CONTROL,
        HeaderValue::from_static(events::CACHE_POLICY),
    );
    // Without this header, an nginx proxy holds events back until its buffer is full.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

fn busy() -> Document {
    let error = format!(
        "the server is already handling {API_REQUESTS_MAX} requests; try again in a moment"
    );
    Document::error(StatusCode::SERVICE_UNAVAILABLE, "busy", error)
}

fn not_found() -> Document {
    Document::error(StatusCode::NOT_FOUND, "not_found", "no such page")
}
