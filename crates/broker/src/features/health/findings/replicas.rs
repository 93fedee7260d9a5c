//! Findings about Raft groups that have no leader or are under-replicated.
//!
//! Groups in the same state for the same reason form one finding. A failed node is a single problem, however many
//! partitions it had.

use std::collections::{BTreeMap, BTreeSet};

use floe_metadata::{ReplicaSet, State};
use floe_model::NodeId;

use super::finding::{Finding, Reason, Shortage};
use crate::core::Core;
use crate::features::recovery::findings::{given_up_among, needs_recovery};
use crate::report::wording::Names;

impl Reason {
    fn of(core: &Core, state: &State, set: &ReplicaSet, leader: Option<NodeId>) -> Self {
        let mut replicas = 0;
        // Use sorted sets, so that Raft groups that have the same replicas in a different order are reported as one
        // problem.
        let (mut missing, mut lagging) = (BTreeSet::new(), BTreeSet::new());
        for replica in core.current_replicas(set, leader) {
            replicas += 1;
            if !core.is_healthy_voter(set, replica) {
                missing.insert(replica.node_id);
            } else if core.is_out_of_sync(set, replica.node_id, leader)
                || (leader == Some(replica.node_id) && core.has_hanging_disk(replica.node_id))
            {
                lagging.insert(replica.node_id);
            }
        }
        let (incomplete, unreachable): (Vec<_>, Vec<_>) =
            missing.into_iter().partition(|&node| core.is_running(node));
        let recovering = incomplete.iter().chain(&lagging).copied();
        let disk_full = recovering
            .filter(|&node| core.has_full_disk(node))
            .collect();
        let hanging = lagging.iter().filter(|&&node| core.has_hanging_disk(node));
        let disk_hangs = hanging.copied().collect();
        Self {
            replicas,
            given_up: given_up_among(state, &unreachable),
            unreachable,
            incomplete,
            lagging: lagging.into_iter().collect(),
            disk_full,
            disk_hangs,
            is_majority_lost: false,
        }
    }

    /// How many more replicas can fail before the majority is lost.
    fn spare(&self) -> usize {
        let left = self.replicas - self.missing();
        left.saturating_sub(self.replicas / 2 + 1)
    }
}

/// The availability problem of a Raft group. The variants are ordered from most to least severe.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Lack {
    Leader,
    Quorum,
    Spare,
    Replicas,
}

/// The availability of all Raft groups in the cluster. Groups without a replica on this node are included, because
/// otherwise no node would report a group whose nodes have all failed.
#[derive(Default)]
pub(crate) struct Survey {
    /// Partitions that are unavailable.
    pub(crate) without_leader: usize,
    /// Partitions with a replica that is not in sync.
    pub(crate) under_replicated: usize,
    /// Under-replicated partitions that one more failure would make unavailable.
    pub(crate) at_risk: usize,
    shortages: BTreeMap<(Lack, Reason), Names>,
}

impl Survey {
    pub(crate) fn of(core: &Core, state: &State) -> Self {
        let mut survey = Self::default();
        for topic in state.topics() {
            for partition in &topic.partitions {
                let name = || format!("{}-{}", topic.name, partition.index);
                let set = &partition.replica_set;
                let (lack, missing) = survey.classify(core, state, set, |names| names.add(name));
                survey.without_leader += usize::from(lack == Some(Lack::Leader));
                survey.at_risk += usize::from(matches!(lack, Some(Lack::Quorum | Lack::Spare)));
                survey.under_replicated += usize::from(missing > 0);
            }
        }
        for (index, offsets) in state.offsets_partitions().enumerate() {
            let set = &offsets.replica_set;
            survey.classify(core, state, set, |names| names.add_coordinator(index));
        }
        survey
    }

    /// Grades the availability of one Raft group. Returns the group's problem, and how many of its replicas are out of
    /// sync.
    fn classify(
        &mut self,
        core: &Core,
        state: &State,
        set: &ReplicaSet,
        add_to: impl FnOnce(&mut Names),
    ) -> (Option<Lack>, usize) {
        let availability = core.availability(state, set);
        let mut reason = Reason::of(core, state, set, availability.elected);
        reason.is_majority_lost = availability.leader.is_none() && needs_recovery(state, set);

        let missing = reason.missing();
        let lack = match availability.leader {
            None => Lack::Leader,
            Some(_) if missing == 0 => return (None, 0),
            Some(_) if reason.needed() > 0 && !reason.lagging.is_empty() => Lack::Quorum,
            Some(_) if reason.spare() == 0 => Lack::Spare,
            Some(_) => Lack::Replicas,
        };
        add_to(self.shortages.entry((lack, reason)).or_default());
        (Some(lack), missing)
    }

    pub(super) fn findings(&self) -> impl Iterator<Item = Finding> {
        self.shortages.iter().map(|((lack, reason), groups)| {
            let shortage = Shortage {
                groups: groups.clone(),
                reason: reason.clone(),
            };
            match lack {
                Lack::Leader => Finding::WithoutLeader(shortage),
                Lack::Quorum => Finding::CannotCommit(shortage),
                Lack::Spare => Finding::AtRisk(shortage),
                Lack::Replicas => Finding::ReplicasMissing(shortage),
            }
        })
    }
}
