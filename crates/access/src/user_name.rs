//! Names of users, and of the groups that ACLs can name in their place.
//!
//! An ACL stores a group as the name `Group:NAME`, so group ACLs need no format of their own.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The maximum length of a name in bytes.
const BYTES_MAX: usize = 255;
/// Kafka's name for an anonymous client, and the ACL wildcard.
const RESERVED: [&str; 2] = [UserName::ANONYMOUS, "*"];

/// The prefix that marks the name of a group, which is also the principal type in Kafka's ACLs.
const GROUP_PREFIX: &str = "Group:";

/// Why a name is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum InvalidUserName {
    /// The name is empty or longer than 255 bytes.
    #[error("a user name must have 1 to {BYTES_MAX} bytes, not {length}")]
    Length {
        /// The length of the name in bytes.
        length: usize,
    },
    /// The name contains control characters, which could falsify terminal output and logs.
    #[error("a user name must not contain control characters")]
    Control,
    /// The name has a special meaning in ACLs.
    #[error("'{name}' is reserved and cannot be a user name")]
    Reserved {
        /// The rejected name.
        name: String,
    },
}

/// A user's name: 1 to 255 bytes without control characters.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct UserName(Arc<str>);

impl UserName {
    /// Kafka's name for an anonymous client. No user can have this name.
    pub const ANONYMOUS: &str = "ANONYMOUS";

    /// Validates a user name.
    ///
    /// # Errors
    /// The name is empty, too long or reserved, or contains control characters.
    pub fn new(name: impl Into<Arc<str>>) -> Result<Self, InvalidUserName> {
        let name = name.into();
        if name.is_empty() || name.len() > BYTES_MAX {
            let length = name.len();
            return Err(InvalidUserName::Length { length });
        }
        if name.chars().any(char::is_control) {
            return Err(InvalidUserName::Control);
        }
        if RESERVED.contains(&&*name) {
            let name = name.to_string();
            return Err(InvalidUserName::Reserved { name });
        }
        Ok(Self(name))
    }

    /// The name under which ACLs refer to the members of a group: `Group:NAME`. A client's groups come from its token.
    ///
    /// # Errors
    /// The name is empty or too long, or contains control characters.
    pub fn group(name: &str) -> Result<Self, InvalidUserName> {
        match name.is_empty() {
            true => Err(InvalidUserName::Length { length: 0 }),
            false => Self::new(format!("{GROUP_PREFIX}{name}")),
        }
    }

    /// Whether this is the name of a group.
    #[must_use]
    pub fn is_group(&self) -> bool {
        self.0.starts_with(GROUP_PREFIX)
    }

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The principal name in Kafka's ACLs, such as `User:alice` or `Group:devs`.
    #[must_use]
    pub fn principal(&self) -> String {
        match self.is_group() {
            true => self.0.to_string(),
            false => format!("User:{}", self.0),
        }
    }
}

impl TryFrom<String> for UserName {
    type Error = InvalidUserName;

    fn try_from(name: String) -> Result<Self, InvalidUserName> {
        Self::new(name)
    }
}

impl From<UserName> for String {
    fn from(name: UserName) -> Self {
        name.0.as_ref().to_owned()
    }
}

impl fmt::Display for UserName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for UserName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
