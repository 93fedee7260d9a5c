//! The scrub, which reads every file of every replica in the background, so that damage is healed while the other
//! replicas still have the data.
//!
//! A round starts every half period and is paced to take two fifths of the period. Two checks of one file are therefore
//! less than a period apart, even if the file moves from the front of one round to the end of the next.
//!
//! The file `scrub` holds the progress. It is not synced, because losing it only repeats work. Little-endian: magic
//! "FSCR" u32 | version u16 | file kind u16 | checked_since_ms i64 | round_at_ms i64 | group u64 | file number u64 |
//! crc32c u32 of all preceding bytes.
//!
//! Invariant: the scrub keeps the disk busy for at most a tenth of the time, even if that makes it overdue. The
//! exception is a read that takes so long that the process was probably frozen during it.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _};
use floe_env::OpenMode;
use floe_model::{LogIndex, RaftGroupId};
use futures::stream::{BoxStream, StreamExt as _};

use crate::log::core::RaftGroupCore;
use crate::log::healing::suspects::GroupFile;
use crate::metrics::Counters;
use crate::segment::state_file::read_whole;
use crate::shared::Node;
use crate::{CompactionError, Journal};

const FILE_NAME: &str = "scrub";
const MAGIC: u32 = u32::from_le_bytes(*b"FSCR");
const VERSION: u16 = 1;
/// What opening a file costs, in bytes of reading.
const FILE_COST_BYTES: u64 = 16 << 10;
/// A node with little data finishes its round early.
const BYTES_PER_S_MIN: f64 = (1 << 20) as f64;
/// After each read, the scrub pauses at least this many times as long as the read took.
const PAUSE_PER_READ: u32 = 9;
/// That pause lasts at most the period divided by this number.
const PAUSES_PER_PERIOD: u32 = 10;
/// The longest time between two looks at the clock, and between two saves of the progress.
const INTERVAL_MAX: Duration = Duration::from_secs(10);
/// The interval at which the feature level is checked while it is too low.
const LEVEL_POLL: Duration = Duration::from_secs(1);

/// A place in the order in which files are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Cursor {
    group: RaftGroupId,
    file: GroupFile,
}

const FRONT: Cursor = Cursor {
    group: RaftGroupId(0),
    file: GroupFile::Manifest,
};

/// Verifies the files that the caller derives from a group's log. Each item is a step, with the bytes that it has read.
type DerivedFiles<'a> = dyn Fn(RaftGroupId) -> BoxStream<'a, u64> + Sync + 'a;

/// How far the scrub has come. Times are wall times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Progress {
    /// When the last complete round started, or when the node first scrubbed.
    checked_since_ms: i64,
    /// When the current round started or will start.
    round_at_ms: i64,
    /// The first file that the current round has not checked.
    next: Cursor,
}

impl Progress {
    fn encode(&self) -> Vec<u8> {
        let (kind, number) = match self.next.file {
            GroupFile::Manifest => (0, 0),
            GroupFile::Compacted(id) => (1, id),
            GroupFile::Segment(index) => (2, index.0),
            GroupFile::State(index) => (3, index.0),
        };

        let mut out = Vec::new();
        out.put_u32_le(MAGIC);
        out.put_u16_le(VERSION);
        out.put_u16_le(kind);
        out.put_i64_le(self.checked_since_ms);
        out.put_i64_le(self.round_at_ms);
        out.put_u64_le(self.next.group.0);
        out.put_u64_le(number);
        out.put_u32_le(crc32c::crc32c(&out));
        out
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (fields, crc) = bytes.split_first_chunk::<40>()?;
        let mut rest = &fields[..];
        let is_ours = rest.get_u32_le() == MAGIC && rest.get_u16_le() == VERSION;
        if !is_ours || !crc.starts_with(&crc32c::crc32c(fields).to_le_bytes()) {
            return None;
        }

        let kind = rest.get_u16_le();
        let checked_since_ms = rest.get_i64_le();
        let round_at_ms = rest.get_i64_le();
        let group = RaftGroupId(rest.get_u64_le());
        let number = rest.get_u64_le();

        let file = match kind {
            0 => GroupFile::Manifest,
            1 => GroupFile::Compacted(number),
            2 => GroupFile::Segment(LogIndex(number)),
            _ => GroupFile::State(LogIndex(number)),
        };
        Some(Self {
            checked_since_ms,
            round_at_ms,
            next: Cursor { group, file },
        })
    }
}

struct Scrub<'a> {
    journal: &'a Journal,
    node: &'a Arc<Node>,
    period_ms: i64,
    interval: Duration,
    read_pause_max: Duration,
    progress: Progress,
    saved_at: Duration,
    bytes_per_s: f64,
}

impl Journal {
    /// Checks every file of every group within each `period`, and reports damaged ones to [`heal`](Self::heal). Runs
    /// until it is dropped. After each group, it runs the steps of `derived` at the same pace.
    pub async fn scrub(&self, period: Duration, derived: &DerivedFiles<'_>) {
        let node = self.node();
        let interval = INTERVAL_MAX.min(period / 20);
        while !node.heals() {
            tokio::time::sleep(interval.min(LEVEL_POLL)).await;
        }

        let blocking = node.clone();
        let read = move || read_whole(&*blocking.vfs, &blocking.config.dir.join(FILE_NAME));
        let saved = node.spawn.blocking(read).await.ok().and_then(Result::ok);

        let period_ms = i64::try_from(period.as_millis()).unwrap_or(i64::MAX / 4);
        let now_ms = node.clock.wall_ms();
        let first = Progress {
            checked_since_ms: now_ms,
            // A node that has just started or been upgraded has more urgent work.
            round_at_ms: now_ms + period_ms / 100,
            next: FRONT,
        };

        let mut scrub = Scrub {
            journal: self,
            node,
            period_ms,
            interval,
            read_pause_max: period / PAUSES_PER_PERIOD,
            progress: saved
                .and_then(|bytes| Progress::decode(&bytes))
                .unwrap_or(first),
            saved_at: Duration::ZERO,
            bytes_per_s: BYTES_PER_S_MIN,
        };

        loop {
            scrub.wait_for_round().await;
            scrub.round(derived).await;
        }
    }

    /// The time within which the scrub has checked every file, or `None` if it is not running.
    #[must_use]
    pub fn scrub_age(&self) -> Option<Duration> {
        let node = self.node();
        let since_ms = (*node.healing.checked_since_ms.lock())?;
        let age_ms = node.clock.wall_ms().saturating_sub(since_ms);
        Some(Duration::from_millis(age_ms.try_into().unwrap_or(0)))
    }
}

impl RaftGroupCore {
    /// The files that the log consists of, with their sizes.
    pub(crate) fn needed_files(&self) -> Vec<(GroupFile, u64)> {
        let mut files = self.compacted_files();

        let segments = self.segment_infos().into_iter();
        files.extend(
            segments.map(|segment| (GroupFile::Segment(segment.first_index), segment.size_bytes)),
        );

        let states = self.needed_states().into_iter();
        files.extend(states.map(|at| (GroupFile::State(at.next_index()), 0)));
        files
    }
}

impl Scrub<'_> {
    async fn wait_for_round(&mut self) {
        self.save().await;

        loop {
            let now_ms = self.node.clock.wall_ms();
            let progress = &mut self.progress;

            // The clock may have been set back, or the period may have been shortened.
            progress.checked_since_ms = progress.checked_since_ms.min(now_ms);
            let latest_ms = progress.checked_since_ms.saturating_add(self.period_ms / 2);
            progress.round_at_ms = progress.round_at_ms.min(latest_ms);

            let left_ms = progress.round_at_ms.saturating_sub(now_ms);
            if left_ms <= 0 {
                return;
            }
            let left = Duration::from_millis(left_ms.unsigned_abs());
            tokio::time::sleep(self.interval.min(left)).await;
        }
    }

    /// Checks all files from the saved cursor on, and schedules the next round.
    async fn round(&mut self, derived: &DerivedFiles<'_>) {
        self.set_pace();
        if self.progress.next == FRONT {
            self.progress.round_at_ms = self.node.clock.wall_ms();
        }

        for id in self.journal.groups() {
            for (file, _) in self.unchecked_files(id) {
                self.progress.next = Cursor { group: id, file };
                if self.node.clock.now() >= self.saved_at + self.interval {
                    self.save().await;
                    self.set_pace();
                }

                while let Some(log) = self.journal.group(id)
                    && let Err(error) = self.check(log.core(), file).await
                {
                    tracing::warn!(group = %id, file = file.name(), %error, "the scrub could not open a file; retrying");
                    tokio::time::sleep(self.interval).await;
                }
            }

            if id >= self.progress.next.group {
                self.check_derived(derived(id)).await;
            }
        }

        let started_ms = self.progress.round_at_ms;
        self.progress = Progress {
            checked_since_ms: started_ms,
            round_at_ms: started_ms.saturating_add(self.period_ms / 2),
            next: FRONT,
        };
        Counters::add(&self.node.healing.scrub_rounds, 1);
    }

    /// The files of a group that the current round has yet to check, in order and with their sizes.
    fn unchecked_files(&self, id: RaftGroupId) -> Vec<(GroupFile, u64)> {
        if id < self.progress.next.group {
            return Vec::new();
        }
        let log = match self.journal.group(id) {
            Some(log) if log.is_damaged().is_none() => log,
            _ => return Vec::new(),
        };

        let mut files = log.core().needed_files();
        files.retain(|&(file, _)| Cursor { group: id, file } >= self.progress.next);
        files.sort_unstable();
        files
    }

    /// Spreads the rest of the round over the time that is left for it.
    fn set_pace(&mut self) {
        let groups = self.journal.groups().into_iter();
        let files = groups.flat_map(|id| self.unchecked_files(id));
        let left_bytes: u64 = files.map(|(_, bytes)| bytes + FILE_COST_BYTES).sum();

        let due_ms = self
            .progress
            .round_at_ms
            .saturating_add(self.period_ms / 5 * 2);
        let left_ms = due_ms.saturating_sub(self.node.clock.wall_ms());
        let left_s = left_ms.clamp(self.period_ms / 50, self.period_ms).max(1) as f64 / 1000.0;

        self.bytes_per_s = (left_bytes as f64 / left_s).max(BYTES_PER_S_MIN);
    }

    /// Checks one file at the current pace, and reports it to the healer if it is damaged.
    async fn check(
        &self,
        group: &Arc<RaftGroupCore>,
        file: GroupFile,
    ) -> Result<(), CompactionError> {
        let mut began = self.node.clock.now();
        let Some(mut check) = group.start_check(file).await? else {
            return Ok(());
        };

        let mut cost_bytes = FILE_COST_BYTES;
        loop {
            let (advanced, step) = group.continue_check(check).await?;
            check = advanced;
            Counters::add(&self.node.healing.scrubbed_bytes, step.read_bytes);

            let start = group.lock().start.next_index();
            if step.is_last && !check.is_clean(start) {
                group.suspect(file);
            }

            self.pause(began, cost_bytes + step.read_bytes).await;
            if step.is_last {
                return Ok(());
            }
            began = self.node.clock.now();
            cost_bytes = 0;
        }
    }

    async fn check_derived(&self, mut steps: BoxStream<'_, u64>) {
        let mut began = self.node.clock.now();
        while let Some(read_bytes) = steps.next().await {
            Counters::add(&self.node.healing.scrubbed_bytes, read_bytes);
            self.pause(began, read_bytes).await;
            began = self.node.clock.now();
        }
    }

    /// Keeps the pace after a read that started at `began`.
    async fn pause(&self, began: Duration, cost_bytes: u64) {
        let took = self.node.clock.now().saturating_sub(began);
        let allotted = Duration::from_secs_f64(cost_bytes as f64 / self.bytes_per_s);
        let pause_min = self.read_pause_max.min(took * PAUSE_PER_READ);

        tokio::time::sleep(allotted.saturating_sub(took).max(pause_min)).await;
    }

    async fn save(&mut self) {
        *self.node.healing.checked_since_ms.lock() = Some(self.progress.checked_since_ms);
        self.saved_at = self.node.clock.now();

        let node = self.node.clone();
        let bytes = self.progress.encode();
        let written = self.node.spawn.blocking(move || {
            let path = node.config.dir.join(FILE_NAME);
            node.vfs.open(&path, OpenMode::CREATE)?.write_at(&bytes, 0)
        });

        if let Ok(Err(error)) = written.await {
            tracing::debug!(%error, "could not save the progress of the scrub");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_progress_keeps_its_bytes() {
        let progress = Progress {
            checked_since_ms: 5,
            round_at_ms: 6,
            next: Cursor {
                group: RaftGroupId(7),
                file: GroupFile::Segment(LogIndex(8)),
            },
        };
        let mut bytes = b"FSCR\x01\0\x02\0".to_vec();
        bytes.extend([5_u64, 6, 7, 8].into_iter().flat_map(u64::to_le_bytes));
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        assert_eq!(progress.encode(), bytes);
        assert_eq!(Progress::decode(&bytes), Some(progress));
        bytes[9] ^= 1;
        assert_eq!(Progress::decode(&bytes), None);
    }
}
