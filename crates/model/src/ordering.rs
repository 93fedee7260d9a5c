//! Sorting and map construction that generate little code.
//!
//! The standard library compiles its whole sort again for each comparison closure, and for each iterator type that is
//! collected into a [`BTreeMap`]. These replacements avoid the copies at a small cost per element, so the produce and
//! fetch paths do not use them.
//!
//! Invariant: each method gives the same result as the standard method that it replaces.

use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Stable sorts that share one compiled sort.
pub trait OrderBy<T> {
    /// Replaces `sort_by`.
    fn order_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Replaces `sort_by_key`.
    fn order_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.order_by(|one, other| key(one).cmp(&key(other)));
    }
}

impl<T> OrderBy<T> for [T] {
    fn order_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let swaps = sorting_swaps(self.len(), &mut |one, other| {
            compare(&self[one], &self[other])
        });
        for (one, other) in swaps {
            self.swap(one, other);
        }
    }
}

/// Returns the swaps that sort `len` elements, which `compare` identifies by their original indexes.
fn sorting_swaps(
    len: usize,
    compare: &mut dyn FnMut(usize, usize) -> Ordering,
) -> Vec<(usize, usize)> {
    let mut sources: Vec<usize> = (0..len).collect();
    sources.sort_by(|&one, &other| compare(one, other));
    let mut swaps = Vec::new();
    for start in 0..len {
        // Follow one cycle of the permutation. A finished position becomes its own source.
        let mut position = start;
        loop {
            let source = std::mem::replace(&mut sources[position], position);
            if source == start {
                break;
            }
            swaps.push((position, source));
            position = source;
        }
    }
    swaps
}

/// Builds a map by insertion, which needs no sort.
pub trait CollectMap<K: Ord, V>: Iterator<Item = (K, V)> + Sized {
    /// Replaces `collect`. If a key occurs more than once, its last value is kept.
    fn collect_map(self) -> BTreeMap<K, V> {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }
        map
    }
}

impl<K: Ord, V, I: Iterator<Item = (K, V)>> CollectMap<K, V> for I {}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every list of up to five keys below five. Each key is paired with its index, to tell equal keys apart.
    fn lists() -> impl Iterator<Item = Vec<(u32, u32)>> {
        (0..=5_u32).flat_map(|len| {
            (0..5_u32.pow(len)).map(move |digits| {
                (0..len)
                    .map(|at| (digits / 5_u32.pow(at) % 5, at))
                    .collect()
            })
        })
    }

    #[test]
    fn ordering_matches_the_standard_stable_sort() {
        for mut list in lists() {
            let mut expected = list.clone();
            expected.sort_by_key(|pair| pair.0);
            list.order_by_key(|pair| pair.0);
            assert_eq!(list, expected);
        }
    }

    #[test]
    fn a_map_matches_the_standard_one_even_with_repeated_keys() {
        for list in lists() {
            let expected: BTreeMap<_, _> = list.iter().copied().collect();
            assert_eq!(list.into_iter().collect_map(), expected);
        }
    }
}
