//! The record for which an ordered queue's later records with the same key wait.
//!
//! A node's findings also reach support bundles, and users who may not read the topic, so they never contain a key. The
//! finding's command names the record instead, and `floe doctor` and the console read it with their user's permissions.
//!
//! Invariant: nodes and clients of different releases exchange the command, so its first words never change.

use crate::{Offset, PartitionIndex, TopicName, TopicPartition};

/// The first unfinished record of a key that blocks many others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockingRecord {
    /// Its partition.
    pub partition: TopicPartition,
    /// Its offset.
    pub offset: Offset,
}

impl BlockingRecord {
    /// The name of the finding that has the command.
    pub const FINDING: &str = "queue_key_blocked";

    /// The command that prints the record.
    #[must_use]
    pub fn command(&self) -> String {
        let TopicPartition { topic, partition } = &self.partition;
        format!(
            "floe consume {topic} --partition {partition} --offset {} -n 1 -o json",
            self.offset
        )
    }

    /// Reads the output of [`Self::command`], which further flags may follow.
    #[must_use]
    pub fn from_command(command: &str) -> Option<Self> {
        let arguments = command.strip_prefix("floe consume ")?;
        let (topic, rest) = arguments.split_once(" --partition ")?;
        let (partition, rest) = rest.split_once(" --offset ")?;
        let (offset, _) = rest.split_once(' ')?;

        Some(Self {
            partition: TopicPartition {
                topic: TopicName::new(topic).ok()?,
                partition: PartitionIndex(partition.parse().ok()?),
            },
            offset: Offset(offset.parse().ok()?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_has_these_words_and_names_its_record() {
        let command = "floe consume jobs --partition 3 --offset 17 -n 1 -o json";
        let record = BlockingRecord::from_command(&format!("{command} --server db1:9192")).unwrap();

        assert_eq!(record.offset, Offset(17));
        assert_eq!(record.command(), command);
        assert_eq!(BlockingRecord::from_command("floe queue list"), None);
    }
}
