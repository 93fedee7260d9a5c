//! The client side of one connection: connect, handshake, and start tarpc's dispatcher.
//!
//! Invariants:
//! - Connecting takes a bounded time.
//! - The driver future is the connection's only task. When it ends or is dropped, the connection
//!   closes and all its calls fail.

use std::future::Future;
use std::io;
use std::time::Duration;

use floe_access::Secret;
use floe_env::{Env, Port, SecuredStream, Stream, TlsError};
use floe_model::Level;
use futures::future::BoxFuture;
use serde::Serialize;
use tarpc::RequestName;

use crate::call::{CallStub, Pulse};
use crate::transport::client_stream::ClientStream;
use crate::transport::codec::{ClientCodec, Message};
use crate::transport::handshake::{self, Fields, HandshakeError, Hello, Welcome};
use crate::transport::{login, tls, token};
use crate::{ClientLogin, LoginFault, PROTOCOL_VERSION, PeerIdentity, Refusal};

/// Why a connection could not be established.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// Nobody listens at this address.
    #[error("connection refused")]
    ConnectionRefused,
    /// The network failed.
    #[error("cannot connect: {0}")]
    Io(io::Error),
    /// Nobody answered in time.
    #[error("timed out waiting for a response")]
    Timeout,
    /// The connection attempt timed out, and the DNS lookup used most of the time. The lookup continues in the
    /// background, so another attempt may succeed.
    #[error("the DNS lookup is slow")]
    SlowLookup,
    /// One side refused the other during the handshake.
    #[error("refused: {0}")]
    Refused(Refusal),
    /// The TLS handshake failed.
    #[error(transparent)]
    Tls(TlsError),
    /// The authentication exchange failed.
    #[error(transparent)]
    Login(LoginFault),
}

impl From<HandshakeError> for ConnectError {
    fn from(error: HandshakeError) -> Self {
        match error {
            HandshakeError::Refused(refusal) => Self::Refused(refusal),
            HandshakeError::Timeout => Self::Timeout,
            HandshakeError::Io(error) => Self::from(error),
            HandshakeError::Tls(error) => Self::Tls(error),
            HandshakeError::Login(fault) => Self::Login(fault),
        }
    }
}

impl From<io::Error> for ConnectError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::ConnectionRefused => Self::ConnectionRefused,
            _ => Self::Io(error),
        }
    }
}

/// A connection whose handshake is complete.
pub(crate) struct Dialled {
    pub(crate) stream: Stream,
    pub(crate) welcome: Welcome,
}

/// The additional data sent with a hello.
#[derive(Clone, Copy)]
enum HelloExtra<'a> {
    /// The hello has the format of the first release.
    Nothing,
    /// An empty list of fields, so that the reply has fields too.
    NoLogin,
    /// The identity of the dialling node.
    Node(&'a PeerIdentity),
    Login(&'a ClientLogin),
}

/// Connects and sends `hello`.
///
/// The first release refuses a hello with extension fields. A client then reconnects without them, and so does a node
/// whose own data directory is still at the first feature level.
pub(crate) async fn dial(
    env: &Env,
    port: Port,
    addr: &str,
    hello: &Hello,
) -> Result<Dialled, ConnectError> {
    let extra = match hello {
        Hello::Peer { identity, .. } if identity.levels.newest > Level::FIRST => {
            HelloExtra::Node(identity)
        }
        Hello::Client { .. } if !matches!(port, Port::Peer) => HelloExtra::NoLogin,
        Hello::Peer { .. } | Hello::Client { .. } => HelloExtra::Nothing,
    };
    let may_fall_back = match extra {
        HelloExtra::Node(identity) => identity.levels.sealed == Level::FIRST,
        HelloExtra::NoLogin => true,
        HelloExtra::Nothing | HelloExtra::Login(_) => false,
    };

    match greet(env, port, addr, hello, extra).await {
        Err(ConnectError::Refused(Refusal::UnsupportedVersion {
            theirs: PROTOCOL_VERSION,
            ..
        })) if may_fall_back => {}
        answered => return answered,
    }
    greet(env, port, addr, hello, HelloExtra::Nothing).await
}

/// Connects, sends `hello` and authenticates.
pub(crate) async fn dial_with_login(
    env: &Env,
    addr: &str,
    hello: &Hello,
    login: &ClientLogin,
) -> Result<Dialled, ConnectError> {
    greet(env, Port::Client, addr, hello, HelloExtra::Login(login)).await
}

/// Connects, sends `hello` and authenticates with a token. Also returns how long the session lasts.
pub(crate) async fn dial_with_token(
    env: &Env,
    addr: &str,
    hello: &Hello,
    token: &Secret,
) -> Result<(Dialled, Option<Duration>), ConnectError> {
    let mut stream = tls::connect(env, Port::Client, addr).await?.stream;
    let answered = token::dial(&mut stream, hello, token).await;
    let (welcome, lifetime) = answered.map_err(|error| explain(env, Port::Client, error))?;
    Ok((Dialled { stream, welcome }, lifetime))
}

/// Makes one connection.
fn greet<'a>(
    env: &'a Env,
    port: Port,
    addr: &'a str,
    hello: &'a Hello,
    beside: HelloExtra<'a>,
) -> BoxFuture<'a, Result<Dialled, ConnectError>> {
    Box::pin(async move {
        let SecuredStream {
            mut stream, uris, ..
        } = tls::connect(env, port, addr).await?;

        let plain = |server| Welcome::new(server, &Fields::new());
        let answered = match beside {
            HelloExtra::Nothing => handshake::dial(&mut stream, hello).await.map(plain),
            HelloExtra::NoLogin => handshake::dial_without_login(&mut stream, hello).await,
            HelloExtra::Node(me) => {
                let offer = handshake::offered_framing(me, uris.is_some());
                let answered = handshake::dial_with_fields(&mut stream, hello, me, offer).await;
                answered.map(|(server, framing)| Welcome {
                    framing,
                    ..plain(server)
                })
            }
            HelloExtra::Login(login) => login::dial(env, &mut stream, hello, login).await,
        };
        let welcome = answered.map_err(|error| explain(env, port, error))?;

        if let Hello::Peer { .. } = hello {
            tls::check_node(uris.as_deref(), &welcome.server).map_err(ConnectError::Refused)?;
        }
        Ok(Dialled { stream, welcome })
    })
}

fn explain(env: &Env, port: Port, error: HandshakeError) -> ConnectError {
    match (error, env.net.tls(port)) {
        // If the other side refuses our certificate, that shows up here as invalid data.
        (HandshakeError::Io(error), Some(tls)) if error.kind() == io::ErrorKind::InvalidData => {
            ConnectError::Tls(tls.explain(error))
        }
        (error, _) => ConnectError::from(error),
    }
}

/// Sets up RPC on a stream whose handshake is complete. Returns a stub for making calls, and the future that drives
/// the connection.
pub(crate) fn open<Req, Resp>(
    stream: Stream,
    welcome: &Welcome,
    frame_bytes_max: usize,
) -> (
    CallStub<Req, Resp>,
    impl Future<Output = ()> + Send + 'static + use<Req, Resp>,
)
where
    Req: RequestName + Serialize + Send + 'static,
    Resp: Message + Send + 'static,
{
    let pulse = Pulse::default();
    let mut codec = ClientCodec::<Req, Resp>::new(welcome.framing, frame_bytes_max, pulse.clone());
    // Only appends have attachments, so this changes nothing for a client.
    codec.sends_attachments = welcome.server.levels.newest >= Level::LARGE_CLUSTERS;
    let transport = ClientStream::new(stream, codec);
    let mut config = tarpc::client::Config::default();
    config.max_in_flight_requests = crate::limits::CALLS_IN_FLIGHT_MAX;
    let client = tarpc::client::new(config, transport);
    let stub = CallStub::new(client.client, pulse.clone());
    let driver = async move {
        let _closed = pulse.closed.clone().drop_guard();
        tokio::select! {
            biased;
            () = pulse.stop.cancelled() => {}
            ended = client.dispatch => {
                if let Err(error) = ended {
                    tracing::debug!(%error, "connection broke");
                }
            }
        }
    };
    (stub, driver)
}
