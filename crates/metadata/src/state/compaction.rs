//! Decides which topics are compacted.
//!
//! Releases before feature level 7 accepted `cleanup.policy=compact` and promised to keep every record. A topic from
//! that time is therefore compacted only after an explicit opt-in. Raft group ids only grow, so the id of a topic's
//! first partition tells whether the topic is that old.

use floe_model::Level;

use crate::{State, Topic};

impl State {
    /// Whether superseded records of `topic` may be removed.
    #[must_use]
    pub fn compacts(&self, topic: &Topic) -> bool {
        let first = topic.partitions.first();
        let is_new =
            first.is_some_and(|first| first.replica_set.raft_group.0 >= self.compacted_groups_from);
        let is_allowed = is_new || topic.config.opts_in_to_compaction();
        self.level() >= Level::TABLES && is_allowed && topic.config.requires_keys()
    }
}
