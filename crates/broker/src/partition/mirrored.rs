//! Appends the batches that a mirror has copied, and keeps all others out of a mirrored partition (ADR 78).
//!
//! Invariants:
//! - Copied batches are queued only behind an empty queue, and only if they begin at the end of the log. They therefore keep
//!   their offsets.
//! - A partition accepts producers only after it has applied the end of its mirror.

use std::sync::Arc;

use floe_metadata::{State, TopicPhase};
use floe_model::{LeaderEpoch, Offset};
use floe_record::StampedBatch;

use super::{MirrorState, Partition};
use crate::error::{Error, RetryCause};

impl Partition {
    pub(crate) fn mirror_state(&self) -> MirrorState {
        self.state
            .lock()
            .mirror
            .as_deref()
            .cloned()
            .unwrap_or_default()
    }

    /// Fails if a mirror owns the partition. The error is retriable if that is about to end.
    pub(crate) fn check_not_mirrored(&self, metadata: &State) -> Result<(), Error> {
        let Some(topic) = metadata.mirrors().topic(&self.key.topic_id) else {
            return Ok(());
        };
        let own = self.mirror_state();
        match topic.phase {
            _ if !own.is_active()
                && (own.generation >= topic.generation || topic.cutover().is_some()) =>
            {
                Ok(())
            }
            TopicPhase::Mirroring { .. } => Err(Error::Mirrored),
            TopicPhase::Promoting(_) | TopicPhase::Promoted { .. } => {
                Err(Error::Retry(RetryCause::MirrorPromoting))
            }
        }
    }

    /// Whether only a mirror may decide which offsets the partition has.
    pub(crate) fn is_mirrored(&self) -> bool {
        self.check_not_mirrored(&self.metadata.state()).is_err() || self.state.lock().is_mirroring()
    }

    /// The end of the log, if this replica leads in `epoch` and no batch is on its way.
    pub(crate) fn settled_end(&self, epoch: LeaderEpoch) -> Result<Offset, Error> {
        self.end_behind(&mut self.sequencer.lock(), epoch)
    }

    fn end_behind(
        &self,
        sequencer: &mut super::Sequencer,
        epoch: LeaderEpoch,
    ) -> Result<Offset, Error> {
        match self.enter(sequencer)? == epoch && sequencer.batches_waiting() == 0 {
            true => Ok(self.state.lock().next_offset),
            false => Err(Error::Retry(RetryCause::BatchesInFlight)),
        }
    }

    /// Appends batches with consecutive offsets, and waits until they are applied. After an error, some may have been.
    pub(crate) async fn append_copies(
        self: &Arc<Self>,
        epoch: LeaderEpoch,
        batches: Vec<StampedBatch>,
    ) -> Result<(), Error> {
        let last = {
            let mut sequencer = self.sequencer.lock();
            self.check_open()?;
            let end = self.end_behind(&mut sequencer, epoch)?;
            if batches.first().is_some_and(|it| it.base_offset() != end) {
                return Err(Error::Retry(RetryCause::BatchesInFlight));
            }
            if !self.state.lock().is_mirroring() {
                return Err(Error::Retry(RetryCause::MirrorChanging));
            }

            let last = batches
                .into_iter()
                .fold(None, |_, batch| Some(sequencer.append_copy(batch)));
            self.propose_soon(&mut sequencer);
            last
        };
        // If a batch fails, so do all later ones.
        match last {
            Some(last) => last.await.map_err(|_| Error::Timeout)?.map(drop),
            None => Ok(()),
        }
    }
}
