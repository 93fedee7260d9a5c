//! Handles what this node learns about its peers: handshakes, beats, replies and silence.
//!
//! Invariant: every change in a peer's health reaches the groups that it affects before the call returns.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::{Incarnation, NodeId, NodeUuid, RaftGroupId};
use floe_rpc::{Beat, BeatReply, PeerIdentity};

use super::claims::{PeerClaims, PeerKnowledge};
use super::detector::{HealthChange, NodeHealth};
use super::{Effects, Liveness, schedule_heartbeat};

/// Spacing between the heartbeats that the groups send to restarted peers. It is several times their CPU time.
const HEARTBEAT_SPACING: Duration = Duration::from_millis(1);

impl Liveness {
    pub(crate) fn add_peer(&mut self, node: NodeId, now: Duration) {
        self.detector.add(node, now);
        self.peer_claims.entry(node).or_default();
        if self.met.insert(node) {
            self.check_all_by(node);
        }
    }

    pub(crate) fn remove_peer(&mut self, node: NodeId, now: Duration) -> Effects {
        self.detector.remove(node);
        self.peer_claims.remove(&node);
        self.after(vec![HealthChange::Ended(node), HealthChange::Reach], now)
    }

    pub(crate) fn suspects(&self, node: NodeId) -> bool {
        node != self.me && self.detector.suspects(node)
    }

    pub(crate) fn disk_of(&self, node: NodeId) -> Option<NodeUuid> {
        self.detector.disk(node)
    }

    pub(crate) fn healths(&self) -> BTreeMap<NodeId, NodeHealth> {
        self.detector.healths()
    }

    pub(crate) fn tick(&mut self, now: Duration) -> Effects {
        let changes = self.detector.tick(now);
        self.after(changes, now)
    }

    /// Whether the process of `node` that `incarnation` identifies is alive. That is the case if the node is not
    /// suspected of having failed, and `incarnation` is its latest known start or no start is known yet.
    pub(crate) fn hears(&self, node: NodeId, incarnation: Incarnation) -> bool {
        let heard = self.detector.incarnation(node);
        heard.is_none_or(|heard| heard == incarnation) && !self.detector.suspects(node)
    }

    /// Records the disk id and the incarnation that a peer presented in a handshake.
    pub(crate) fn met(&mut self, peer: &PeerIdentity, now: Duration) -> Effects {
        let (node, incarnation) = (peer.node_id, peer.incarnation);
        let mut changes = self.detector.runs_on(node, peer.node_uuid);
        if self.detector.incarnation(node) > Some(incarnation) {
            tracing::error!(%node, "a peer's disk was restored to an older state");
            changes.extend(self.detector.went_back(node, incarnation));
        }
        changes.extend(self.detector.heard(node, incarnation, now));
        self.after(changes, now)
    }

    pub(crate) fn refused(&mut self, node: NodeId, now: Duration) -> Effects {
        let changes = self.detector.refused(node, now);
        self.after(changes, now)
    }

    pub(crate) fn reached(&mut self, node: NodeId, sent: Duration, now: Duration) -> Effects {
        let changes = self.detector.reached(node, sent);
        self.after(changes, now)
    }

    /// Whether this node must send a beat to `node` now. While nothing changes, only the node with
    /// the lower id in each pair sends beats. The beats and their replies prove to both nodes that the link works.
    pub(crate) fn must_beat(&self, node: NodeId, told: PeerKnowledge, now: Duration) -> bool {
        let claims = self.peer_claims.get(&node);
        let exchanged = claims.and_then(PeerClaims::confirmed_at);
        // Half an interval of slack keeps a slightly late beat from making both nodes send.
        let lately = self.config.beat_interval * 3 / 2;
        let is_beaten = exchanged.is_some_and(|at| now.saturating_sub(at) <= lately);
        self.me < node
            || !is_beaten
            || !self.own.is_known(told)
            || self.unchecked.contains_key(&node)
    }

    /// The next beat for a peer.
    pub(crate) fn frame(&self, told: PeerKnowledge) -> (Beat, PeerKnowledge) {
        self.own.frame(told, self.incarnation)
    }

    pub(crate) fn beat(
        &mut self,
        from: NodeId,
        beat: &Beat,
        now: Duration,
    ) -> (BeatReply, Effects) {
        let known = self.detector.incarnation(from);
        if known.is_some_and(|known| beat.incarnation < known) {
            return (BeatReply::Restart, Effects::default());
        }

        let mut withdrawn = Vec::new();
        let Some(claims) = self.peer_claims.get_mut(&from) else {
            return (BeatReply::Restart, Effects::default());
        };
        let reply = claims.take(beat, &mut withdrawn);
        let answer_heard = claims.answered(beat, &reply, now);

        // The peer's leadership claims are recorded before the failure detector is updated. If the detector finds that
        // the peer has restarted, the restart is thus handled with the claims of the new process.
        let mut changes = self.detector.heard(from, beat.incarnation, now);
        if let Some(sent) = answer_heard
            && now.saturating_sub(sent) < self.config.fence_after
        {
            changes.extend(self.detector.reached(from, sent));
        }
        let mut effects = self.after(changes, now);

        for claim in &beat.claims {
            let Some(view) = self.groups.get(&claim.group) else {
                continue;
            };
            if claim.epoch < view.facts.epoch {
                self.former_leaders.insert((from, claim.group));
            }
            if view.facts.leads {
                self.check_fence(claim.group, now, &mut effects.fences);
            } else if claim.epoch < view.facts.epoch {
                self.doubt(claim.group, now);
            }
        }

        for group in withdrawn {
            let view = self.groups.get(&group);
            if view.is_some_and(|view| view.facts.leader == Some(from)) {
                self.await_confirmation(group, now);
                self.doubt_absent_leader(group, now);
            }
        }

        let successors = self.successors_of(from);
        if reply == BeatReply::Heard && !successors.is_empty() {
            return (BeatReply::Succeeded(successors), effects);
        }
        (reply, effects)
    }

    pub(super) fn after(&mut self, changes: Vec<HealthChange>, now: Duration) -> Effects {
        let mut effects = Effects::default();
        for change in changes {
            effects.health = true;
            match change {
                HealthChange::Suspected(node) => self.doubt_silent_leader(node, now),
                HealthChange::Ended(node) | HealthChange::Restarted(node) => {
                    for group in self.groups_led_by(node) {
                        self.doubt(group, now);
                    }
                }
                HealthChange::Heard(_) => {}
                HealthChange::Reach => self.update_fences(now, &mut effects.fences),
            }
        }
        if let groups @ 1.. = effects.fences.len() {
            tracing::warn!(
                groups,
                "no majority has answered in time; suspending leaderships"
            );
        }
        effects
    }

    /// Only a leadership that the node has claimed can continue when it returns.
    fn doubt_silent_leader(&mut self, node: NodeId, now: Duration) {
        for group in self.groups_led_by(node) {
            let claims = self.peer_claims.get(&node);
            if claims.is_some_and(|claims| claims.epoch(group).is_some()) {
                self.doubt_absent_leader(group, now);
            } else {
                self.doubt(group, now);
            }
        }
    }

    pub(super) fn groups_led_by(&self, node: NodeId) -> Vec<RaftGroupId> {
        let groups = self.by_leader.get(&node).into_iter().flatten();
        groups.copied().collect()
    }

    /// Records that a restarted peer has opened its replica of `group`, and has passed this node's check of its log. If
    /// this node leads the group, a heartbeat then tells the replica what is committed.
    pub(crate) fn note_reopened(&mut self, group: RaftGroupId, now: Duration) {
        let Some(view) = self.groups.get_mut(&group) else {
            return;
        };
        // Only a leader has a next heartbeat.
        let Some(planned) = view.heartbeat_at else {
            return;
        };

        // The replica accepts nothing until the result of the check has arrived.
        let earliest = now + self.config.beat_interval;
        let at = earliest.max(self.last_paced_heartbeat + HEARTBEAT_SPACING);
        if at < planned {
            self.last_paced_heartbeat = at;
            schedule_heartbeat(&mut self.heartbeats, group, view, Some(at));
        }
        self.check_invariants(group);
    }
}
