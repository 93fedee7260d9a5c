//! Tracks which partitions have batches to send, ordered by the age of their oldest batch.

use std::time::Duration;

use floe_model::PartitionIndex;

use super::{Buffers, index_of};

/// A partition with something to send.
#[derive(Clone, Copy, Debug)]
pub(in crate::producer) struct ReadyPartition {
    pub(in crate::producer) partition: PartitionIndex,
    /// Whether the partition's oldest batch is full or has waited for the linger time.
    pub(in crate::producer) is_due: bool,
}

impl Buffers {
    /// Returns the partitions that have batches to send, starting with the partition that has the oldest batch. A
    /// partition is due if its oldest batch is full or was created at or before the time `opened_by`. Partitions
    /// that are not due yet are included only if `include_lingering` is true.
    pub(in crate::producer) fn ready_partitions(
        &self,
        opened_by: Duration,
        include_lingering: bool,
    ) -> Vec<ReadyPartition> {
        let is_due = |p: u32| self.opened_at(p) <= opened_by || self.full.contains(&p);
        let by_age = self.by_age.iter().map(|&(_, partition)| partition);
        let partitions: Vec<u32> = if include_lingering {
            by_age.collect()
        } else {
            let lingered = by_age.take_while(|&p| self.opened_at(p) <= opened_by);
            let full = self.full.iter().copied();
            let full = full.filter(|&partition| self.opened_at(partition) > opened_by);
            lingered.chain(full).collect()
        };
        let ready = partitions.into_iter().map(|partition| ReadyPartition {
            partition: PartitionIndex(partition),
            is_due: is_due(partition),
        });
        ready.collect()
    }

    /// Returns the creation time of the oldest batch that was opened after `opened_by`.
    pub(in crate::producer) fn oldest_after(&self, opened_by: Duration) -> Option<Duration> {
        let mut opened = self
            .by_age
            .iter()
            .map(|&(_, partition)| self.opened_at(partition));
        opened.find(|&opened_at| opened_at > opened_by)
    }

    /// Lists a partition as ready to send, if it has batches and the sender task is not busy with earlier batches
    /// of that partition (`is_held`).
    pub(super) fn list(&mut self, partition: u32) {
        let queue = &self.queues[index_of(partition)];
        if let (Some(oldest), false) = (queue.batches.front(), queue.is_held) {
            self.by_age.insert((oldest.number, partition));
            if oldest.is_full {
                self.full.insert(partition);
            }
        }
    }

    pub(super) fn unlist(&mut self, partition: u32) {
        let oldest = self
            .queues
            .get(index_of(partition))
            .and_then(|queue| queue.batches.front());
        if let Some(oldest) = oldest {
            self.by_age.remove(&(oldest.number, partition));
        }
        self.full.remove(&partition);
    }

    fn opened_at(&self, partition: u32) -> Duration {
        let oldest = self.queues[index_of(partition)].batches.front();
        oldest.map_or(Duration::MAX, |batch| batch.opened_at)
    }
}
