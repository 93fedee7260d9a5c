//! Keeps what an ordered queue has just read, because its blocked records become due over the next few fetches.
//!
//! Without this, each batch would be read from its segment once for every fetch that takes one of its records.
//!
//! Invariants:
//! - The cache is limited in bytes and in reads. The oldest ones leave first.
//! - A read is repeated only in its leader epoch and for a moment, so it revives no record that was removed long ago.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use floe_model::{LeaderEpoch, Offset, RaftGroupId};
use floe_record::StampedBatch;

use super::reading::size_of_all;
use crate::features::fetch::Isolation;

const BYTES_MAX: usize = 16 << 20;
const READS_MAX: usize = 256;
const LIFETIME: Duration = Duration::from_secs(1);

/// What the result of a read depends on, besides its offsets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct LogView {
    pub(super) group: RaftGroupId,
    pub(super) epoch: LeaderEpoch,
    pub(super) isolation: Isolation,
}

struct RecentRead {
    view: LogView,
    offsets: Range<Offset>,
    batches: Vec<StampedBatch>,
    ends_at: Duration,
}

#[derive(Default)]
pub(super) struct RecentReads {
    /// The oldest one is first.
    reads: VecDeque<RecentRead>,
    bytes: usize,
}

impl RecentReads {
    /// Notes the batches that a read from the offset `from` has returned.
    pub(super) fn insert(
        &mut self,
        view: LogView,
        from: Offset,
        batches: &[StampedBatch],
        now: Duration,
    ) {
        let end = batches.last().map_or(from, StampedBatch::next_offset);

        self.bytes += size_of_all(batches);
        self.reads.push_back(RecentRead {
            view,
            offsets: from..end,
            batches: batches.to_vec(),
            ends_at: now + LIFETIME,
        });
        self.evict(now);
    }

    /// The first batches that a read of `wanted` would return, up to about `bytes_max`.
    pub(super) fn get(
        &mut self,
        view: LogView,
        wanted: &Range<Offset>,
        bytes_max: usize,
        now: Duration,
    ) -> Option<Vec<StampedBatch>> {
        self.evict(now);
        let mut reads = self.reads.iter();
        let read = reads.rfind(|it| it.view == view && it.offsets.contains(&wanted.start))?;

        let mut batches = Vec::new();
        let mut bytes = 0;
        for batch in read
            .batches
            .iter()
            .filter(|it| it.next_offset() > wanted.start)
        {
            bytes += batch.size_bytes();
            if !batches.is_empty() && (batch.base_offset() >= wanted.end || bytes > bytes_max) {
                break;
            }
            batches.push(batch.clone());
        }
        Some(batches)
    }

    fn evict(&mut self, now: Duration) {
        while let Some(oldest) = self.reads.front()
            && (oldest.ends_at <= now || self.bytes > BYTES_MAX || self.reads.len() > READS_MAX)
        {
            self.bytes -= size_of_all(&oldest.batches);
            self.reads.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use floe_testkit::batch;

    use super::*;

    const VIEW: LogView = LogView {
        group: RaftGroupId(1000),
        epoch: LeaderEpoch(1),
        isolation: Isolation::HideAborted,
    };

    /// Batches of ten records each.
    fn batches(base_offsets: &[i64], value_bytes: usize) -> Vec<StampedBatch> {
        Vec::from_iter(base_offsets.iter().map(|&base| {
            let mut batch = batch(0, 10, value_bytes);
            batch.stamp(Offset(base), VIEW.epoch);
            batch
        }))
    }

    fn bases(
        recent: &mut RecentReads,
        view: LogView,
        wanted: Range<i64>,
        now: Duration,
    ) -> Option<Vec<i64>> {
        let wanted = Offset(wanted.start)..Offset(wanted.end);
        let found = recent.get(view, &wanted, usize::MAX, now)?;
        Some(found.iter().map(|it| it.base_offset().0).collect())
    }

    #[test]
    fn a_read_is_repeated_only_for_its_offsets_its_view_and_a_moment() {
        let mut recent = RecentReads::default();
        let now = Duration::ZERO;
        recent.insert(VIEW, Offset(5), &batches(&[0, 10, 40], 10), now);

        assert_eq!(bases(&mut recent, VIEW, 5..11, now), Some(vec![0, 10]));
        assert_eq!(bases(&mut recent, VIEW, 10..99, now), Some(vec![10, 40]));
        assert_eq!(bases(&mut recent, VIEW, 25..30, now), Some(vec![40]));
        assert_eq!(bases(&mut recent, VIEW, 4..11, now), None);
        assert_eq!(bases(&mut recent, VIEW, 50..51, now), None);
        let limited = recent.get(VIEW, &(Offset(5)..Offset(99)), 1, now);
        assert_eq!(limited.map(|it| it.len()), Some(1));

        let mut others = [VIEW; 3];
        others[0].group = RaftGroupId(1001);
        others[1].epoch = LeaderEpoch(2);
        others[2].isolation = Isolation::ReadUncommitted;
        for other in others {
            assert_eq!(bases(&mut recent, other, 5..11, now), None);
        }
        assert_eq!(bases(&mut recent, VIEW, 5..11, LIFETIME), None);
        assert_eq!(recent.bytes, 0);
    }

    #[test]
    fn the_oldest_reads_make_room() {
        for (value_bytes, count) in [(10, READS_MAX + 1), (BYTES_MAX / 200, 21)] {
            let mut recent = RecentReads::default();
            let now = Duration::ZERO;
            for base in (0..).step_by(10).take(count) {
                recent.insert(VIEW, Offset(base), &batches(&[base], value_bytes), now);
            }

            assert!(recent.bytes <= BYTES_MAX);
            assert_eq!(bases(&mut recent, VIEW, 0..1, now), None);
            assert_eq!(bases(&mut recent, VIEW, 50..51, now), Some(vec![50]));
        }
    }
}
