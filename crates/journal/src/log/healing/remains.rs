//! Combines what the replicas have left of entries that none of them has intact.
//!
//! Each repair sees only its own disk. One replica may have kept a batch that another has given up, or may know the
//! outcome of a transaction that another would hide.
//!
//! Invariants:
//! - The result does not depend on the order of the replicas, so all of them end up with the same entries.
//! - A repair never guesses a term, a time or an end offset too high, so the highest of each is closest to the truth.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use floe_model::{LeaderEpoch, LogIndex, Offset, Term};
use floe_record::{Entry, EntryBody, LostMarkers, StampedBatch, gap_batches, read_gap};

use crate::segment::survey::Hole;

/// The least that an entry and all later ones have.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Floor {
    term: Term,
    appended_at_ms: i64,
    next_offset: Offset,
}

impl Floor {
    fn join(self, other: Self) -> Self {
        Self {
            term: self.term.max(other.term),
            appended_at_ms: self.appended_at_ms.max(other.appended_at_ms),
            next_offset: self.next_offset.max(other.next_offset),
        }
    }
}

/// What some replicas have in the place of a run of entries.
#[derive(Clone, Default)]
pub(super) struct Remains {
    floors: BTreeMap<LogIndex, Floor>,
    intact: BTreeMap<Offset, StampedBatch>,
    /// The gap batches that know about their markers. What they say holds for any part of their offsets.
    informed: Vec<StampedBatch>,
}

impl Remains {
    /// Adds one replica's copy of an entry.
    pub(super) fn add(&mut self, entry: &Entry) {
        let floor = Floor {
            term: entry.term,
            appended_at_ms: entry.appended_at_ms,
            next_offset: entry.next_offset(),
        };

        let known = self.floors.range(..=entry.index).next_back();
        let known = known.map(|(_, known)| *known).unwrap_or_default();
        let raised = known.join(floor);
        if raised != known {
            self.floors.insert(entry.index, raised);
        }

        for batch in entry.batches() {
            match read_gap(batch) {
                None => {
                    self.intact.insert(batch.base_offset(), batch.clone());
                }
                Some(LostMarkers::Unknown) => {}
                Some(LostMarkers::None | LostMarkers::Known(_)) => {
                    self.informed.push(batch.clone())
                }
            }
        }
    }

    /// The best replacements for the entries of `lost`.
    pub(super) fn entries(&self, lost: &Hole) -> impl Iterator<Item = Entry> {
        let mut floor = Floor::default();
        let mut base = lost.offsets.start;

        (lost.indexes.start.0..lost.indexes.end.0).map(move |index| {
            let index = LogIndex(index);
            floor = floor.join(self.floors.get(&index).copied().unwrap_or_default());

            // The last entry takes all offsets that are left.
            let end = if index.next() == lost.indexes.end {
                lost.offsets.end
            } else {
                floor.next_offset.max(base).min(lost.offsets.end)
            };

            let mut entry = Entry {
                term: floor.term,
                index,
                base_offset: base,
                appended_at_ms: floor.appended_at_ms,
                body: EntryBody::LOST,
            };
            if base < end {
                entry.body = EntryBody::Data(self.batches(base..end));
            }
            if base < end && entry.check_limits().is_err() {
                let batches = gap_batches(base..end, LeaderEpoch(0), &LostMarkers::Unknown);
                entry.body = EntryBody::Data(batches);
            }

            entry.stamp_offsets(base);
            base = end;
            entry
        })
    }

    /// Covers `offsets` with the intact batches, and with gap batches between them.
    fn batches(&self, offsets: Range<Offset>) -> Vec<StampedBatch> {
        let mut batches = Vec::new();
        let mut next = offsets.start;

        for (&base, batch) in self.intact.range(offsets.clone()) {
            if base >= next && batch.next_offset() <= offsets.end {
                batches.extend(self.gaps(next..base));
                batches.push(batch.clone());
                next = batch.next_offset();
            }
        }

        batches.extend(self.gaps(next..offsets.end));
        batches
    }

    /// Covers `offsets` with gap batches. A new one begins wherever the knowledge of transaction markers changes.
    fn gaps(&self, offsets: Range<Offset>) -> Vec<StampedBatch> {
        let bounds = self
            .informed
            .iter()
            .flat_map(|gap| [gap.base_offset(), gap.next_offset()]);
        let starts: BTreeSet<Offset> = bounds
            .chain([offsets.start])
            .filter(|at| offsets.contains(at))
            .collect();

        let mut parts: Vec<_> = starts
            .into_iter()
            .map(|at| (at, self.markers_at(at)))
            .collect();
        parts.dedup_by(|(_, markers), (_, previous)| markers == previous);

        let mut batches = Vec::new();
        for (nth, (start, markers)) in parts.iter().enumerate() {
            let end = parts.get(nth + 1).map_or(offsets.end, |(next, _)| *next);
            batches.extend(gap_batches(*start..end, LeaderEpoch(0), markers));
        }
        batches
    }

    /// What any replica knows about the transaction markers that were lost around `offset`.
    fn markers_at(&self, offset: Offset) -> LostMarkers {
        let covers = |gap: &&StampedBatch| (gap.base_offset()..gap.next_offset()).contains(&offset);
        // All of them are true, and every replica must choose the same one.
        let chosen = self
            .informed
            .iter()
            .filter(covers)
            .min_by_key(|gap| gap.payload());
        chosen.and_then(read_gap).unwrap_or(LostMarkers::Unknown)
    }
}
