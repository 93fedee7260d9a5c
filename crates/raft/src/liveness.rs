//! Decides whether the leader of each Raft group is alive, without per-group timers.
//!
//! Nodes exchange periodic liveness messages (*beats*), in which each node lists (*claims*) the Raft groups that it
//! leads. A group counts as leaderless if the leader's node is suspected of having failed, has restarted, or does not
//! claim the group. This module holds only the logic; it uses no clock, tasks or network.
//!
//! Invariants:
//! - Only groups whose leadership is in doubt are queued for checking. All groups of a node are
//!   scanned only after an event that affects all of them.
//! - Nothing here affects safety, which rests on Raft's terms, logs and majorities alone.

mod claims;
mod detector;
mod group_view;
mod hanging_disk;
mod log_checks;
mod queue;
mod slow_disks;
mod start_checks;
mod succession;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_env::Rng;
use floe_model::{Incarnation, LeaderEpoch, NodeId, RaftGroupId};
use floe_rpc::{Beat, BeatReply, LogEnd, PeerIdentity};

pub(crate) use claims::PeerKnowledge;
use claims::{OwnClaims, PeerClaims};
pub use detector::NodeHealth;
use detector::{Detector, HealthChange};
pub(crate) use group_view::RaftGroupFacts;
use group_view::RaftGroupView;
pub use slow_disks::SlowDisks;
use start_checks::StartChecks;

use crate::RaftConfig;

/// How long a candidate waits for each higher-ranked candidate before it starts an election.
const STAGGER: Duration = Duration::from_secs(1);
/// The delay between the elections of successive candidates in a newly created Raft group. It is longer than `STAGGER`
/// because the preferred leader may still be opening its replica.
const FOUNDING_STAGGER: Duration = Duration::from_secs(3);
/// Before an election, a candidate asks the voters whether the leader has failed. If they reply that the leader is
/// alive, the candidate asks again after this delay, which doubles with each attempt.
const ASK_AGAIN: Duration = Duration::from_millis(30);
/// Random jitter for the first election attempt, so that a failed node's groups do not all elect at
/// once.
const SPREAD: Duration = Duration::from_millis(20);
/// Spacing between the heartbeats that the groups send to a restarted peer.
const HEARTBEAT_SPACING: Duration = Duration::from_micros(200);

/// The node's view of its peers and groups.
pub(crate) struct Liveness {
    me: NodeId,
    incarnation: Incarnation,
    config: RaftConfig,
    rng: Rng,
    detector: Detector,
    peer_claims: BTreeMap<NodeId, PeerClaims>,
    own: OwnClaims,
    groups: BTreeMap<RaftGroupId, RaftGroupView>,
    by_leader: BTreeMap<NodeId, BTreeSet<RaftGroupId>>,
    queue: BTreeSet<(Duration, RaftGroupId)>,
    heartbeats: BTreeSet<(Duration, RaftGroupId)>,
    /// Pairs of a peer and a Raft group that the peer still claims to lead, although this node knows a later leader
    /// epoch.
    former_leaders: BTreeSet<(NodeId, RaftGroupId)>,
    /// After this node restarts, each peer must check that the local logs have lost no acknowledged data. This map
    /// holds, for each peer, the Raft groups that the peer has not checked yet.
    unchecked: BTreeMap<NodeId, BTreeSet<RaftGroupId>>,
    start_checks: StartChecks,
    /// Every node that has been a peer since this process started.
    met: BTreeSet<NodeId>,
    /// The nodes from which this process accepted metadata entries before they were known as peers.
    metadata_accepted_from: BTreeSet<NodeId>,
    /// Whether this node's journal has stopped completing writes.
    is_disk_hanging: bool,
    /// The peers that are running, although this node cannot reach them.
    cut_off_peers: BTreeSet<NodeId>,
    slow_disks: SlowDisks,
}

/// What the node must do after an event.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Effects {
    /// Health of a peer changed.
    pub(crate) health: bool,
    /// The Raft groups whose leader on this node has just been fenced (stopped serving) or unfenced.
    pub(crate) fences: Vec<RaftGroupId>,
}

/// How much a leader's commits depend on one of its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QuorumRole {
    /// The replica does not vote.
    Learner,
    /// The replica votes, but a majority is reachable without it.
    Voter,
    /// Nothing is committed without the replica.
    Essential,
}

/// An action that the election task must perform now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DueAction {
    /// Ask the voters whether the group is leaderless, and start an election if a majority agrees.
    Campaign(RaftGroupId),
    /// Send one heartbeat to the group's followers.
    Heartbeat(RaftGroupId),
    /// Ask a majority whether this node is still the leader. If it is, the fenced leader may serve requests again.
    Confirm(RaftGroupId),
    /// Inform a former leader, which still claims to lead the Raft group, that it has been replaced.
    Notify(RaftGroupId, NodeId),
}

impl Liveness {
    pub(crate) fn new(config: &RaftConfig, incarnation: Incarnation, rng: Rng) -> Self {
        Self {
            me: config.node_id,
            incarnation,
            config: config.clone(),
            rng,
            detector: Detector::new(config),
            peer_claims: BTreeMap::new(),
            own: OwnClaims::default(),
            groups: BTreeMap::new(),
            by_leader: BTreeMap::new(),
            queue: BTreeSet::new(),
            heartbeats: BTreeSet::new(),
            former_leaders: BTreeSet::new(),
            unchecked: BTreeMap::new(),
            start_checks: StartChecks::new(config.checks_start),
            met: BTreeSet::new(),
            metadata_accepted_from: BTreeSet::new(),
            is_disk_hanging: false,
            cut_off_peers: BTreeSet::new(),
            slow_disks: SlowDisks::default(),
        }
    }

    // -- peers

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
        self.doubt_groups_of(node, now);
        self.after(vec![HealthChange::Reach], now)
    }

    pub(crate) fn suspects(&self, node: NodeId) -> bool {
        node != self.me && self.detector.suspects(node)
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

    /// Whether this node must send a liveness message (beat) to `node` now. While nothing changes, only the node with
    /// the lower id in each pair sends beats. The beats and their replies prove to both nodes that the link works.
    pub(crate) fn must_beat(&self, node: NodeId, told: PeerKnowledge, now: Duration) -> bool {
        let claims = self.peer_claims.get(&node);
        let exchanged = claims.and_then(PeerClaims::confirmed_at);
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
            if self
                .groups
                .get(&group)
                .is_some_and(|view| view.facts.leader == Some(from))
            {
                self.doubt(group, now);
            }
        }
        let successors = self.successors_of(from);
        if reply == BeatReply::Heard && !successors.is_empty() {
            return (BeatReply::Succeeded(successors), effects);
        }
        (reply, effects)
    }

    fn after(&mut self, changes: Vec<HealthChange>, now: Duration) -> Effects {
        let mut effects = Effects::default();
        for change in changes {
            effects.health = true;
            match change {
                HealthChange::Suspected(node) => self.doubt_groups_of(node, now),
                HealthChange::Restarted(node) => {
                    self.doubt_groups_of(node, now);
                    self.schedule_heartbeats_to(node, now);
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

    fn doubt_groups_of(&mut self, node: NodeId, now: Duration) {
        let groups: Vec<_> = self
            .by_leader
            .get(&node)
            .into_iter()
            .flatten()
            .copied()
            .collect();
        for group in groups {
            self.doubt(group, now);
        }
    }

    fn schedule_heartbeats_to(&mut self, node: NodeId, now: Duration) {
        let mine: Vec<_> = self
            .by_leader
            .get(&self.me)
            .into_iter()
            .flatten()
            .copied()
            .collect();
        let mut at = now;
        for group in mine {
            let Some(view) = self.groups.get_mut(&group) else {
                continue;
            };
            if view
                .facts
                .members
                .iter()
                .any(|member| member.node_id == node)
            {
                at += HEARTBEAT_SPACING;
                schedule_heartbeat(&mut self.heartbeats, group, view, Some(at));
            }
        }
    }

    // -- groups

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
                refusals: 0,
                heartbeat_at: None,
                has_yielded: false,
                fenced: false,
                stuck: false,
                superseded: false,
                fresh: true,
                restarted_with,
            },
        );
    }

    pub(crate) fn close(&mut self, group: RaftGroupId) {
        let Some(mut view) = self.groups.remove(&group) else {
            return;
        };
        move_queued(&mut self.queue, group, &mut view, None);
        schedule_heartbeat(&mut self.heartbeats, group, &mut view, None);
        if let Some(leader) = view.facts.leader {
            self.unindex(leader, group);
        }
        for node in self.met.clone() {
            self.remove_unchecked(node, group);
        }
        self.own.set(group, None);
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
        let (before, leader) = (view.facts.leader, facts.leader);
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
        }
        view.fresh = false;
        let leads = view.facts.leads;
        let next_heartbeat = match (leads, view.heartbeat_at) {
            (true, None) => {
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

    /// Whether this node may serve as the group's leader: it reaches a majority, its proposals make
    /// progress, and it knows of no later leader.
    fn may_lead(&self, group: RaftGroupId, view: &RaftGroupView) -> bool {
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
    fn update_fence(&mut self, group: RaftGroupId, now: Duration) -> bool {
        let Some(view) = self.groups.get(&group) else {
            return false;
        };
        let (leads, may_lead) = (view.facts.leads, self.may_lead(group, view));
        let epoch = view.facts.epoch;
        let Some(view) = self.groups.get_mut(&group) else {
            return false;
        };
        if leads && may_lead && view.fenced {
            move_queued(&mut self.queue, group, view, Some(now));
        }
        view.fenced = leads && (view.fenced || !may_lead);
        let claim = (leads && !view.fenced).then_some(epoch);
        self.own.set(group, claim);
        leads && claim.is_none()
    }

    fn update_fences(&mut self, now: Duration, changed: &mut Vec<RaftGroupId>) {
        let mine: Vec<_> = self
            .by_leader
            .get(&self.me)
            .into_iter()
            .flatten()
            .copied()
            .collect();
        for group in mine {
            self.check_fence(group, now, changed);
        }
    }

    fn check_fence(&mut self, group: RaftGroupId, now: Duration, changed: &mut Vec<RaftGroupId>) {
        let before = self.groups.get(&group).is_some_and(|view| view.fenced);
        if before != self.update_fence(group, now) {
            changed.push(group);
        }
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
            move_queued(&mut self.queue, group, view, None);
            self.own.set(group, Some(epoch));
        }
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

fn move_queued(
    queue: &mut BTreeSet<(Duration, RaftGroupId)>,
    group: RaftGroupId,
    view: &mut RaftGroupView,
    to: Option<Duration>,
) {
    if let Some(at) = std::mem::replace(&mut view.queued, to) {
        queue.remove(&(at, group));
    }
    queue.extend(to.map(|at| (at, group)));
}

fn schedule_heartbeat(
    heartbeats: &mut BTreeSet<(Duration, RaftGroupId)>,
    group: RaftGroupId,
    view: &mut RaftGroupView,
    to: Option<Duration>,
) {
    if let Some(at) = std::mem::replace(&mut view.heartbeat_at, to) {
        heartbeats.remove(&(at, group));
    }
    heartbeats.extend(to.map(|at| (at, group)));
}

#[cfg(test)]
mod tests;
