//! Decides which appends are worth writing through, and how many of them a round may take.
//!
//! Writing through costs a round one more sync in sequence, however many files it covers, because their syncs overlap.
//! Large batches of several partitions therefore share that cost as well as those of one partition do.
//!
//! Invariants:
//! - Every threshold is a fraction of `write_through_bytes`, so a large setting keeps all entries in the journal.
//! - A round exceeds the size of a bundle only after earlier rounds have quickly written through half as much.

use std::time::Duration;

use floe_record::Entry;

use crate::JournalConfig;
use crate::wal::queue::{FrameBody, QueuedFrame};

/// A batch is *large* from this fraction of `write_through_bytes` on, which is 64 KiB by default. For smaller ones, the
/// sync of a file costs more than a second write.
const LARGE_BATCH_DIVISOR: u64 = 4;
/// Large batches qualify for this long after a round that had enough of them. A partition that alternated between the
/// two ways of writing would write most entries twice.
const BULK_LOAD_LASTS: Duration = Duration::from_secs(1);

/// The limit of a round on a slow disk, which is also the largest bundle.
pub(crate) const ROUND_BYTES_MIN: u64 = 4 << 20;
/// On a disk of 2 GB/s, the syncs then take a tenth of a round.
const ROUND_BYTES_MAX: u64 = 32 << 20;
/// Rounds grow only while they take less than this, because votes and small entries wait for them.
const ROUND_TIME: Duration = Duration::from_millis(15);

/// What a partition must append in a round to be written through. One of the two is enough.
#[derive(Clone, Copy)]
pub(crate) struct Threshold {
    /// The size of all its entries.
    pub(crate) run_bytes: u64,
    /// The average size of its batches.
    pub(crate) batch_bytes: u64,
}

impl Threshold {
    pub(crate) const NEVER: Self = Self {
        run_bytes: u64::MAX,
        batch_bytes: u64::MAX,
    };

    pub(super) fn is_met(self, size_bytes: u64, batch_count: usize) -> bool {
        size_bytes >= self.run_bytes || size_bytes / batch_count.max(1) as u64 >= self.batch_bytes
    }
}

/// The recent load of large batches.
#[derive(Default)]
pub(crate) struct BulkLoad {
    lasts_until: Duration,
    /// What a round may take beyond `ROUND_BYTES_MIN`.
    extra_bytes: u64,
}

impl BulkLoad {
    pub(crate) fn begin_round(
        &mut self,
        config: &JournalConfig,
        frames: &[QueuedFrame],
        now: Duration,
    ) {
        let large = frames.iter().filter(|it| has_large_batches(config, it));
        let large_bytes: u64 = large.map(|frame| frame.size_bytes).sum();
        if large_bytes >= config.write_through_bytes {
            self.lasts_until = now + BULK_LOAD_LASTS;
        }
    }

    /// The average size from which the batches of a round that began at `began_at` are written through.
    pub(crate) fn batch_bytes_min(&self, config: &JournalConfig, began_at: Duration) -> u64 {
        if began_at < self.lasts_until {
            config.write_through_bytes / LARGE_BATCH_DIVISOR
        } else {
            u64::MAX
        }
    }

    /// Adapts the limit after a round that has written `through_bytes` to segments and `bundle_bytes` to the journal.
    pub(crate) fn end_round(&mut self, through_bytes: u64, bundle_bytes: u64, took: Duration) {
        // A short round with little work says nothing about the disk.
        if took < ROUND_TIME && through_bytes + bundle_bytes < self.round_bytes() / 2 {
            return;
        }

        // The growth is gradual, because a slow volume may allow a burst.
        let growth = ROUND_TIME.div_duration_f64(took).min(2.0);
        let round_bytes = (through_bytes as f64 * growth) as u64;
        self.extra_bytes = round_bytes.clamp(ROUND_BYTES_MIN, ROUND_BYTES_MAX) - ROUND_BYTES_MIN;
    }

    /// The most that the next round may take from the queue.
    pub(crate) fn round_bytes(&self) -> u64 {
        ROUND_BYTES_MIN + self.extra_bytes
    }
}

/// Whether `frame` appends an entry whose batches are large on average.
pub(crate) fn has_large_batches(config: &JournalConfig, frame: &QueuedFrame) -> bool {
    let batch_bytes_min = config.write_through_bytes / LARGE_BATCH_DIVISOR;
    let is_large =
        |entry: &Entry| frame.size_bytes / entry.batches().len().max(1) as u64 >= batch_bytes_min;

    frame.size_bytes >= batch_bytes_min
        && matches!(&frame.body, FrameBody::Append { entry, reappend: false, .. } if is_large(entry))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limits after several full rounds on a disk of this rate, in MiB.
    fn limits_mib(load: &mut BulkLoad, bytes_per_s: f64) -> [u64; 4] {
        [(); 4].map(|()| {
            let size_bytes = load.round_bytes();
            let took = Duration::from_secs_f64(size_bytes as f64 / bytes_per_s);
            load.end_round(size_bytes, 4096, took);
            load.round_bytes() >> 20
        })
    }

    #[test]
    fn rounds_grow_gradually_on_a_fast_disk_and_shrink_at_once() {
        let mut load = BulkLoad::default();
        assert_eq!(limits_mib(&mut load, 250e6), [4; 4]);
        assert_eq!(limits_mib(&mut load, 5e9), [8, 16, 32, 32]);
        assert_eq!(limits_mib(&mut load, 1e9), [14; 4]);
        assert_eq!(limits_mib(&mut load, 125e6), [4; 4]);
    }

    #[test]
    fn a_large_round_that_went_to_the_journal_is_not_repeated() {
        let mut load = BulkLoad::default();
        limits_mib(&mut load, 5e9);

        load.end_round(0, ROUND_BYTES_MAX, Duration::from_millis(1));
        assert_eq!(load.round_bytes(), ROUND_BYTES_MIN);
    }
}
