//! Structured details of a failed request.
//!
//! An error code gives the kind of failure. A detail names the limit, value or setting involved.
//! The enum and its fields are part of the wire format, and programs match on all variants, so no
//! variant may be added.
//!
//! Invariant: text in a detail is at most [`Excerpt::BYTES_MAX`] bytes long. Decoding rejects more.

use std::fmt;

use floe_model::{FencingToken, Generation, Offset};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

/// The details of a node's rejection, such as the limit or setting that was violated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum FailureDetail {
    /// A record batch exceeds the topic's limit.
    #[error("batch of {size_bytes} bytes exceeds max.message.bytes, which is {limit_bytes}")]
    BatchSize {
        /// The size of the batch as it was sent.
        size_bytes: u64,
        /// The topic's `max.message.bytes`.
        limit_bytes: u64,
    },
    /// A record batch fails validation.
    #[error("batch {batch} of the request: {fault}")]
    Batch {
        /// The zero-based index of the batch among the request's batches for this partition.
        batch: u32,
        /// The validation error.
        fault: Excerpt,
    },
    /// An offset is outside the log.
    #[error("offset {offset} is outside {log_start_offset}..{log_end_offset}")]
    OffsetRange {
        /// The requested offset.
        offset: Offset,
        /// The first offset in the log.
        log_start_offset: Offset,
        /// The offset after the last record in the log.
        log_end_offset: Offset,
    },
    /// A topic setting does not exist.
    #[error("there is no topic setting '{key}'")]
    UnknownSetting {
        /// The name that was given.
        key: Excerpt,
    },
    /// A topic setting requires an integer.
    #[error("topic setting '{key}' must be an integer, not '{value}'")]
    SettingNotANumber {
        /// The setting.
        key: Excerpt,
        /// The value that was given.
        value: Excerpt,
    },
    /// A topic setting is outside its allowed range.
    #[error("topic setting '{key}' is {value}, but must be between {min} and {max}")]
    SettingOutOfRange {
        /// The setting.
        key: Excerpt,
        /// The value that was given.
        value: i64,
        /// The smallest allowed value.
        min: i64,
        /// The largest allowed value.
        max: i64,
    },
    /// A topic setting is not one of its supported values.
    #[error("topic setting '{key}' cannot be '{value}', supported: {choices}")]
    SettingNotAChoice {
        /// The setting.
        key: Excerpt,
        /// The value that was given.
        value: Excerpt,
        /// The supported values.
        choices: Excerpt,
    },
    /// The replication factor is zero, or higher than the cluster can provide.
    #[error(
        "the replication factor is {given}, but must be between 1 and {max}: each replica needs its own node"
    )]
    Replication {
        /// The requested replication factor.
        given: u32,
        /// The maximum, which depends on the number of nodes.
        max: u32,
    },
    /// The partition count is out of range.
    #[error("the partition count is {given}, but must be between {min} and {max}{}", only_growing(*min))]
    Partitions {
        /// The requested count.
        given: u32,
        /// The minimum. The partition count of a topic cannot decrease.
        min: u32,
        /// The maximum.
        max: u32,
    },
    /// The request's fencing token (a group member's proof that it owns a partition) does not belong to the
    /// partition's current owner.
    #[error("fencing token {given} does not belong to the partition's owner")]
    Token {
        /// The token in the request.
        given: FencingToken,
        /// The token of the current owner, if the partition has one.
        owner: Option<FencingToken>,
    },
    /// The generation is not the group's current one.
    #[error("the group's generation is {current}, not {given}")]
    Generation {
        /// The group's generation.
        current: Generation,
        /// The generation in the request.
        given: Generation,
    },
    /// The member id is not in the group.
    #[error("'{member_id}' is not a member of the group")]
    Member {
        /// The member id in the request.
        member_id: Excerpt,
    },
    /// The group has members.
    #[error("the group has {members} members")]
    Members {
        /// The number of members.
        members: u32,
    },
    /// The node's memory budget for produce requests is exhausted.
    #[error(
        "produce requests are using {in_use_bytes} of the node's {limit_bytes} bytes of produce memory"
    )]
    ProduceInProgress {
        /// The bytes in use.
        in_use_bytes: u64,
        /// The size of the budget.
        limit_bytes: u64,
    },
    /// The request timed out.
    #[error("waited {waited_ms} ms for {what}")]
    Waited {
        /// What the request was waiting for.
        what: WaitTarget,
        /// How long it waited, in milliseconds.
        waited_ms: u32,
    },
    /// A free-form reason, for failures that no other variant describes.
    #[error("{0}")]
    Reason(Excerpt),
    /// Individual records are invalid, so their whole batch is rejected.
    #[error("batch {batch} of the request: {places}: {fault}")]
    Records {
        /// The zero-based index of the batch among the request's batches for this partition.
        batch: u32,
        /// The indexes of the invalid records.
        places: RecordPlaces,
        /// The validation error.
        fault: Excerpt,
    },
}

/// What a request was waiting for when it timed out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WaitTarget {
    /// The controller.
    Controller,
    /// Leaders of all partitions of a topic.
    Leaders,
    /// A majority of a partition's replicas.
    Majority,
}

/// Returns the end of the error message for a partition count below `min`, which explains that the count can only
/// increase. The text is empty if `min` is 1 or less.
fn only_growing(min: u32) -> String {
    match min.saturating_sub(1) {
        0 => String::new(),
        current => format!("; the topic already has {current}, and the count can only increase"),
    }
}

impl fmt::Display for WaitTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Controller => "the controller",
            Self::Leaders => "leaders of all partitions",
            Self::Majority => "a majority of the replicas",
        })
    }
}

/// Text that is truncated to a maximum length.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Excerpt(String);

impl Excerpt {
    /// The maximum length in bytes.
    pub const BYTES_MAX: usize = 256;

    /// Creates an excerpt, and truncates `text` at a character boundary if it is too long.
    #[must_use]
    pub fn new(text: impl Into<String>) -> Self {
        let mut text = text.into();
        let end = floe_model::truncated(&text, Self::BYTES_MAX).len();
        text.truncate(end);
        Self(text)
    }

    /// The text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Excerpt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Excerpt {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = String::deserialize(from)?;
        if text.len() > Self::BYTES_MAX {
            return Err(D::Error::custom("the text of a failure detail is too long"));
        }
        Ok(Self(text))
    }
}

/// Zero-based indexes of records in a batch, in ascending order and limited in number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RecordPlaces(Vec<u32>);

impl RecordPlaces {
    /// The maximum number of indexes.
    pub const COUNT_MAX: usize = 16_384;

    /// Collects the first [`Self::COUNT_MAX`] indexes.
    #[must_use]
    pub fn new(places: impl IntoIterator<Item = u32>) -> Self {
        Self(places.into_iter().take(Self::COUNT_MAX).collect())
    }

    /// Returns the indexes.
    #[must_use]
    pub fn as_slice(&self) -> &[u32] {
        &self.0
    }
}

impl fmt::Display for RecordPlaces {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_slice() {
            [] => f.write_str("no record"),
            [one] => write!(f, "record {one}"),
            [first, rest @ ..] => write!(f, "record {first} and {} more", rest.len()),
        }
    }
}

impl<'de> Deserialize<'de> for RecordPlaces {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let places = Vec::deserialize(from)?;
        if places.len() > Self::COUNT_MAX {
            return Err(D::Error::custom("too many records in a failure"));
        }
        Ok(Self(places))
    }
}

#[cfg(test)]
mod tests;
