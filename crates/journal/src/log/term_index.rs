//! Maps log indexes to Raft terms without keeping the entries in memory.
//!
//! Terms never decrease along a log, so it is enough to store the first index of each term.
//!
//! Invariant: the list is strictly ascending in both index and term.

use std::ops::Range;

use floe_model::{LogIndex, Term};

/// The first index of each term in a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TermIndex {
    starts: Vec<(LogIndex, Term)>,
}

impl TermIndex {
    /// Records the term of a newly appended entry.
    pub(crate) fn push(&mut self, index: LogIndex, term: Term) {
        if self.starts.last().is_none_or(|(_, last)| *last < term) {
            self.starts.push((index, term));
        }
    }

    /// Replaces the terms of the entries in `range` with `starts`, which lists the first index of each.
    pub(crate) fn replace(&mut self, range: Range<LogIndex>, starts: &[(LogIndex, Term)]) {
        let later = self.between(range.end, LogIndex(u64::MAX));
        self.truncate_from(range.start);
        for (index, term) in starts.iter().chain(&later) {
            self.push(*index, *term);
        }
    }

    /// Forgets entries from `index` on.
    pub(crate) fn truncate_from(&mut self, index: LogIndex) {
        while self.starts.last().is_some_and(|(start, _)| *start >= index) {
            self.starts.pop();
        }
    }

    /// Forgets entries below `index`.
    pub(crate) fn purge_before(&mut self, index: LogIndex) {
        let gone = self.starts.partition_point(|(start, _)| *start <= index);
        // Keep the term that contains `index`.
        if gone > 1 {
            self.starts.drain(..gone - 1);
        }
    }

    /// Forgets everything.
    pub(crate) fn clear(&mut self) {
        self.starts.clear();
    }

    /// The term of an index that the caller knows to be in the log.
    pub(crate) fn term_at(&self, index: LogIndex) -> Option<Term> {
        let after = self.starts.partition_point(|(start, _)| *start <= index);
        let (_, term) = self.starts.get(after.checked_sub(1)?)?;
        Some(*term)
    }

    /// Returns the first index of each term within `from..to`, starting with the term at `from`.
    pub(crate) fn between(&self, from: LogIndex, to: LogIndex) -> Vec<(LogIndex, Term)> {
        let mut starts = Vec::new();
        if let Some(term) = self.term_at(from).filter(|_| from < to) {
            starts.push((from, term));
        }
        let inside = |(start, _): &&(LogIndex, Term)| *start > from && *start < to;
        starts.extend(self.starts.iter().filter(inside));
        starts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index() -> TermIndex {
        let mut index = TermIndex::default();
        for (at, term) in [(0, 1), (1, 1), (2, 3), (3, 3), (4, 4)] {
            index.push(LogIndex(at), Term(term));
        }
        index
    }

    #[test]
    fn finds_the_term_of_every_index() {
        let terms = [1, 1, 3, 3, 4].map(|term| Some(Term(term)));
        let found = [0, 1, 2, 3, 4].map(|at| index().term_at(LogIndex(at)));
        assert_eq!(found, terms);
    }

    #[test]
    fn truncating_and_purging_keep_the_rest() {
        let mut cut = index();
        cut.truncate_from(LogIndex(3));
        assert_eq!(cut.starts, [(LogIndex(0), Term(1)), (LogIndex(2), Term(3))]);
        let mut purged = index();
        purged.purge_before(LogIndex(3));
        assert_eq!(purged.term_at(LogIndex(3)), Some(Term(3)));
        assert_eq!(purged.term_at(LogIndex(1)), None);
        assert_eq!(
            index().between(LogIndex(1), LogIndex(4)),
            [(LogIndex(1), Term(1)), (LogIndex(2), Term(3))]
        );
    }
}
