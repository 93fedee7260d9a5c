//! Live statistics of a run: counts, gaps between acknowledgements, consumer lag, and the current activity.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use floe_client::{Offset, PartitionIndex};
use parking_lot::Mutex;

use super::chase::{Chase, Follower, Front};

/// The live statistics of one topic, shared by all its clients.
#[derive(Clone)]
pub struct Pulse {
    shared: Arc<PulseCore>,
}

struct PulseCore {
    topic: String,
    followers: usize,
    acked: AtomicU64,
    operations: AtomicU64,
    /// The acknowledgement times and the current activity. The lock is never held across an await.
    beats: Mutex<Beats>,
}

struct Beats {
    /// The time of each partition's last acknowledgement, or `None` before the first.
    last_acks: Vec<Option<Duration>>,
    longest_gap: Duration,
    chase: Chase,
    doing: String,
    landed: u64,
}

/// One look.
#[derive(Clone, Debug)]
pub struct Glance {
    /// Records acknowledged.
    pub acked: u64,
    /// Operations ended.
    pub operations: u64,
    /// The longest time so far in which a partition acknowledged nothing.
    pub longest_gap: Duration,
    /// What is being done.
    pub doing: String,
    /// Faults that landed.
    pub landed: u64,
}

impl Pulse {
    /// Creates the statistics of a topic that `followers` will consume.
    pub fn new(topic: &str, partitions: u32, followers: &[Follower]) -> Self {
        let beats = Beats {
            last_acks: vec![None; partitions as usize],
            longest_gap: Duration::ZERO,
            chase: Chase::new(followers),
            doing: String::new(),
            landed: 0,
        };
        Self {
            shared: Arc::new(PulseCore {
                topic: topic.to_owned(),
                followers: followers.len(),
                acked: AtomicU64::new(0),
                operations: AtomicU64::new(0),
                beats: Mutex::new(beats),
            }),
        }
    }

    /// The name of the topic.
    pub fn topic(&self) -> &str {
        &self.shared.topic
    }

    /// How many are to consume the topic.
    pub fn followers(&self) -> usize {
        self.shared.followers
    }

    /// The record of `partition` at `offset` was acknowledged at `now`.
    pub fn acked(&self, partition: PartitionIndex, offset: Offset, now: Duration) {
        self.shared.acked.fetch_add(1, Ordering::Relaxed);
        let mut beats = self.shared.beats.lock();
        beats.chase.acked(partition, offset);
        let Some(last) = beats.last_acks.get_mut(partition.0 as usize) else {
            return;
        };
        if let Some(last) = last.replace(now) {
            beats.longest_gap = beats.longest_gap.max(now.saturating_sub(last));
        }
    }

    /// Records that `follower` has consumed all records before `next`.
    pub fn reached(&self, follower: Follower, partition: PartitionIndex, next: Offset) {
        let mut beats = self.shared.beats.lock();
        beats.chase.reached(follower, partition, next);
    }

    /// The end offset of each partition, according to the acknowledgements so far.
    pub(super) fn front(&self) -> Front {
        self.shared.beats.lock().chase.front()
    }

    /// Who has not come to `front` yet.
    pub(super) fn behind(&self, front: &Front) -> Vec<Follower> {
        self.shared.beats.lock().chase.behind(front)
    }

    /// An operation ended.
    pub fn operation_ended(&self) {
        self.shared.operations.fetch_add(1, Ordering::Relaxed);
    }

    /// Stops measuring gaps, because the producers are being stopped. A gap that is still open ends at `now`.
    pub fn end_gaps(&self, now: Duration) {
        let longest_gap = self.glance(now).longest_gap;
        let mut beats = self.shared.beats.lock();
        beats.longest_gap = beats.longest_gap.max(longest_gap);
        beats.last_acks.clear();
    }

    /// Sets the description of the current activity.
    pub fn doing(&self, what: impl Into<String>) {
        self.shared.beats.lock().doing = what.into();
    }

    /// A fault took effect.
    pub fn landed(&self) {
        self.shared.beats.lock().landed += 1;
    }

    /// Whether every partition acknowledged something at `since` or later.
    pub fn all_acked_since(&self, since: Duration) -> bool {
        let beats = self.shared.beats.lock();
        let mut last_acks = beats.last_acks.iter();
        last_acks.all(|last| last.is_some_and(|last| last >= since))
    }

    /// The longest time between two acknowledgements of one partition.
    pub fn longest_gap(&self) -> Duration {
        self.shared.beats.lock().longest_gap
    }

    /// The statistics at `now`. A gap that is still open counts with its length so far.
    pub fn glance(&self, now: Duration) -> Glance {
        let beats = self.shared.beats.lock();
        let silent = beats.last_acks.iter().flatten();
        let open_gap = silent.map(|last| now.saturating_sub(*last)).max();
        Glance {
            acked: self.shared.acked.load(Ordering::Relaxed),
            operations: self.shared.operations.load(Ordering::Relaxed),
            longest_gap: beats.longest_gap.max(open_gap.unwrap_or_default()),
            doing: beats.doing.clone(),
            landed: beats.landed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_gap_is_that_of_the_most_silent_partition() {
        let second = Duration::from_secs;
        let pulse = Pulse::new("t", 2, &[]);
        let acked = |partition, now| pulse.acked(PartitionIndex(partition), Offset(0), now);
        acked(0, second(1));
        acked(1, second(1));
        acked(0, second(2));
        assert_eq!(pulse.glance(second(2)).longest_gap, second(1));
        acked(0, second(5));
        assert_eq!(pulse.glance(second(5)).longest_gap, second(4));
        assert!(pulse.all_acked_since(second(1)) && !pulse.all_acked_since(second(2)));
        acked(1, second(5));
        assert_eq!(pulse.glance(second(5)).acked, 5);
        pulse.end_gaps(second(10));
        assert_eq!(pulse.glance(second(60)).longest_gap, second(5));
        assert_eq!(pulse.longest_gap(), second(5));
    }
}
