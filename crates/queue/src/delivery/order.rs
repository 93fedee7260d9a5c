//! Tracks the keys of the open records of an ordered queue (ADR 126).
//!
//! A due record is *blocked* while an earlier record with its key is open. Nothing here is replicated: to the replicas, a
//! blocked record is an ordinary open one, and a new leader reads the keys from the log again.
//!
//! Invariants:
//! - A record keeps its place among those of its key until the step that finishes it is committed.
//! - The first open record of a key is never blocked.
//! - No record is delivered while the key of an earlier open one is unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::Range;

use floe_model::Offset;

use super::locking::first_part;
use super::{Delivery, Now, Read, Rules};
use crate::Step;
use crate::ranges::{Ranges, first_of, intersection, length};

/// The estimated memory of one record's entries in both trees, and of its range while it is blocked.
const KEYED_RECORD_BYTES: usize = 96;
/// A read for keys asks for this many records, so that a small fetch also gets past a blocked key quickly.
const LOOK_AHEAD_RECORDS: u64 = 512;
/// Records that are further apart are read separately, because the batches between them are not needed.
const READ_GAP_MAX: u64 = 64;

/// Stands for a key. Two keys with the same hash are ordered as one, which costs only concurrency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyHash(u64);

impl KeyHash {
    /// Hashes a record's key. The result is never stored or sent, so it may differ between builds.
    #[must_use]
    pub fn of(key: &[u8]) -> Self {
        Self(BuildHasherDefault::<DefaultHasher>::default().hash_one(key))
    }
}

/// An open record that has a key. The records of one key sort together, in the order of their offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyedRecord {
    /// Its key.
    pub key: KeyHash,
    /// Its offset.
    pub offset: Offset,
}

/// The keys that a read has found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Keys {
    /// The offsets that were examined.
    pub offsets: Range<Offset>,
    /// The records among them that have a key, in ascending order.
    pub keyed: Vec<KeyedRecord>,
    /// The offsets of the batches that cannot be decoded.
    pub undecodable: Vec<Range<Offset>>,
}

/// The key with the most open records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LongestKey {
    /// Its first open record.
    pub first_offset: Offset,
    /// The number of its later ones.
    pub successors: u64,
}

/// Why the key of an open record is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unknown {
    Unread,
    /// Compaction has removed the record while its job is running.
    Removed,
    /// Its batch cannot be decoded, so it is delivered alone, after all earlier records.
    Undecodable,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Order {
    by_offset: BTreeMap<Offset, KeyHash>,
    by_key: BTreeSet<KeyedRecord>,
    unknown: Ranges<Unknown>,
}

impl Order {
    fn first_of(&self, key: KeyHash) -> Option<Offset> {
        let offset = Offset(i64::MIN);
        let first = self.by_key.range(KeyedRecord { key, offset }..).next()?;
        (first.key == key).then_some(first.offset)
    }

    /// The first record within `offsets` that follows another open one with its key.
    pub(super) fn first_successor(&self, offsets: &Range<Offset>) -> Option<Offset> {
        self.by_offset
            .range(offsets.clone())
            .find(|&(&offset, &key)| self.first_of(key) != Some(offset))
            .map(|(&offset, _)| offset)
    }

    /// Notes that records are open whose keys have not been read.
    pub(super) fn add_unread(&mut self, offsets: Range<Offset>) {
        self.unknown.insert(offsets, Unknown::Unread);
    }
}

/// The offsets of one read for up to `count` records of the ascending ranges.
pub(super) fn span_of(
    mut ranges: impl Iterator<Item = Range<Offset>>,
    count: u64,
) -> Option<Range<Offset>> {
    let mut span = first_of(&ranges.next()?, count);
    let mut missing = count - length(&span);

    for next in ranges {
        if missing == 0 || length(&(span.end..next.start)) > READ_GAP_MAX {
            break;
        }
        let part = first_of(&next, missing);
        missing -= length(&part);
        span.end = part.end;
    }
    (!span.is_empty()).then_some(span)
}

impl Delivery {
    /// Starts or stops keeping the order, as the rules say. It must be called before each decision.
    pub fn follow_order(&mut self, rules: &Rules, now: Now) {
        if rules.is_ordered == self.order.is_some() {
            return;
        }

        if rules.is_ordered {
            self.order = Some(self.unread_order());
            self.wait_for_claims(rules, now);
        } else {
            self.order = None;
            self.claims_end_ms = None;
            for (offsets, failures) in self.blocked.take_if(|_| true) {
                self.available.insert(offsets, failures);
            }
        }
        self.check_invariants();
    }

    /// Whether the order of each key is being kept.
    #[must_use]
    pub fn is_ordered(&self) -> bool {
        self.order.is_some()
    }

    fn unread_order(&self) -> Order {
        let open = self
            .available
            .offsets()
            .chain(self.locked.offsets())
            .chain(self.committing.offsets())
            .chain(self.waiting.offsets())
            .chain(self.dead.offsets());

        let mut order = Order::default();
        open.for_each(|offsets| order.add_unread(offsets));
        order
    }

    /// The first offset that must not be delivered, because its key or that of an earlier record is unknown.
    pub(super) fn known_keys_end(&self) -> Offset {
        let Some(order) = &self.order else {
            return Offset(i64::MAX);
        };

        match order.unknown.iter().next() {
            None => self.cursor,
            Some((offsets, Unknown::Undecodable))
                if offsets.start == self.first_unfinished_offset() =>
            {
                offsets.start + 1
            }
            Some((offsets, _)) => offsets.start,
        }
    }

    /// The offsets within `readable` whose keys would let delivery continue.
    pub(super) fn wanted_keys(
        &self,
        readable: &Range<Offset>,
        rules: &Rules,
    ) -> Option<Range<Offset>> {
        let unknown = &self.order.as_ref()?.unknown;
        let wanted = match unknown.iter().next() {
            Some((_, Unknown::Undecodable)) => return None,
            Some((offsets, Unknown::Removed)) if self.is_running(offsets.start) => return None,
            Some(_) => span_of(unknown.offsets(), LOOK_AHEAD_RECORDS)?,
            None if self.room_for_new(rules) == 0 => return None,
            None => first_of(&(self.cursor..self.delay.due_before), LOOK_AHEAD_RECORDS),
        };

        // Keys are of no use while an earlier one is missing.
        if wanted.start < readable.start {
            return None;
        }
        Some(intersection(&wanted, readable)).filter(|wanted| !wanted.is_empty())
    }

    /// The offset from which a read of `wanted` must also find the keys, if it must.
    #[must_use]
    pub fn first_unknown_key(&self, wanted: &Range<Offset>) -> Option<Offset> {
        let unknown = &self.order.as_ref()?.unknown;
        match unknown.within(wanted.clone()).next() {
            Some((offsets, _)) => Some(offsets.start),
            None => wanted.contains(&self.cursor).then_some(self.cursor),
        }
    }

    /// Whether a consumer has the record, or its outcome is being committed.
    fn is_running(&self, offset: Offset) -> bool {
        self.locked.contains(offset) || self.committing.contains(offset)
    }

    /// How many more records may be opened, each of which may turn out to be blocked or not.
    pub(super) fn room_for_new(&self, rules: &Rules) -> u64 {
        if self.order.is_none() {
            return self.open_room(rules);
        }

        let blocked_room = rules
            .blocked_max
            .saturating_sub(self.blocked.offset_count());
        self.open_room(rules).min(blocked_room)
    }

    /// Notes the keys of a read, and opens its new records. The steps finish the offsets that have no deliverable record.
    pub(super) fn learn_keys(&mut self, read: &Read, rules: &Rules) -> Vec<Step> {
        let mut steps = Vec::new();
        let (Some(order), Some(keys)) = (&mut self.order, &read.keys) else {
            return steps;
        };

        for (mut rest, _) in order.unknown.take(keys.offsets.clone()) {
            while !rest.is_empty() {
                let (offsets, is_present) = first_part(&rest, &read.present);
                rest.start = offsets.end;
                if is_present {
                    self.add_keys(&offsets, keys);
                } else {
                    steps.extend(self.finish_removed(offsets));
                }
            }
        }

        let end = keys.offsets.end.min(self.delay.due_before);
        while (keys.offsets.start..end).contains(&self.cursor) {
            let (offsets, is_present) = first_part(&(self.cursor..end), &read.present);
            if !is_present {
                self.cursor = offsets.end;
                steps.push(self.finish(offsets));
                continue;
            }

            let offsets = first_of(&offsets, self.room_for_new(rules));
            if offsets.is_empty() {
                break;
            }
            self.cursor = offsets.end;
            self.available.insert(offsets.clone(), 0);
            self.add_keys(&offsets, keys);
        }
        steps
    }

    /// Gives open records their places, and blocks those that are due and not the first of their key.
    fn add_keys(&mut self, offsets: &Range<Offset>, keys: &Keys) {
        let first_index = keys.keyed.partition_point(|it| it.offset < offsets.start);
        let end_index = keys.keyed.partition_point(|it| it.offset < offsets.end);
        let Some(order) = &mut self.order else { return };

        for undecodable in &keys.undecodable {
            let offsets = intersection(undecodable, offsets);
            order.unknown.insert(offsets, Unknown::Undecodable);
        }

        for &record in &keys.keyed[first_index..end_index] {
            order.by_offset.insert(record.offset, record.key);
            order.by_key.insert(record);
            if order.first_of(record.key) != Some(record.offset) {
                self.available.move_to(&mut self.blocked, record.offset);
            }
        }
    }

    /// Finishes open records that a read has not found. A running job stays ahead of all later records, because any of
    /// them may have its key.
    fn finish_removed(&mut self, offsets: Range<Offset>) -> Vec<Step> {
        if let Some(order) = &mut self.order {
            let locked = self.locked.within(offsets.clone()).map(|(it, _)| it);
            let committing = self.committing.within(offsets.clone()).map(|(it, _)| it);
            for running in locked.chain(committing) {
                order.unknown.insert(running, Unknown::Removed);
            }
        }

        self.finish_undelivered(offsets)
    }

    /// Forgets records that are finished or trimmed, which makes the next record of each of their keys due.
    pub(super) fn forget_keys(&mut self, offsets: Range<Offset>) {
        let Some(order) = &mut self.order else { return };
        order.unknown.take(offsets.clone());

        let forgotten: Vec<_> = order.by_offset.extract_if(offsets, |_, _| true).collect();
        for (offset, key) in forgotten {
            order.by_key.remove(&KeyedRecord { key, offset });
            if let Some(next) = order.first_of(key) {
                self.blocked.move_to(&mut self.available, next);
            }
        }
    }

    /// The estimated memory of the keys.
    #[must_use]
    pub fn key_bytes(&self) -> usize {
        let count = self.order.as_ref().map_or(0, |order| order.by_key.len());
        count * KEYED_RECORD_BYTES
    }

    /// Finds the key with the most open records. This examines all of them.
    #[must_use]
    pub fn longest_key(&self) -> Option<LongestKey> {
        let mut records = self.order.as_ref()?.by_key.iter().peekable();

        let mut longest: Option<LongestKey> = None;
        while let Some(first) = records.next() {
            let mut successors = 0;
            while records.next_if(|next| next.key == first.key).is_some() {
                successors += 1;
            }

            if longest.is_none_or(|longest| successors > longest.successors) {
                longest = Some(LongestKey {
                    first_offset: first.offset,
                    successors,
                });
            }
        }
        longest
    }
}
