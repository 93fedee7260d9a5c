//! Tracks partitions that a member has lost, and which offsets it may still commit for them.
//!
//! Invariant: if a partition is lost with uncommitted progress, the application receives an error.
//! This holds even if the partition is assigned again, because another member may have owned it in
//! between. `Consumer::process` is exempt, because every drain may leave messages to the next owner.

use std::collections::BTreeMap;

use floe_model::{Offset, TopicId, TopicName, TopicPartition};
use floe_rpc::{AssignedPartition, PartitionKey};

use super::{HeldPartitions, Progress};
use crate::Error;
use crate::consumer::partition::Partition;
use crate::consumer::unfinished::FinishedBy;
use crate::error::Cause;

impl HeldPartitions {
    /// Removes these partitions from the assignment. A partition with returned but uncommitted messages is
    /// remembered, so that its loss can be reported to the application.
    pub(in crate::consumer) fn lose(&mut self, keys: &[PartitionKey]) -> Vec<TopicPartition> {
        let mut names = Vec::new();
        for key in keys {
            let Some(partition) = self.remove(*key) else {
                continue;
            };
            let name = partition.name();
            if partition.has_uncommitted() && self.finished_by != FinishedBy::Handler {
                self.lost.insert(name.clone(), key.topic_id);
            }
            names.push(name);
        }
        names
    }

    fn remove(&mut self, key: PartitionKey) -> Option<Partition> {
        let partition = self.partitions.remove(&key)?;
        self.ahead_bytes -= partition.ahead_bytes;
        let name = partition.name();
        // A recreated topic may now use the same name.
        if self.names.get(&name) == Some(&key) {
            self.names.remove(&name);
        }
        if let Some(returned) = partition.returned {
            let before = self.returned_before.entry(name).or_insert(returned);
            *before = returned.max(*before);
        }
        Some(partition)
    }

    /// Removes the partitions whose fencing token differs from the token in `assigned`. A changed token means that
    /// another member has owned the partition in the meantime.
    pub(in crate::consumer) fn lose_interrupted(
        &mut self,
        assigned: &BTreeMap<PartitionKey, AssignedPartition>,
    ) -> Vec<TopicPartition> {
        let held = self.partitions.iter();
        let interrupted = held.filter(|(key, partition)| {
            let assigned = assigned.get(key);
            assigned.is_some_and(|assigned| partition.token != Some(assigned.token))
        });
        let keys: Vec<PartitionKey> = interrupted.map(|(key, _)| *key).collect();
        self.lose(&keys)
    }

    /// Returns an error if this consumer lost a partition while messages from it were uncommitted. Each loss is
    /// reported only once.
    pub(in crate::consumer) fn report_lost(&mut self) -> Result<(), Error> {
        match std::mem::take(&mut self.lost).pop_first() {
            Some((name, _)) => {
                Err(Error::from(Cause::Lost).in_partition(&name.topic, name.partition))
            }
            None => Ok(()),
        }
    }

    pub(in crate::consumer) fn has_losses(&self) -> bool {
        !self.lost.is_empty()
    }

    /// The topics with processed messages that are not committed, in lost partitions or in held ones.
    pub(in crate::consumer) fn uncommitted_topics(&self) -> BTreeMap<TopicId, TopicName> {
        let mut topics = BTreeMap::new();
        for (name, topic_id) in &self.lost {
            topics.insert(*topic_id, name.topic.clone());
        }

        for (key, partition) in &self.partitions {
            if partition.to_commit().is_some() {
                topics.insert(key.topic_id, TopicName::clone(&partition.topic));
            }
        }
        topics
    }

    /// Forgets all losses that have not been reported.
    pub(in crate::consumer) fn forget_losses(&mut self) {
        self.lost.clear();
    }

    /// Remembers where reading began in each partition without a committed offset. If the partition is assigned again
    /// and still has none, a second lookup of `Start::End` would skip the messages that were already returned.
    pub(in crate::consumer) fn remember_begins(&mut self) {
        for (key, partition) in &self.partitions {
            if let Some(begin) = partition.uncommitted_begin() {
                self.begins.insert(*key, begin);
            }
        }
    }

    /// Takes the offset that `remember_begins` has stored for a partition.
    pub(in crate::consumer) fn take_begin(&mut self, key: PartitionKey) -> Option<Offset> {
        self.begins.remove(&key)
    }

    /// Removes partitions from `lost` if the messages that were uncommitted at the time of the loss have since been
    /// committed. Such a loss no longer needs to be reported.
    pub(in crate::consumer) fn clear_committed_losses(&mut self) {
        let (names, partitions) = (&self.names, &self.partitions);
        let returned_before = &self.returned_before;
        self.lost.retain(|name, _| {
            let partition = names.get(name).and_then(|key| partitions.get(key));
            let committed = partition.and_then(|partition| partition.committed);
            committed < returned_before.get(name).copied()
        });
    }

    /// Checks that `offset` may be committed for a partition, and returns its commit entry.
    ///
    /// # Errors
    /// `NotAssigned` or `Lost` if the partition is not assigned. `Lost` also if the offset dates
    /// from an earlier assignment, because another member may have committed a later offset since.
    pub(in crate::consumer) fn progress(
        &self,
        name: &TopicPartition,
        offset: Offset,
    ) -> Result<Progress, Cause> {
        let key = self.key_of(name);
        let Some((key, partition)) = key.and_then(|key| Some((key, self.partitions.get(&key)?)))
        else {
            return Err(match self.lost.contains_key(name) {
                true => Cause::Lost,
                false => Cause::NotAssigned,
            });
        };
        if Some(offset) <= self.returned_before.get(name).copied() && !partition.has_passed(offset)
        {
            return Err(Cause::Lost);
        }
        Ok(Progress {
            key,
            offset,
            epoch: partition.position_epoch,
            token: partition.token,
        })
    }
}
