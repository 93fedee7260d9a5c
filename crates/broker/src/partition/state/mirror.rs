//! The part of a partition's state that says whether it follows a mirror, and what that has learned of its source.
//!
//! Invariant: a generation that has ended never begins again, so a leader with stale metadata cannot resume copying.

use std::ops::Range;

use floe_model::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

/// A command of a mirror. Variants are stored in the log, so they may only be appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MirrorStep {
    /// The partition refuses producers from here on.
    Begin,
    /// The following batches have this leader epoch at the source, or -1 if that is not known.
    SourceEpoch(LeaderEpoch),
    /// The initial copy is complete.
    CaughtUp,
    /// The source has deleted these offsets before they were copied.
    Skipped(Range<Offset>),
    /// Whether the copy may differ from the source: it may lack tombstones, or a verification has failed.
    NeedsVerification(bool),
    /// The source lacks the copied records from this offset on.
    Diverged(Offset),
    /// The partition accepts producers from here on.
    End,
    /// The partition's history. A new one follows a repair or a recovery, which may have lost copied records.
    History(u32),
}

/// The state of the newest generation. The default is that of a partition that was never mirrored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MirrorState {
    pub(crate) generation: u64,
    /// Where the generation has ended.
    pub(crate) cutover: Option<Offset>,
    /// The source's newest epoch, with the offset from which it applies.
    pub(crate) source_epoch: Option<(LeaderEpoch, Offset)>,
    /// The epoch of the batches before that offset.
    earlier_epoch: Option<LeaderEpoch>,
    pub(crate) has_caught_up: bool,
    pub(crate) skipped: Option<Range<Offset>>,
    pub(crate) needs_verification: bool,
    pub(crate) diverged_at: Option<Offset>,
    pub(crate) history: u32,
}

impl MirrorState {
    pub(crate) fn is_active(&self) -> bool {
        self.generation > 0 && self.cutover.is_none()
    }

    /// The source's epoch of the last batch in a log that ends at `end`.
    pub(crate) fn last_epoch(&self, end: Offset) -> Option<LeaderEpoch> {
        let (newest, from) = self.source_epoch?;
        if end > from {
            Some(newest)
        } else {
            self.earlier_epoch
        }
        .filter(|it| it.0 >= 0)
    }

    pub(super) fn apply(&mut self, generation: u64, step: MirrorStep, end: Offset) {
        if generation > self.generation && matches!(step, MirrorStep::Begin | MirrorStep::End) {
            *self = Self {
                generation,
                ..Self::default()
            };
        }
        match step {
            _ if generation != self.generation || !self.is_active() => {}
            MirrorStep::Begin => {}
            MirrorStep::SourceEpoch(epoch) => {
                (self.earlier_epoch, self.source_epoch) = (self.last_epoch(end), Some((epoch, end)))
            }
            MirrorStep::CaughtUp => self.has_caught_up = true,
            MirrorStep::Skipped(offsets) => self.skipped = Some(offsets),
            MirrorStep::NeedsVerification(is_needed) => self.needs_verification = is_needed,
            MirrorStep::History(history) => {
                self.needs_verification |= history != self.history && end > Offset::ZERO;
                self.history = history;
            }
            MirrorStep::Diverged(offset) => self.diverged_at = Some(offset),
            MirrorStep::End => self.cutover = Some(end),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::Control;

    #[test]
    fn an_ended_generation_stays_ended_even_if_it_never_began() {
        let mut state = MirrorState::default();
        for (generation, step, end) in [
            (2, MirrorStep::End, 5),
            (2, MirrorStep::Begin, 6),
            (1, MirrorStep::Begin, 7),
            (2, MirrorStep::End, 8),
        ] {
            state.apply(generation, step, Offset(end));
            assert_eq!(state.cutover, Some(Offset(5)));
        }
        state.apply(3, MirrorStep::Begin, Offset(9));
        assert!(state.is_active());
    }

    #[test]
    fn an_epoch_counts_only_once_it_has_a_batch() {
        let mut state = MirrorState::default();
        state.apply(1, MirrorStep::Begin, Offset(0));
        for (epoch, end) in [(3, 0), (4, 5), (6, 5)] {
            state.apply(1, MirrorStep::SourceEpoch(LeaderEpoch(epoch)), Offset(end));
        }
        assert_eq!(
            [5, 6].map(|end| state.last_epoch(Offset(end))),
            [3, 6].map(|it| Some(LeaderEpoch(it)))
        );
    }

    #[test]
    fn a_command_has_these_bytes() {
        let command = Control::Mirror(2, MirrorStep::Skipped(Offset(1)..Offset(3)));
        assert_eq!(command.encode()[..], [1, 8, 1, 2, 3, 2, 6]);
        assert_eq!(Control::decode(&command.encode()), Some(command));
    }
}
