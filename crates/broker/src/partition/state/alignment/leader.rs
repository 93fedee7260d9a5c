//! Writes the leader's state into the log.
//!
//! Invariant: batches and other commands wait only during an attempt, so one that keeps failing blocks no client.

use std::sync::Arc;

use floe_model::{LeaderEpoch, LogIndex};
use floe_raft::survivor::history_of;

use crate::error::{Error, RetryCause};
use crate::partition::{CONTROL_LIMIT, CONTROL_RETRY, Control, Partition};

/// The size of a part, which equals that of an entry with many batches.
const PART_BYTES: usize = 1 << 20;

impl Partition {
    /// Whether this replica leads in a history in which the replicas have not been aligned yet.
    pub(crate) fn is_alignment_due(&self) -> bool {
        let Ok(epoch) = self.serving_epoch() else {
            return false;
        };

        let aligned = self.state.lock().aligned_term().max(self.raft.base_term());
        history_of(aligned) < history_of(epoch.term())
    }

    /// Tries to give every replica this leader's state. The alignment stays due if another entry has come between.
    pub(crate) async fn align_replicas(self: &Arc<Self>) -> Result<(), Error> {
        let epoch = self.serving_epoch()?;

        self.sequencer.lock().is_held = true;
        let written = self.write_state(epoch).await;

        let mut sequencer = self.sequencer.lock();
        sequencer.is_held = false;
        self.propose_soon(&mut sequencer);
        written
    }

    async fn write_state(&self, epoch: LeaderEpoch) -> Result<(), Error> {
        // The index is read first. If the state is newer, the parts get later indexes than they name, and have no effect.
        let drained = tokio::time::timeout(CONTROL_LIMIT, self.drained_at(epoch)).await;
        let applied = drained.map_err(|_| Error::Timeout)??;
        let state = self.state.lock().clone();

        for part in state.into_parts(applied, PART_BYTES) {
            self.propose_control(epoch, &Control::Align(part)).await?;
        }
        Ok(())
    }

    /// Waits until the leader of `epoch` has applied its whole log, and returns the index of the last entry.
    async fn drained_at(&self, epoch: LeaderEpoch) -> Result<LogIndex, Error> {
        while self.serving_epoch()? == epoch {
            let has_entry_in_flight = self.sequencer.lock().has_entry_in_flight();
            let progress = self.log().progress();
            if !has_entry_in_flight
                && let Some(applied) = progress.applied
                && progress.applied == progress.last
            {
                return Ok(applied.index);
            }

            tokio::time::sleep(CONTROL_RETRY).await;
        }
        Err(Error::Retry(RetryCause::LeaderEpochChanged))
    }
}
