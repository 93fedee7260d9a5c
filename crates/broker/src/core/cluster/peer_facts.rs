//! The latest status report of every other node, and the time since which a node has been unreachable.
//!
//! The last report of an unreachable node is kept, with the time when it arrived. Nodes of the first release
//! send no reports, so only their liveness is known.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::{Backoff, NodeId};
use floe_rpc::NodeFacts;
use parking_lot::Mutex;

/// A report that is older than this is not used to compare clocks.
const CLOCK_AGE_MAX: Duration = Duration::from_secs(60);
/// If a node's process exits after running for less than this time, the node may be in a crash loop.
const SHORT_LIFE: Duration = Duration::from_secs(60);
/// A node that keeps restarting must wait twice as long after each restart before it may lead again. This is the
/// maximum number of such doublings.
const DOUBLINGS_MAX: u32 = 4;
/// A shorter silence, such as a restart or a pause, is no outage. Frequent ones would postpone replacements forever.
const OUTAGE_MIN: Duration = Duration::from_secs(30);

/// The latest report of one node.
#[derive(Clone, Debug)]
pub(crate) struct ReceivedFacts {
    pub(crate) facts: NodeFacts,
    /// When the report arrived, by this node's monotonic clock.
    pub(crate) heard_at: Duration,
    /// How far the sender's wall clock was ahead of this node's.
    pub(crate) clock_offset_ms: i64,
    /// How many times in a row the sending node restarted after running for less than `SHORT_LIFE`.
    short_lives: u32,
}

impl ReceivedFacts {
    /// Whether the node has run long enough since its last restart to lead partitions again. The required time is
    /// `probation`. For a node in a crash loop, the time doubles with each quick restart after the first.
    pub(crate) fn has_settled(&self, probation: Duration, now: Duration) -> bool {
        let doublings = self.short_lives.saturating_sub(1).min(DOUBLINGS_MAX);
        self.since_start(now) >= Backoff::new(probation, Duration::MAX).delay_after(doublings)
    }

    /// How long ago the process started that sent the report.
    pub(crate) fn since_start(&self, now: Duration) -> Duration {
        self.running() + now.saturating_sub(self.heard_at)
    }

    fn running(&self) -> Duration {
        Duration::from_millis(self.facts.running_ms)
    }

    /// How many times in a row the node has restarted after running for less than `SHORT_LIFE`, taking its newest
    /// report `next` into account.
    fn short_lives_with(&self, next: &NodeFacts, now: Duration) -> u32 {
        let running = Duration::from_millis(next.running_ms);
        let is_same_process = running >= now.saturating_sub(self.heard_at);
        match (is_same_process, self.running() < SHORT_LIFE) {
            (true, _) => self.short_lives,
            (false, true) => self.short_lives.saturating_add(1),
            (false, false) => 0,
        }
    }
}

/// The latest reports of the other nodes.
#[derive(Default)]
pub(crate) struct PeerFacts {
    heard: Mutex<BTreeMap<NodeId, ReceivedFacts>>,
    /// The time at which each unreachable peer became unreachable. For a peer that was never reached, the value is the
    /// time at which the local node started.
    silent_since: Mutex<BTreeMap<NodeId, Duration>>,
    /// When the last outage of each peer ended.
    returned_at: Mutex<BTreeMap<NodeId, Duration>>,
}

impl PeerFacts {
    /// The latest report of every node that has sent one since this node started.
    pub(crate) fn all(&self) -> BTreeMap<NodeId, ReceivedFacts> {
        self.heard.lock().clone()
    }

    /// The latest report of one node.
    pub(crate) fn get(&self, node: NodeId) -> Option<ReceivedFacts> {
        self.heard.lock().get(&node).cloned()
    }

    /// The newest version of the users and ACLs that any other node has reported to enforce.
    pub(crate) fn enforced_access_version(&self) -> u64 {
        let heard = self.heard.lock();
        let versions = heard.values().map(|one| one.facts.enforced_access_version);
        versions.max().unwrap_or(0)
    }

    /// How far the wall clock of each other node is ahead of this node's, according to recent reports.
    pub(crate) fn clock_offsets_ms(&self, now: Duration) -> Vec<i64> {
        let heard = self.heard.lock();
        let recent = heard
            .values()
            .filter(|one| now.saturating_sub(one.heard_at) <= CLOCK_AGE_MAX);
        recent.map(|one| one.clock_offset_ms).collect()
    }

    /// How long a node has been unreachable; zero while it is reachable.
    pub(crate) fn silence(&self, node: NodeId, now: Duration) -> Duration {
        let silent = self.silent_since.lock();
        let since = silent.get(&node);
        since.map_or(Duration::ZERO, |&since| now.saturating_sub(since))
    }

    /// How long ago the last outage of a node ended, if it had one; zero while it lasts.
    pub(crate) fn since_outage(&self, node: NodeId, now: Duration) -> Option<Duration> {
        if self.silence(node, now) >= OUTAGE_MIN {
            return Some(Duration::ZERO);
        }

        let returned_at = *self.returned_at.lock().get(&node)?;
        Some(now.saturating_sub(returned_at))
    }

    pub(crate) fn note(&self, node: NodeId, facts: NodeFacts, now: Duration, own_wall_ms: i64) {
        let mut all = self.heard.lock();
        let before = all.get(&node);
        let heard = ReceivedFacts {
            short_lives: before.map_or(0, |before| before.short_lives_with(&facts, now)),
            clock_offset_ms: facts.wall_ms.saturating_sub(own_wall_ms),
            heard_at: now,
            facts,
        };
        all.insert(node, heard);
    }

    pub(crate) fn note_silent(&self, nodes: &[NodeId], now: Duration) {
        let mut silent = self.silent_since.lock();
        for (&node, &since) in &*silent {
            if !nodes.contains(&node) && now.saturating_sub(since) >= OUTAGE_MIN {
                self.returned_at.lock().insert(node, now);
            }
        }

        silent.retain(|node, _| nodes.contains(node));
        for &node in nodes {
            silent.entry(node).or_insert(now);
        }
    }

    /// Forgets the outages of nodes that have left the cluster.
    pub(crate) fn retain_outages_of(&self, peers: &[NodeId]) {
        let mut returned_at = self.returned_at.lock();
        returned_at.retain(|node, _| peers.contains(node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn clocks_of_nodes_that_fell_silent_are_not_asked() {
        let known = PeerFacts::default();
        let facts = |wall_ms| NodeFacts {
            wall_ms,
            ..NodeFacts::default()
        };
        known.note(NodeId(2), facts(1_500), 10 * SECOND, 1_000);
        known.note(NodeId(3), facts(900), 60 * SECOND, 1_000);
        assert_eq!(known.clock_offsets_ms(61 * SECOND), [500, -100]);
        assert_eq!(known.clock_offsets_ms(71 * SECOND), [-100]);
    }

    #[test]
    fn a_node_that_keeps_restarting_waits_ever_longer_for_its_leaders() {
        let known = PeerFacts::default();
        let mut now = Duration::ZERO;
        // Simulates a process with the given lifetime, and returns the second from which it may lead.
        let mut live = |life_s: u32| {
            now += SECOND;
            let mut settled_s = None;
            for second in 0..life_s {
                if second % 5 == 0 {
                    let facts = NodeFacts {
                        running_ms: u64::from(second) * 1000 + 100,
                        ..NodeFacts::default()
                    };
                    known.note(NodeId(2), facts, now, 0);
                }
                let heard = known.get(NodeId(2));
                if heard.is_some_and(|heard| heard.has_settled(2 * SECOND, now)) {
                    settled_s.get_or_insert(second);
                }
                now += SECOND;
            }
            settled_s
        };
        let settled_s = [20, 20, 20, 20, 20, 20, 100, 20].map(&mut live);
        let waits_s = [2, 2, 4, 8, 16].map(Some);
        assert_eq!(settled_s[..5], waits_s);
        assert_eq!(settled_s[5..], [None, Some(32), Some(2)]);
    }

    #[test]
    fn only_a_long_silence_is_an_outage() {
        let known = PeerFacts::default();
        let node = NodeId(2);
        known.note_silent(&[node], SECOND);
        known.note_silent(&[], 5 * SECOND);
        assert_eq!(known.since_outage(node, 6 * SECOND), None);

        known.note_silent(&[node], 10 * SECOND);
        assert_eq!(known.since_outage(node, 90 * SECOND), Some(Duration::ZERO));

        known.note_silent(&[], 100 * SECOND);
        known.note_silent(&[node], 101 * SECOND);
        known.note_silent(&[], 102 * SECOND);
        assert_eq!(known.since_outage(node, 110 * SECOND), Some(10 * SECOND));

        known.retain_outages_of(&[node]);
        assert!(known.since_outage(node, 110 * SECOND).is_some());
        known.retain_outages_of(&[]);
        assert_eq!(known.since_outage(node, 110 * SECOND), None);
    }

    #[test]
    fn silence_is_counted_from_its_beginning_and_ends_with_it() {
        let known = PeerFacts::default();
        known.note_silent(&[NodeId(2)], 10 * SECOND);
        known.note_silent(&[NodeId(2), NodeId(3)], 20 * SECOND);
        assert_eq!(known.silence(NodeId(2), 30 * SECOND), 20 * SECOND);
        assert_eq!(known.silence(NodeId(3), 30 * SECOND), 10 * SECOND);
        known.note_silent(&[NodeId(3)], 31 * SECOND);
        assert_eq!(known.silence(NodeId(2), 40 * SECOND), Duration::ZERO);
    }
}
