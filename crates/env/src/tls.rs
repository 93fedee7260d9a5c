//! The interface for TLS on a node's ports.
//!
//! The implementation is in `floe-tls`. A [`Net`](crate::Net) without TLS, such as the simulator's,
//! passes all bytes through unchanged.

use std::fmt::Write as _;
use std::io;

use floe_model::NodeId;

use crate::Stream;
use crate::net::BoxFuture;

/// A node's listeners. TLS is configured separately for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Port {
    /// Kafka clients.
    Kafka,
    /// Native clients.
    Client,
    /// Other nodes.
    Peer,
    /// Health, metrics and the console.
    Http,
    /// Kafka clients of the named listener with this index in the node's configuration.
    NamedKafka(u8),
    /// Native clients of the named listener with this index in the node's configuration.
    NamedClient(u8),
}

/// TLS for the incoming and outgoing connections of one port.
pub trait Tls: Send + Sync {
    /// Performs the server side of the handshake on an accepted stream. Call it with a timeout and
    /// from the connection's own task, because an unauthenticated client controls how long it
    /// takes.
    fn accept(&self, stream: Stream) -> BoxFuture<'_, Result<AcceptedConnection, TlsError>>;

    /// Performs the client side of the handshake on a stream connected to `addr` (`host:port`). The
    /// caller must apply a timeout.
    fn connect<'a>(
        &'a self,
        addr: &'a str,
        stream: Stream,
    ) -> BoxFuture<'a, Result<SecuredStream, TlsError>>;

    /// Wraps an outgoing stream that stays unencrypted because TLS could not be negotiated. Reads and writes on the
    /// returned stream fail as soon as the port no longer allows plaintext.
    fn plaintext(&self, stream: Stream) -> Stream {
        stream
    }

    /// Whether the port currently offers TLS. A peer port with optional TLS stops offering it while
    /// its certificate is expired or does not name the node. `accept` and `connect` then return
    /// unencrypted streams.
    fn is_offered(&self) -> bool {
        true
    }

    /// Whether the port refuses connections without TLS.
    fn is_required(&self) -> bool;

    /// Whether the port refuses connections without TLS once the cluster requires authentication.
    fn is_required_when_closed(&self) -> bool {
        self.is_required()
    }

    /// Converts an I/O error on one of this port's streams to a TLS error. A peer's rejection of
    /// the certificate may surface as late as the first read.
    fn explain(&self, error: io::Error) -> TlsError;
}

/// An accepted connection.
pub enum AcceptedConnection {
    /// It may be used.
    Ready(SecuredStream),
    /// The client did not use TLS although the port requires it. Only an error response may be
    /// written to the stream.
    Plain(Stream),
}

/// A stream that may be used.
pub struct SecuredStream {
    /// The bytes.
    pub stream: Stream,
    /// The URIs in the peer's verified certificate, or `None` without TLS.
    pub uris: Option<Vec<String>>,
    /// The user that the client certificate identifies. Set only on client ports.
    pub user: Option<String>,
}

impl From<Stream> for SecuredStream {
    /// A stream without TLS.
    fn from(stream: Stream) -> Self {
        Self {
            stream,
            uris: None,
            user: None,
        }
    }
}

/// What a node uses a certificate for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CertificateRole {
    /// The node presents it on its ports.
    Server,
    /// The node presents it to a server outside the cluster.
    Client,
    /// The node trusts it, or presents it as an issuer of its own certificate.
    Authority,
}

/// When a certificate that a node uses expires. The earliest sorts first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CertificateExpiry {
    /// The expiry time in milliseconds since the Unix epoch.
    pub ends_at_ms: i64,
    /// The file from which it was loaded.
    pub file: String,
    /// What the node uses it for.
    pub role: CertificateRole,
    /// Its distinguished name.
    pub subject: String,
    /// Its serial number, which tells apart an old and a new CA with the same name.
    pub serial: String,
}

/// The status of a certificate that the node presents: its expiry and any problem with its renewal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateState {
    /// Its file.
    pub file: String,
    /// When the certificate, its issuers and the CAs that its ports trust expire.
    pub expiries: Vec<CertificateExpiry>,
    /// The error that prevented loading the certificate files that are currently on disk, or `None` if they were
    /// loaded.
    pub fault: Option<String>,
}

/// The problems with a node's certificate revocation lists. A node without lists has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RevocationHealth {
    /// Whether the file on disk cannot be used, so that an earlier version of it is in force.
    pub has_reload_failed: bool,
    /// Whether a list that is in force is past its next update time.
    pub is_outdated: bool,
}

/// The reason why a TLS connection could not be established.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The peer responded with something other than TLS.
    #[error("the remote port does not use TLS")]
    NotTls,
    /// The handshake did not complete in time.
    #[error("the TLS handshake timed out")]
    Timeout,
    /// The connection broke.
    #[error("the connection was lost during the TLS handshake: {0}")]
    Io(io::Error),
    /// This side rejected the peer's certificate.
    #[error("its certificate {0}")]
    Certificate(CertificateFault),
    /// The peer aborted the handshake.
    #[error("the peer aborted the TLS handshake: {reason}")]
    Refused {
        /// The reason that the peer gave.
        reason: String,
    },
    /// The handshake failed with a protocol error.
    #[error("TLS protocol error: {reason}")]
    Protocol {
        /// A description of the error.
        reason: String,
    },
}

impl TlsError {
    /// The reason in [`Self::Refused`] if the peer reports that this side's certificate is revoked.
    pub const REVOKED: &'static str = "it reports that the certificate has been revoked";

    /// Whether the peer reports that this side's certificate is revoked.
    #[must_use]
    pub fn is_own_certificate_revoked(&self) -> bool {
        matches!(self, Self::Refused { reason } if reason == Self::REVOKED)
    }

    /// Whether this error suggests that the peer does not support TLS: the peer sent non-TLS data or closed the
    /// connection.
    #[must_use]
    pub fn may_be_plain(&self) -> bool {
        match self {
            Self::NotTls => true,
            Self::Io(error) => matches!(
                error.kind(),
                io::ErrorKind::UnexpectedEof
                    | io::ErrorKind::ConnectionReset
                    | io::ErrorKind::ConnectionAborted
                    | io::ErrorKind::BrokenPipe
            ),
            Self::Timeout | Self::Certificate(_) | Self::Refused { .. } | Self::Protocol { .. } => {
                false
            }
        }
    }
}

/// The reason why a certificate was rejected. Each message is phrased to follow the words "its
/// certificate".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateFault {
    /// The certificate has expired.
    #[error("expired on {on}")]
    Expired {
        /// The last day, as YYYY-MM-DD.
        on: String,
    },
    /// The certificate is not valid yet, or a clock is wrong.
    #[error("is not valid before {on}")]
    NotYetValid {
        /// The first day, as YYYY-MM-DD.
        on: String,
    },
    /// The certificate was not issued by a trusted certificate authority.
    #[error("is not signed by a trusted certificate authority")]
    UnknownAuthority,
    /// The certificate does not have the expected name.
    #[error("is for {}, not for {wanted}", list_names(.names))]
    WrongName {
        /// The names in the certificate.
        names: Vec<String>,
        /// The expected name.
        wanted: String,
    },
    /// Something else.
    #[error("was rejected: {reason}")]
    Other {
        /// A description of the problem.
        reason: String,
    },
}

fn list_names(names: &[String]) -> String {
    match names {
        [] => "no host name".to_owned(),
        names => names.join(", "),
    }
}

/// The URI that identifies a node in the subject alternative names of its peer certificate.
#[must_use]
pub fn node_uri(cluster_name: &str, node: NodeId) -> String {
    let mut uri = "floe://".to_owned();
    for byte in cluster_name.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => {
                uri.push(char::from(byte));
            }
            _ => write!(uri, "%{byte:02X}").expect("writing to memory cannot fail"),
        }
    }
    write!(uri, "/node/{node}").expect("writing to memory cannot fail");
    uri
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_cluster_name_can_be_taken_for_another_in_a_uri() {
        assert_eq!(node_uri("orders-1", NodeId(7)), "floe://orders-1/node/7");
        let sly = node_uri("a/node/1?ü", NodeId(2));
        assert_eq!(sly, "floe://a%2Fnode%2F1%3F%C3%BC/node/2");
    }
}
