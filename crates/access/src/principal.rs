//! The identity on whose behalf a request is authorized.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Session, UserName, VerifiedToken};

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

/// What the ACLs need to know of a client, for work that the cluster does later on its behalf.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredPrincipal {
    user: UserName,
    address: IpAddr,
    /// The groups of its token, if it had one.
    groups: Option<Vec<UserName>>,
}

impl StoredPrincipal {
    /// Returns `None` for an anonymous client.
    #[must_use]
    pub fn of(principal: &Principal) -> Option<Self> {
        let groups = principal.token.as_ref().map(|token| token.groups.clone());
        Some(Self {
            user: principal.user.clone()?,
            address: principal.address,
            groups,
        })
    }

    /// A principal to which the same ACLs apply.
    #[must_use]
    pub fn principal(&self) -> Principal {
        let user = self.user.clone();
        match self.groups.clone() {
            Some(groups) => Principal::with_token(
                Arc::new(VerifiedToken {
                    user,
                    groups,
                    expires_at_ms: i64::MAX,
                    not_before_ms: None,
                }),
                self.address,
            ),
            None => Principal::user(user, self.address),
        }
    }

    /// The bytes of its names.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.groups
            .iter()
            .flatten()
            .chain([&self.user])
            .map(|it| it.as_str().len())
            .sum()
    }
}

/// The client of a request: its user, its address and how it authenticated.
#[derive(Clone, Debug)]
pub struct Principal {
    /// The user, or `None` for an anonymous client.
    pub user: Option<UserName>,
    /// The client's IP address.
    pub address: IpAddr,
    /// Whether the client authenticated with the key in a node's data directory, which grants every permission.
    pub is_local_administrator: bool,
    /// The protocol of the connection.
    pub protocol: Protocol,
    /// The session of an authenticated connection.
    pub session: Option<Arc<Session>>,
    /// The token with which the client authenticated, if any. Such a client is never a superuser.
    pub token: Option<Arc<VerifiedToken>>,
}

impl Principal {
    /// An anonymous client.
    #[must_use]
    pub fn anonymous(address: IpAddr) -> Self {
        Self {
            user: None,
            address: address.to_canonical(),
            is_local_administrator: false,
            protocol: Protocol::Native,
            session: None,
            token: None,
        }
    }

    /// An authenticated user.
    #[must_use]
    pub fn user(user: UserName, address: IpAddr) -> Self {
        Self {
            user: Some(user),
            ..Self::anonymous(address)
        }
    }

    /// A user who authenticated with a token.
    #[must_use]
    pub fn with_token(token: Arc<VerifiedToken>, address: IpAddr) -> Self {
        Self {
            user: Some(token.user.clone()),
            token: Some(token),
            ..Self::anonymous(address)
        }
    }

    /// The groups in the client's token.
    #[must_use]
    pub fn groups(&self) -> &[UserName] {
        match &self.token {
            Some(token) => &token.groups,
            None => &[],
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

    /// The user name, or `ANONYMOUS` for an anonymous client, as in Kafka.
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
