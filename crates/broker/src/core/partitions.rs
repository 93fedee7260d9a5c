//! The open partition replicas of this node, indexed by partition and by Raft group.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_model::{RaftGroupId, TopicIdPartition};
use parking_lot::RwLock;

use super::Core;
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
