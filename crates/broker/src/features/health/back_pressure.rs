//! Distinguishes sustained produce back pressure from the short waits that every burst causes, and finds its cause.

use std::collections::VecDeque;

use floe_journal::JournalMetrics;

/// The number of samples in the sliding window.
const WINDOW_SAMPLES: usize = 10;
/// Back pressure is sustained if producers waited in at least this many samples of the window.
const WAITING_SAMPLES_MIN: usize = 8;
/// A sample counts as showing back pressure only if produce requests waited for at least this many seconds in total
/// since the previous sample.
const WAITED_MIN_S: f64 = 0.2;

/// Under load, a commit that takes longer than this has waited in the queues of the disks or links.
const COMMIT_MAX_S: f64 = 0.25;
/// A node is under load if its journal writes this much in a sample. Otherwise, slow commits have another cause.
const LOADED_BYTES_MIN: u64 = 1 << 20;

/// Adds up how long commits have waited under load. Producers that limit their requests in flight wait nowhere else.
#[derive(Default)]
pub(super) struct CommitWaits {
    before: (u64, f64, u64),
    total_s: f64,
}

impl CommitWaits {
    /// Records the totals since the node started, and returns the total wait.
    pub(super) fn sample(&mut self, commits: u64, commit_s: f64, journal_bytes: u64) -> f64 {
        let (commits_before, before_s, before_bytes) =
            std::mem::replace(&mut self.before, (commits, commit_s, journal_bytes));
        if journal_bytes - before_bytes >= LOADED_BYTES_MIN {
            let allowed_s = (commits - commits_before) as f64 * COMMIT_MAX_S;
            self.total_s += (commit_s - before_s - allowed_s).max(0.0);
        }
        self.total_s
    }
}

/// Tracks in which of the latest samples produce requests had to wait.
#[derive(Default)]
pub(super) struct BackPressure {
    waited_total_s: f64,
    window: Window,
}

impl BackPressure {
    /// Records one sample, and returns whether back pressure is sustained. `waited_total_s` is the total time that
    /// produce requests have waited since the node started.
    pub(super) fn sample(&mut self, waited_total_s: f64) -> bool {
        let waited_s = waited_total_s - self.waited_total_s;
        self.waited_total_s = waited_total_s;
        self.window.push(waited_s >= WAITED_MIN_S)
    }
}

/// Tracks in which of the latest samples the disk was saturated by small entries, which are written twice.
#[derive(Default)]
pub(super) struct DoubleWrites {
    journal_bytes: u64,
    journal_frames: u64,
    once_bytes: u64,
    window: Window,
}

impl DoubleWrites {
    /// A partition's first large entries are written twice too, but that ends by itself, and larger ones would not help.
    const SMALL_BYTES_MAX: u64 = 64 << 10;

    /// Records one sample, and returns whether such entries keep limiting the node.
    pub(super) fn sample(&mut self, totals: &JournalMetrics, is_saturated: bool) -> bool {
        let journal_bytes = totals.journal_bytes_written - self.journal_bytes;
        let journal_frames = totals.frames_written - self.journal_frames;
        let once_bytes = totals.bytes_written_once - self.once_bytes;
        self.journal_bytes = totals.journal_bytes_written;
        self.journal_frames = totals.frames_written;
        self.once_bytes = totals.bytes_written_once;

        let are_small = journal_bytes < journal_frames * Self::SMALL_BYTES_MAX;
        let are_written_twice = journal_bytes > once_bytes;
        let is_limited = is_saturated && are_small && are_written_twice;
        self.window.push(is_limited)
    }
}

/// Whether a condition held in each of the latest samples.
#[derive(Default)]
struct Window(VecDeque<bool>);

impl Window {
    /// Adds a sample, and returns whether the condition is sustained.
    fn push(&mut self, holds: bool) -> bool {
        if self.0.len() == WINDOW_SAMPLES {
            self.0.pop_front();
        }
        self.0.push_back(holds);

        self.0.iter().filter(|&&held| held).count() >= WAITING_SAMPLES_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_entries_that_keep_a_disk_saturated_count_as_double_writes() {
        let reported_after = |entries: u64, entry_bytes: u64, once_bytes, is_saturated| {
            let mut writes = DoubleWrites::default();
            let mut totals = JournalMetrics::default();
            (1..100).find(|_| {
                totals.journal_bytes_written += entries * entry_bytes;
                totals.frames_written += entries;
                totals.bytes_written_once += once_bytes;
                writes.sample(&totals, is_saturated)
            })
        };

        assert_eq!(reported_after(900, 15 << 10, 1 << 20, true), Some(8));
        assert_eq!(reported_after(60, 15 << 10, 28 << 20, true), None);
        assert_eq!(reported_after(900, 15 << 10, 0, false), None);
        assert_eq!(reported_after(28, 500 << 10, 0, true), None);
    }

    fn sustained(waits_s: &[f64]) -> bool {
        let (mut pressure, mut total_s) = (BackPressure::default(), 0.0);
        let states = waits_s.iter().map(|waited_s| {
            total_s += waited_s;
            pressure.sample(total_s)
        });
        states.fold(false, |_, state| state)
    }

    #[test]
    fn slow_commits_count_as_waiting_only_under_load() {
        let mut waits = CommitWaits::default();
        assert_eq!(waits.sample(100, 5.0, 50 << 20), 0.0, "fast");
        assert_eq!(waits.sample(104, 13.0, 50 << 20), 0.0, "idle");
        assert_eq!(waits.sample(108, 21.0, 60 << 20), 7.0);
    }

    #[test]
    fn only_lasting_waits_are_reported() {
        assert!(sustained(&[1.0; 8]));
        assert!(!sustained(&[0.0, 60.0, 60.0, 0.0]), "a burst");
        assert!(!sustained(&[0.01; 30]), "short waits");
        assert!(!sustained(&[[1.0; 10], [0.0; 10]].concat()), "it is over");
    }
}
