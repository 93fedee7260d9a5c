//! The open partition replicas of this node, indexed by partition and by Raft group.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use floe_model::{PartitionIndex, RaftGroupId, TopicId, TopicIdPartition};
use parking_lot::RwLock;

use super::Core;
use super::scans::SLICE_VISITS;
use crate::partition::{Partition, PartitionEvent, PartitionListener as _};

/// The partition replicas that are open on this node. Only the reconciler (the task that opens and deletes replicas to
/// match the metadata) adds and removes entries.
#[derive(Default)]
pub(crate) struct Partitions {
    open: RwLock<OpenPartitions>,
}

#[derive(Default)]
struct OpenPartitions {
    by_key: BTreeMap<TopicIdPartition, Arc<Partition>>,
    by_group: BTreeMap<RaftGroupId, Arc<Partition>>,
}

impl Partitions {
    pub(crate) fn get(&self, key: &TopicIdPartition) -> Option<Arc<Partition>> {
        self.open.read().by_key.get(key).cloned()
    }

    pub(crate) fn by_group(&self, group: RaftGroupId) -> Option<Arc<Partition>> {
        self.open.read().by_group.get(&group).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Partition>> {
        self.open.read().by_key.values().cloned().collect()
    }

    /// Visits every replica that stays open during the call, and lets other tasks run between the slices.
    pub(crate) async fn for_each(&self, mut visit: impl FnMut(&Arc<Partition>) + Send) {
        let mut start = Bound::Unbounded;
        loop {
            let slice = self.slice_from(start);
            for partition in slice.iter().take(SLICE_VISITS) {
                visit(partition);
            }

            let Some(next) = slice.get(SLICE_VISITS) else {
                return;
            };
            start = Bound::Included(next.key);
            drop(slice);
            tokio::task::yield_now().await;
        }
    }

    /// One slice of the replicas, followed by the first replica of the next slice.
    fn slice_from(&self, start: Bound<TopicIdPartition>) -> Vec<Arc<Partition>> {
        let open = self.open.read();
        let rest = open.by_key.range((start, Bound::Unbounded));
        let slice = rest.take(SLICE_VISITS + 1);
        slice.map(|(_, partition)| Arc::clone(partition)).collect()
    }

    pub(crate) fn of_topic(&self, topic_id: TopicId) -> Vec<Arc<Partition>> {
        let key = |index| TopicIdPartition {
            topic_id,
            partition: PartitionIndex(index),
        };

        let open = self.open.read();
        let found = open.by_key.range(key(0)..=key(u32::MAX));
        found.map(|(_, partition)| Arc::clone(partition)).collect()
    }

    /// The first `count` results of `find`, for the Raft groups in the order of their ids. `find` must take no lock.
    pub(crate) fn first<T>(&self, count: usize, find: impl Fn(RaftGroupId) -> Option<T>) -> Vec<T> {
        let open = self.open.read();
        let groups = open.by_group.keys().copied();
        groups.filter_map(find).take(count).collect()
    }

    pub(crate) fn count(&self) -> usize {
        self.open.read().by_key.len()
    }

    pub(crate) fn insert(&self, partition: Arc<Partition>) {
        let mut open = self.open.write();
        open.by_group
            .insert(partition.group(), Arc::clone(&partition));
        open.by_key.insert(partition.key, partition);
    }

    fn remove(&self, group: RaftGroupId) -> Option<Arc<Partition>> {
        let mut open = self.open.write();
        let partition = open.by_group.remove(&group)?;
        open.by_key.remove(&partition.key);
        Some(partition)
    }

    /// Drops all replicas when the node stops.
    pub(crate) fn clear(&self) {
        *self.open.write() = OpenPartitions::default();
    }
}

impl Core {
    /// Removes a replica from the open partitions, and tells the features. The caller stops its Raft group.
    pub(crate) fn close_partition(&self, group: RaftGroupId) {
        if let Some(partition) = self.partitions.remove(group) {
            partition.announce();
            self.hooks.publish(group, PartitionEvent::Closed);
        }
    }
}
