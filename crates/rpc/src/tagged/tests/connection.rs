//! A client and a node of different releases on one TCP connection, with the product's codec, session and dispatcher.

use std::future::pending;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use floe_env::Env;
use floe_model::limits::FRAME_BYTES_MAX;
use floe_model::{ErrorCode, Incarnation, NodeId, NodeUuid, TopicName};
use parking_lot::Mutex;
use serde::Serialize;
use tarpc::context::current;
use tarpc::{RequestName, ServerError};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::{new, old};
use crate::server::session::Session;
use crate::tagged::{FailureKind, Tagged, TaggedReply, UnknownTag, read_reply, respond};
use crate::transport::codec::Message;
use crate::transport::dial::open;
use crate::transport::frame::Framing;
use crate::transport::handshake::Welcome;
use crate::{CallStub, Context, Failure, Levels, PeerIdentity, Serve as _, ServerLimits};

#[tarpc::service]
trait OldApi {
    async fn submit(request: Tagged<old::Plan>) -> TaggedReply<old::Plan>;
    async fn wait(request: Tagged<()>) -> TaggedReply<()>;
}

#[tarpc::service]
trait NewApi {
    async fn submit(request: Tagged<new::Plan>) -> TaggedReply<new::Plan>;
    async fn wait(request: Tagged<()>) -> TaggedReply<()>;
}

macro_rules! messages {
    ($($name:ty),*) => {$(
        impl Message for $name {
            const HAS_CONTROL_FRAMES: bool = false;
        }
    )*};
}

messages!(OldApiRequest, OldApiResponse, NewApiRequest, NewApiResponse);

#[derive(Clone, Default)]
struct Node {
    /// The requests that have reached the older release's handler.
    handled: Arc<Mutex<Vec<old::Plan>>>,
    /// Ends a call of `wait`.
    release: Arc<Notify>,
}

impl OldApi for Node {
    async fn submit(self, _: Context, request: Tagged<old::Plan>) -> TaggedReply<old::Plan> {
        let handler = |plan: old::Plan| async move {
            self.handled.lock().push(plan.clone());
            Ok(plan)
        };
        respond(request, handler).await
    }

    async fn wait(self, _: Context, _: Tagged<()>) -> TaggedReply<()> {
        self.release.notified().await;
        Ok(Tagged::new(&()))
    }
}

impl NewApi for Node {
    /// Adds a row from a backup, which is an estimate if the request names no node.
    async fn submit(self, _: Context, request: Tagged<new::Plan>) -> TaggedReply<new::Plan> {
        let handler = |mut plan: new::Plan| async move {
            plan.rows.push(new::Row {
                lost: Some(9),
                source: new::Source::Backup,
                hint: "restart the producers".to_owned(),
                is_estimate: plan.nodes.is_empty(),
            });
            Ok(plan)
        };
        respond(request, handler).await
    }

    async fn wait(self, context: Context, request: Tagged<()>) -> TaggedReply<()> {
        OldApi::wait(self, context, request).await
    }
}

/// Returns the client's end of a new connection, and the future that runs both ends until one of them closes it.
async fn connect<Sent, Received, Request, Response, F>(
    handler: impl Fn(Context, Request) -> F,
) -> (CallStub<Sent, Received>, impl Future<Output = ()>)
where
    Sent: RequestName + Serialize + Send + 'static,
    Received: Message + Send + 'static,
    Request: Message,
    Response: Serialize + Send + 'static,
    F: Future<Output = Result<Response, ServerError>> + Send + 'static,
{
    let net = Env::real().unwrap().net;
    let mut listener = net.listen("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().to_string();
    let dialled = net.connect(&addr).await.unwrap();
    let accepted = listener.accept().await.unwrap();

    let session = Session::new(
        accepted.stream,
        Framing::Plain,
        FRAME_BYTES_MAX,
        ServerLimits::default(),
        handler,
        pending::<()>,
    );
    let (stub, driver) = open(dialled.stream, &welcome(), FRAME_BYTES_MAX);

    let running = async move {
        let stop = CancellationToken::new();
        tokio::select! {
            ended = session.run(&stop) => ended.unwrap(),
            () = driver => {}
        }
    };
    (stub.with_timeout(Duration::from_secs(60)), running)
}

fn welcome() -> Welcome {
    Welcome {
        server: PeerIdentity {
            cluster_id: None,
            cluster_name: String::new(),
            node_id: NodeId(1),
            node_uuid: NodeUuid([1; 16]),
            incarnation: Incarnation(1),
            levels: Levels::default(),
            peer_addr: String::new(),
        },
        framing: Framing::Plain,
        method_count: None,
    }
}

/// Makes `calls` while `waiting` is in progress on the same connection, and checks that it survives them.
async fn beside_another_call<E: std::fmt::Debug>(
    node: &Node,
    connection: impl Future<Output = ()>,
    waiting: impl Future<Output = Result<TaggedReply<()>, E>>,
    calls: impl Future<Output = ()>,
) {
    let calls = async {
        calls.await;
        node.release.notify_one();
    };

    tokio::select! {
        () = connection => panic!("the connection was closed"),
        (waited, ()) = async { tokio::join!(biased; waiting, calls) } => {
            assert_eq!(read_reply(waited.unwrap()), Ok(()));
        }
    }
}

#[tokio::test]
async fn an_older_node_skips_optional_fields_and_refuses_only_a_request_with_a_critical_one() {
    let node = Node::default();
    let serve = |context, request| OldApi::serve(node.clone()).serve(context, request);
    let (stub, connection) = connect(serve).await;
    let client = NewApiClient::from(stub);
    let submit = async |request| -> Result<new::Plan, Failure> {
        read_reply(client.submit(current(), request).await.unwrap())
    };

    let calls = async {
        let mut plan = new::Plan {
            nodes: vec![NodeId(4)],
            only_topic: TopicName::new("orders").ok(),
            fallbacks: vec![new::Plan::default()],
            ..new::Plan::default()
        };
        let refusal = submit(Tagged::new(&plan)).await.unwrap_err();
        let kind = FailureKind::UnsupportedRequest(UnknownTag {
            owner: "Plan".to_owned(),
            tag: 5,
        });
        assert_eq!(refusal.kind, Some(kind.into()));
        assert_eq!(
            refusal.to_string(),
            "unsupported protocol version: the request needs a newer node, and had no effect: \
             field 5 of Plan is unknown, and must not be ignored"
        );

        let malformed = Tagged {
            encoded: vec![2, 200].into(),
            message: PhantomData,
        };
        let refusal = submit(malformed).await.unwrap_err();
        assert_eq!(refusal.code, ErrorCode::InvalidRequest);
        assert_eq!(*node.handled.lock(), []);

        plan.only_topic = None;
        let echo = submit(Tagged::new(&plan)).await.unwrap();
        plan.fallbacks.clear();
        assert_eq!(echo, plan);
        assert_eq!(node.handled.lock().len(), 1);
    };
    let waiting = client.wait(current(), Tagged::new(&()));
    Box::pin(beside_another_call(&node, connection, waiting, calls)).await;
}

#[tokio::test]
async fn an_older_client_skips_optional_fields_and_refuses_only_a_response_with_a_critical_one() {
    let node = Node::default();
    let serve = |context, request| NewApi::serve(node.clone()).serve(context, request);
    let (stub, connection) = connect(serve).await;
    let client = OldApiClient::from(stub);
    let submit = async |nodes| {
        let plan = old::Plan {
            nodes,
            ..old::Plan::default()
        };
        read_reply(client.submit(current(), Tagged::new(&plan)).await.unwrap())
    };

    let calls = async {
        let refusal = submit(Vec::new()).await.unwrap_err();
        assert_eq!(refusal.code, ErrorCode::UnsupportedVersion);
        assert_eq!(refusal.kind, Some(FailureKind::UnreadableResponse.into()));

        let row = old::Row {
            lost: Some(9),
            source: old::Source::Unknown,
        };
        assert_eq!(submit(vec![NodeId(4)]).await.unwrap().rows, [row]);
    };
    let waiting = client.wait(current(), Tagged::new(&()));
    Box::pin(beside_another_call(&node, connection, waiting, calls)).await;
}
