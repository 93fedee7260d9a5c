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

pub(crate) fn common(one: &Range<Offset>, other: &Range<Offset>) -> Range<Offset> {
    one.start.max(other.start)..one.end.min(other.end)
}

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

    pub(crate) fn contains(&self, offset: Offset) -> bool {
        self.map.contains_key(&offset)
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
        let all = (!offsets.is_empty()).then(|| self.map.overlapping(offsets.clone()));
        let all = all.into_iter().flatten();
        all.map(move |(range, value)| (common(range, &offsets), value))
    }

    pub(crate) fn insert(&mut self, offsets: Range<Offset>, value: V) {
        if !offsets.is_empty() {
            let replaced = self.within(offsets.clone()).map(|(it, _)| length(&it));
            self.count = self.count - replaced.sum::<u64>() + length(&offsets);
            self.map.insert(offsets, value);
        }
    }

    /// Removes and returns what lies within `offsets`.
    pub(crate) fn take(&mut self, offsets: Range<Offset>) -> Vec<(Range<Offset>, V)> {
        let found = self.within(offsets.clone());
        let taken: Vec<_> = found.map(|(it, value)| (it, value.clone())).collect();
        if !taken.is_empty() {
            self.count -= taken.iter().map(|(it, _)| length(it)).sum::<u64>();
            self.map.remove(offsets);
        }
        taken
    }

    /// Removes and returns the ranges whose value is `wanted`.
    pub(crate) fn take_if(&mut self, wanted: impl Fn(&V) -> bool) -> Vec<(Range<Offset>, V)> {
        let found = self.iter().filter(|(_, value)| wanted(value));
        let found: Vec<_> = found.map(|(it, _)| it).collect();
        found.into_iter().flat_map(|it| self.take(it)).collect()
    }

    /// Removes the offsets below `start`, and returns how many there were.
    pub(crate) fn trim(&mut self, start: Offset) -> u64 {
        let before = self.count;
        self.take(Offset(i64::MIN)..start);
        before - self.count
    }
}
