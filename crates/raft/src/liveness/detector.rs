//! The failure detector, which tracks whether each peer is alive and reachable.
//!
//! A peer is *suspected* if nothing has arrived from it for a while, or its port refuses
//! connections. A peer is *reached* if it has recently answered a liveness beat. Only an answer
//! proves to a leader that its own messages arrive.
//!
//! Invariants:
//! - Time in which this process got no CPU does not count against a peer, which may have been paused too. If another
//!   leader was elected meanwhile, the first beat or reply says so.
//! - Every tick counts toward fencing, however late it is.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::{Incarnation, NodeId, NodeUuid};

use crate::RaftConfig;

/// A peer that has answered no beat for this long is not expected to answer soon. Several beats in a row have timed out
/// by then.
const ANSWERLESS_AFTER: Duration = Duration::from_secs(4);

/// What is known of one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeHealth {
    /// The number that identifies the current start of the peer's process, or `None` until a message from the peer has
    /// arrived.
    pub incarnation: Option<Incarnation>,
    /// Whether the peer is suspected of having failed.
    pub suspected: bool,
    /// Whether the peer has recently answered a liveness beat.
    pub reached: bool,
}

#[derive(Debug)]
struct Peer {
    health: NodeHealth,
    /// The id of the peer's disk. Incarnations (the numbers of process starts) are comparable only on the same disk.
    disk: Option<NodeUuid>,
    heard: Duration,
    reached: Option<Duration>,
    /// How long the peer has been sending messages without answering any of this node's beats. Time
    /// in which this process got no CPU does not count.
    answerless: Duration,
    /// When the peer last became suspected.
    suspected_at: Duration,
    /// Whether its port has refused a connection since it was last heard.
    has_ended: bool,
}

/// The peers of this node.
#[derive(Debug)]
pub(crate) struct Detector {
    suspect_after: Duration,
    fence_after: Duration,
    beat_interval: Duration,
    last_tick: Option<Duration>,
    peers: BTreeMap<NodeId, Peer>,
}

/// A change in the health of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HealthChange {
    /// The peer has fallen silent, and is now suspected.
    Suspected(NodeId),
    /// The peer's process has ended, which also makes it suspected.
    Ended(NodeId),
    /// A suspected peer was heard from again.
    Heard(NodeId),
    /// The peer has restarted.
    Restarted(NodeId),
    /// A peer has started or stopped answering this node's beats.
    Reach,
}

impl Detector {
    pub(crate) fn new(config: &RaftConfig) -> Self {
        Self {
            suspect_after: config.suspect_after,
            fence_after: config.fence_after,
            beat_interval: config.beat_interval,
            last_tick: None,
            peers: BTreeMap::new(),
        }
    }

    /// Adds a peer, which initially counts as alive.
    pub(crate) fn add(&mut self, node: NodeId, now: Duration) {
        self.peers.entry(node).or_insert(Peer {
            health: NodeHealth {
                incarnation: None,
                suspected: false,
                reached: false,
            },
            disk: None,
            heard: now,
            reached: None,
            answerless: Duration::ZERO,
            suspected_at: now,
            has_ended: false,
        });
    }

    pub(crate) fn remove(&mut self, node: NodeId) {
        self.peers.remove(&node);
    }

    /// Whether `node` is suspected of having failed. A node that is not a known peer is always suspected.
    pub(crate) fn suspects(&self, node: NodeId) -> bool {
        self.peers
            .get(&node)
            .is_none_or(|peer| peer.health.suspected)
    }

    pub(crate) fn reaches(&self, node: NodeId) -> bool {
        self.peers
            .get(&node)
            .is_some_and(|peer| peer.health.reached)
    }

    /// Whether the peer has answered none of this node's beats for a long time. Messages that the
    /// peer sends on its own may still arrive.
    pub(crate) fn is_answerless(&self, node: NodeId) -> bool {
        let peer = self.peers.get(&node);
        peer.is_none_or(|peer| peer.answerless >= ANSWERLESS_AFTER)
    }

    pub(crate) fn incarnation(&self, node: NodeId) -> Option<Incarnation> {
        self.peers
            .get(&node)
            .and_then(|peer| peer.health.incarnation)
    }

    pub(crate) fn disk(&self, node: NodeId) -> Option<NodeUuid> {
        self.peers.get(&node).and_then(|peer| peer.disk)
    }

    pub(crate) fn healths(&self) -> BTreeMap<NodeId, NodeHealth> {
        let peers = self.peers.iter();
        peers.map(|(&node, peer)| (node, peer.health)).collect()
    }

    /// Records the id of the disk that `node` runs on. If the disk has changed, forgets the node's incarnation (the
    /// number of its process start).
    pub(crate) fn runs_on(&mut self, node: NodeId, disk: NodeUuid) -> Vec<HealthChange> {
        let Some(peer) = self.peers.get_mut(&node) else {
            return Vec::new();
        };
        let changed = peer.disk.replace(disk).is_some_and(|before| before != disk);
        if changed && peer.health.incarnation.take().is_some() {
            vec![HealthChange::Restarted(node)]
        } else {
            Vec::new()
        }
    }

    /// Lowers the known incarnation of `node` to `to`. A lower incarnation on the same disk means that the disk was
    /// restored from a backup. The lower number can be trusted because the latest handshake always comes from the
    /// newest process.
    pub(crate) fn went_back(&mut self, node: NodeId, to: Incarnation) -> Vec<HealthChange> {
        let peer = self.peers.get_mut(&node);
        let known = peer.and_then(|peer| peer.health.incarnation.replace(to));
        known
            .map(|_| HealthChange::Restarted(node))
            .into_iter()
            .collect()
    }

    /// Records that a message from this incarnation of `node` has arrived.
    pub(crate) fn heard(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        now: Duration,
    ) -> Vec<HealthChange> {
        let mut changes = Vec::new();
        let Some(peer) = self.peers.get_mut(&node) else {
            return changes;
        };
        let known = peer.health.incarnation;
        if known.is_some_and(|known| incarnation < known) {
            return changes;
        }

        peer.heard = now;
        peer.has_ended = false;
        if let Some(before) = peer.health.incarnation.replace(incarnation)
            && before != incarnation
        {
            changes.push(HealthChange::Restarted(node));
        }
        if std::mem::take(&mut peer.health.suspected) {
            changes.push(HealthChange::Heard(node));
        }

        changes
    }

    /// Records that `node` answered a beat that this node sent at the time `sent`. If the peer was
    /// already suspected of having failed at that time, the answer clears the suspicion.
    pub(crate) fn reached(&mut self, node: NodeId, sent: Duration) -> Vec<HealthChange> {
        let mut changes = Vec::new();
        let Some(peer) = self.peers.get_mut(&node) else {
            return changes;
        };
        peer.reached = peer.reached.max(Some(sent));
        peer.answerless = Duration::ZERO;
        peer.heard = peer.heard.max(sent);
        if peer.health.suspected && peer.suspected_at < sent {
            peer.health.suspected = false;
            peer.has_ended = false;
            changes.push(HealthChange::Heard(node));
        }
        if !std::mem::replace(&mut peer.health.reached, true) {
            changes.push(HealthChange::Reach);
        }
        changes
    }

    /// Records that the peer's port refused a connection, which means that its process has ended.
    pub(crate) fn refused(&mut self, node: NodeId, now: Duration) -> Vec<HealthChange> {
        let mut changes = Vec::new();
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.suspected_at = now;
            peer.health.suspected = true;
            if !std::mem::replace(&mut peer.has_ended, true) {
                changes.push(HealthChange::Ended(node));
            }
            peer.reached = None;
            if std::mem::take(&mut peer.health.reached) {
                changes.push(HealthChange::Reach);
            }
        }
        changes
    }

    /// Checks the timeouts of all peers. Must be called once per beat interval.
    pub(crate) fn tick(&mut self, now: Duration) -> Vec<HealthChange> {
        // After two missed ticks, assume that this process got no CPU and has not yet read its
        // peers' messages.
        let last = self.last_tick.unwrap_or(now);
        let elapsed = now.saturating_sub(last);
        let was_paused = elapsed > self.beat_interval * 2;
        let starved = if was_paused { elapsed } else { Duration::ZERO };
        let elapsed = if was_paused { Duration::ZERO } else { elapsed };
        self.last_tick = Some(now);
        if starved >= self.suspect_after {
            tracing::info!(pause = ?starved, "the process did not run for a while");
        }

        let mut changes = Vec::new();
        for (&node, peer) in &mut self.peers {
            peer.heard = (peer.heard + starved).min(now);
            let silent = now.saturating_sub(peer.heard) >= self.suspect_after;

            // Reset the timer of an unreachable peer, so that it gets the full time to answer when
            // it returns.
            peer.answerless = if silent {
                Duration::ZERO
            } else {
                peer.answerless + elapsed
            };
            if silent && !std::mem::replace(&mut peer.health.suspected, true) {
                peer.suspected_at = now;
                changes.push(HealthChange::Suspected(node));
            }

            let excused = starved.saturating_sub(self.beat_interval);
            peer.reached = peer.reached.map(|reached| (reached + excused).min(now));
            let since = peer.reached.map(|reached| now.saturating_sub(reached));
            let unreached = since.is_none_or(|since| since >= self.fence_after);
            if unreached && std::mem::take(&mut peer.health.reached) {
                changes.push(HealthChange::Reach);
            }
        }

        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(2);

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn detector() -> Detector {
        let mut detector = Detector::new(&RaftConfig {
            suspect_after: ms(400),
            fence_after: ms(500),
            ..RaftConfig::new(NodeId(1))
        });
        detector.add(PEER, ms(0));
        detector.heard(PEER, Incarnation(1), ms(0));
        detector
    }

    #[test]
    fn silence_suspects_and_a_beat_clears() {
        let mut detector = detector();
        for now in (0..400).step_by(50) {
            assert_eq!(detector.tick(ms(now)), []);
        }
        assert_eq!(detector.tick(ms(400)), [HealthChange::Suspected(PEER)]);
        let heard = detector.heard(PEER, Incarnation(1), ms(410));
        assert_eq!(heard, [HealthChange::Heard(PEER)]);
        assert!(!detector.suspects(PEER));
    }

    #[test]
    fn our_own_starvation_is_not_held_against_a_peer() {
        let mut detector = detector();
        detector.tick(ms(0));
        assert_eq!(detector.tick(ms(5000)), []);
        for now in (5050..5350).step_by(50) {
            assert_eq!(detector.tick(ms(now)), []);
        }
        let later = (5350..5600)
            .step_by(50)
            .flat_map(|now| detector.tick(ms(now)));
        assert_eq!(later.collect::<Vec<_>>(), [HealthChange::Suspected(PEER)]);
    }

    #[test]
    fn a_pause_counts_as_one_tick_without_an_answer() {
        let mut detector = detector();
        detector.tick(ms(0));
        detector.reached(PEER, ms(0));

        for pauses in 1..=3 {
            assert_eq!(detector.tick(ms(pauses * 5000)), []);
        }
        assert_eq!(detector.tick(ms(20_000)), [HealthChange::Reach]);
        assert!(!detector.suspects(PEER));
    }

    #[test]
    fn a_refused_port_suspects_at_once() {
        let mut detector = detector();
        detector.reached(PEER, ms(10));
        let changes = [HealthChange::Ended(PEER), HealthChange::Reach];
        assert_eq!(detector.refused(PEER, ms(20)), changes);
        assert_eq!(detector.refused(PEER, ms(30)), []);
        // An answer to a beat sent before the process ended does not prove that the peer is alive.
        detector.reached(PEER, ms(25));
        assert!(detector.suspects(PEER));
    }

    /// Only one node of a pair sends beats, so the other node's answers are its only sign of life.
    #[test]
    fn a_peer_that_slept_and_answers_again_is_alive() {
        let mut detector = detector();
        detector.tick(ms(0));
        let slept = (50..1000).step_by(50);
        let changes: Vec<_> = slept.flat_map(|now| detector.tick(ms(now))).collect();
        assert_eq!(changes, [HealthChange::Suspected(PEER)]);
        // The oldest outstanding beat is answered first.
        assert_eq!(detector.reached(PEER, ms(50)), [HealthChange::Reach]);
        assert!(detector.suspects(PEER));
        let changes = detector.reached(PEER, ms(1000));
        assert_eq!(changes, [HealthChange::Heard(PEER)]);
        assert!(!detector.suspects(PEER));
    }

    #[test]
    fn a_new_incarnation_is_a_restart_and_an_old_one_is_ignored() {
        let mut detector = detector();
        let restarted = [HealthChange::Restarted(PEER)];
        assert_eq!(detector.heard(PEER, Incarnation(2), ms(90)), restarted);
        assert_eq!(detector.heard(PEER, Incarnation(1), ms(95)), []);
        assert_eq!(detector.incarnation(PEER), Some(Incarnation(2)));
    }

    #[test]
    fn a_disk_put_back_in_time_restarts_as_an_earlier_incarnation() {
        let mut detector = detector();
        detector.heard(PEER, Incarnation(5), ms(10));
        let changes = detector.went_back(PEER, Incarnation(3));
        assert_eq!(changes, [HealthChange::Restarted(PEER)]);
        detector.tick(ms(10));
        assert_eq!(detector.heard(PEER, Incarnation(3), ms(400)), []);
        assert_eq!(detector.incarnation(PEER), Some(Incarnation(3)));
    }

    #[test]
    fn a_wiped_disk_starts_its_incarnations_anew() {
        let mut detector = detector();
        let (old, new) = (NodeUuid([1; 16]), NodeUuid([2; 16]));
        assert_eq!(detector.runs_on(PEER, old), []);
        detector.heard(PEER, Incarnation(9), ms(0));
        assert_eq!(detector.runs_on(PEER, new), [HealthChange::Restarted(PEER)]);
        detector.heard(PEER, Incarnation(1), ms(10));
        assert_eq!(detector.incarnation(PEER), Some(Incarnation(1)));
    }

    #[test]
    fn hearing_a_peer_does_not_prove_that_it_hears_us() {
        let mut detector = detector();
        assert_eq!(detector.reached(PEER, ms(0)), [HealthChange::Reach]);
        for now in (0..400).step_by(50) {
            detector.tick(ms(now));
            detector.heard(PEER, Incarnation(1), ms(now));
        }
        for now in (400..500).step_by(50) {
            detector.tick(ms(now));
            detector.heard(PEER, Incarnation(1), ms(now));
        }
        assert_eq!(detector.tick(ms(500)), [HealthChange::Reach]);
        assert!(!detector.reaches(PEER) && !detector.suspects(PEER));
    }
}
