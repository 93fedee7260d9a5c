//! Who asks for something.

use std::fmt;
use std::net::IpAddr;

use crate::UserName;

/// Whoever asks, as a listener knows him.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asker {
    /// The user; `None` is somebody who did not log in.
    pub user: Option<UserName>,
    /// Where he connects from.
    pub address: IpAddr,
    /// Whether he has shown that the machine of a node is his: he may do everything.
    pub is_local_administrator: bool,
}

impl Asker {
    /// Somebody who did not log in.
    #[must_use]
    pub fn stranger(address: IpAddr) -> Self {
        Self {
            user: None,
            address: address.to_canonical(),
            is_local_administrator: false,
        }
    }

    /// A user who logged in.
    #[must_use]
    pub fn user(user: UserName, address: IpAddr) -> Self {
        Self {
            user: Some(user),
            ..Self::stranger(address)
        }
    }

    /// His name, with Kafka's word for a stranger.
    #[must_use]
    pub fn name(&self) -> &str {
        self.user
            .as_ref()
            .map_or(UserName::ANONYMOUS, UserName::as_str)
    }
}

impl fmt::Display for Asker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_local_administrator {
            return f.write_str("the local administrator");
        }
        write!(f, "User:{}", self.name())
    }
}
