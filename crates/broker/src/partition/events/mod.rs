//! The events of a partition replica that background features react to.
//!
//! Invariant: applying records publishes nothing unless the partition was empty, so producers do not pay for listeners.

pub(crate) mod news;

use floe_model::RaftGroupId;

/// Something that has happened to a partition replica on this node, whether it leads or follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PartitionEvent {
    /// The replica can now be found among the node's partitions. The replay of its log publishes events earlier.
    /// This is repeated, without `Closed`, when a new object replaces a replica that has stopped because of an error.
    Opened,
    /// The replica was removed from the node's partitions. A node that shuts down does not publish this.
    Closed,
    /// Its role, leader or leader epoch has changed since `Opened`. One event can stand for several changes, so ask
    /// `Partition::serving_epoch` whether it leads now.
    LeadershipChanged,
    /// The settings or the partitions of its topic may have changed.
    TopicChanged,
    /// It has applied an entry while it was empty, so it may now have records.
    FirstEntry,
    /// It has applied a command.
    Command,
    /// It has applied a control entry without a readable command, such as the gap that a repair leaves.
    CommandSkipped,
    /// Raft takes a snapshot of its state, as it does whenever a segment is closed.
    SnapshotTaken,
    /// Its state was replaced with a snapshot.
    Restored,
}

/// Receives the events of partitions in the task that causes them, without the partition's locks held.
pub(crate) trait PartitionListener: Send + Sync {
    fn publish(&self, group: RaftGroupId, event: PartitionEvent);
}
