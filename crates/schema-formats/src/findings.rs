//! Collects the incompatibilities of two schemas, and memoizes the comparison of recursive types.
//!
//! Invariants:
//! - A comparison reports at most [`FINDINGS_MAX`] distinct messages, in the order in which it found them.
//! - A pair of types counts as compatible while it is being compared, which ends recursion. If it turns out to be
//!   incompatible, every success that may have relied on it is forgotten.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use crate::error::Invalid;
use crate::limits::{Budget, Limit, WALK_DEPTH_MAX, deeper};

const FINDINGS_MAX: usize = 20;

/// The reasons why a reader cannot read a writer's records.
#[derive(Clone, Default)]
pub(crate) struct Findings {
    reasons: Vec<Invalid>,
}

impl Findings {
    pub(crate) fn at(place: impl Display, reason: impl Display) -> Self {
        Self {
            reasons: vec![Invalid::at(place, reason)],
        }
    }

    /// A finding whose place [`Findings::or_at`] adds.
    pub(crate) fn unplaced(reason: impl Display) -> Self {
        Self::at("", reason)
    }

    pub(crate) fn add(&mut self, place: impl Display, reason: impl Display) {
        if self.reasons.len() < FINDINGS_MAX {
            self.merge(Self::at(place, reason));
        }
    }

    pub(crate) fn merge(&mut self, other: Self) {
        for finding in other.reasons {
            if self.reasons.len() < FINDINGS_MAX && !self.reasons.contains(&finding) {
                self.reasons.push(finding);
            }
        }
    }

    /// Sets the place of each finding that has none.
    pub(crate) fn or_at(self, place: &str) -> Self {
        let placed = self.reasons.into_iter().map(|reason| reason.or_at(place));
        Self {
            reasons: placed.collect(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.reasons.is_empty()
    }

    pub(crate) fn into_messages(self) -> Vec<String> {
        self.reasons.iter().map(Invalid::to_string).collect()
    }

    fn bytes(&self) -> usize {
        self.reasons.iter().map(Invalid::bytes).sum()
    }
}

/// The results for pairs of types, which are identified by `K`.
#[derive(Default)]
pub(crate) struct Memo<K> {
    pub(crate) budget: Budget,
    compatible: BTreeSet<K>,
    /// The members of `compatible` in the order of their insertion.
    history: Vec<K>,
    incompatible: BTreeMap<K, Findings>,
    /// For each comparison in progress, its position in `history`.
    open: Vec<usize>,
}

impl<K: Copy + Ord> Memo<K> {
    /// Returns the known result. Without one, the caller compares the pair and calls [`Memo::finish`].
    pub(crate) fn start(&mut self, pair: K) -> Result<Option<Findings>, Limit> {
        self.budget.spend(1)?;

        if let Some(findings) = self.incompatible.get(&pair) {
            self.budget.spend_bytes(findings.bytes())?;
            return Ok(Some(findings.clone()));
        }

        // The pair counts as compatible while it is being compared, which ends recursion.
        let is_new = self.compatible.insert(pair);
        if !is_new {
            return Ok(Some(Findings::default()));
        }

        deeper(self.open.len(), WALK_DEPTH_MAX)?;
        self.open.push(self.history.len());
        self.history.push(pair);
        Ok(None)
    }

    /// Records the result of the innermost comparison in progress.
    pub(crate) fn finish(&mut self, pair: K, findings: Findings) -> Result<Findings, Limit> {
        if let Some(position) = self.open.pop()
            && !findings.is_empty()
        {
            // The successes since this comparison started may have relied on it.
            for assumed in self.history.drain(position..) {
                self.compatible.remove(&assumed);
            }

            self.budget.spend_bytes(findings.bytes())?;
            self.incompatible.insert(pair, findings.clone());
        }
        Ok(findings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_success_that_relied_on_a_failed_assumption_is_forgotten() {
        let mut memo = Memo::default();
        assert!(memo.start("outer").unwrap().is_none());
        assert!(memo.start("inner").unwrap().is_none());
        assert!(memo.start("outer").unwrap().unwrap().is_empty());
        memo.finish("inner", Findings::default()).unwrap();
        memo.finish("outer", Findings::unplaced("no")).unwrap();
        assert!(!memo.start("outer").unwrap().unwrap().is_empty());
        assert!(memo.start("inner").unwrap().is_none());
    }
}
