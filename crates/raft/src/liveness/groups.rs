//! Tracks the Raft state of the local replicas from their opening to their closing.
//!
//! Invariant: the index by leader, the election queue and the heartbeat schedule contain only open groups.

use std::time::Duration;

use floe_model::{NodeId, RaftGroupId};
use floe_rpc::LogEnd;

use super::group_view::{RaftGroupFacts, RaftGroupView};
use super::longer_logs::LongerLogs;
use super::{Liveness, QuorumRole, schedule_heartbeat};

impl Liveness {
    /// Starts monitoring a Raft group. If the group's log existed before this process started, `restarted_with` is the
    /// end of that log. The replica may then vote only after the peers have checked that the log has lost no
    /// acknowledged data.
    pub(crate) fn open(&mut self, group: RaftGroupId, restarted_with: Option<LogEnd>) {
        if restarted_with.is_some() {
            self.check_by_all(group);
        }

        self.groups.insert(
            group,
            RaftGroupView {
                facts: RaftGroupFacts::default(),
                since: Duration::ZERO,
                leader_incarnation: None,
                queued: None,
                busy_until: Duration::ZERO,
                requested_until: Duration::ZERO,
                awaits_leader: false,
                is_postponed: false,
                refusals: 0,
                heartbeat_at: None,
                has_yielded: false,
                fenced: false,
                stuck: false,
                superseded: false,
                fresh: true,
                restarted_with,
                longer_logs: LongerLogs::default(),
            },
        );

        self.check_invariants(group);
    }

    pub(crate) fn close(&mut self, group: RaftGroupId) {
        let Some(mut view) = self.groups.remove(&group) else {
            return;
        };
        self.queue.cancel(group, &mut view);
        schedule_heartbeat(&mut self.heartbeats, group, &mut view, None);
        if let Some(leader) = view.facts.leader {
            self.unindex(leader, group);
        }
        for node in self.met.clone() {
            self.remove_unchecked(node, group);
        }
        self.own.set(group, None);
        self.check_invariants(group);
    }

    fn unindex(&mut self, leader: NodeId, group: RaftGroupId) {
        if let Some(groups) = self.by_leader.get_mut(&leader) {
            groups.remove(&group);
        }
    }

    /// Stores the current Raft state (`facts`) of a group. Returns whether this node is now a fenced leader of the
    /// group, that is, a leader that must not serve requests.
    pub(crate) fn update(
        &mut self,
        group: RaftGroupId,
        facts: RaftGroupFacts,
        now: Duration,
    ) -> bool {
        let Some(view) = self.groups.get_mut(&group) else {
            return false;
        };
        if view.facts == facts {
            return view.fenced;
        }

        let before = view.facts.leader;
        let leader = facts.leader;
        let moved = (before, view.facts.epoch) != (leader, facts.epoch);
        view.facts = facts;
        if moved {
            // If the leader is known only from before this node restarted, shorten its grace period: the leader gets
            // only one beat interval to announce that it still leads the group.
            let known_for = if view.fresh {
                self.config
                    .claim_grace
                    .saturating_sub(self.config.beat_interval)
            } else {
                Duration::ZERO
            };
            view.since = now.saturating_sub(known_for);
            view.fenced = false;
            view.stuck = false;
            view.superseded = false;
            view.leader_incarnation = leader.and_then(|node| self.detector.incarnation(node));
            if leader.is_some() {
                view.longer_logs.note_leader();
            }
        }
        view.fresh = false;

        let leads = view.facts.leads;
        let next_heartbeat = match (leads, view.heartbeat_at) {
            (true, None) => {
                // Groups that were elected together must not all send their heartbeats at the same moment.
                let half = self.config.idle_heartbeat / 2;
                Some(now + self.rng.jitter(half, half))
            }
            (true, Some(at)) => Some(at),
            (false, _) => None,
        };
        schedule_heartbeat(&mut self.heartbeats, group, view, next_heartbeat);

        if before != leader {
            if let Some(before) = before {
                self.unindex(before, group);
            }
            if let Some(leader) = leader {
                self.by_leader.entry(leader).or_default().insert(group);
            }
        }
        if moved {
            self.note_former_leaders(group);
        }

        let fenced = self.update_fence(group, now);
        if !leads {
            self.doubt(group, now);
        }

        self.check_invariants(group);
        fenced
    }

    pub(crate) fn quorum_role_of(&self, group: RaftGroupId, node: NodeId) -> QuorumRole {
        let Some(facts) = self.groups.get(&group).map(|view| &view.facts) else {
            return QuorumRole::Learner;
        };
        let is_other_live = |one| one != node && (one == self.me || self.detector.reaches(one));
        match facts.has_voter_on(node) {
            false => QuorumRole::Learner,
            true if facts.is_majority(is_other_live) => QuorumRole::Voter,
            true => QuorumRole::Essential,
        }
    }
}
