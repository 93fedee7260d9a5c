//! The TLS layer below the handshake, on ports that are configured for it.
//!
//! Invariants:
//! - If TLS is required, the only handshake message ever sent in plaintext is the refusal.
//! - Between nodes, the identity in the handshake must match the certificate.

use std::sync::Arc;
use std::time::Duration;

use floe_env::{AcceptedConnection, Connection, Env, Port, SecuredStream, Tls, TlsError, node_uri};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::limits::{CONNECT_TIMEOUT, HANDSHAKE_TIMEOUT};
use crate::transport::dial::ConnectError;
use crate::transport::frame::Framing;
use crate::transport::handshake::{self, HandshakeError};
use crate::{PeerIdentity, Refusal};

/// The time limit for a TLS handshake with a client, which may have a high latency.
const CLIENT_LIMIT: Duration = Duration::from_secs(5);

fn limit(port: Port) -> Duration {
    match port {
        Port::Peer => HANDSHAKE_TIMEOUT,
        Port::Kafka | Port::Client | Port::Http | Port::NamedKafka(_) | Port::NamedClient(_) => {
            CLIENT_LIMIT
        }
    }
}

/// Connects to `addr`, with TLS if TLS is configured for this kind of port. If TLS is optional and the server does
/// not seem to support TLS, this function reconnects in plaintext.
pub(crate) async fn connect(
    env: &Env,
    port: Port,
    addr: &str,
) -> Result<SecuredStream, ConnectError> {
    let plain = async || -> Result<_, ConnectError> {
        env.net.resolve(addr).await?;
        let connected = timeout(CONNECT_TIMEOUT, env.net.connect(addr)).await;
        Ok(connected.map_err(|_| ConnectError::Timeout)??.stream)
    };
    let stream = plain().await?;
    let Some(tls) = env.net.tls(port) else {
        return Ok(stream.into());
    };
    let secured = timeout(limit(port), tls.connect(addr, stream)).await;
    match secured.unwrap_or(Err(TlsError::Timeout)) {
        Ok(secured) => Ok(secured),
        Err(error) if !tls.is_required() && error.may_be_plain() => {
            Ok(tls.plaintext(plain().await?).into())
        }
        Err(error) => Err(ConnectError::Tls(error)),
    }
}

/// Runs the TLS handshake on an accepted connection, if the port uses TLS. Returns `None` if `stop`
/// is cancelled first.
pub(crate) async fn accept(
    connection: Connection,
    port: Port,
    tls: Option<Arc<dyn Tls>>,
    me: &PeerIdentity,
    stop: &CancellationToken,
) -> Result<Option<SecuredStream>, HandshakeError> {
    let Some(tls) = tls else {
        return Ok(Some(connection.stream.into()));
    };
    let accepting = timeout(limit(port), tls.accept(connection.stream));
    let Some(accepted) = stop.run_until_cancelled(accepting).await else {
        return Ok(None);
    };
    match accepted.map_err(|_| HandshakeError::Timeout)?? {
        AcceptedConnection::Ready(secured) => Ok(Some(secured)),
        AcceptedConnection::Plain(mut stream) => {
            let refuse = |_| Err(Refusal::TlsRequired);
            handshake::accept::<()>(&mut stream, me, Framing::Plain, refuse).await?;
            Ok(None)
        }
    }
}

/// Checks that a node's certificate, if it presented one, matches its claimed identity.
pub(crate) fn check_node(uris: Option<&[String]>, node: &PeerIdentity) -> Result<(), Refusal> {
    let Some(uris) = uris else {
        return Ok(());
    };
    let name = node_uri(&node.cluster_name, node.node_id);
    match uris.contains(&name) {
        true => Ok(()),
        false => {
            let shown = match uris {
                [] => "no node".to_owned(),
                uris => uris.join(", "),
            };
            let reason = format!("the peer's certificate is for {shown}, not for {name}");
            Err(Refusal::Untrusted { reason })
        }
    }
}
