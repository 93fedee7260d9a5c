//! Writes transaction markers to a partition on its leader.
//!
//! A marker goes through the sequencer like a produced batch, and shares Raft entries with produced batches.
//!
//! Invariant: a marker is reported as written only after it has been applied.

use std::sync::Arc;
use std::time::Duration;

use floe_model::{Offset, ProducerId, TransactionMarker};

use super::sequencer::{Answer, Sequencer};
use super::{Partition, PartitionState};
use crate::error::Error;

/// How long to wait until a marker is applied. It may still be applied after this time.
const MARKER_LIMIT: Duration = Duration::from_secs(5);

impl Partition {
    /// Appends a marker, unless its transaction has already ended here, and waits until it is applied.
    pub(crate) async fn write_marker(
        self: &Arc<Self>,
        marker: TransactionMarker,
        timestamp_ms: i64,
    ) -> Result<(), Error> {
        // The partition has refused the transaction's records, and a marker would take the offset of a copied one.
        if self.is_mirrored() && self.state.lock().open_epoch(marker.producer_id).is_none() {
            return self.serving_epoch().map(drop);
        }
        let queued = self
            .queue_marker(|sequencer, state| sequencer.append_marker(&marker, timestamp_ms, state));
        applied(self, queued?).await.map(drop)
    }

    /// Aborts a producer's open transaction without its coordinator. Returns whether there was such a transaction.
    pub(crate) async fn force_abort(
        self: &Arc<Self>,
        producer_id: ProducerId,
        first_offset: Option<Offset>,
        timestamp_ms: i64,
    ) -> Result<bool, Error> {
        let queued = self.queue_marker(|sequencer, state| {
            sequencer.append_forced_abort(producer_id, first_offset, timestamp_ms, state)
        });
        applied(self, queued?).await
    }

    fn queue_marker(
        self: &Arc<Self>,
        append: impl FnOnce(&mut Sequencer, &PartitionState) -> Result<Option<Answer>, Error>,
    ) -> Result<Option<Answer>, Error> {
        let mut sequencer = self.sequencer.lock();
        self.enter(&mut sequencer)?;
        sequencer.room = self.room();
        let answer = append(&mut sequencer, &self.state.lock())?;
        self.propose_soon(&mut sequencer);
        Ok(answer)
    }
}

/// Waits for a queued marker. Returns false if none had to be queued.
async fn applied(partition: &Partition, answer: Option<Answer>) -> Result<bool, Error> {
    let Some(answer) = answer else {
        return Ok(false);
    };
    match floe_raft::patient_timeout(MARKER_LIMIT, || partition.raft.disk_patience(), answer).await
    {
        Ok(Ok(outcome)) => outcome.map(|_| true),
        // The sender is dropped without a result only when the node stops.
        Ok(Err(_)) | Err(_) => Err(Error::Timeout),
    }
}
