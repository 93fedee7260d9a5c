//! Chooses between the log and the bucket for a read.
//!
//! Records that were uploaded before a repair are intact in the bucket, while the log may have gaps in their place. They
//! are read from the bucket while it works, and otherwise from the log.
//!
//! Invariant: no reader skips records that the bucket has, neither at a gap nor because a gap has replaced the marker of
//! their transaction. It waits for the bucket instead.

use floe_model::Offset;
use floe_record::StampedBatch;
use floe_remote::Manifest;

use super::read_pass::ReadBounds;
use crate::core::Core;
use crate::partition::Partition;

impl ReadBounds {
    /// The manifest, if `offset` is to be read from the bucket.
    pub(super) async fn remote_at(
        &self,
        core: &Core,
        partition: &Partition,
        offset: Offset,
    ) -> Option<&Manifest> {
        if let Some(manifest) = self.view.remote_at(offset) {
            return Some(manifest);
        }
        let manifest = self.uploaded_before_repair(partition, offset)?;
        if core.remote.is_working() {
            return Some(manifest);
        }
        let first = Box::pin(partition.read(offset, 1, self.end)).await.ok()?;
        self.may_lack_records(first.first()?).then_some(manifest)
    }

    /// Ends the batches that were read from the log at `from` before the first one that must come from the bucket.
    pub(super) fn before_uploaded_gap(
        &self,
        partition: &Partition,
        from: Offset,
        mut batches: Vec<StampedBatch>,
    ) -> Vec<StampedBatch> {
        let is_uploaded_gap = |batch: &StampedBatch| {
            let first = batch.base_offset().max(from);
            self.may_lack_records(batch) && self.uploaded_before_repair(partition, first).is_some()
        };
        if self.uploaded_before_repair(partition, from).is_some()
            && let Some(kept) = batches.iter().position(is_uploaded_gap)
        {
            batches.truncate(kept);
        }
        batches
    }

    /// A transaction whose marker is lost counts as aborted in the log, while the bucket knows its outcome.
    fn may_lack_records(&self, batch: &StampedBatch) -> bool {
        if !batch.header().is_transactional() {
            return batch.is_gap();
        }

        let aborted = self
            .view
            .aborted
            .overlapping(batch.base_offset()..batch.next_offset());
        aborted.has_records_of(batch)
    }

    fn uploaded_before_repair(&self, partition: &Partition, offset: Offset) -> Option<&Manifest> {
        let (view, epoch) = (&self.view, self.leader_epoch);
        Some(view.uploaded_before_repair(partition, epoch, offset)?.0)
    }
}
