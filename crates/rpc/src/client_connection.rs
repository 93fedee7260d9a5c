//! A native client's connection to one node.
//!
//! Every call has a timeout, and a connection that receives nothing for a whole timeout is closed.
//! This module does not reconnect; the owner of the connection opens a new one.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use floe_access::Secret;
use floe_env::{Env, Port, Stream};
use floe_model::ClusterId;
use floe_model::limits::FRAME_BYTES_MAX;
use tarpc::client::RpcError;
use tokio_util::task::AbortOnDropHandle;

use crate::transport::dial::{ConnectError, dial, dial_with_login, dial_with_token, open};
use crate::transport::handshake::Hello;
use crate::{
    CallError, CallStub, ClientApiClient, ClientApiRequest, ClientApiResponse, ClientLogin,
    Context, PeerIdentity, Refusal,
};

/// The `ClientApi` methods of one connection, with a fixed timeout.
pub type ClientCalls = ClientApiClient<CallStub<ClientApiRequest, ClientApiResponse>>;

/// A connection to a node. It closes when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct ClientConnection {
    stub: CallStub<ClientApiRequest, ClientApiResponse>,
    server: PeerIdentity,
    /// The task that drives the connection. The handle is held only so that dropping the last clone aborts the
    /// task.
    _driver: Arc<AbortOnDropHandle<()>>,
}

impl ClientConnection {
    /// Returns the identity of the node.
    #[must_use]
    pub fn server(&self) -> &PeerIdentity {
        &self.server
    }

    /// Makes one call, such as `|api, context| async move { api.fetch(context, fetch).await }`.
    ///
    /// # Errors
    /// The call timed out or the connection was lost.
    pub async fn call<T, F>(
        &self,
        timeout: Duration,
        method: impl FnOnce(ClientCalls, Context) -> F,
    ) -> Result<T, CallError>
    where
        F: Future<Output = Result<T, RpcError>>,
    {
        let stub = self.stub.with_timeout(timeout);
        let context = crate::call::context(stub.timeout());
        Ok(method(ClientCalls::from(stub), context).await?)
    }

    /// Whether the connection is gone.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.stub.is_closed()
    }

    /// Waits until the connection is gone.
    pub async fn closed(&self) {
        self.stub.closed().await;
    }
}

/// Connects to the native listener at `addr`. If `cluster` is given, the node must belong to it.
///
/// # Errors
/// The node cannot be reached within a few seconds, or it refuses the connection.
pub async fn connect_client(
    env: &Env,
    addr: &str,
    cluster: Option<ClusterId>,
) -> Result<ClientConnection, ConnectError> {
    connect_client_at(env, Port::Client, addr, cluster).await
}

/// Like [`connect_client`], but `port` selects the kind of port to connect to. This is useful even on a port that
/// refuses clients, because the handshake still reveals whether the node belongs to another cluster.
///
/// # Errors
/// The same as [`connect_client`].
pub async fn connect_client_at(
    env: &Env,
    port: Port,
    addr: &str,
    cluster: Option<ClusterId>,
) -> Result<ClientConnection, ConnectError> {
    let hello = Hello::Client {
        cluster_id: cluster,
    };
    let (stream, server) = dial(env, port, addr, &hello).await?;
    connected(env, stream, server, cluster)
}

/// Connects as [`connect_client`] does, and authenticates.
///
/// # Errors
/// The same as [`connect_client`]. Also fails if the node rejects the credentials or does not
/// support authentication.
pub async fn connect_client_as(
    env: &Env,
    addr: &str,
    cluster: Option<ClusterId>,
    login: &ClientLogin,
) -> Result<ClientConnection, ConnectError> {
    let hello = Hello::Client {
        cluster_id: cluster,
    };
    let (stream, server) = dial_with_login(env, addr, &hello, login).await?;
    connected(env, stream, server, cluster)
}

/// Connects as [`connect_client`] does, and authenticates with a bearer token.
///
/// # Errors
/// The same as [`connect_client`]. Also fails if the node rejects the token or does not support tokens.
pub async fn connect_client_with_token(
    env: &Env,
    addr: &str,
    cluster: Option<ClusterId>,
    token: &Secret,
) -> Result<ClientConnection, ConnectError> {
    let hello = Hello::Client {
        cluster_id: cluster,
    };
    let (stream, server) = dial_with_token(env, addr, &hello, token).await?;
    connected(env, stream, server, cluster)
}

fn connected(
    env: &Env,
    stream: Stream,
    server: PeerIdentity,
    cluster: Option<ClusterId>,
) -> Result<ClientConnection, ConnectError> {
    match (cluster, server.cluster_id) {
        (Some(ours), Some(theirs)) if ours != theirs => {
            return Err(ConnectError::Refused(Refusal::WrongCluster {
                ours,
                theirs,
            }));
        }
        _ => {}
    }
    let (stub, driver) = open(stream, FRAME_BYTES_MAX);
    Ok(ClientConnection {
        stub,
        server,
        _driver: Arc::new(AbortOnDropHandle::new(env.spawn.task(driver))),
    })
}
