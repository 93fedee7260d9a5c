//! Validated names of topics, consumer groups, group members and transactional producers.
//!
//! Clones share the underlying string, because every metadata change clones maps that are keyed by
//! name.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::limits::{
    GROUP_NAME_BYTES_MAX, MEMBER_ID_BYTES_MAX, TOPIC_NAME_BYTES_MAX, TRANSACTIONAL_ID_BYTES_MAX,
};

/// Why a name is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidName {
    /// The empty name.
    #[error("name is empty")]
    Empty,
    /// `.` and `..` would be paths.
    #[error("name '.' or '..' is reserved")]
    Dots,
    /// Longer than the limit.
    #[error("name is {length} bytes long; the limit is {limit}")]
    TooLong {
        /// Bytes given.
        length: usize,
        /// Bytes allowed.
        limit: usize,
    },
    /// A character outside `[a-zA-Z0-9._-]` in a topic, or a control character in a group.
    #[error("name contains {character:?}; {}", character_rule(*.character))]
    Character {
        /// The first offender.
        character: char,
    },
}

fn character_rule(character: char) -> &'static str {
    match character.is_control() {
        true => "control characters are not allowed",
        false => "only letters, digits, '.', '_' and '-' are allowed",
    }
}

/// A topic's name: 1 to 249 of `[a-zA-Z0-9._-]`, not `.` or `..`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TopicName(Arc<str>);

impl TopicName {
    /// Validates a topic name.
    ///
    /// # Errors
    /// Returns the first naming rule that `name` violates.
    pub fn new(name: impl Into<String>) -> Result<Self, InvalidName> {
        let name = name.into();
        check_length(&name, TOPIC_NAME_BYTES_MAX)?;
        if name == "." || name == ".." {
            return Err(InvalidName::Dots);
        }
        let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        match name.chars().find(|&c| !legal(c)) {
            Some(character) => Err(InvalidName::Character { character }),
            None => Ok(Self(name.into())),
        }
    }

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// A consumer group's name: up to 249 bytes without control characters.
///
/// The empty name is allowed because it was the default group id of Kafka clients before version
/// 2.2. Offsets can be committed under it, but it cannot be joined.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct GroupName(Arc<str>);

impl GroupName {
    /// A queue's name with this suffix is the consumer group that stores how far its dead letters have been redriven.
    pub const REDRIVE_SUFFIX: &str = ".redrive";

    /// Validates a group name.
    ///
    /// # Errors
    /// Returns the first naming rule that `name` violates.
    pub fn new(name: impl Into<String>) -> Result<Self, InvalidName> {
        let name = name.into();
        if !name.is_empty() {
            check_length(&name, GROUP_NAME_BYTES_MAX)?;
        }
        match name.chars().find(|c| c.is_control()) {
            Some(character) => Err(InvalidName::Character { character }),
            None => Ok(Self(name.into())),
        }
    }

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The id of a consumer group member, valid for one membership: 1 to 512 bytes without control characters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct MemberId(Arc<str>);

impl MemberId {
    /// Validates a member id.
    ///
    /// # Errors
    /// Returns the first naming rule that `id` violates.
    pub fn new(id: impl Into<String>) -> Result<Self, InvalidName> {
        let id = id.into();
        check_length(&id, MEMBER_ID_BYTES_MAX)?;
        match id.chars().find(|c| c.is_control()) {
            Some(character) => Err(InvalidName::Character { character }),
            None => Ok(Self(id.into())),
        }
    }

    /// The id as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The name under which a producer runs transactions: 1 to 1,024 bytes without control characters.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TransactionalId(Arc<str>);

impl TransactionalId {
    /// Validates a transactional id.
    ///
    /// # Errors
    /// Returns the first naming rule that `id` violates.
    pub fn new(id: impl Into<String>) -> Result<Self, InvalidName> {
        let id = id.into();
        check_length(&id, TRANSACTIONAL_ID_BYTES_MAX)?;
        match id.chars().find(|c| c.is_control()) {
            Some(character) => Err(InvalidName::Character { character }),
            None => Ok(Self(id.into())),
        }
    }

    /// The id as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

fn check_length(name: &str, limit: usize) -> Result<(), InvalidName> {
    match name.len() {
        0 => Err(InvalidName::Empty),
        length if length > limit => Err(InvalidName::TooLong { length, limit }),
        _ => Ok(()),
    }
}

macro_rules! text {
    ($name:ident) => {
        impl TryFrom<String> for $name {
            type Error = InvalidName;
            fn try_from(name: String) -> Result<Self, InvalidName> {
                Self::new(name)
            }
        }
        impl From<$name> for String {
            fn from(name: $name) -> Self {
                name.as_str().to_owned()
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}
text!(TopicName);
text!(GroupName);
text!(MemberId);
text!(TransactionalId);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_names_follow_kafka() {
        for good in ["a", "courier.location", "A-b_c.9", &"x".repeat(249)] {
            assert!(TopicName::new(good).is_ok(), "{good}");
        }
        for bad in ["", ".", "..", "a b", "ä", "a/b", &"x".repeat(250)] {
            assert!(TopicName::new(bad).is_err(), "{bad}");
        }
    }
}
