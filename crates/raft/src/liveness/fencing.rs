//! Decides when a local leader must stop serving (is *fenced*), and when it may serve again.
//!
//! Invariants:
//! - This node claims exactly the groups that it leads without being fenced.
//! - Within one epoch, only the confirmation of a majority lifts a fence.

use std::time::Duration;

use floe_model::{LeaderEpoch, NodeId, RaftGroupId};

use super::group_view::RaftGroupView;
use super::{Effects, Liveness};

impl Liveness {
    /// Whether this node may serve as the group's leader: it reaches a majority, its proposals make
    /// progress, and it knows of no later leader.
    pub(super) fn may_lead(&self, group: RaftGroupId, view: &RaftGroupView) -> bool {
        let (me, detector) = (self.me, &self.detector);
        let is_live = |node: NodeId| node == me || detector.reaches(node);
        let outclaimed = self.peer_claims.iter().any(|(&node, claims)| {
            claims.epoch(group) > Some(view.facts.epoch) && !self.suspects(node)
        });
        let must_yield = self.must_yield(&view.facts);
        let is_deposed = view.superseded || outclaimed;
        view.facts.is_majority(is_live) && !view.stuck && !is_deposed && !must_yield
    }

    /// Recomputes whether this node's leader of a Raft group is fenced (must not serve), and whether this node
    /// announces the leadership to its peers. A fenced leader serves again only after a majority of the group has
    /// confirmed it; see [`confirmed`](Self::confirmed).
    pub(super) fn update_fence(&mut self, group: RaftGroupId, now: Duration) -> bool {
        let Some(view) = self.groups.get(&group) else {
            return false;
        };
        let (leads, may_lead) = (view.facts.leads, self.may_lead(group, view));
        let epoch = view.facts.epoch;
        let Some(view) = self.groups.get_mut(&group) else {
            return false;
        };
        if leads && may_lead && view.fenced {
            self.queue.schedule(group, view, now, now);
        }
        view.fenced = leads && (view.fenced || !may_lead);
        let claim = (leads && !view.fenced).then_some(epoch);
        self.own.set(group, claim);
        leads && claim.is_none()
    }

    pub(super) fn update_fences(&mut self, now: Duration, changed: &mut Vec<RaftGroupId>) {
        for group in self.groups_led_by(self.me) {
            self.check_fence(group, now, changed);
        }
    }

    pub(super) fn check_fence(
        &mut self,
        group: RaftGroupId,
        now: Duration,
        changed: &mut Vec<RaftGroupId>,
    ) {
        let before = self.groups.get(&group).is_some_and(|view| view.fenced);
        if before != self.update_fence(group, now) {
            changed.push(group);
        }
        self.check_invariants(group);
    }

    /// Lets a fenced leader serve again, after a majority has confirmed this node as the leader in `epoch`. Returns
    /// whether the leader was unfenced.
    pub(crate) fn confirmed(&mut self, group: RaftGroupId, epoch: LeaderEpoch) -> bool {
        let Some(view) = self.groups.get(&group) else {
            return false;
        };
        let current = view.facts.leads && view.facts.epoch == epoch && view.fenced;
        if !current || !self.may_lead(group, view) {
            return false;
        }
        if let Some(view) = self.groups.get_mut(&group) {
            view.fenced = false;
            self.queue.cancel(group, view);
            self.own.set(group, Some(epoch));
        }
        self.check_invariants(group);
        true
    }

    /// Records whether the proposals of a group that this node leads have stopped making progress.
    pub(crate) fn set_stuck(&mut self, group: RaftGroupId, stuck: bool, now: Duration) -> Effects {
        let mut effects = Effects::default();
        if let Some(view) = self.groups.get_mut(&group)
            && view.facts.leads
            && view.stuck != stuck
        {
            view.stuck = stuck;
            self.check_fence(group, now, &mut effects.fences);
        }
        effects
    }

    pub(crate) fn leading(&self) -> usize {
        self.own.len()
    }
}
