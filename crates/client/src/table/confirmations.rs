//! Proves periodically that a watch is current, for a server that promises this to its own clients.
//!
//! A request for changes stops at the last stable offset, so its silence can also mean an open transaction. A
//! *confirmation* is a linearizable pass, which sees what a get sees.
//!
//! Invariant: a partition counts as confirmed from the time at which such a pass began, and only after the
//! application has taken all changes of that pass.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_rpc::KeySelection;

use super::tracker::Question;

pub(super) struct Confirmations {
    interval: Duration,
    started_at: Duration,
    /// The partitions that may have a watched key.
    partitions: BTreeMap<u32, Times>,
}

#[derive(Default)]
struct Times {
    /// When the current pass began, if it is a confirmation.
    running_since: Option<Duration>,
    confirmed_at: Option<Duration>,
}

impl Confirmations {
    pub(super) fn new(interval: Duration, partition_count: u32, now: Duration) -> Self {
        let unconfirmed = (0..partition_count).map(|partition| (partition, Times::default()));
        Self {
            interval,
            started_at: now,
            partitions: unconfirmed.collect(),
        }
    }

    /// Returns how long the question may wait for a change, or `None` if it is part of a confirmation.
    pub(super) fn plan(
        &mut self,
        partition: u32,
        question: &Question,
        now: Duration,
    ) -> Option<Duration> {
        let times = self.partitions.entry(partition).or_default();
        let due_at = times.confirmed_at.map_or(now, |at| at + self.interval);

        if question.after.is_none() {
            let is_confirmation = match question.from {
                Some(_) => due_at <= now,
                // The first pass of a prefix succeeds even if it cannot see past an open transaction.
                None => matches!(question.selection, KeySelection::Keys(_)),
            };
            times.running_since = is_confirmation.then_some(now);
        }

        match times.running_since {
            Some(_) => None,
            None => Some(due_at.saturating_sub(now)),
        }
    }

    /// Notes that the application has taken all changes of the partition's pass.
    pub(super) fn finish_pass(&mut self, partition: u32) {
        if let Some(times) = self.partitions.get_mut(&partition) {
            times.confirmed_at = times.running_since.take().or(times.confirmed_at);
        }
    }

    /// Notes that no watched key can be in the partition.
    pub(super) fn exclude(&mut self, partition: u32) {
        self.partitions.remove(&partition);
    }

    pub(super) fn restart(&mut self, now: Duration) {
        self.started_at = now;
        for times in self.partitions.values_mut() {
            *times = Times::default();
        }
    }

    pub(super) fn has_all(&self) -> bool {
        let mut all = self.partitions.values();
        all.all(|times| times.confirmed_at.is_some())
    }

    /// The partitions whose confirmation has been due for more than an interval.
    pub(super) fn overdue(&self, now: Duration) -> impl Iterator<Item = u32> {
        self.partitions
            .iter()
            .filter_map(move |(&partition, times)| {
                let due_at = times
                    .confirmed_at
                    .map_or(self.started_at, |at| at + self.interval);
                (now > due_at + self.interval).then_some(partition)
            })
    }
}
