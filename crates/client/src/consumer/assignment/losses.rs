//! What is taken from a member, and what it may still commit of it.
//!
//! Invariant: progress that was not committed when its partition was taken away stays lost, and the
//! caller hears of it, also when the partition comes back: another member may have had it in between.

use std::collections::BTreeMap;

use floe_model::{Offset, TopicPartition};
use floe_rpc::{AssignedPartition, PartitionKey};

use super::{HeldPartitions, Progress};
use crate::Error;
use crate::consumer::partition::Partition;
use crate::error::Cause;

impl HeldPartitions {
    /// Takes everything away, noting what was not committed of it.
    pub(in crate::consumer) fn lose(&mut self, keys: &[PartitionKey]) -> Vec<TopicPartition> {
        let mut names = Vec::new();
        for key in keys {
            let Some(partition) = self.remove(*key) else {
                continue;
            };
            let name = partition.name();
            if partition.has_uncommitted() {
                self.lost.insert(name.clone());
            }
            names.push(name);
        }
        names
    }

    fn remove(&mut self, key: PartitionKey) -> Option<Partition> {
        let partition = self.partitions.remove(&key)?;
        self.ahead_bytes -= partition.ahead_bytes;
        let name = partition.name();
        // A topic made again may have taken the name over.
        if self.names.get(&name) == Some(&key) {
            self.names.remove(&name);
        }
        if let Some(returned) = partition.returned {
            let before = self.returned_before.entry(name).or_insert(returned);
            *before = returned.max(*before);
        }
        Some(partition)
    }

    /// Takes away what was another member's in between, which is told by its new token.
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

    /// Fails if anything was taken away before it was committed. Each loss is told once.
    pub(in crate::consumer) fn tell_lost(&mut self) -> Result<(), Error> {
        match std::mem::take(&mut self.lost).pop_first() {
            Some(name) => Err(Error::from(Cause::Lost).in_partition(&name.topic, name.partition)),
            None => Ok(()),
        }
    }

    /// Forgets losses where the group has stored as much since.
    pub(in crate::consumer) fn forget_made_up(&mut self) {
        let (names, partitions) = (&self.names, &self.partitions);
        let returned_before = &self.returned_before;
        self.lost.retain(|name| {
            let partition = names.get(name).and_then(|key| partitions.get(key));
            let committed = partition.and_then(|partition| partition.committed);
            committed < returned_before.get(name).copied()
        });
    }

    /// What `offset` says of a partition's progress.
    ///
    /// # Errors
    /// `NotAssigned`. `Lost`, also for an offset from when the partition was held before: whoever had
    /// it in between may be further.
    pub(in crate::consumer) fn progress(
        &self,
        name: &TopicPartition,
        offset: Offset,
    ) -> Result<Progress, Cause> {
        let key = self.key_of(name);
        let Some((key, partition)) = key.and_then(|key| Some((key, self.partitions.get(&key)?)))
        else {
            return Err(match self.lost.contains(name) {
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
