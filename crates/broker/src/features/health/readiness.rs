//! Answers the questions of a readiness probe about this node's replicas, without a visit of all of them.
//!
//! Invariant: a probe evaluates the current state, so nothing that is remembered here can make a node appear ready.

use floe_metadata::State;
use floe_model::RaftGroupId;

use super::Health;
use crate::features::replicas::reconfiguration::awaits_promotion;

/// How many partitions a probe examines if the one that was available last no longer is. So many usually have leaders on
/// all nodes. If only later ones are available, the node is not ready until the next search has found one.
const PROBED_PARTITIONS_MAX: usize = 256;

impl Health {
    /// The number of Raft groups in which this node's replica should be a voter, but has not been reported as one.
    pub(crate) fn not_voting_yet(&self) -> usize {
        let core = &*self.core;
        let node = core.config.node_id;

        // The state is read under the lock, because an update with an older one would examine every group.
        let mut unpromoted = self.unpromoted.lock();
        let state = core.metadata.state();
        let groups = unpromoted.update(core, &state, |set| awaits_promotion(&state, set, node));

        let metadata = state.replica_set(RaftGroupId::METADATA);
        let awaits_metadata = metadata.is_some_and(|set| awaits_promotion(&state, set, node));
        groups.len() + usize::from(awaits_metadata)
    }

    /// The number of damaged replicas that the node waits for.
    pub(crate) fn being_rebuilt(&self, state: &State) -> usize {
        let damaged = self.core.journal.damaged_groups().into_iter();
        damaged
            .filter(|&(group, _)| self.is_awaited(state, group))
            .count()
    }

    /// The number of closed replicas whose healing the node waits for.
    pub(crate) fn being_healed(&self, state: &State) -> usize {
        let mut groups = self.replicas.awaiting_healing.lock().clone();
        for (group, _) in self.core.journal.unreadable_files() {
            if groups.contains(&group) && !self.is_awaited(state, group) {
                groups.remove(&group);
            }
        }
        groups.len()
    }

    /// Whether a damaged replica holds back readiness. If its group has no intact majority, the group is unavailable
    /// until an operator acts, and all its nodes would be unready although they serve their other partitions.
    fn is_awaited(&self, state: &State, group: RaftGroupId) -> bool {
        group == RaftGroupId::METADATA || self.core.can_rebuild(state, group)
    }

    /// The number of this node's partitions, if it has some and none of them is found to be available.
    pub(crate) fn count_if_all_unavailable(&self, state: &State) -> Option<usize> {
        let core = &*self.core;
        if self.knows_available_partition(state) {
            return None;
        }

        let sets = core
            .partitions
            .first(PROBED_PARTITIONS_MAX, |group| state.replica_set(group));
        for &set in &sets {
            core.count_examined(1);
            if core.availability(state, set).leader.is_some() {
                return None;
            }
        }

        match sets.len() {
            0 => None,
            PROBED_PARTITIONS_MAX => Some(core.partitions.count()),
            count => Some(count),
        }
    }

    /// Searches all partitions for an available one, unless the last result still is.
    pub(super) async fn find_available_partition(&self) {
        let state = self.core.metadata.state();
        if self.knows_available_partition(&state) {
            return;
        }

        let mut is_found = false;
        let search = self.core.partitions.for_each(|partition| {
            if !is_found && self.is_available(&state, partition.group()) {
                is_found = true;
                *self.available_partition.lock() = Some(partition.group());
            }
        });
        search.await;
    }

    fn knows_available_partition(&self, state: &State) -> bool {
        let Some(group) = *self.available_partition.lock() else {
            return false;
        };
        self.core.partitions.by_group(group).is_some() && self.is_available(state, group)
    }

    fn is_available(&self, state: &State, group: RaftGroupId) -> bool {
        let set = state.replica_set(group);
        set.is_some_and(|set| self.core.availability(state, set).leader.is_some())
    }
}
