//! Is the leader of a group alive? The rules, without clock, tasks or network.
//!
//! Leadership is alive per group, not per node: a group is leaderless for this node when its
//! leader's node is suspected, runs as another incarnation, or does not claim the group. Only
//! groups whose leadership is in doubt stand in the queue, by the moment of their next look;
//! nothing ever walks over all groups but an event that concerns all of a node's groups.
//!
//! Everything here is liveness policy. Safety is Raft's: terms, logs and majorities.

mod claims;
mod detector;
mod group_view;
mod log_checks;
mod queue;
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

use crate::RaftConfig;

/// Time a better placed candidate has before the next one stands.
const STAGGER: Duration = Duration::from_secs(1);
/// The same in a new group: the preferred leader may be heard and yet have to open its replica.
const FOUNDING_STAGGER: Duration = Duration::from_secs(3);
/// First pause before voters are asked again that still hear the leader. It doubles.
const ASK_AGAIN: Duration = Duration::from_millis(30);
/// Spread of first candidacies, so that a dead node's groups do not all move in one instant.
const SPREAD: Duration = Duration::from_millis(20);
/// Spacing between the heartbeats that the groups send to a restarted peer.
const POKE_PACE: Duration = Duration::from_micros(200);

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
    pokes: BTreeSet<(Duration, RaftGroupId)>,
    /// Who claims a group although a later epoch of it is known here.
    former_leaders: BTreeSet<(NodeId, RaftGroupId)>,
    /// Groups whose log that peer has still to check.
    unchecked: BTreeMap<NodeId, BTreeSet<RaftGroupId>>,
    /// Who was ever a peer of this process.
    met: BTreeSet<NodeId>,
    /// Who told this process of the metadata before it was a peer.
    taught_by: BTreeSet<NodeId>,
}

/// What the node must do after an event.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Effects {
    /// Health of a peer changed.
    pub(crate) health: bool,
    /// Groups that this node leads and whose fence went up or down.
    pub(crate) fences: Vec<RaftGroupId>,
}

/// How much a leader's commits depend on one of its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// The replica does not vote.
    None,
    /// The replica votes, and a majority is reachable without it.
    Voter,
    /// Nothing is committed without the replica.
    Essential,
}

/// Something that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum DueAction {
    /// Ask the voters whether they agree, then stand.
    Stand(RaftGroupId),
    /// Send one heartbeat to the group's followers.
    Heartbeat(RaftGroupId),
    /// Ask a majority whether this node still leads; then its fence may come down.
    Confirm(RaftGroupId),
    /// Let a former leader, which claims the group still, notice that it has a successor.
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
            pokes: BTreeSet::new(),
            former_leaders: BTreeSet::new(),
            unchecked: BTreeMap::new(),
            met: BTreeSet::new(),
            taught_by: BTreeSet::new(),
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

    /// Whether this incarnation of `node` is alive: no other was heard of, and it is not suspected.
    pub(crate) fn hears(&self, node: NodeId, incarnation: Incarnation) -> bool {
        let heard = self.detector.incarnation(node);
        heard.is_none_or(|heard| heard == incarnation) && !self.detector.suspects(node)
    }

    /// A handshake with `node` showed which disk and incarnation of it lives.
    pub(crate) fn met(&mut self, peer: &PeerIdentity, now: Duration) -> Effects {
        let (node, incarnation) = (peer.node_id, peer.incarnation);
        let mut changes = self.detector.runs_on(node, peer.node_uuid);
        if self.detector.incarnation(node) > Some(incarnation) {
            tracing::error!(%node, "its disk was put back to an older state");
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

    /// Whether this node must send a beat to a peer now. While there is no news, only the node with the lower
    /// id sends beats: they and their answers prove to both nodes that the other is alive and hears them.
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
        // Claims first: a restart must find the new incarnation's claims, not the old one's.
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
                    self.poke_groups_on(node, now);
                }
                HealthChange::Heard(_) => {}
                HealthChange::Reach => self.update_fences(now, &mut effects.fences),
            }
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

    fn poke_groups_on(&mut self, node: NodeId, now: Duration) {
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
                at += POKE_PACE;
                move_poke(&mut self.pokes, group, view, Some(at));
            }
        }
    }

    // -- groups

    /// Starts to watch a group. When its log existed before this start, the peers must look at
    /// the end of it before it may vote.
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
                poke: None,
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
        move_poke(&mut self.pokes, group, &mut view, None);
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

    /// Takes the new facts of a group. Returns whether it is fenced now.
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
            // A leader known from before this start gets no full grace period, only one beat interval to claim.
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
        let next_poke = match (leads, view.poke) {
            (true, None) => {
                let half = self.config.idle_heartbeat / 2;
                Some(now + self.rng.jitter(half, half))
            }
            (true, Some(at)) => Some(at),
            (false, _) => None,
        };
        move_poke(&mut self.pokes, group, view, next_poke);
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

    pub(crate) fn need_of(&self, group: RaftGroupId, node: NodeId) -> Need {
        let Some(facts) = self.groups.get(&group).map(|view| &view.facts) else {
            return Need::None;
        };
        let is_other_live = |one| one != node && (one == self.me || self.detector.reaches(one));
        match facts.has_voter_on(node) {
            false => Need::None,
            true if facts.is_majority(is_other_live) => Need::Voter,
            true => Need::Essential,
        }
    }

    /// Whether this node may serve as leader of a group, as far as its peers say.
    fn may_lead(&self, group: RaftGroupId, view: &RaftGroupView) -> bool {
        let (me, detector) = (self.me, &self.detector);
        let is_live = |node: NodeId| node == me || detector.reaches(node);
        let outclaimed = self.peer_claims.iter().any(|(&node, claims)| {
            claims.epoch(group) > Some(view.facts.epoch) && !self.suspects(node)
        });
        view.facts.is_majority(is_live) && !view.stuck && !view.superseded && !outclaimed
    }

    /// Recomputes the fence of one group and what is claimed of it. A fence that was up comes
    /// down only after a round of the group's own majority, see [`confirmed`](Self::confirmed).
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

    /// A majority of the group confirmed this node as leader in `epoch`: the fence may come down.
    /// Returns whether it did.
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

    /// The proposals of a group that this node leads get no answer, or get answers again.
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

fn move_poke(
    pokes: &mut BTreeSet<(Duration, RaftGroupId)>,
    group: RaftGroupId,
    view: &mut RaftGroupView,
    to: Option<Duration>,
) {
    if let Some(at) = std::mem::replace(&mut view.poke, to) {
        pokes.remove(&(at, group));
    }
    pokes.extend(to.map(|at| (at, group)));
}

#[cfg(test)]
mod tests;
