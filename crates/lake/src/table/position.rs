//! How far a table has copied its topic. It is stored as JSON in the table's property `floe.position`.
//!
//! Invariants:
//! - The table has a row for each record of this generation below the next offsets, except for the skipped ranges.
//! - Tables outlive releases. A change of this format needs a new version, and every earlier one must still be read.

use floe_client::Message;
use floe_model::to_hex;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::TopicState;

pub(crate) const POSITION_PROPERTY: &str = "floe.position";
/// The version of this format, of the property `floe.columns`, and of the fixed columns.
const VERSION: u64 = 1;
const SKIPPED_RANGES_MAX: usize = 20;
const HASH_BYTES: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    version: u64,
    pub(crate) topic: String,
    pub(crate) cluster_id: String,
    pub(crate) topic_id: String,
    /// Counts how often the table was resumed.
    pub(crate) generation: i32,
    /// The subject that describes plain JSON. It is stored, because an exporter without it would leave the columns empty.
    pub(crate) plain_subject: Option<String>,
    /// In the order of their indexes.
    pub(crate) partitions: Vec<PartitionPosition>,
    /// The rows that have ever been written with an error.
    pub(crate) undecoded_rows: u64,
    /// The offsets that retention has ever removed before they were copied.
    pub(crate) skipped_offsets: u64,
    /// The latest ranges of those.
    pub(crate) skipped_ranges: Vec<SkippedRange>,
    /// When the table was created or last swept. A sweep changes it, so that no earlier edit can be committed.
    pub(crate) swept_at_ms: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PartitionPosition {
    pub(crate) next_offset: i64,
    /// The history of the partition in which the offset is valid.
    pub(crate) history: i32,
    /// The last record that this generation has copied.
    pub(crate) last: Option<LastRecord>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastRecord {
    pub(crate) offset: i64,
    leader_epoch: i32,
    hash: String,
}

/// Offsets that retention removed before the exporter read them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkippedRange {
    /// The partition.
    pub partition: u32,
    /// The first offset of the range.
    pub start_offset: i64,
    /// The first offset after the range.
    pub end_offset: i64,
}

impl Position {
    /// The start of a topic.
    pub(crate) fn start(topic: &str, state: &TopicState, now_ms: i64) -> Self {
        let partitions = state.partitions.iter().map(|it| PartitionPosition {
            next_offset: it.start_offset,
            history: it.history,
            last: None,
        });

        Self {
            version: VERSION,
            topic: topic.to_owned(),
            cluster_id: state.cluster_id.clone(),
            topic_id: state.topic_id.clone(),
            generation: 0,
            plain_subject: None,
            partitions: partitions.collect(),
            undecoded_rows: 0,
            skipped_offsets: 0,
            skipped_ranges: Vec::new(),
            swept_at_ms: now_ms,
        }
    }

    /// Returns the position, or the reason why this release cannot continue from it.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u64,
        }
        let invalid = |error| format!("its property {POSITION_PROPERTY} is invalid: {error}");

        let Versioned { version } = serde_json::from_str(text).map_err(invalid)?;
        if version > VERSION {
            return Err(format!(
                "a newer release of Floe has written it, with a position of version {version}; upgrade this one"
            ));
        }
        serde_json::from_str(text).map_err(invalid)
    }

    pub(crate) fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a position has only strings as keys")
    }

    /// The offsets from here to the ends of the partitions.
    pub(crate) fn lag(&self, state: &TopicState) -> u64 {
        let lags = state.partitions.iter().enumerate().map(|(index, it)| {
            let next_offset = self.partitions.get(index).map_or(0, |it| it.next_offset);
            (it.end_offset - next_offset).max(0).unsigned_abs()
        });
        lags.sum()
    }

    /// Moves a partition forward to its log start offset, and records the loss.
    pub(crate) fn skip(&mut self, partition: usize, start_offset: i64) {
        let next_offset = &mut self.partitions[partition].next_offset;
        let range = SkippedRange {
            partition: partition as u32,
            start_offset: *next_offset,
            end_offset: start_offset,
        };
        *next_offset = start_offset;

        self.skipped_offsets += range.end_offset.abs_diff(range.start_offset);
        if self.skipped_ranges.len() >= SKIPPED_RANGES_MAX {
            self.skipped_ranges.remove(0);
        }
        self.skipped_ranges.push(range);
    }
}

impl LastRecord {
    pub(crate) fn of(message: &Message) -> Self {
        Self {
            offset: message.offset.0,
            leader_epoch: message.leader_epoch.0,
            hash: hash(message),
        }
    }

    /// The leader epoch is ignored, because a mirror gives the same record another one.
    pub(crate) fn matches(&self, message: &Message) -> bool {
        self.offset == message.offset.0 && self.hash == hash(message)
    }
}

/// Hashes the timestamp, and then the key, the value and the headers, each after its length or -1.
fn hash(message: &Message) -> String {
    let mut parts = vec![message.key.as_deref(), message.value.as_deref()];
    for header in &message.headers {
        parts.extend([Some(header.key.as_ref()), header.value.as_deref()]);
    }

    let mut hasher = Sha256::new();
    hasher.update(message.timestamp_ms.to_be_bytes());
    for part in parts {
        hasher.update(part.map_or(-1, |it| it.len() as i64).to_be_bytes());
        hasher.update(part.unwrap_or_default());
    }
    to_hex(&hasher.finalize()[..HASH_BYTES])
}
