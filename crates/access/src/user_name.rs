//! Names of users.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// Longest name, bytes.
const BYTES_MAX: usize = 255;
/// What Kafka calls a client that did not log in, and what stands for everybody in rules.
const RESERVED: [&str; 2] = [UserName::ANONYMOUS, "*"];

/// Why a name is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum InvalidUserName {
    /// The empty name, or a longer one than 255 bytes.
    #[error("a user's name has 1 to {BYTES_MAX} bytes, not {length}")]
    Length {
        /// Bytes given.
        length: usize,
    },
    /// Terminals and logs would show something else.
    #[error("a user's name has no control characters")]
    Control,
    /// It stands for something else.
    #[error("'{name}' cannot be a user's name: it stands for others")]
    Reserved {
        /// As given.
        name: String,
    },
}

/// A user's name: 1 to 255 bytes without control characters.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct UserName(Arc<str>);

impl UserName {
    /// What Kafka calls a client that did not log in. No user has this name.
    pub const ANONYMOUS: &str = "ANONYMOUS";

    /// Checks `name` against the rules.
    ///
    /// # Errors
    /// The first rule that `name` breaks.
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

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The user as Kafka's rules name it.
    #[must_use]
    pub fn principal(&self) -> String {
        format!("User:{}", self.0)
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
