//! The election queue, which decides when this node starts an election for a leaderless group.
//!
//! Each node tells its peers which Raft groups it leads, and in which epoch. Such a statement is called a *claim*. A
//! group needs no attention if its known leader is alive and is the only live node that claims the group. Otherwise
//! the group's leadership is *in doubt*, and the group waits in this queue for its next check. The queue is ordered by
//! the group's [`Priority`], and then by the time of that check.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_model::{Backoff, LeaderEpoch, NodeId, RaftGroupId};

use super::group_view::{RaftGroupFacts, RaftGroupView};
use super::{
    ABSENT_LEADER_AWAITED_FOR, ASK_AGAIN, DueAction, Effects, FOUNDING_STAGGER, Liveness, Priority,
    SPREAD, STAGGER, schedule_heartbeat,
};

/// How many groups one call checks. Thousands in a row may need no action, and the beats wait for the same lock.
const CHECKS_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Doubt {
    /// The Raft group has a live leader.
    None,
    /// The leader is alive, but a former leader on the given node still claims to lead the Raft group.
    Outdated(NodeId),
    /// The leader has until this time to announce that it leads the Raft group.
    Until(Duration),
    /// The Raft group has no live leader.
    Leaderless,
}

impl Liveness {
    // -- leaderless groups

    /// Whether this node considers the group leaderless.
    pub(crate) fn is_leaderless(&self, group: RaftGroupId, now: Duration) -> bool {
        let Some(view) = self.groups.get(&group) else {
            return false;
        };
        self.leadership_doubt(group, view, now) == Doubt::Leaderless
    }

    /// Whether this replica may vote for a candidate on `node` although the lease of the current leader has not
    /// expired.
    pub(crate) fn may_bypass_lease(&self, group: RaftGroupId, node: NodeId, now: Duration) -> bool {
        let leader = self.groups.get(&group).and_then(|view| view.facts.leader);
        // The current leader may always be re-elected, because that displaces no other leader.
        leader == Some(node) || self.is_leaderless(group, now)
    }

    fn leadership_doubt(&self, group: RaftGroupId, view: &RaftGroupView, now: Duration) -> Doubt {
        let epoch = view.facts.epoch;
        let settled = view.since + self.config.claim_grace + self.patience_for(view);

        let is_claimed = |leader| self.claims(leader, group, epoch);
        if view.facts.leader.is_some_and(is_claimed) {
            let former = self.claimed_by_a_former_leader(group, epoch);
            return former.map_or(Doubt::None, Doubt::Outdated);
        }
        if self.claimed_by_a_live_peer(group, epoch) {
            // A peer claims to lead the group, but that peer's first append has not reached this replica yet.
            return Doubt::Until(now + self.config.claim_grace);
        }

        let gone = match view.facts.leader {
            Some(node) if node == self.me => {
                if view.facts.leads && !view.fenced {
                    return Doubt::None;
                }
                true
            }
            Some(node) => {
                let restarted = view.leader_incarnation.is_some()
                    && self.detector.incarnation(node) != view.leader_incarnation;
                self.suspects(node) || restarted
            }
            // A new group has never had a leader, so there is no reason to wait.
            None => view.facts.is_new(),
        };

        // After a recent vote or leader change, give the new leader time to announce its leadership.
        if gone || now >= settled {
            Doubt::Leaderless
        } else {
            Doubt::Until(settled)
        }
    }

    pub(super) fn claims(&self, node: NodeId, group: RaftGroupId, epoch: LeaderEpoch) -> bool {
        let claimed = self
            .peer_claims
            .get(&node)
            .and_then(|claims| claims.epoch(group));
        claimed >= Some(epoch) && !self.suspects(node)
    }

    /// The newest claim to lead `group` by this node or by a live peer. The group need not have a replica here.
    pub(crate) fn claimant(&self, group: RaftGroupId) -> Option<(NodeId, LeaderEpoch)> {
        let peers = self.peer_claims.iter();
        let claims = peers.filter_map(|(&node, claims)| Some((node, claims.epoch(group)?)));
        let own = self.own.epoch(group).map(|epoch| (self.me, epoch));
        let live = claims.filter(|&(node, _)| !self.suspects(node)).chain(own);
        live.max_by_key(|&(_, epoch)| epoch)
    }

    /// Whether a live peer claims to lead the Raft group in `epoch` or later. Claims of older epochs are ignored.
    fn claimed_by_a_live_peer(&self, group: RaftGroupId, epoch: LeaderEpoch) -> bool {
        self.peer_claims
            .keys()
            .any(|&node| self.claims(node, group, epoch))
    }

    /// Finds a live peer that still claims to lead the Raft group in an epoch older than `epoch`. Such a claim can
    /// persist if the new leader cannot reach the former leader: an idle former leader sends no Raft messages, and so
    /// never learns of the new term.
    fn claimed_by_a_former_leader(&self, group: RaftGroupId, epoch: LeaderEpoch) -> Option<NodeId> {
        let mut live = self
            .peer_claims
            .iter()
            .filter(|(node, _)| !self.suspects(**node));
        let former = live.find(|(_, claims)| claims.epoch(group).is_some_and(|old| old < epoch));
        former.map(|(&node, _)| node)
    }

    /// Schedules a check of the Raft group if it may have no working leader. Voters take turns to start an election, so
    /// the check of a leaderless group is delayed until this node's turn.
    pub(super) fn doubt(&mut self, group: RaftGroupId, now: Duration) {
        self.queue_check(group, Duration::ZERO, now);
    }

    /// Like [`doubt`](Self::doubt), for a leader that has fallen silent or withdrawn its claim. If nobody needs the
    /// group, that leader gets time to return.
    pub(super) fn doubt_absent_leader(&mut self, group: RaftGroupId, now: Duration) {
        let view = self.groups.get(&group);
        let is_idle = view.is_some_and(|view| Priority::of(group, view, now) == Priority::Idle);
        let wait = if is_idle {
            ABSENT_LEADER_AWAITED_FOR
        } else {
            Duration::ZERO
        };
        self.queue_check(group, wait, now);
    }

    fn queue_check(&mut self, group: RaftGroupId, wait: Duration, now: Duration) {
        let Some(view) = self.groups.get(&group) else {
            return;
        };
        // The order of candidates is unknown until the membership is known.
        if view.facts.configs.is_empty() {
            return;
        }

        let turn = match self.turn(group, view) {
            // A new group needs no jitter, because the turns of its candidates are seconds apart.
            turn if view.facts.is_new() => turn,
            turn => self.rng.jitter(turn, SPREAD),
        };
        let at = match self.leadership_doubt(group, view, now) {
            Doubt::None => return,
            // The former leader may already have given up its leadership, so wait for its next liveness message.
            Doubt::Outdated(_) => now + self.config.claim_grace,
            Doubt::Until(at) => at + turn,
            Doubt::Leaderless => now + turn,
        };

        if let Some(view) = self.groups.get_mut(&group) {
            if view.queued.is_none() {
                view.refusals = 0;
            }

            // What is left of the wait for an earlier absence must not shorten this one.
            let earlier = view.queued.filter(|_| !view.awaits_leader);
            let at = earlier.map_or(at + wait, |queued| queued.min(at + wait));
            self.queue.schedule(group, view, at, now);
            view.awaits_leader = earlier.is_none() && !wait.is_zero();
        }
        self.check_invariants(group);
    }

    /// How long this node waits for higher-ranked candidates before it starts an election.
    pub(super) fn turn(&self, group: RaftGroupId, view: &RaftGroupView) -> Duration {
        let mut order = view.facts.order(group);
        order.sort_by_key(|voter| self.is_avoided(voter.node_id));
        if view.facts.is_new() {
            // A node that cannot be reached does not learn of new groups.
            order.retain(|voter| !self.cut_off_peers.contains(&voter.node_id));
        }
        let live = order.iter().filter(|voter| !self.suspects(voter.node_id));
        let rank = live
            .take_while(|voter| voter.node_id != self.me)
            .filter(|voter| Some(voter.node_id) != view.facts.leader)
            .count();
        let stagger = if view.facts.is_new() {
            FOUNDING_STAGGER
        } else {
            STAGGER
        };
        // Half the patience is the three writes of one election.
        let stagger = stagger + self.patience_for(view) / 2;
        stagger.saturating_mul(u32::try_from(rank).unwrap_or(u32::MAX))
    }

    /// Returns up to `max` actions, such as elections and heartbeats, that are due at `now`. Groups whose leadership is
    /// still in doubt stay queued for a retry.
    pub(super) fn take_due(
        &mut self,
        priority: Priority,
        now: Duration,
        max: usize,
    ) -> Vec<DueAction> {
        let mut due = Vec::new();
        let mut checks = 0;
        while due.len() < max
            && checks < CHECKS_MAX
            && let Some(group) = self.queue.pop_due(priority, now)
        {
            checks += 1;
            if let Some(what) = self.check_group(group, now) {
                due.push(what);
            }
            self.check_invariants(group);
        }

        while due.len() < max
            && let Some((at, group)) = self.first_heartbeat(priority)
            && at <= now
        {
            self.heartbeats.pop_first();
            if let Some(view) = self.groups.get_mut(&group) {
                // A leader that knows it has been replaced sends its next heartbeat soon, because the voter that knows
                // the new leader may be unreachable right now.
                let half = if view.superseded {
                    self.config.election_retry
                } else {
                    self.config.idle_heartbeat / 2
                };
                let next = now + self.rng.jitter(half, half);
                view.heartbeat_at = None;
                schedule_heartbeat(&mut self.heartbeats, group, view, Some(next));
                due.push(DueAction::Heartbeat(group));
            }
            self.check_invariants(group);
        }
        due
    }

    /// The next heartbeat with this priority. All have the highest one, because they wait for no reply.
    pub(super) fn first_heartbeat(&self, priority: Priority) -> Option<(Duration, RaftGroupId)> {
        let first = self.heartbeats.first().copied();
        first.filter(|_| priority == Priority::Cluster)
    }

    /// Checks a group that was taken from the queue, and requeues it if necessary.
    fn check_group(&mut self, group: RaftGroupId, now: Duration) -> Option<DueAction> {
        let view = self.groups.get_mut(&group)?;
        view.queued = None;
        view.awaits_leader = false;
        view.is_postponed = false;

        let view = self.groups.get(&group)?;
        let pause = self.config.election_retry + self.patience_for(view);
        let retry = now + self.rng.jitter(pause, pause) + self.queue.retry_delay(group, view, now);
        let (again, due) = match self.leadership_doubt(group, view, now) {
            Doubt::None => return None,
            Doubt::Outdated(former) => (retry, Some(DueAction::Notify(group, former))),
            // `update_fence` queues the group again when this leader can reach a majority.
            Doubt::Leaderless if view.facts.leads && !self.may_lead(group, view) => return None,
            Doubt::Leaderless if view.facts.leads => {
                let patience = self.patience_for(view) / 2;
                let retry = retry.min(now + 2 * self.config.election_retry + patience);
                (retry, Some(DueAction::Confirm(group)))
            }
            Doubt::Until(at) => (at + self.rng.jitter(self.turn(group, view), SPREAD), None),
            Doubt::Leaderless if now < self.campaign_ends_at(view) => {
                (self.campaign_ends_at(view), None)
            }
            Doubt::Leaderless if view.facts.may_campaign => (
                retry,
                self.may_vote(group).then_some(DueAction::Campaign(group)),
            ),
            // This replica may not start an election. The group is queued again when its Raft state changes, for
            // example when this replica becomes a voter.
            Doubt::Leaderless => return None,
        };
        if let Some(view) = self.groups.get_mut(&group) {
            self.queue.schedule(group, view, again, now);
        }
        due
    }

    /// Decides whether this replica starts an election now. If not, schedules the next attempt. `agreeing` are the
    /// nodes that also consider the group leaderless, and `is_log_shorter` says whether another voter reported a longer
    /// log than this replica's.
    ///
    /// Before an election, this replica asks the other voters whether the group is leaderless. A voter with a longer
    /// log reacts by starting its own election. If this replica also starts one, each candidate votes for itself, and
    /// a third voter must break the tie. If that voter cannot persist its vote, the tie repeats forever.
    ///
    /// After a failed election, a replica with a shorter log therefore skips every second attempt, which lets the
    /// other candidate win. It does not skip every attempt, because the other candidate may be unable to win.
    pub(crate) fn decide_candidacy(
        &mut self,
        group: RaftGroupId,
        agreeing: &BTreeSet<NodeId>,
        is_log_shorter: bool,
        now: Duration,
    ) -> bool {
        let has_majority = self.is_majority(group, agreeing);
        let Some(view) = self.groups.get_mut(&group) else {
            return false;
        };

        let avoids_split_vote = view.facts.leader.is_none() && !view.has_yielded;
        view.has_yielded = is_log_shorter && (!has_majority || avoids_split_vote);
        if has_majority && !view.has_yielded {
            view.longer_logs.campaigned_at = Some(now);
        }

        if view.has_yielded {
            self.yield_turn(group, now);
            return false;
        }
        if !has_majority {
            self.ask_again(group, now);
        }
        has_majority
    }

    /// Postpones this node's election, because another voter has a longer log and should go first.
    fn yield_turn(&mut self, group: RaftGroupId, now: Duration) {
        if let Some(view) = self.groups.get_mut(&group) {
            // Twice the retry delay is the latest time at which the other voter tries again.
            let at = now + self.rng.jitter(2 * self.config.election_retry, STAGGER);
            self.queue.schedule(group, view, at, now);
        }
        self.check_invariants(group);
    }

    /// Schedules a retry after too few voters agreed that the group is leaderless. The first retry is quick, because
    /// the other voters may be about to notice the leader's failure. Later retries back off exponentially.
    pub(crate) fn ask_again(&mut self, group: RaftGroupId, now: Duration) {
        if let Some(view) = self.groups.get_mut(&group)
            && let Some(queued) = view.queued
        {
            let pause = Backoff::new(ASK_AGAIN, Duration::MAX).delay_after(view.refusals.min(16));
            view.refusals += 1;
            let delay = self.rng.jitter(pause, pause) + self.queue.retry_delay(group, view, now);
            let at = queued.min(now + delay);
            self.queue.schedule(group, view, at, now);
        }
        self.check_invariants(group);
    }

    /// Handles a voter that does not recognize this node as the group's leader.
    ///
    /// The leader of an idle group sends no appends that would resolve the disagreement, so this function schedules a
    /// heartbeat. There are three cases:
    /// - The voter has not heard of this leader yet. The heartbeat informs it.
    /// - The voter lost an election and is a term ahead. Its reply leads to a new election.
    /// - The voter's log ends in a later epoch. This leader has been replaced, so it stops serving (fences itself).
    pub(crate) fn note_unaware_voter(
        &mut self,
        group: RaftGroupId,
        log_ends_in: Option<LeaderEpoch>,
        now: Duration,
    ) -> Effects {
        let mut effects = Effects::default();
        if let Some(view) = self.groups.get_mut(&group)
            && view.facts.leads
        {
            schedule_heartbeat(&mut self.heartbeats, group, view, Some(now));
            view.superseded |= log_ends_in > Some(view.facts.epoch);
            self.check_fence(group, now, &mut effects.fences);
        }
        effects
    }

    /// Moves the group's next election attempt to `now`. This is called when a peer with a shorter log wants to start
    /// an election, because this replica is the better candidate.
    pub(crate) fn campaign_now(&mut self, group: RaftGroupId, now: Duration) {
        if let Some(view) = self.groups.get_mut(&group) {
            view.longer_logs.is_awaited = true;
            self.queue.schedule(group, view, now, now);
        }
        self.check_invariants(group);
    }

    /// Postpones an overdue election, because this replica has just agreed to that of another candidate. In a backlog,
    /// the turns of all voters have passed. This happens once per attempt, because that candidate may be unable to win.
    pub(crate) fn note_other_candidate(&mut self, group: RaftGroupId, now: Duration) {
        let at = now + self.config.election_retry + self.disk_patience(group);
        if let Some(view) = self.groups.get_mut(&group)
            && view.queued.is_some_and(|queued| queued <= now)
            && !view.is_postponed
        {
            view.is_postponed = true;
            self.queue.schedule(group, view, at, now);
        }
        self.check_invariants(group);
    }

    pub(crate) fn facts(&self, group: RaftGroupId) -> Option<&RaftGroupFacts> {
        self.groups.get(&group).map(|view| &view.facts)
    }

    /// Whether this node and the `agreeing` nodes together hold a majority of the group's voters.
    pub(crate) fn is_majority(&self, group: RaftGroupId, agreeing: &BTreeSet<NodeId>) -> bool {
        let facts = self.facts(group);
        facts.is_some_and(|facts| {
            facts.is_majority(|node| node == self.me || agreeing.contains(&node))
        })
    }
}
