//! Serves an accepted connection: first the handshake, then the requests.

pub(crate) mod frame_budget;
pub(crate) mod in_flight;
pub(crate) mod session;

use std::future::{Future, pending};
use std::sync::Arc;

use floe_env::{Connection, Port, SecuredStream, Tls};
use floe_model::limits::FRAME_BYTES_MAX;
use tarpc::ServerError;
use tokio_util::sync::CancellationToken;

use crate::server::session::{ReadGate, Session};
use crate::transport::frame::{FrameError, Framing};
use crate::transport::handshake::{self, HandshakeError, Hello, same_cluster};
use crate::transport::tls;
use crate::{
    Caller, Channel, ClientApiRequest, ClientApiResponse, ClientGate, Context, PeerApiRequest,
    PeerApiResponse, PeerIdentity, Refusal, ServerLimits,
};

/// Why an accepted connection ended, other than by its peer closing it.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    /// The handshake failed.
    #[error("handshake failed: {0}")]
    Handshake(#[from] HandshakeError),
    /// The connection broke, or the peer sent a malformed request.
    #[error(transparent)]
    Frame(#[from] FrameError),
}

/// A port for native clients.
#[derive(Clone, Copy)]
pub struct ClientPort<'a> {
    /// The node.
    pub me: &'a PeerIdentity,
    /// The port's TLS configuration, if any.
    pub tls: Option<&'a Arc<dyn Tls>>,
    /// Authenticates clients. If this is `None`, every client is accepted as anonymous.
    pub gate: Option<&'a dyn ClientGate>,
    /// Lets handlers pause reading from this connection.
    pub read_gate: Option<&'a ReadGate>,
}

/// Serves a native client until it disconnects or `stop` is cancelled. Uses TLS if the port has it.
///
/// - `connection` is the accepted connection, before any handshake.
/// - `port` describes the listening port, including its TLS and authentication settings.
/// - `limits` bounds the requests in progress, and how long the client may leave a reply unread.
/// - `make_handler` receives the client's identity and returns the request handler, such as
///   `move |context, request| service.clone().serve().serve(context, request)`. The handler is
///   called for each request in arrival order. After their first await, the calls run concurrently.
/// - `memory_wanted` lets the server reclaim the memory that unread replies occupy. It returns a
///   future that resolves when other connections are waiting for memory for their own replies. If
///   this client has left a reply unread for `limits.taking_limit` and that future resolves, the
///   client is disconnected.
/// - `stop` closes the connection when it is cancelled.
///
/// # Errors
/// The handshake failed, the connection broke, or the client sent malformed data or did not read
/// its replies.
pub async fn serve_client<M, H, F, W, G>(
    connection: Connection,
    port: ClientPort<'_>,
    limits: ServerLimits,
    make_handler: M,
    memory_wanted: W,
    stop: CancellationToken,
) -> Result<(), ConnectionError>
where
    M: FnOnce(Caller) -> H + Send,
    H: Fn(Context, ClientApiRequest) -> F + Send,
    F: Future<Output = Result<ClientApiResponse, ServerError>> + Send + 'static,
    W: Fn() -> G + Send + Sync,
    G: Future<Output = ()> + Send,
{
    let ClientPort {
        me,
        tls,
        gate,
        read_gate,
    } = port;
    let secured = tls::accept(connection, Port::Client, tls.cloned(), me, &stop).await?;
    let Some(SecuredStream {
        mut stream,
        uris,
        user,
    }) = secured
    else {
        return Ok(());
    };
    match (uris, gate) {
        (None, Some(gate)) => gate.note_plaintext(),
        (Some(uris), Some(gate)) => gate.note_certificate_uris(&uris),
        (_, None) => {}
    }
    let check_hello = |hello| match hello {
        Hello::Client { cluster_id, .. } => match (me.cluster_id, cluster_id) {
            (Some(ours), Some(theirs)) if ours != theirs => {
                Err(Refusal::WrongCluster { ours, theirs })
            }
            (None, Some(_)) => Err(Refusal::NotReady),
            (Some(_) | None, None) | (Some(_), Some(_)) => Ok(()),
        },
        Hello::Peer { .. } => Err(Refusal::WrongListener),
    };
    let caller = tokio::select! {
        biased;
        () = stop.cancelled() => return Ok(()),
        accepted = handshake::accept_client(&mut stream, me, check_hello, gate, user) => accepted?,
    };
    let handler = make_handler(caller);
    let session = Session::new(
        stream,
        Framing::Plain,
        FRAME_BYTES_MAX,
        limits,
        handler,
        memory_wanted,
    );
    let session = session.with_read_gate(read_gate.cloned().unwrap_or_default());
    Ok(session.run(&stop).await?)
}

/// Serves one connection from another node until it disconnects or `stop` is cancelled.
///
/// `verify` checks what the handshake cannot: whether the disk id is the one registered for that
/// node. Native clients are refused. Each handler is called and polled once in arrival order.
/// Together with `PeerLink::append`, this delivers the appends of one connection in FIFO order.
///
/// # Errors
/// The handshake failed, the connection broke, or the peer sent malformed data.
pub async fn serve_peer<V, M, H, F>(
    connection: Connection,
    tls: Option<Arc<dyn Tls>>,
    me: &PeerIdentity,
    limits: ServerLimits,
    verify: V,
    make_handler: M,
    stop: CancellationToken,
) -> Result<(), ConnectionError>
where
    V: FnOnce(&PeerIdentity, Channel) -> Result<(), Refusal> + Send,
    M: FnOnce(PeerIdentity, Channel) -> H + Send,
    H: Fn(Context, PeerApiRequest) -> F + Send,
    F: Future<Output = Result<PeerApiResponse, ServerError>> + Send + 'static,
{
    let secured = tls::accept(connection, Port::Peer, tls, me, &stop).await?;
    let Some(SecuredStream {
        mut stream, uris, ..
    }) = secured
    else {
        return Ok(());
    };
    let check_hello = |hello| match hello {
        Hello::Peer {
            channel,
            identity,
            to,
        } => {
            if to != me.node_id {
                return Err(Refusal::WrongNode {
                    expected: to,
                    actual: me.node_id,
                });
            }
            same_cluster(me, &identity)?;
            tls::check_node(uris.as_deref(), &identity)?;
            verify(&identity, channel)?;
            Ok((identity, channel))
        }
        Hello::Client { cluster_id, .. } => Err(match (me.cluster_id, cluster_id) {
            (Some(ours), Some(theirs)) if ours != theirs => Refusal::WrongCluster { ours, theirs },
            _ => Refusal::WrongListener,
        }),
    };
    let offer = handshake::offered_framing(me, uris.is_some());
    let ((identity, channel), framing) = tokio::select! {
        biased;
        () = stop.cancelled() => return Ok(()),
        accepted = handshake::accept(&mut stream, me, offer, check_hello) => accepted?,
    };
    let handler = make_handler(identity, channel);
    let frame_bytes_max = channel.frame_bytes_max();
    let session = Session::new(
        stream,
        framing,
        frame_bytes_max,
        limits,
        handler,
        pending::<()>,
    );
    Ok(session.run(&stop).await?)
}
