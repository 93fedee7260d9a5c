//! The Raft groups that have lost their majority and are being recovered (ADR 124).
//!
//! Invariants:
//! - A group has at most one recovery, which ends with its topic at the latest.
//! - A retired disk never returns, so a group that has lost its majority to retired disks never regains it by itself.

use floe_model::{NodeId, RaftGroupId, ReplicaId, Term};
use serde::{Deserialize, Serialize};

use crate::{MembershipReport, Replica, ReplicaSet, State};

/// A smaller group loses its majority with any of its disks, so every replacement would have to wait for it.
const PROTECTED_REPLICAS_MIN: usize = 3;

/// The decision to continue a Raft group with a single voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// The replica that becomes the only voter.
    pub first_voter: Replica,
    /// Where its log comes from.
    pub source: RecoverySource,
    /// The lowest term in which the group continues.
    pub term: Term,
}

/// Where the log of a recovered Raft group comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecoverySource {
    /// This surviving replica keeps its log.
    Replica(ReplicaId),
    /// A new replica loads a backup.
    Backup {
        /// The time in the backup's name.
        at_ms: i64,
        /// The random number in the backup's name.
        random: u64,
    },
    /// A new replica starts without records.
    Empty,
}

/// What a plan has assumed about a Raft group. The plan is void once any of it changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryBasis {
    replicas: Vec<ReplicaId>,
    membership: Option<MembershipReport>,
    recovery: Option<Recovery>,
}

impl State {
    /// The unfinished recovery of a Raft group. While there is one, no replica of the group may run.
    #[must_use]
    pub fn recovery(&self, group: RaftGroupId) -> Option<&Recovery> {
        self.recoveries.get(&group)
    }

    /// All unfinished recoveries.
    pub fn recoveries(&self) -> impl Iterator<Item = (RaftGroupId, &Recovery)> {
        self.recoveries
            .iter()
            .map(|(&group, recovery)| (group, recovery))
    }

    /// The group's recovery, unless its first voter has been lost too.
    #[must_use]
    pub fn viable_recovery(&self, set: &ReplicaSet) -> Option<&Recovery> {
        self.recovery(set.raft_group).filter(|recovery| {
            let first_voter = recovery.first_voter;
            set.kept_on(first_voter.node_id) == Some(&first_voter)
                && !self.is_retired(&first_voter.node_uuid)
        })
    }

    /// What a plan for this group assumes if it is made now.
    #[must_use]
    pub fn recovery_basis(&self, set: &ReplicaSet) -> RecoveryBasis {
        RecoveryBasis {
            replicas: set.kept().map(|replica| replica.replica_id).collect(),
            membership: set.membership.clone(),
            recovery: self.recovery(set.raft_group).copied(),
        }
    }

    /// Whether a replica on a retired disk may still be a member of the group.
    #[must_use]
    pub fn has_lost_replica(&self, set: &ReplicaSet) -> bool {
        self.has_dead_replica(set.raft_group)
            || set
                .kept()
                .any(|replica| self.is_retired(&replica.node_uuid))
    }

    /// How many Raft groups with three or more replicas have no majority without the registered disk of `node`. The
    /// replicas of another node count only if that node `is_available`.
    #[must_use]
    pub fn groups_needing_disk_of(
        &self,
        node: NodeId,
        is_available: &dyn Fn(NodeId) -> bool,
    ) -> usize {
        let needing = self
            .hosted_by(node)
            .filter(|set| self.needs_disk_of(set, node, is_available));
        needing.count()
    }

    /// Whether `set` is one of the [`groups_needing_disk_of`](Self::groups_needing_disk_of) `node`.
    #[must_use]
    pub fn needs_disk_of(
        &self,
        set: &ReplicaSet,
        node: NodeId,
        is_available: &dyn Fn(NodeId) -> bool,
    ) -> bool {
        let recovery = self.viable_recovery(set);
        if recovery.is_some_and(|recovery| recovery.first_voter.node_id == node) {
            return true;
        }

        let voters = set.voters();
        let is_intact_voter = |replica: &&Replica| {
            voters.contains(&replica.replica_id)
                && !self.is_retired(&replica.node_uuid)
                && !self.is_damaged(replica.replica_id)
        };
        let others = set.kept().filter(is_intact_voter);
        let others = others.filter(|other| other.node_id != node && is_available(other.node_id));

        voters.len().max(set.replicas.len()) >= PROTECTED_REPLICAS_MIN
            && set.kept_on(node).filter(is_intact_voter).is_some()
            && 2 * others.count() <= voters.len()
    }
}
