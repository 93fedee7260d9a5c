//! Opens finished records again, for a redrive.
//!
//! Invariants:
//! - A request takes effect completely or not at all.
//! - A redrive's position is committed with its records, so each dead letter reopens its record at most once in a pass.

use std::collections::BTreeSet;

use floe_model::{Offset, TopicIdPartition};

use super::{Becoming, Delivery, Rules};
use crate::{RedrivePosition, Step};

/// Why records cannot be reopened now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReopenRefusal {
    /// One of them is about to be finished, or another redrive is being committed.
    Settling,
    /// The share partition has too many open records.
    Full,
}

impl Delivery {
    /// Opens finished records again, and ignores those that are going to be delivered anyway or have been removed. One
    /// request may exceed the limit on open records, because a large one might otherwise never fit.
    ///
    /// # Errors
    /// See [`ReopenRefusal`].
    pub fn reopen(
        &mut self,
        offsets: &BTreeSet<Offset>,
        rules: &Rules,
    ) -> Result<Vec<Step>, ReopenRefusal> {
        let is_settling =
            |&offset: &Offset| self.dead.contains(offset) || self.committing.contains(offset);
        if offsets.iter().any(is_settling) {
            return Err(ReopenRefusal::Settling);
        }

        let is_finished = |&offset: &Offset| {
            (self.log_start..self.cursor).contains(&offset)
                && !self.available.contains(offset)
                && !self.blocked.contains(offset)
                && !self.locked.contains(offset)
                && !self.waiting.contains(offset)
        };
        let finished: Vec<_> = offsets.iter().copied().filter(is_finished).collect();
        if !finished.is_empty() && self.room_for_new(rules) == 0 {
            return Err(ReopenRefusal::Full);
        }

        let mut steps = Vec::new();
        for run in finished.chunk_by(|one, next| *one + 1 == *next) {
            let offsets = run[0]..run[run.len() - 1] + 1;
            self.note_unread(offsets.clone());
            self.committing.insert(offsets.clone(), Becoming::Open);
            steps.push(Step::Reopen(offsets));
        }

        self.check_invariants();
        Ok(steps)
    }

    /// Whether a committed redrive has covered this dead letter.
    #[must_use]
    pub fn is_redriven(&self, letters: TopicIdPartition, pass: u64, letter: Offset) -> bool {
        self.redrives.last_letter(letters, pass) >= Some(letter)
    }

    /// Like [`Self::reopen`], for the records of the dead letters up to `position` that are not redriven yet.
    ///
    /// # Errors
    /// See [`ReopenRefusal`].
    pub fn redrive(
        &mut self,
        offsets: &BTreeSet<Offset>,
        position: RedrivePosition,
        rules: &Rules,
    ) -> Result<Vec<Step>, ReopenRefusal> {
        if self.is_redriven(position.letters, position.pass, position.last_letter) {
            return Ok(Vec::new());
        }
        if self.is_committing_redrive {
            return Err(ReopenRefusal::Settling);
        }

        let mut steps = self.reopen(offsets, rules)?;
        steps.push(Step::Redriven(position));
        self.is_committing_redrive = true;
        Ok(steps)
    }
}
