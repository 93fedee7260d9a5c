//! Chooses the kind of the next fault.
//!
//! Invariant: each round uses every kind exactly once, in random order.

use floe_env::Rng;

use super::plan::pick;
use crate::commands::chaos::fault::FaultKind;

/// An endless rotation of fault kinds; it yields nothing if there are no kinds.
#[derive(Debug)]
pub(super) struct Rotation {
    kinds: Vec<FaultKind>,
    /// The fault kinds that have not been used yet in the current round. A round uses every kind once.
    round: Vec<FaultKind>,
}

impl Rotation {
    pub(super) fn of(kinds: Vec<FaultKind>) -> Self {
        let round = Vec::new();
        Self { kinds, round }
    }

    pub(super) fn next(&mut self, rng: &Rng) -> Option<FaultKind> {
        if self.round.is_empty() {
            self.round.clone_from(&self.kinds);
        }
        match self.round.len() {
            0 => None,
            left => Some(self.round.swap_remove(pick(rng, left))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn where_no_kind_is_possible_none_comes() {
        let mut kinds = Rotation::of(Vec::new());
        assert_eq!(kinds.next(&Rng::from_seed(1)), None);
    }

    #[test]
    fn every_kind_comes_once_before_any_comes_again() {
        let rng = Rng::from_seed(2);
        let mut kinds = Rotation::of(FaultKind::DEFAULT.to_vec());
        for _ in 0..20 {
            let mut round: Vec<_> = FaultKind::DEFAULT
                .iter()
                .filter_map(|_| kinds.next(&rng))
                .collect();
            round.sort_unstable();
            assert_eq!(round, FaultKind::DEFAULT);
        }
    }
}
