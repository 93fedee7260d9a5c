//! The consumer's fetch sessions, with which requests and responses list only the partitions that have changed.
//!
//! Invariants:
//! - A partition whose `asked` is the id of a session is in that session, at its current position. Whatever moves the
//!   position clears `asked`, so the next request lists the partition again or removes it.
//! - A session ends with its first failed request, so both sides always agree on its content.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::NodeId;
use floe_rpc::{FetchPart, PartitionKey};

use crate::consumer::assignment::HeldPartitions;

/// The partitions that a node keeps for the consumer.
pub(super) struct Session {
    pub(super) id: u64,
    pub(super) keys: BTreeSet<PartitionKey>,
}

impl Session {
    /// Adds the partitions of the next request. Removes and returns those that are no longer wanted here.
    pub(super) fn update(
        &mut self,
        holding: &HeldPartitions,
        parts: &[FetchPart],
    ) -> Vec<PartitionKey> {
        self.keys.extend(parts.iter().map(|part| part.key));

        let id = Some(self.id);
        let members = holding.partitions.values().filter(|it| it.asked == id);
        if self.keys.len() == parts.len() || self.keys.len() == members.count() {
            return Vec::new();
        }

        let mut forgotten = Vec::new();
        self.keys.retain(|key| {
            let is_member = holding.partitions.get(key).is_some_and(|it| it.asked == id);
            if !is_member {
                forgotten.push(*key);
            }
            is_member
        });
        forgotten
    }

    /// Makes the partitions available to other fetches.
    pub(super) fn end(self, holding: &mut HeldPartitions) {
        for key in self.keys {
            if let Some(partition) = holding.partitions.get_mut(&key)
                && partition.asked == Some(self.id)
            {
                partition.asked = None;
            }
        }
    }
}

/// The sessions that have no request in flight, at most one for each node.
#[derive(Default)]
pub(super) struct Sessions {
    idle: BTreeMap<NodeId, Session>,
}

impl Sessions {
    pub(super) fn idle_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.idle.keys().copied()
    }

    pub(super) fn take(&mut self, node: NodeId) -> Option<Session> {
        self.idle.remove(&node)
    }

    /// If the node already has an idle session, the smaller one ends, and its partitions join the larger one.
    pub(super) fn put_back(
        &mut self,
        node: NodeId,
        mut session: Session,
        holding: &mut HeldPartitions,
    ) {
        if let Some(mut other) = self.idle.remove(&node) {
            if other.keys.len() > session.keys.len() {
                std::mem::swap(&mut other, &mut session);
            }
            other.end(holding);
        }
        self.idle.insert(node, session);
    }
}
