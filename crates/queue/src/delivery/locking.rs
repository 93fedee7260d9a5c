//! Chooses the records of a fetch, and locks them after they have been read.
//!
//! Nothing is reserved during a read, so a fetch can be cancelled at any time.
//!
//! Invariants:
//! - Only offsets that a read has shown to hold a deliverable record are locked. The others that it covers are finished.
//! - A record's last two deliveries, but never its first, are alone in their response. A record that crashes its
//!   consumer therefore does not use up the deliveries of its neighbors.

use std::ops::Range;

use floe_model::Offset;

use super::{Delivery, Holder, Lock, Now, Rules};
use crate::Step;
use crate::ranges::{common, length};

/// What one response still wants, across its partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demand {
    records: u64,
    is_strict: bool,
    is_empty: bool,
}

impl Demand {
    /// Asks for a number of records. Unless `is_strict`, more may be locked to complete a batch.
    #[must_use]
    pub fn new(records: u32, is_strict: bool) -> Self {
        Self {
            records: records.into(),
            is_strict,
            is_empty: true,
        }
    }

    /// Whether the response wants no more records.
    #[must_use]
    pub fn is_met(&self) -> bool {
        self.records == 0
    }
}

/// What a read of the log has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Read {
    /// The offsets that it has covered.
    pub covered: Range<Offset>,
    /// Those that hold a deliverable record, in ascending order.
    pub present: Vec<Range<Offset>>,
}

/// Records that were locked together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquired {
    /// Their offsets.
    pub offsets: Range<Offset>,
    /// The number of this delivery, from 1.
    pub delivery: u16,
}

fn is_solitary(failures: u16, rules: &Rules) -> bool {
    failures > 0 && failures.saturating_add(2) >= rules.deliveries_max
}

fn first_of(offsets: &Range<Offset>, count: u64) -> Range<Offset> {
    offsets.start..offsets.start + count.min(length(offsets)).cast_signed()
}

/// The first part of `offsets` whose records are all present or all absent, and whether they are present.
fn first_part(offsets: &Range<Offset>, present: &[Range<Offset>]) -> (Range<Offset>, bool) {
    match present.get(present.partition_point(|it| it.end <= offsets.start)) {
        Some(next) if next.start <= offsets.start => (common(next, offsets), true),
        Some(next) => (offsets.start..next.start.min(offsets.end), false),
        None => (offsets.clone(), false),
    }
}

impl Delivery {
    fn lock_room(&self, rules: &Rules) -> u64 {
        match self.dead.offset_count() < rules.dead_max {
            true => rules.locks_max.saturating_sub(self.locked.offset_count()),
            false => 0,
        }
    }

    fn open_room(&self, rules: &Rules) -> u64 {
        rules.open_max.saturating_sub(self.counts().open)
    }

    /// The offsets within `readable` that the response should read next. Records that are due again come first.
    #[must_use]
    pub fn wanted(
        &self,
        readable: Range<Offset>,
        demand: &Demand,
        rules: &Rules,
    ) -> Option<Range<Offset>> {
        let count = demand.records.min(self.lock_room(rules));
        let due = self.available.within(readable.clone()).next();
        let wanted = match due.map(|(offsets, it)| (offsets, is_solitary(*it, rules))) {
            Some((offsets, false)) => first_of(&offsets, count),
            Some((offsets, true)) if demand.is_empty => first_of(&offsets, count.min(1)),
            Some(_) | None if self.cursor < readable.start => return None,
            Some(_) | None => first_of(
                &(self.cursor..readable.end),
                count.min(self.open_room(rules)),
            ),
        };
        (!wanted.is_empty()).then_some(wanted)
    }

    /// Locks as many of the records that were read as the demand and the limits allow. The steps finish the offsets that
    /// have no deliverable record.
    pub fn lock(
        &mut self,
        holder: Holder,
        read: &Read,
        demand: &mut Demand,
        rules: &Rules,
        now: Now,
    ) -> (Vec<Acquired>, Vec<Step>) {
        let (mut acquired, mut steps, mut rest) = (Vec::new(), Vec::new(), read.covered.clone());
        while let Some((offsets, failures)) = self.first_deliverable(&rest, rules) {
            let (mut offsets, is_present) = first_part(&offsets, &read.present);
            let (is_new, is_alone) = (offsets.start >= self.cursor, is_solitary(failures, rules));
            if is_present {
                let wanted = match (is_alone, demand.is_strict) {
                    (true, _) => u64::from(demand.is_empty),
                    (false, true) => demand.records,
                    (false, false) => u64::MAX,
                };
                let open_room = if is_new {
                    self.open_room(rules)
                } else {
                    u64::MAX
                };
                offsets = first_of(&offsets, wanted.min(open_room).min(self.lock_room(rules)));
            }
            if offsets.is_empty() {
                break;
            }
            self.available.take(offsets.clone());
            (self.cursor, rest.start) = (self.cursor.max(offsets.end), offsets.end);
            if !is_present {
                steps.push(self.finish(offsets));
                continue;
            }
            let until_ms = now.monotonic_ms + i64::from(rules.lock_ms);
            self.locked.insert(
                offsets.clone(),
                Lock {
                    holder,
                    failures,
                    until_ms,
                },
            );
            self.note_deadline(until_ms);
            demand.records = demand.records.saturating_sub(length(&offsets));
            demand.is_empty = false;
            acquired.push(Acquired {
                offsets,
                delivery: failures.saturating_add(1),
            });
            if is_alone {
                demand.records = 0;
                break;
            }
        }
        (acquired, steps)
    }

    /// The first offsets within `covered` that are due or new, with their failed deliveries.
    fn first_deliverable(
        &self,
        covered: &Range<Offset>,
        rules: &Rules,
    ) -> Option<(Range<Offset>, u16)> {
        let due = self.available.within(covered.clone()).next();
        let has_new = covered.contains(&self.cursor) && self.open_room(rules) > 0;
        due.map(|(offsets, failures)| (offsets, *failures))
            .or(has_new.then_some((self.cursor..covered.end, 0)))
    }
}
