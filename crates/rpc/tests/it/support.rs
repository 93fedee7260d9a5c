//! Nodes for tests: a listener whose connections are served by a closure.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use floe_env::{Env, Listener, Port};
use floe_model::{ClusterId, Incarnation, NodeId, NodeUuid};
use floe_rpc::{
    Caller, Channel, ClientApiRequest, ClientApiResponse, ClientGate, ClientPort, ConnectionError,
    Context, PeerApiRequest, PeerApiResponse, PeerIdentity, ServerError, ServerLimits,
    serve_client, serve_peer,
};
pub(crate) use floe_testkit::eventually;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Longer than anything here takes, shorter than anybody's patience.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

pub(crate) fn env() -> Env {
    Env::real().unwrap()
}

/// The limit on the extra data connections of a node.
pub(crate) fn extra_slots(count: usize) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(count))
}

pub(crate) fn identity(node: u32) -> PeerIdentity {
    PeerIdentity {
        cluster_id: Some(ClusterId([7; 16])),
        cluster_name: "test".to_owned(),
        node_id: NodeId(node),
        node_uuid: NodeUuid([node as u8; 16]),
        incarnation: Incarnation(1),
        levels: floe_rpc::Levels::default(),
        peer_addr: String::new(),
    }
}

/// A node of this release. One of the first release makes a client connect twice.
pub(crate) fn current_node() -> PeerIdentity {
    let mut node = identity(1);
    node.levels.newest = floe_model::Level::NEWEST;
    node
}

/// A listener that is served until this is dropped or stopped.
pub(crate) struct Node {
    pub(crate) addr: SocketAddr,
    /// How each connection ended.
    pub(crate) ended: mpsc::Receiver<Result<(), ConnectionError>>,
    stop: CancellationToken,
    acceptor: JoinSet<()>,
}

impl Node {
    /// Ends all connections and frees the port.
    pub(crate) async fn stop(mut self) {
        self.stop.cancel();
        while self.acceptor.join_next().await.is_some() {}
    }
}

async fn bind(addr: &str) -> Box<dyn Listener> {
    env().net.listen(addr).await.unwrap()
}

fn accepting<S, F>(mut listener: Box<dyn Listener>, serve: S) -> Node
where
    S: Fn(floe_env::Connection, CancellationToken) -> F + Send + 'static,
    F: Future<Output = Result<(), ConnectionError>> + Send + 'static,
{
    let (report, ended) = mpsc::channel(1024);
    let stop = CancellationToken::new();
    let addr = listener.local_addr();
    let mut acceptor = JoinSet::new();
    let stopped = stop.clone();
    acceptor.spawn(async move {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                () = stopped.cancelled() => break,
                accepted = listener.accept() => {
                    let serving = serve(accepted.unwrap(), stopped.clone());
                    let report = report.clone();
                    connections.spawn(async move { drop(report.send(serving.await).await) });
                }
            }
        }
        while connections.join_next().await.is_some() {}
    });
    Node {
        addr,
        ended,
        stop,
        acceptor,
    }
}

/// A node that lets in whom `gate` does, and answers as `handler` of who came in.
pub(crate) async fn guarded_node<G, H, F>(gate: G, me: PeerIdentity, handler: H) -> Node
where
    G: ClientGate + Clone + 'static,
    H: Fn(Caller, ClientApiRequest) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = Result<ClientApiResponse, ServerError>> + Send + 'static,
{
    accepting(bind("127.0.0.1:0").await, move |connection, stop| {
        let (gate, me, handler) = (gate.clone(), me.clone(), handler.clone());
        async move {
            let port = ClientPort {
                me: &me,
                tls: None,
                gate: Some(&gate),
                read_gate: None,
            };
            let limits = ServerLimits::default();
            let make_handler = |caller: Caller| move |_, request| handler(caller.clone(), request);
            let wanted = std::future::pending::<()>;
            serve_client(connection, port, limits, make_handler, wanted, stop).await
        }
    })
}

pub(crate) async fn client_node<H, F>(limits: ServerLimits, handler: H) -> Node
where
    H: Fn(Context, ClientApiRequest) -> F + Clone + Send + 'static,
    F: Future<Output = Result<ClientApiResponse, ServerError>> + Send + 'static,
{
    crowded_node(limits, CancellationToken::new(), handler).await
}

/// A node on which others wait for the memory of replies once `crowded` is cancelled.
pub(crate) async fn crowded_node<H, F>(
    limits: ServerLimits,
    crowded: CancellationToken,
    handler: H,
) -> Node
where
    H: Fn(Context, ClientApiRequest) -> F + Clone + Send + 'static,
    F: Future<Output = Result<ClientApiResponse, ServerError>> + Send + 'static,
{
    ungated_node(current_node(), limits, crowded, handler).await
}

/// A node that knows no users.
pub(crate) async fn node_of<H, F>(me: PeerIdentity, handler: H) -> Node
where
    H: Fn(Context, ClientApiRequest) -> F + Clone + Send + 'static,
    F: Future<Output = Result<ClientApiResponse, ServerError>> + Send + 'static,
{
    ungated_node(
        me,
        ServerLimits::default(),
        CancellationToken::new(),
        handler,
    )
    .await
}

async fn ungated_node<H, F>(
    me: PeerIdentity,
    limits: ServerLimits,
    crowded: CancellationToken,
    handler: H,
) -> Node
where
    H: Fn(Context, ClientApiRequest) -> F + Clone + Send + 'static,
    F: Future<Output = Result<ClientApiResponse, ServerError>> + Send + 'static,
{
    accepting(bind("127.0.0.1:0").await, move |connection, stop| {
        let (me, handler, crowded) = (me.clone(), handler.clone(), crowded.clone());
        async move {
            let wanted = || crowded.cancelled();
            let port = ClientPort {
                me: &me,
                tls: None,
                gate: None,
                read_gate: None,
            };
            serve_client(connection, port, limits, |_| handler, wanted, stop).await
        }
    })
}

pub(crate) async fn peer_node<H, F>(addr: &str, me: PeerIdentity, handler: H) -> Node
where
    H: Fn(Channel, PeerApiRequest) -> F + Clone + Send + 'static,
    F: Future<Output = PeerApiResponse> + Send + 'static,
{
    peer_node_in(&env(), addr, me, handler).await
}

/// The same on a machine of its own, such as one with TLS.
pub(crate) async fn peer_node_in<H, F>(env: &Env, addr: &str, me: PeerIdentity, handler: H) -> Node
where
    H: Fn(Channel, PeerApiRequest) -> F + Clone + Send + 'static,
    F: Future<Output = PeerApiResponse> + Send + 'static,
{
    let net = env.net.clone();
    accepting(bind(addr).await, move |connection, stop| {
        let (handler, me, tls) = (handler.clone(), me.clone(), net.tls(Port::Peer));
        let make_handler = move |_, channel| {
            move |_: Context, request| {
                let work = handler(channel, request);
                async move { Ok(work.await) }
            }
        };
        async move {
            let limits = ServerLimits::for_peers();
            serve_peer(
                connection,
                tls,
                &me,
                limits,
                |_, _| Ok(()),
                make_handler,
                stop,
            )
            .await
        }
    })
}
