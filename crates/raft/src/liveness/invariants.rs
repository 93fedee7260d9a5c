//! Checks that the claims, indexes and queues agree with the state of each group, in debug builds.
//!
//! A node has thousands of groups, so a check covers only the group that has changed and the heads of the queues. A
//! stale queue entry is found when it reaches the head.

use floe_model::RaftGroupId;

use super::{Liveness, Priority, RaftGroupView};

impl Liveness {
    /// Panics in a debug build if a change of `group` has left the state inconsistent.
    pub(super) fn check_invariants(&self, group: RaftGroupId) {
        if !cfg!(debug_assertions) {
            return;
        }

        let view = self.groups.get(&group);
        self.check_claim(group, view);
        self.check_leader_index(group, view);
        if let Some(view) = view {
            self.check_schedule(group, view);
        }
        self.check_queue_heads();
    }

    /// This node claims exactly the groups that it leads without being fenced.
    fn check_claim(&self, group: RaftGroupId, view: Option<&RaftGroupView>) {
        let serving_epoch = match view {
            Some(view) if view.facts.leads && !view.fenced => Some(view.facts.epoch),
            _ => None,
        };
        assert_eq!(
            self.own.epoch(group),
            serving_epoch,
            "wrong claim of group {group}: {view:?}"
        );

        assert!(
            view.is_none_or(|view| view.facts.leads || !view.fenced),
            "a follower of group {group} is fenced: {view:?}"
        );
    }

    /// A group is listed under its leader, and under no other node.
    fn check_leader_index(&self, group: RaftGroupId, view: Option<&RaftGroupView>) {
        let leader = view.and_then(|view| view.facts.leader);
        let listed_under: Vec<_> = self
            .by_leader
            .iter()
            .filter(|(_, groups)| groups.contains(&group))
            .map(|(node, _)| *node)
            .collect();

        assert_eq!(
            listed_under,
            leader.as_slice(),
            "group {group} is indexed under the wrong leader"
        );
    }

    /// What a group expects is in the queues. A leader always has a next heartbeat, which renews its lease.
    fn check_schedule(&self, group: RaftGroupId, view: &RaftGroupView) {
        assert!(
            view.queued.is_none_or(|at| self.queue.contains(group, at)),
            "group {group} is missing from the election queue: {view:?}"
        );

        let is_scheduled = match view.heartbeat_at {
            Some(at) => self.heartbeats.contains(&(at, group)),
            None => !view.facts.leads,
        };
        assert!(
            is_scheduled,
            "group {group} has no heartbeat scheduled: {view:?}"
        );
    }

    /// The queues contain only what an open group expects.
    fn check_queue_heads(&self) {
        let heads = Priority::ALL.map(|priority| self.queue.first(priority));
        for (at, group) in heads.into_iter().flatten() {
            let expected = self.groups.get(&group).and_then(|view| view.queued);
            assert_eq!(expected, Some(at), "stale election of group {group}");
        }

        if let Some(&(at, group)) = self.heartbeats.first() {
            let expected = self.groups.get(&group).and_then(|view| view.heartbeat_at);
            assert_eq!(expected, Some(at), "stale heartbeat of group {group}");
        }
    }
}

#[cfg(test)]
#[cfg(debug_assertions)]
mod tests {
    use floe_env::Rng;
    use floe_model::{Incarnation, LeaderEpoch, NodeId};

    use super::*;
    use crate::RaftConfig;

    #[test]
    #[should_panic(expected = "wrong claim")]
    fn a_claim_by_a_follower_is_noticed() {
        let config = RaftConfig::new(NodeId(1));
        let mut liveness = Liveness::new(&config, Incarnation(1), Rng::from_seed(1));
        let group = RaftGroupId(1000);
        liveness.open(group, None);
        liveness.own.set(group, Some(LeaderEpoch(1)));

        liveness.check_invariants(group);
    }
}
