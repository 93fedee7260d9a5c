//! The entry point for reading a range of a partition's records.
//!
//! Invariant: the aborted list is copied before records are read, and after the bound of the read was determined.

use floe_journal::ReadError;
use floe_model::Offset;
use floe_record::StampedBatch;

use super::Partition;
use crate::error::{Error, RetryCause};

impl Partition {
    /// Reads whole batches, from the one that contains `from` until `upto` or about `max_bytes`. A caller that serves a
    /// client converts the error with [`read_failure`].
    pub(crate) async fn read(
        &self,
        from: Offset,
        max_bytes: usize,
        upto: Offset,
    ) -> Result<Vec<StampedBatch>, ReadError> {
        self.log().fetch(from, max_bytes, upto).await
    }

    /// Like [`Partition::read`], but replaces aborted batches with control batches without records.
    /// `upto` must not exceed the last stable offset.
    pub(crate) async fn read_committed(
        &self,
        from: Offset,
        max_bytes: usize,
        upto: Offset,
    ) -> Result<Vec<StampedBatch>, ReadError> {
        let aborted = self.stable_view().aborted;
        let mut batches = self.read(from, max_bytes, upto).await?;
        aborted.hide_in(&mut batches);
        Ok(batches)
    }
}

/// Converts a failed read of the log into an error for the client. If the read failed because the replica is damaged,
/// the replica also gives up its leadership.
pub(crate) fn read_failure(partition: &Partition, error: &ReadError) -> Error {
    match error {
        // The records may just have moved to the bucket, where the client's retry finds them.
        ReadError::OffsetOutOfRange { .. } | ReadError::Purged { .. }
            if partition.manifest().is_some() =>
        {
            Error::OffsetNotAvailable
        }
        ReadError::OffsetOutOfRange { .. } | ReadError::Purged { .. } => Error::OffsetRemoved,
        ReadError::Gap { .. } => Error::OffsetNotAvailable,
        // The healer logs the damage once, and the client's retry succeeds when it has been healed.
        ReadError::Unreadable { .. } => Error::StorageFailed,
        ReadError::Damaged(_) | ReadError::Io { .. } => {
            let topic = &partition.topic;
            let index = partition.key.partition;
            tracing::error!(%topic, partition = %index, %error, "failed to read records from the log");

            let raft = partition.raft();
            // The other replicas still have these records, and one of them will take over as leader.
            if raft.withdraw_damaged() && raft.voters().len() > 1 {
                return Error::Retry(RetryCause::ReplicaDamaged);
            }
            Error::StorageFailed
        }
    }
}
