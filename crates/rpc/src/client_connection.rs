//! A native client's connection to one node.
//!
//! Every call has a timeout, and a connection that receives nothing for a whole timeout is closed.
//! This module does not reconnect; the owner of the connection opens a new one.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use floe_access::Secret;
use floe_env::{Env, Port};
use floe_model::ClusterId;
use floe_model::limits::FRAME_BYTES_MAX;
use tarpc::client::RpcError;
use tokio_util::task::AbortOnDropHandle;

use crate::transport::dial::{ConnectError, Dialled, dial, dial_with_login, dial_with_token, open};
use crate::transport::handshake::Hello;
use crate::transport::methods::OlderNode;
use crate::{
    CallError, CallStub, ClientApiClient, ClientApiRequest, ClientApiResponse, ClientLogin,
    ClientStub, Context, MethodProbes, PeerIdentity, Refusal,
};

/// A connection is renewed during the last fifth of its session, but at most this long before the session ends.
const RENEWAL_LEAD_MAX: Duration = Duration::from_secs(30);
/// A shorter session is not renewed. This bounds the number of connections that a client makes with one token.
const RENEWED_SESSION_MIN: Duration = Duration::from_secs(1);

/// The `ClientApi` methods of one connection, with a fixed timeout.
pub type ClientCalls = ClientApiClient<ClientStub>;

/// What a client tells a node about itself.
#[derive(Clone, Debug)]
pub struct ClientHello {
    /// The cluster to which the node must belong.
    pub cluster_id: Option<ClusterId>,
    /// The name of the application. Older nodes ignore it.
    pub client_id: Option<Arc<str>>,
}

impl ClientHello {
    fn message(&self) -> Hello {
        Hello::Client {
            cluster_id: self.cluster_id,
            client_id: self.client_id.clone(),
        }
    }
}

impl From<Option<ClusterId>> for ClientHello {
    fn from(cluster_id: Option<ClusterId>) -> Self {
        Self {
            cluster_id,
            client_id: None,
        }
    }
}

/// A connection to a node. It closes when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct ClientConnection {
    stub: CallStub<ClientApiRequest, ClientApiResponse>,
    server: PeerIdentity,
    older: Option<Arc<OlderNode>>,
    renew_at: Option<Duration>,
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

    /// Shares what this connection and others find out about the methods of nodes that do not announce them.
    pub fn share_probes(&mut self, probes: &Arc<MethodProbes>) {
        if let Some(older) = &mut self.older {
            Arc::make_mut(older).probes = Arc::clone(probes);
        }
    }

    /// Whether new calls should use a new connection, because the session of this one is about to end. Calls that
    /// are in progress can still finish.
    #[must_use]
    pub fn needs_renewal(&self, now: Duration) -> bool {
        self.renew_at.is_some_and(|at| now >= at)
    }

    /// Makes one call, such as `|api, context| async move { api.fetch(context, fetch).await }`.
    ///
    /// # Errors
    /// The call timed out, the connection was lost, or the node lacks the method.
    pub async fn call<T, F>(
        &self,
        timeout: Duration,
        method: impl FnOnce(ClientCalls, Context) -> F,
    ) -> Result<T, CallError>
    where
        F: Future<Output = Result<T, RpcError>>,
    {
        let stub = ClientStub {
            calls: self.stub.with_timeout(timeout),
            older: self.older.clone(),
        };
        let context = crate::call::context(stub.calls.timeout());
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

/// Connects to the native listener at `addr`.
///
/// # Errors
/// The node cannot be reached within a few seconds, or it refuses the connection.
pub async fn connect_client(
    env: &Env,
    addr: &str,
    hello: impl Into<ClientHello>,
) -> Result<ClientConnection, ConnectError> {
    connect_client_at(env, Port::Client, addr, hello).await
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
    hello: impl Into<ClientHello>,
) -> Result<ClientConnection, ConnectError> {
    let hello: ClientHello = hello.into();
    let dialled = dial(env, port, addr, &hello.message()).await?;
    connected(env, dialled, hello.cluster_id)
}

/// Connects as [`connect_client`] does, and authenticates.
///
/// # Errors
/// The same as [`connect_client`]. Also fails if the node rejects the credentials or does not
/// support authentication.
pub async fn connect_client_as(
    env: &Env,
    addr: &str,
    hello: impl Into<ClientHello>,
    login: &ClientLogin,
) -> Result<ClientConnection, ConnectError> {
    let hello: ClientHello = hello.into();
    let dialled = dial_with_login(env, addr, &hello.message(), login).await?;
    connected(env, dialled, hello.cluster_id)
}

/// Connects as [`connect_client`] does, and authenticates with a bearer token.
///
/// # Errors
/// The same as [`connect_client`]. Also fails if the node rejects the token or does not support tokens.
pub async fn connect_client_with_token(
    env: &Env,
    addr: &str,
    hello: impl Into<ClientHello>,
    token: &Secret,
) -> Result<ClientConnection, ConnectError> {
    let hello: ClientHello = hello.into();
    let (dialled, lifetime) = dial_with_token(env, addr, &hello.message(), token).await?;
    let mut connection = connected(env, dialled, hello.cluster_id)?;
    let delay = lifetime.and_then(renewal_delay);
    connection.renew_at = delay.map(|delay| env.clock.now().saturating_add(delay));
    Ok(connection)
}

/// The time from the beginning of a session until its connection should be renewed.
fn renewal_delay(lifetime: Duration) -> Option<Duration> {
    let lead = (lifetime / 5).min(RENEWAL_LEAD_MAX);
    (lifetime >= RENEWED_SESSION_MIN).then(|| lifetime.saturating_sub(lead))
}

fn connected(
    env: &Env,
    Dialled { stream, welcome }: Dialled,
    cluster: Option<ClusterId>,
) -> Result<ClientConnection, ConnectError> {
    match (cluster, welcome.server.cluster_id) {
        (Some(ours), Some(theirs)) if ours != theirs => {
            return Err(ConnectError::Refused(Refusal::WrongCluster {
                ours,
                theirs,
            }));
        }
        _ => {}
    }
    let (stub, driver) = open(stream, &welcome, FRAME_BYTES_MAX);
    Ok(ClientConnection {
        stub,
        older: OlderNode::new(
            Arc::clone(&env.clock),
            &welcome.server,
            welcome.method_count,
        )
        .map(Arc::new),
        server: welcome.server,
        renew_at: None,
        _driver: Arc::new(AbortOnDropHandle::new(env.spawn.task(driver))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_that_is_never_replaced_causes_few_renewals() {
        let (mut left, mut leads_ms) = (Duration::from_secs(3600), Vec::new());
        while let Some(delay) = renewal_delay(left) {
            left = left.saturating_sub(delay);
            leads_ms.push(left.as_millis());
        }
        assert_eq!(leads_ms, [30_000, 6_000, 1_200, 240]);
    }
}
