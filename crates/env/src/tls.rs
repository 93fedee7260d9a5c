//! What may stand between a socket and the protocol that is spoken over it: TLS.
//!
//! Only the seam is here; `floe-tls` encrypts. A [`Net`](crate::Net) without it, as in the simulator, hands every
//! byte on as it is.

use std::fmt::Write as _;
use std::io;

use floe_model::NodeId;

use crate::Stream;
use crate::net::BoxFuture;

/// The listeners of a node. Each has TLS or not by itself.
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
}

/// TLS on the connections of one port, at either end of them.
pub trait Tls: Send + Sync {
    /// Takes over a stream that a listener accepted. Waits for the first byte as long as the caller does;
    /// runs in the connection's own task, since strangers decide how long it takes.
    fn accept(&self, stream: Stream) -> BoxFuture<'_, Result<AcceptedConnection, TlsError>>;

    /// Takes over a stream that was connected to `addr`, a `host:port`. The caller bounds the wait.
    fn connect<'a>(
        &'a self,
        addr: &'a str,
        stream: Stream,
    ) -> BoxFuture<'a, Result<SecuredStream, TlsError>>;

    /// Wraps an outgoing stream that stays unencrypted because TLS could not be negotiated. The result fails as
    /// soon as the port no longer allows plaintext.
    fn plaintext(&self, stream: Stream) -> Stream {
        stream
    }

    /// Whether the port offers TLS now. A peer port where TLS is optional does not while its certificate is
    /// expired or does not name the node; `accept` and `connect` then return unencrypted streams.
    fn is_offered(&self) -> bool {
        true
    }

    /// Whether there must be no connection without TLS.
    fn is_required(&self) -> bool;

    /// Whether the port refuses connections without TLS once the cluster is closed.
    fn is_required_when_closed(&self) -> bool {
        self.is_required()
    }

    /// What it means that a stream of this port failed. The refusal of a certificate may come as late as the
    /// first answer.
    fn explain(&self, error: io::Error) -> TlsError;
}

/// An accepted connection.
pub enum AcceptedConnection {
    /// It may be used.
    Ready(SecuredStream),
    /// It began without TLS, which is required. Nothing but a refusal may be written to it.
    Plain(Stream),
}

/// A stream that may be used.
pub struct SecuredStream {
    /// The bytes.
    pub stream: Stream,
    /// URIs in the certificate of the other end, which was checked; absent without TLS.
    pub uris: Option<Vec<String>>,
    /// The user whom that certificate stands for, at ports for clients.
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

/// A certificate that a node shows: how long it lasts, and whether its successor is in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateState {
    /// Its file.
    pub file: String,
    /// When it ends, ms since 1970.
    pub ends_at_ms: i64,
    /// Why the files that are there now are not used.
    pub fault: Option<String>,
}

/// Why there is no TLS on a connection.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The other side answered, but not in TLS.
    #[error("no TLS is spoken there")]
    NotTls,
    /// Nothing, or not enough, came in time.
    #[error("no TLS handshake in time")]
    Timeout,
    /// The connection broke.
    #[error("connection lost before TLS was agreed on: {0}")]
    Io(io::Error),
    /// The other side's certificate is refused here.
    #[error("its certificate {0}")]
    Certificate(CertificateFault),
    /// The other side broke off.
    #[error("the other side broke off: {reason}")]
    Refused {
        /// What it said, in words.
        reason: String,
    },
    /// The two do not understand each other.
    #[error("no TLS: {reason}")]
    Protocol {
        /// What does not fit.
        reason: String,
    },
}

impl TlsError {
    /// Whether the other side may be one that knows no TLS: it said something else, or hung up.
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

/// What is wrong with a certificate. Each reads on from "its certificate".
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CertificateFault {
    /// Its time is over.
    #[error("ended on {on}")]
    Expired {
        /// The last day, as YYYY-MM-DD.
        on: String,
    },
    /// Its time has not come, or a clock is wrong.
    #[error("begins on {on} only")]
    NotYetValid {
        /// The first day, as YYYY-MM-DD.
        on: String,
    },
    /// Nobody who is trusted here signed it.
    #[error("is not signed by an authority that is trusted here")]
    UnknownAuthority,
    /// It is for somebody else.
    #[error("is for {}, not for {wanted}", names_or_nobody(.names))]
    WrongName {
        /// Whom it is for.
        names: Vec<String>,
        /// Who was to be met.
        wanted: String,
    },
    /// Something else.
    #[error("is refused: {reason}")]
    Other {
        /// What, in words.
        reason: String,
    },
}

fn names_or_nobody(names: &[String]) -> String {
    match names {
        [] => "nobody".to_owned(),
        names => names.join(", "),
    }
}

/// What stands among the alternative names of a certificate with which a node meets the others.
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
