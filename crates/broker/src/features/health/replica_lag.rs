//! Decides which followers of the Raft groups led here are lagging.
//!
//! As in Kafka, lag is measured in time and not in entries or bytes: a follower lags if it has not reached what was
//! the end of the leader's log some seconds ago. Throughput alone therefore never makes a follower lag.
//!
//! Invariants:
//! - A follower needs a shorter delay to rejoin than to drop out, so its state does not flap at the threshold.
//! - A follower that misses entries while its node is down lags at once, and so still lags when the node returns.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::{LeaderEpoch, LogIndex, NodeId, RaftGroupId};
use floe_raft::{RaftGroup, RoleState};

use crate::core::Core;

/// The number of consecutive misses after which a follower counts as lagging.
///
/// The leader samples each follower's progress once per second. It remembers the index at which its own log ended at
/// an earlier sample (`Follower::target`). A miss is a sample in which the follower has not yet replicated that index.
const MISSES_MAX: u32 = 5;
/// Replaces `MISSES_MAX` while the leader cannot serve requests. It is lower because producers are then waiting for the
/// follower to catch up.
const MISSES_MAX_UNAVAILABLE: u32 = 2;
/// A lagging follower counts as in sync again when it needs fewer than this many extra samples to replicate up to
/// `Follower::target`, the index at which the leader's log ended at an earlier sample.
const MISSES_TO_REJOIN: u32 = 2;
/// For how many samples (one per second) a former leader keeps reporting its lagging followers. This gives the new
/// leader time to start its own reports.
const HANDOVER_SAMPLES: u32 = 2;

/// The progress of one follower.
#[derive(Clone, Copy, Debug)]
struct Follower {
    /// The log index that the follower must reach: the index at which the leader's log ended at an earlier sample.
    target: LogIndex,
    /// The number of samples since `target` was set in which the follower had not reached it.
    misses: u32,
    is_lagging: bool,
}

impl Follower {
    fn new(target: LogIndex, is_lagging: bool) -> Self {
        Self {
            target,
            misses: 0,
            is_lagging,
        }
    }

    fn sample(&mut self, matched: Option<LogIndex>, end: LogIndex, misses_max: u32) {
        if matched >= Some(end) {
            *self = Self::new(end, false);
            return;
        }
        if matched >= Some(self.target) {
            *self = Self::new(end, self.is_lagging && self.misses >= MISSES_TO_REJOIN);
        } else {
            self.misses = self.misses.saturating_add(1);
        }
        self.is_lagging |= self.misses >= misses_max;
    }
}

/// The followers of one Raft group during one leader epoch.
struct LedGroup {
    epoch: LeaderEpoch,
    followers: Vec<(NodeId, Follower)>,
    /// The index at which the leader's log ended, if every follower had reached that index at the last sample. `None`
    /// if some follower had not.
    complete_at: Option<LogIndex>,
    /// The number of samples taken since this node stopped leading the Raft group.
    samples_unled: u32,
}

/// The followers of all groups led here.
#[derive(Default)]
pub(super) struct LagTracker {
    groups: BTreeMap<RaftGroupId, LedGroup>,
}

impl LagTracker {
    /// Samples the progress of the followers in the Raft groups that this node leads, and returns the lagging replicas.
    pub(super) async fn sample(&mut self, core: &Core) -> BTreeSet<(RaftGroupId, NodeId)> {
        for led in self.groups.values_mut() {
            led.samples_unled += 1;
        }

        for replica in core.offsets_partitions.all() {
            self.sample_if_led(core, &replica.raft);
        }
        let sampling = core
            .partitions
            .for_each(|partition| self.sample_if_led(core, partition.raft()));
        sampling.await;

        self.groups
            .retain(|_, led| led.samples_unled <= HANDOVER_SAMPLES);
        let mut lagging = BTreeSet::new();
        for (&group, led) in &self.groups {
            if led.complete_at.is_none() {
                let followers = led.followers.iter().filter(|(_, one)| one.is_lagging);
                lagging.extend(followers.map(|&(node, _)| (group, node)));
            }
        }
        lagging
    }

    fn sample_if_led(&mut self, core: &Core, group: &RaftGroup) {
        let role = group.role();
        if !matches!(role.state, RoleState::Leader { .. } | RoleState::Fenced) {
            return;
        }

        let fresh = || LedGroup {
            epoch: role.epoch,
            followers: Vec::new(),
            complete_at: None,
            samples_unled: 0,
        };
        let led = self.groups.entry(group.id()).or_insert_with(fresh);
        if led.epoch != role.epoch {
            *led = fresh();
        }
        led.sample(core, group);
    }
}

impl LedGroup {
    fn sample(&mut self, core: &Core, group: &RaftGroup) {
        self.samples_unled = 0;
        let end = group.log().last_log_id().unwrap_or_default().index;
        // Skip a Raft group whose log has not grown since all followers caught up. Most groups in a large cluster are
        // idle like this.
        if self.complete_at == Some(end) {
            return;
        }
        let misses_max = match group.role().serving_epoch() {
            Some(_) => MISSES_MAX,
            None => MISSES_MAX_UNAVAILABLE,
        };
        let before = std::mem::take(&mut self.followers);
        self.complete_at = Some(end);
        for member in group.members() {
            let node = member.replica.node_id;
            if !member.votes || node == core.config.node_id {
                continue;
            }
            let known = before.iter().find(|(known, _)| *known == node);
            let mut follower = match known {
                Some(&(_, follower)) => follower,
                None => Follower::new(end, was_lagging(core, group.id(), node)),
            };
            let matched = member.matching.map(|last| last.index);
            let misses_max = if core.is_alive(node) { misses_max } else { 0 };
            follower.sample(matched, end, misses_max);
            self.followers.push((node, follower));
            if matched < Some(end) {
                self.complete_at = None;
            }
        }
    }
}

/// Whether an earlier leader, which may have failed since, last reported the replica as lagging.
fn was_lagging(core: &Core, group: RaftGroupId, node: NodeId) -> bool {
    let reports = core.health.reports.read();
    let mut reports = reports.values();
    reports.any(|received| received.report.lagging.contains(&(group, node)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a follower lags at each sample, given its delay in samples behind a log that grows fast.
    fn lagging(delays: impl IntoIterator<Item = u64>) -> Vec<bool> {
        let end_at = |sample: u64| LogIndex(sample * 1_000_000);
        let mut follower = Follower::new(end_at(100), false);
        let sample = |(now, delay): (u64, u64)| {
            follower.sample(Some(end_at(now - delay)), end_at(now), MISSES_MAX);
            follower.is_lagging
        };
        (101..).zip(delays).map(sample).collect()
    }

    #[test]
    fn a_follower_with_a_short_delay_never_lags_at_any_throughput() {
        for delay in 0..=5 {
            assert!(!lagging([delay; 40]).contains(&true), "{delay}");
        }
    }

    #[test]
    fn a_follower_with_a_long_delay_lags_without_interruption() {
        let states = lagging([8; 40]);
        assert!(states[5..].iter().all(|&lags| lags), "{states:?}");
    }

    #[test]
    fn a_lagging_follower_rejoins_only_well_below_the_threshold() {
        let states = lagging([[8; 20], [4; 20], [1; 20]].concat());
        assert!(states[5..40].iter().all(|&lags| lags), "{states:?}");
        assert!(!states[45..].contains(&true), "{states:?}");
    }

    #[test]
    fn a_follower_that_misses_entries_while_down_lags_until_it_has_them() {
        let mut follower = Follower::new(LogIndex(10), false);
        follower.sample(Some(LogIndex(10)), LogIndex(10), 0);
        assert!(!follower.is_lagging, "it is down, but has every entry");
        follower.sample(Some(LogIndex(10)), LogIndex(500), 0);
        follower.sample(Some(LogIndex(200)), LogIndex(500), MISSES_MAX);
        assert!(follower.is_lagging);
        follower.sample(Some(LogIndex(500)), LogIndex(500), MISSES_MAX);
        assert!(!follower.is_lagging);
    }
}
