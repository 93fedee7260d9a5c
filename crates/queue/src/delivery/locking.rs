//! Chooses the records of a fetch, and locks them after they have been read.
//!
//! Nothing is reserved during a read, so a fetch can be cancelled at any time.
//!
//! Invariants:
//! - Only offsets that a read has shown to hold a deliverable record are locked. The others that it covers are finished.
//! - Once records have used half of their deliveries they are *throttled*: a response has only records with the same
//!   number of failures, and each further failure halves it. The last delivery is alone, so a record that crashes its
//!   consumers does not take its neighbors along. These are Kafka's rules.
//! - In an ordered queue, a record is locked only if no earlier open record has its key, or an unknown one.

use std::ops::Range;

use floe_model::Offset;

use super::order::span_of;
use super::{Delivery, Holder, Keys, Lock, Now, Rules};
use crate::Step;
use crate::ranges::{first_of, intersection, length};

/// A backlog that is only being loaded from the bucket should keep its order.
const STALL_MAX_MS: i64 = 2_000;

/// A new record that could not be read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stall {
    offset: Offset,
    since_ms: i64,
}

/// What one response still wants, across its partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demand {
    records: u64,
    is_strict: bool,
    is_native: bool,
    /// The failed deliveries of its first record.
    first_failures: Option<u16>,
}

impl Demand {
    /// Asks for a number of records. Unless `is_strict`, more may be locked to complete a batch.
    #[must_use]
    pub fn new(records: u32, is_strict: bool) -> Self {
        Self {
            records: records.into(),
            is_strict,
            is_native: false,
            first_failures: None,
        }
    }

    /// Says whether the consumer uses the native protocol, in which it can claim its records from the next leader.
    #[must_use]
    pub fn native(self, is_native: bool) -> Self {
        Self { is_native, ..self }
    }

    /// Whether records with this many failed deliveries may join the response.
    fn admits(&self, failures: u16, rules: &Rules) -> bool {
        let Some(first_failures) = self.first_failures else {
            return true;
        };
        if first_failures == failures {
            return true;
        }

        // Records with different numbers of failures share a response only if neither is throttled.
        halvings(first_failures.max(failures), self.is_native, rules) == 0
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
    /// Their keys, if [`Delivery::first_unknown_key`] has asked for them.
    pub keys: Option<Keys>,
}

/// Records that were locked together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquired {
    /// Their offsets.
    pub offsets: Range<Offset>,
    /// The number of this delivery, from 1.
    pub delivery: u16,
}

/// How often the batch is halved for a record with this many failed deliveries.
fn halvings(failures: u16, is_native: bool, rules: &Rules) -> u32 {
    let delivery = u32::from(failures) + 1;
    let limit = u32::from(rules.deliveries_max);

    // Kafka does not isolate the second of two deliveries.
    if delivery >= limit && (is_native || limit > 2) {
        return u64::BITS;
    }
    delivery.saturating_sub(limit.div_ceil(2).max(2))
}

/// The first part of `offsets` whose records are all present or all absent, and whether they are present.
pub(super) fn first_part(
    offsets: &Range<Offset>,
    present: &[Range<Offset>],
) -> (Range<Offset>, bool) {
    let next_index = present.partition_point(|range| range.end <= offsets.start);
    match present.get(next_index) {
        Some(next) if next.start <= offsets.start => (intersection(next, offsets), true),
        Some(next) => (offsets.start..next.start.min(offsets.end), false),
        None => (offsets.clone(), false),
    }
}

impl Delivery {
    /// How many more records may be locked.
    fn lock_room(&self, demand: &Demand, rules: &Rules) -> u64 {
        if self.dead.offset_count() >= rules.dead_max
            || self.claims_end_ms.is_some()
            || (demand.is_native && self.is_handing_over())
        {
            return 0;
        }
        rules.locks_max.saturating_sub(self.locked.offset_count())
    }

    /// What `demand` becomes by taking records with this many failed deliveries, before those are subtracted.
    fn throttled(&self, mut demand: Demand, failures: u16, rules: &Rules) -> Demand {
        if demand.first_failures.is_some() {
            return demand;
        }
        demand.first_failures = Some(failures);

        let halvings = halvings(failures, demand.is_native, rules);
        if halvings > 0 {
            let batch = self.retry_batch.max(self.available.offset_count());
            let part = batch.min(demand.records).unbounded_shr(halvings).max(1);
            demand.records = demand.records.min(part);
            demand.is_strict = true;
        }
        demand
    }

    /// The first of the deliverable `offsets`, as far as `count` and the limits allow.
    fn within_limits(
        &self,
        offsets: &Range<Offset>,
        count: u64,
        demand: &Demand,
        rules: &Rules,
    ) -> Range<Offset> {
        let mut count = count.min(self.lock_room(demand, rules));
        if offsets.start >= self.cursor {
            count = count.min(self.open_room(rules));
        }
        first_of(offsets, count)
    }

    /// The offsets within `readable` that the response should read next. Records that are due again come first.
    #[must_use]
    pub fn wanted(
        &self,
        readable: Range<Offset>,
        demand: &Demand,
        rules: &Rules,
    ) -> Option<Range<Offset>> {
        if self.order.is_some() {
            return self.wanted_in_order(&readable, demand, rules);
        }

        let (offsets, failures) = self.first_deliverable(readable, demand, rules)?;
        let count = self.throttled(*demand, failures, rules).records;
        let wanted = self.within_limits(&offsets, count, demand, rules);

        if wanted.is_empty() {
            None
        } else {
            Some(wanted)
        }
    }

    /// The due records of an ordered queue lie between blocked ones, so one read covers several ranges of them. If none is
    /// due, the read is for further keys.
    fn wanted_in_order(
        &self,
        readable: &Range<Offset>,
        demand: &Demand,
        rules: &Rules,
    ) -> Option<Range<Offset>> {
        let room = self.lock_room(demand, rules);
        if room == 0 || demand.is_met() {
            return None;
        }

        let known = readable.start..readable.end.min(self.known_keys_end());
        match self.first_deliverable(known.clone(), demand, rules) {
            Some((first, failures)) => {
                let count = self.throttled(*demand, failures, rules).records;
                let due = self.available.within(first.start..known.end);
                span_of(due.map(|(offsets, _)| offsets), count.min(room))
            }
            None if demand.admits(0, rules) => self.wanted_keys(readable, rules),
            None => None,
        }
    }

    /// The first offset that has been neither delivered nor passed.
    #[must_use]
    pub fn first_new_offset(&self) -> Offset {
        self.cursor
    }

    /// Notes that the first new record cannot be read. If that lasts, delivery continues at `end`. The records before it
    /// become open, so this has no effect if they would take more than half of the room for open records. An ordered queue
    /// cannot pass records without their keys.
    pub fn pass_unreadable(&mut self, end: Offset, rules: &Rules, now: Now) {
        if self.order.is_some() {
            return;
        }

        let offset = self.cursor;
        self.stall.take_if(|stall| stall.offset != offset);
        let stall = self.stall.get_or_insert(Stall {
            offset,
            since_ms: now.monotonic_ms,
        });

        if now.monotonic_ms >= stall.since_ms + STALL_MAX_MS {
            self.open_before(end, self.open_room(rules) / 2);
        }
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
        let mut acquired = Vec::new();
        let mut steps = self.learn_keys(read, rules);
        let mut rest = read.covered.start..read.covered.end.min(self.known_keys_end());
        self.retry_batch = match self.available.offset_count() {
            0 => 0,
            due => due.max(self.retry_batch),
        };

        while let Some((offsets, failures)) = self.first_deliverable(rest.clone(), demand, rules) {
            let (mut offsets, is_present) = first_part(&offsets, &read.present);
            let throttled = self.throttled(*demand, failures, rules);
            if is_present {
                // A read of an ordered queue can cover far more records than were wanted.
                let count = if throttled.is_strict || self.order.is_some() {
                    throttled.records
                } else {
                    u64::MAX
                };
                offsets = self.within_limits(&offsets, count, demand, rules);
            }
            if offsets.is_empty() {
                break;
            }

            if is_present && let Some(successor) = self.first_successor(&offsets) {
                if successor == offsets.start {
                    self.available.move_to(&mut self.blocked, successor);
                    continue;
                }
                offsets.end = successor;
            }

            self.available.take(offsets.clone());
            self.cursor = self.cursor.max(offsets.end);
            rest.start = offsets.end;
            if !is_present {
                steps.push(self.finish(offsets));
                continue;
            }

            let until_ms = rules.lock_end_ms(now);
            let lock = Lock {
                holder,
                failures,
                until_ms,
                is_native: demand.is_native,
            };
            self.add_lock(offsets.clone(), lock);

            *demand = throttled;
            demand.records = demand.records.saturating_sub(length(&offsets));
            acquired.push(Acquired {
                offsets,
                delivery: failures.saturating_add(1),
            });
        }

        self.check_invariants();
        (acquired, steps)
    }

    /// The first of the due `offsets` that an earlier record with its key blocks.
    fn first_successor(&self, offsets: &Range<Offset>) -> Option<Offset> {
        self.order.as_ref()?.first_successor(offsets)
    }

    /// The first offsets within `covered` that are due and may join the response, with their failed deliveries.
    fn first_deliverable(
        &self,
        covered: Range<Offset>,
        demand: &Demand,
        rules: &Rules,
    ) -> Option<(Range<Offset>, u16)> {
        let new = self.cursor..covered.end.min(self.delay.due_before);
        let has_new = covered.start <= new.start && !new.is_empty();

        let mut due = self.available.within(covered);
        if let Some((offsets, failures)) =
            due.find(|(_, failures)| demand.admits(**failures, rules))
        {
            return Some((offsets, *failures));
        }

        if has_new && demand.admits(0, rules) && self.open_room(rules) > 0 {
            return Some((new, 0));
        }
        None
    }
}
