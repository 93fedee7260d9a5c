//! Decides in which order replicas are opened, because a large node needs many seconds for all of them.
//!
//! The offsets partitions come first, then the partitions that clients are waiting for, and then the others. Within each
//! class, the most recently written replica is the first.
//!
//! Invariant: the order depends only on the logs and on requests that reach every node. Nodes that start together thus
//! open a group at about the same time, and can elect its leader.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use floe_model::RaftGroupId;

use super::opening::AssignedReplica;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    Offsets,
    Requested,
    Other,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    class: Class,
    written_at_ms: Reverse<i64>,
    group: RaftGroupId,
}

/// The replicas that one pass has yet to open.
#[derive(Default)]
pub(super) struct OpeningOrder {
    replicas: BTreeMap<Rank, AssignedReplica>,
    ranks: BTreeMap<RaftGroupId, Rank>,
}

impl OpeningOrder {
    /// Adds a replica. One without a log has no time of its last write, and counts as the newest.
    pub(super) fn insert(&mut self, replica: AssignedReplica, written_at_ms: Option<i64>) {
        let class = match replica.group < RaftGroupId::PARTITIONS_FIRST {
            true => Class::Offsets,
            false => Class::Other,
        };
        let rank = Rank {
            class,
            written_at_ms: Reverse(written_at_ms.unwrap_or(i64::MAX)),
            group: replica.group,
        };

        self.ranks.insert(replica.group, rank);
        self.replicas.insert(rank, replica);
    }

    pub(super) fn len(&self) -> usize {
        self.replicas.len()
    }

    pub(super) fn contains(&self, group: RaftGroupId) -> bool {
        self.ranks.contains_key(&group)
    }

    /// Moves the newly `requested` groups forward, and removes the first replica.
    pub(super) fn pop(
        &mut self,
        requested: impl IntoIterator<Item = RaftGroupId>,
    ) -> Option<AssignedReplica> {
        for group in requested {
            if let Some(mut rank) = self.ranks.remove(&group)
                && let Some(replica) = self.replicas.remove(&rank)
            {
                rank.class = rank.class.min(Class::Requested);
                self.replicas.insert(rank, replica);
            }
        }

        self.replicas.pop_first().map(|(_, replica)| replica)
    }
}

#[cfg(test)]
mod tests {
    use floe_model::ReplicaId;

    use super::*;

    #[test]
    fn offsets_partitions_open_first_and_then_requested_and_recently_written_replicas() {
        let mut order = OpeningOrder::default();
        for (id, written_at_ms) in [
            (16, Some(0)),
            (1000, Some(1)),
            (1001, Some(2)),
            (1002, Some(3)),
            (1003, Some(4)),
            (1004, None),
        ] {
            let replica = AssignedReplica {
                group: RaftGroupId(id),
                replica: ReplicaId(id),
                succeeds: false,
            };
            order.insert(replica, written_at_ms);
        }

        // The client repeats its request, which also names a partition on other nodes.
        let requested = [1000, 1001, 9999].map(RaftGroupId);
        let opened = std::iter::from_fn(|| order.pop(requested));
        let opened: Vec<_> = opened.map(|replica| replica.group.0).collect();
        assert_eq!(opened, [16, 1001, 1000, 1004, 1003, 1002]);
    }
}
