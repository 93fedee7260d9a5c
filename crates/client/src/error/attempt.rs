//! Classifies and describes the failed attempts to connect to nodes.

use std::sync::Arc;
use std::{fmt, io};

use floe_env::TlsError;
use floe_rpc::{ConnectError, Refusal};

use super::AccessFault;

/// A failed attempt to connect to one address.
#[derive(Clone, Debug)]
pub(crate) struct Attempt {
    pub(crate) addr: String,
    pub(crate) error: Arc<ConnectError>,
}

impl Attempt {
    /// Whether a retry may succeed soon, because the node is still starting or its DNS lookup is still in progress.
    pub(crate) fn may_succeed_soon(&self) -> bool {
        matches!(
            &*self.error,
            ConnectError::Refused(Refusal::NotReady) | ConnectError::SlowLookup
        )
    }

    /// Whether the node is reachable, but this client cannot use it, for example because TLS or authentication
    /// failed.
    pub(super) fn is_incompatible(&self) -> bool {
        match &*self.error {
            ConnectError::Refused(refusal) => {
                !matches!(refusal, Refusal::NotReady | Refusal::KeysUnavailable)
            }
            // A node that is starting or stopping can also interrupt a TLS handshake.
            ConnectError::Tls(error) => !matches!(error, TlsError::Io(_) | TlsError::Timeout),
            ConnectError::Login(_) => true,
            ConnectError::ConnectionRefused
            | ConnectError::Io(_)
            | ConnectError::Timeout
            | ConnectError::SlowLookup => false,
        }
    }

    pub(super) fn is_other_cluster(&self) -> bool {
        matches!(
            &*self.error,
            ConnectError::Refused(Refusal::WrongCluster { .. })
        )
    }

    pub(super) fn is_tls_required(&self) -> bool {
        matches!(&*self.error, ConnectError::Refused(Refusal::TlsRequired))
    }

    pub(super) fn is_token_rejected(&self) -> bool {
        matches!(
            &*self.error,
            ConnectError::Refused(Refusal::TokenRejected { .. })
        )
    }

    /// Whether the listener does not accept the client's authentication method. A node has no other reason to send
    /// this refusal to a client.
    fn is_method_refused(&self) -> bool {
        matches!(
            &*self.error,
            ConnectError::Refused(Refusal::Untrusted { .. })
        )
    }

    pub(super) fn tls(&self) -> Option<&TlsError> {
        match &*self.error {
            ConnectError::Tls(error) => Some(error),
            _ => None,
        }
    }

    pub(super) fn access(&self) -> Option<AccessFault> {
        match &*self.error {
            ConnectError::Refused(Refusal::LoginRequired | Refusal::Untrusted { .. }) => {
                Some(AccessFault::LoginRequired)
            }
            ConnectError::Refused(Refusal::LoginFailed | Refusal::TokenRejected { .. }) => {
                Some(AccessFault::LoginFailed)
            }
            _ => None,
        }
    }

    pub(super) fn is_wrong_port(&self) -> bool {
        let refused = |refusal: &Refusal| matches!(refusal, Refusal::WrongListener | Refusal::Http);
        matches!(&*self.error, ConnectError::Refused(refusal) if refused(refusal))
    }
}

impl fmt::Display for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { addr, error } = self;
        let port = match &**error {
            ConnectError::Refused(Refusal::WrongListener) => "; this is the peer port",
            ConnectError::Refused(Refusal::Http) => "; this is the HTTP port",
            // The Kafka listener closes the connection on a native handshake, without a response. So does a proxy
            // or load balancer that cannot reach its node.
            ConnectError::Io(error) if is_hang_up(error) => {
                "; is this the Kafka port, a node at its connection limit, or a proxy whose node is down?"
            }
            _ => "",
        };
        write!(f, "{addr} ({error}{port})")
    }
}

fn is_hang_up(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset
    )
}

/// Describes why none of several attempts succeeded.
pub(super) struct Attempts<'a>(pub(super) &'a [Attempt]);

impl fmt::Display for Attempts<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has = |fault| self.0.iter().any(|attempt| attempt.access() == Some(fault));
        f.write_str(if self.0.iter().any(Attempt::is_token_rejected) {
            "the token was rejected"
        } else if has(AccessFault::LoginFailed) {
            "authentication failed (the password may have changed, or the user was deleted)"
        } else if self.0.iter().any(Attempt::is_method_refused) {
            "the listener requires another authentication method"
        } else if has(AccessFault::LoginRequired) {
            "the cluster requires authentication"
        } else if self.0.iter().any(Attempt::is_tls_required) {
            "the cluster requires TLS"
        } else if self.0.len() == 1 {
            // The request may have needed this one node, such as a partition's leader, while the others are up.
            "a node could not be reached"
        } else {
            "no node of the cluster could be reached"
        })?;
        for (index, attempt) in self.0.iter().enumerate() {
            let before = if index == 0 { ": " } else { ", " };
            write!(f, "{before}{attempt}")?;
        }
        Ok(())
    }
}
