//! A map from offsets to values that knows how many offsets it holds.
//!
//! An ordered queue changes several of these maps for almost every record. The crate `rangemap` searches its tree about
//! four times for each change, which took two fifths of a leader's time, so this does it with one or two searches.
//!
//! Invariant: adjacent ranges with equal values are merged, so equal maps have equal ranges.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use floe_model::Offset;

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

/// A range without its end, which is its key.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Span<V> {
    start: Offset,
    value: V,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Ranges<V> {
    by_end: BTreeMap<Offset, Span<V>>,
    count: u64,
}

impl<V> Default for Ranges<V> {
    fn default() -> Self {
        Self {
            by_end: BTreeMap::new(),
            count: 0,
        }
    }
}

/// The keys of the ranges that contain `offset` or lie after it.
fn ends_after(offset: Offset) -> (Bound<Offset>, Bound<Offset>) {
    (Bound::Excluded(offset), Bound::Unbounded)
}

impl<V: Clone + Eq> Ranges<V> {
    pub(crate) fn offset_count(&self) -> u64 {
        self.count
    }

    pub(crate) fn range_count(&self) -> usize {
        self.by_end.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Range<Offset>, &V)> {
        let spans = self.by_end.iter();
        spans.map(|(&end, span)| (span.start..end, &span.value))
    }

    pub(crate) fn offsets(&self) -> impl Iterator<Item = Range<Offset>> {
        self.iter().map(|(offsets, _)| offsets)
    }

    pub(crate) fn contains(&self, offset: Offset) -> bool {
        self.get(offset).is_some()
    }

    pub(crate) fn overlaps(&self, offsets: &Range<Offset>) -> bool {
        self.within(offsets.clone()).next().is_some()
    }

    pub(crate) fn get(&self, offset: Offset) -> Option<&V> {
        let (_, span) = self.by_end.range(ends_after(offset)).next()?;
        (span.start <= offset).then_some(&span.value)
    }

    pub(crate) fn first_offset(&self) -> Option<Offset> {
        self.iter().next().map(|(offsets, _)| offsets.start)
    }

    /// The parts of the ranges that lie within `offsets`.
    pub(crate) fn within(
        &self,
        offsets: Range<Offset>,
    ) -> impl Iterator<Item = (Range<Offset>, &V)> {
        let spans = self.by_end.range(ends_after(offsets.start));

        spans.map_while(move |(&end, span)| {
            let part = intersection(&(span.start..end), &offsets);
            (!part.is_empty()).then_some((part, &span.value))
        })
    }

    pub(crate) fn insert(&mut self, offsets: Range<Offset>, value: V) {
        if offsets.is_empty() {
            return;
        }

        let mut spans = self.by_end.range(offsets.start..).peekable();
        let previous = spans.next_if(|(end, _)| **end == offsets.start);
        let next = spans.next();
        if next.is_some_and(|(_, span)| span.start < offsets.end) {
            self.take(offsets.clone());
            return self.insert(offsets, value);
        }

        let joined_previous = previous.filter(|(_, span)| span.value == value);
        let joined_next = next.filter(|(_, span)| span.start == offsets.end && span.value == value);
        let start = joined_previous.map_or(offsets.start, |(_, span)| span.start);
        let end = joined_next.map_or(offsets.end, |(&end, _)| end);

        if start < offsets.start {
            self.by_end.remove(&offsets.start);
        }
        self.by_end.insert(end, Span { start, value });
        self.count += length(&offsets);
    }

    /// Removes and returns what lies within `offsets`.
    pub(crate) fn take(&mut self, mut offsets: Range<Offset>) -> Vec<(Range<Offset>, V)> {
        let mut taken = Vec::new();

        while let Some((part, value)) = self.take_first(&offsets) {
            offsets.start = part.end;
            taken.push((part, value));
        }
        taken
    }

    /// Removes and returns the first part of a range that lies within `offsets`.
    fn take_first(&mut self, offsets: &Range<Offset>) -> Option<(Range<Offset>, V)> {
        if offsets.is_empty() {
            return None;
        }

        let (&end, span) = self.by_end.range_mut(ends_after(offsets.start)).next()?;
        let part = intersection(&(span.start..end), offsets);
        if part.is_empty() {
            return None;
        }

        let whole = span.clone();
        if part.end < end {
            span.start = part.end;
        } else {
            self.by_end.remove(&end);
        }
        if whole.start < part.start {
            self.by_end.insert(part.start, whole.clone());
        }

        self.count -= length(&part);
        Some((part, whole.value))
    }

    /// Moves one offset with its value to another map, if this one has it.
    pub(crate) fn move_to(&mut self, other: &mut Self, offset: Offset) {
        if let Some((offsets, value)) = self.take_first(&(offset..offset + 1)) {
            other.insert(offsets, value);
        }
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_offsets() -> impl Strategy<Value = Range<Offset>> {
        (0..30_i64, -2..8_i64).prop_map(|(start, count)| Offset(start)..Offset(start + count))
    }

    fn singles<'a>(ranges: impl Iterator<Item = (Range<Offset>, &'a u8)>) -> Vec<(i64, u8)> {
        let singles =
            ranges.flat_map(|(it, &value)| (it.start.0..it.end.0).map(move |at| (at, value)));
        singles.collect()
    }

    proptest! {
        /// A change without a value takes its offsets.
        #[test]
        fn ranges_agree_with_a_map_of_single_offsets(
            changes in prop::collection::vec((any_offsets(), prop::option::of(0..2_u8)), 0..60),
        ) {
            let mut ranges = Ranges::default();
            let mut model = BTreeMap::new();

            for (offsets, value) in changes {
                let numbers = offsets.start.0..offsets.end.0;
                let before = Vec::from_iter(numbers.clone().filter_map(|at| Some((at, *model.get(&at)?))));
                prop_assert_eq!(&singles(ranges.within(offsets.clone())), &before);
                prop_assert_eq!(ranges.get(offsets.start), model.get(&offsets.start.0));

                if let Some(value) = value {
                    ranges.insert(offsets, value);
                    model.extend(numbers.map(|at| (at, value)));
                } else {
                    let taken = ranges.take(offsets);
                    prop_assert_eq!(singles(taken.iter().map(|(it, value)| (it.clone(), value))), before);
                    model.retain(|at, _| !numbers.contains(at));
                }

                let starts = model.iter().filter(|&(at, value)| model.get(&(at - 1)) != Some(value));
                prop_assert_eq!(ranges.range_count(), starts.count());
                prop_assert_eq!(ranges.offset_count(), model.len() as u64);
                prop_assert_eq!(singles(ranges.iter()), Vec::from_iter(model.clone()));
            }
        }
    }
}
