//! Narrows the gaps of a repair to the entries that no peer has.
//!
//! The entries of a run of gaps do not have the lost entries' offsets, so those that remain are fitted between the
//! fetched ones.
//!
//! Invariant: a run is narrowed only while the repaired replica settles its loss, and only if every peer has replied.

use floe_model::{LeaderEpoch, LogIndex};
use floe_record::{Entry, EntryBody, LostMarkers, StampedBatch, gap_batches};

use crate::CompactionError;
use crate::log::healing::entries::{Lack, starts};
use crate::log::healing::healer::Healer;
use crate::log::healing::protocol::PART_BYTES;
use crate::log::healing::segment::{NewSegment, WRITE_BYTES, after};
use crate::log::healing::suspects::GroupFile;
use crate::segment::survey::Hole;

impl Healer<'_> {
    /// Whether the peers have all entries of `run`, or some of them while it may be narrowed.
    pub(super) async fn can_fill(&mut self, first_index: LogIndex, run: &Hole) -> bool {
        let mut rest = run.clone();
        while !rest.indexes.is_empty() {
            let Some(entries) = self.fetch_entries(first_index, &rest, Lack::Gaps).await else {
                return self.may_narrow(first_index)
                    && (rest != *run
                        || self
                            .fetchable_part(first_index, run, Lack::Gaps)
                            .await
                            .is_some());
            };
            rest = after(&rest, &entries);
        }
        true
    }

    fn may_narrow(&self, first_index: LogIndex) -> bool {
        let file = GroupFile::Segment(first_index);
        self.has_heard_all && self.group.lock().suspects.unsettled.contains_key(&file)
    }

    /// Adds gaps for the first entries of `run`, which no peer has. Returns the rest of the run.
    pub(super) async fn keep_gaps(
        &mut self,
        copy: &mut NewSegment,
        run: Hole,
    ) -> Result<Hole, CompactionError> {
        let first_index = copy.contents.meta.first.next_index();
        let later = self.fetchable_part(first_index, &run, Lack::Gaps).await;
        if !self.may_narrow(first_index) {
            return Err(CompactionError::Superseded);
        }
        let mut lost = run;
        if let Some(later) = &later {
            (lost.indexes.end, lost.offsets.end) = (later.indexes.start, later.offsets.start);
        }
        while !lost.indexes.is_empty() {
            for mut entry in self.best_gaps(&lost).await? {
                let previous = copy.contents.meta.end;
                entry.term = entry.term.max(previous.id.unwrap_or_default().term);
                entry.appended_at_ms = entry.appended_at_ms.max(previous.appended_at_ms);
                fit(&mut entry, &lost);
                copy.push(&entry);
                lost = after(&lost, &[entry]);
            }
            self.write(copy, WRITE_BYTES).await?;
        }
        Ok(later.unwrap_or(lost))
    }

    /// The replacements for the first entries of `lost`. A peer that has lost only those entries knows more about their
    /// markers, and may have kept some of their batches.
    async fn best_gaps(&mut self, lost: &Hole) -> Result<Vec<Entry>, CompactionError> {
        let read = self
            .group
            .read_entries(lost.indexes.clone(), PART_BYTES)
            .await;
        let own = read.ok().filter(|own| !own.is_empty());
        let mut own = own.ok_or(CompactionError::Superseded)?;
        let has_no_records = own
            .iter()
            .flat_map(Entry::batches)
            .all(StampedBatch::is_gap);
        if has_no_records
            && let Some(theirs) = self.fetch_gaps(lost, |entries| starts(lost, entries)).await
        {
            for (entry, other) in own.iter_mut().zip(theirs) {
                let term = entry.term.max(other.term);
                *entry = Entry { term, ..other };
            }
        }
        Ok(own)
    }
}

/// Makes `entry` the first entry of `lost`. If that changes its offsets, nothing is known about its markers any more.
fn fit(entry: &mut Entry, lost: &Hole) {
    let base = lost.offsets.start;
    let end = match entry.index.next() == lost.indexes.end {
        true => lost.offsets.end,
        false => entry.next_offset().max(base).min(lost.offsets.end),
    };
    if (entry.base_offset, entry.next_offset()) != (base, end) {
        let batches = gap_batches(base..end, LeaderEpoch(0), &LostMarkers::Unknown);
        entry.body = match batches.is_empty() {
            true => EntryBody::LOST,
            false => EntryBody::Data(batches),
        };
    }
    entry.stamp_offsets(base);
}
