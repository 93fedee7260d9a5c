//! Reads a sorted list by offset while others change it.
//!
//! Invariant: an item that exists throughout is never missed. A deletion shifts later items to lower offsets, so a page
//! counts only if it overlaps what was read before.

use std::collections::BTreeMap;

pub(super) struct Pages<K, V> {
    pub(super) items: BTreeMap<K, V>,
    /// Where the next page starts.
    pub(super) offset: usize,
    pub(super) is_complete: bool,
}

impl<K, V> Default for Pages<K, V> {
    fn default() -> Self {
        Self {
            items: BTreeMap::new(),
            offset: 0,
            is_complete: false,
        }
    }
}

impl<K: Ord, V> Pages<K, V> {
    /// Takes the page at `offset`, which was requested with a `limit` of at least 2.
    pub(super) fn add(&mut self, page: Vec<(K, V)>, limit: usize) {
        let ends = page.first().zip(self.items.last_key_value());
        if self.offset > 0 && ends.is_none_or(|(first, last)| first.0 > *last.0) {
            self.offset = self.offset.saturating_sub(limit / 2);
            return;
        }
        self.is_complete = page.len() < limit;
        self.offset += page.len().saturating_sub(1);
        self.items.extend(page);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn deletions_and_insertions_between_pages_hide_no_other_item() {
        for (limit, deleted) in (2..9).flat_map(|limit| (0..12).map(move |it| (limit, it))) {
            let (mut list, mut pages) = (BTreeSet::from_iter(0..40), Pages::default());
            let mut changes = 0..3;
            while !pages.is_complete {
                let page = list.iter().skip(pages.offset).take(limit);
                pages.add(page.map(|it| (*it, ())).collect(), limit);
                if let Some(round) = changes.next() {
                    list.retain(|it| !(0..(round + 1) * deleted).contains(it));
                    list.insert(-1 - round);
                }
            }
            let mut kept = list.range(0..);
            assert!(
                kept.all(|it| pages.items.contains_key(it)),
                "{limit}, {deleted}"
            );
        }
    }
}
