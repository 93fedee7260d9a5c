//! The data of the map's latency chart: produce latencies, grouped into bars by send time.
//!
//! Invariants:
//! - Only one task writes it.
//! - It holds little more than the one minute that the map shows.

use std::collections::VecDeque;
use std::time::Duration;

/// The time span of one bar.
pub(crate) const BAR: Duration = Duration::from_millis(50);
/// How many bars the latency chart keeps: one minute's worth, plus a margin for the browser's display delay.
const BARS_MAX: usize = 1_300;

/// The bars of the last minute.
#[derive(Debug, Default)]
pub(crate) struct LatencyChart {
    /// The index of the first bar, which is its time in units of [`BAR`].
    first: u64,
    bars: VecDeque<Bar>,
    version: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Bar {
    longest_ms: u64,
    waiting: u64,
    given_up: u64,
    version: u64,
}

impl LatencyChart {
    /// A position was sent at `at`.
    pub(crate) fn sent(&mut self, at: Duration) {
        self.change(at, |bar| bar.waiting += 1);
    }

    /// It is acknowledged after `waited`.
    pub(crate) fn acknowledged(&mut self, at: Duration, waited: Duration) {
        let waited_ms = u64::try_from(waited.as_millis()).unwrap_or(u64::MAX);
        self.change(at, |bar| {
            bar.waiting = bar.waiting.saturating_sub(1);
            bar.longest_ms = bar.longest_ms.max(waited_ms);
        });
    }

    /// Notes in the latency chart that the delivery of a record sent at time `at` failed.
    pub(crate) fn given_up(&mut self, at: Duration) {
        self.change(at, |bar| {
            bar.waiting = bar.waiting.saturating_sub(1);
            bar.given_up += 1;
        });
    }

    /// Returns the chart's bars that have changed since the change counter was `version`, and the counter's current
    /// value. Each bar is given as `[index, highest latency in ms, in flight, failed]`.
    pub(crate) fn changed_since(&self, version: u64) -> (Vec<[u64; 4]>, u64) {
        let changed = (self.first..).zip(&self.bars);
        let changed = changed.filter(|(_, bar)| bar.version > version);
        let rows = changed.map(|(number, bar)| [number, bar.longest_ms, bar.waiting, bar.given_up]);
        (rows.collect(), self.version)
    }

    fn change(&mut self, at: Duration, change: impl FnOnce(&mut Bar)) {
        let number = u64::try_from(at.as_millis() / BAR.as_millis()).unwrap_or(u64::MAX);
        if self.bars.is_empty() || number > self.first + 2 * BARS_MAX as u64 {
            self.bars.clear();
            self.first = number;
        }
        // Ignore a record that was sent before the time of the chart's oldest bar.
        let Some(place) = number.checked_sub(self.first) else {
            return;
        };
        while self.bars.len() as u64 <= place {
            self.bars.push_back(Bar::default());
        }
        self.version += 1;
        if let Some(bar) = usize::try_from(place)
            .ok()
            .and_then(|at| self.bars.get_mut(at))
        {
            change(bar);
            bar.version = self.version;
        }
        while self.bars.len() > BARS_MAX {
            self.bars.pop_front();
            self.first += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_bar_is_as_high_as_the_longest_wait_of_what_was_sent_in_it() {
        let mut strip = LatencyChart::default();
        for at in [1_000, 1_049, 1_050] {
            strip.sent(ms(at));
        }
        let (rows, version) = strip.changed_since(0);
        assert_eq!(rows, [[20, 0, 2, 0], [21, 0, 1, 0]]);
        strip.acknowledged(ms(1_000), ms(264));
        strip.acknowledged(ms(1_049), ms(12));
        let (rows, version) = strip.changed_since(version);
        assert_eq!(rows, [[20, 264, 0, 0]]);
        strip.given_up(ms(1_050));
        assert_eq!(strip.changed_since(version).0, [[21, 0, 0, 1]]);
    }

    #[test]
    fn it_holds_the_last_minute_also_after_a_long_sleep() {
        let mut strip = LatencyChart::default();
        for second in (0..200).chain([100_000]) {
            strip.sent(ms(second * 1_000));
            strip.acknowledged(ms(0), ms(1));
            assert!(strip.bars.len() <= BARS_MAX);
        }
        assert_eq!(strip.changed_since(0).0, [[2_000_000, 0, 1, 0]]);
    }
}
