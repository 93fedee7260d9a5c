//! Who asks for something.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use crate::{Session, UserName};

/// The protocol in which a request arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The protocol of `floe` and `floe-client`.
    Native,
    /// Kafka's protocol.
    Kafka,
    /// The console, its API and the health endpoints.
    Http,
}

impl Protocol {
    /// The name in the audit log.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Native => "native",
            Self::Kafka => "kafka",
            Self::Http => "http",
        }
    }
}

/// Whoever asks, as a listener knows him.
#[derive(Clone, Debug)]
pub struct Principal {
    /// The user; `None` is somebody who did not log in.
    pub user: Option<UserName>,
    /// Where he connects from.
    pub address: IpAddr,
    /// Whether he has shown that the machine of a node is his: he may do everything.
    pub is_local_administrator: bool,
    /// The protocol of the connection.
    pub protocol: Protocol,
    /// The session of an authenticated connection.
    pub session: Option<Arc<Session>>,
}

impl Principal {
    /// Somebody who did not log in.
    #[must_use]
    pub fn anonymous(address: IpAddr) -> Self {
        Self {
            user: None,
            address: address.to_canonical(),
            is_local_administrator: false,
            protocol: Protocol::Native,
            session: None,
        }
    }

    /// A user who logged in.
    #[must_use]
    pub fn user(user: UserName, address: IpAddr) -> Self {
        Self {
            user: Some(user),
            ..Self::anonymous(address)
        }
    }

    /// The same principal on a connection of another protocol.
    #[must_use]
    pub fn via(self, protocol: Protocol) -> Self {
        Self { protocol, ..self }
    }

    /// Whether the user was deleted after this connection was authenticated. Such a connection has no rights.
    #[must_use]
    pub fn has_session_ended(&self) -> bool {
        self.session.as_deref().is_some_and(Session::has_ended)
    }

    /// His name, with Kafka's word for a stranger.
    #[must_use]
    pub fn name(&self) -> &str {
        self.user
            .as_ref()
            .map_or(UserName::ANONYMOUS, UserName::as_str)
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_local_administrator {
            return f.write_str("the local administrator");
        }
        write!(f, "User:{}", self.name())
    }
}
