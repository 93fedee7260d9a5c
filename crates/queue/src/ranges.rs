//! A map from offsets to values that knows how many offsets it holds.
//!
//! Invariant: adjacent ranges with equal values are merged, so equal maps have equal ranges.

use std::ops::Range;

use floe_model::Offset;
use rangemap::RangeMap;

/// The number of offsets in a range, which may be reversed.
pub(crate) fn length(offsets: &Range<Offset>) -> u64 {
    u64::try_from(offsets.end.0.saturating_sub(offsets.start.0)).unwrap_or(0)
}

pub(crate) fn intersection(one: &Range<Offset>, other: &Range<Offset>) -> Range<Offset> {
    one.start.max(other.start)..one.end.min(other.end)
}

/// The first `count` offsets of a range, or all of them if it has fewer.
pub(crate) fn first_of(offsets: &Range<Offset>, count: u64) -> Range<Offset> {
    offsets.start..offsets.start + count.min(length(offsets)).cast_signed()
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Ranges<V> {
    map: RangeMap<Offset, V>,
    count: u64,
}

impl<V> Default for Ranges<V> {
    fn default() -> Self {
        Self {
            map: RangeMap::new(),
            count: 0,
        }
    }
}

impl<V: Clone + Eq> Ranges<V> {
    pub(crate) fn offset_count(&self) -> u64 {
        self.count
    }

    pub(crate) fn range_count(&self) -> usize {
        self.map.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Range<Offset>, &V)> {
        self.map.iter().map(|(range, value)| (range.clone(), value))
    }

    pub(crate) fn offsets(&self) -> impl Iterator<Item = Range<Offset>> {
        self.iter().map(|(offsets, _)| offsets)
    }

    pub(crate) fn contains(&self, offset: Offset) -> bool {
        self.map.contains_key(&offset)
    }

    pub(crate) fn overlaps(&self, offsets: &Range<Offset>) -> bool {
        self.count > 0 && self.map.overlaps(offsets)
    }

    pub(crate) fn get(&self, offset: Offset) -> Option<&V> {
        self.map.get(&offset)
    }

    pub(crate) fn first_offset(&self) -> Option<Offset> {
        self.iter().next().map(|(offsets, _)| offsets.start)
    }

    /// The parts of the ranges that lie within `offsets`.
    pub(crate) fn within(
        &self,
        offsets: Range<Offset>,
    ) -> impl Iterator<Item = (Range<Offset>, &V)> {
        let overlapping = if offsets.is_empty() {
            None
        } else {
            Some(self.map.overlapping(offsets.clone()))
        };

        overlapping
            .into_iter()
            .flatten()
            .map(move |(range, value)| (intersection(range, &offsets), value))
    }

    pub(crate) fn insert(&mut self, offsets: Range<Offset>, value: V) {
        if offsets.is_empty() {
            return;
        }

        let replaced_count: u64 = self
            .within(offsets.clone())
            .map(|(range, _)| length(&range))
            .sum();
        self.count = self.count - replaced_count + length(&offsets);
        self.map.insert(offsets, value);
    }

    /// Removes and returns what lies within `offsets`.
    pub(crate) fn take(&mut self, offsets: Range<Offset>) -> Vec<(Range<Offset>, V)> {
        let taken: Vec<_> = self
            .within(offsets.clone())
            .map(|(range, value)| (range, value.clone()))
            .collect();

        if !taken.is_empty() {
            self.count -= taken.iter().map(|(range, _)| length(range)).sum::<u64>();
            self.map.remove(offsets);
        }
        taken
    }

    /// Moves one offset with its value to another map, if this one has it.
    pub(crate) fn move_to(&mut self, other: &mut Self, offset: Offset) {
        let Some(value) = self.get(offset).cloned() else {
            return;
        };

        self.map.remove(offset..offset + 1);
        self.count -= 1;
        other.insert(offset..offset + 1, value);
    }

    /// Removes and returns the ranges whose value is `wanted`.
    pub(crate) fn take_if(&mut self, wanted: impl Fn(&V) -> bool) -> Vec<(Range<Offset>, V)> {
        let matching: Vec<_> = self
            .iter()
            .filter(|(_, value)| wanted(value))
            .map(|(range, _)| range)
            .collect();

        matching
            .into_iter()
            .flat_map(|range| self.take(range))
            .collect()
    }

    /// Removes the offsets below `start`, and returns how many there were.
    pub(crate) fn trim(&mut self, start: Offset) -> u64 {
        let before = self.count;
        self.take(Offset(i64::MIN)..start);
        before - self.count
    }
}
