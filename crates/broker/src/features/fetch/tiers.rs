//! Chooses between the log and the bucket for a read.
//!
//! Records that were uploaded before a repair are intact in the bucket, while the log may have gaps in their place. They
//! are read from the bucket while it works, and otherwise from the log.
//!
//! Invariant: no reader gets a gap for records that the bucket has. It waits for the bucket instead.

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
        first.first()?.is_gap().then_some(manifest)
    }

    /// Ends the batches that were read from the log at `from` before the first gap whose records the bucket has.
    pub(super) fn before_uploaded_gap(
        &self,
        partition: &Partition,
        from: Offset,
        mut batches: Vec<StampedBatch>,
    ) -> Vec<StampedBatch> {
        let is_uploaded_gap = |batch: &StampedBatch| {
            let first = batch.base_offset().max(from);
            batch.is_gap() && self.uploaded_before_repair(partition, first).is_some()
        };
        if self.view.remote.is_some()
            && let Some(kept) = batches.iter().position(is_uploaded_gap)
        {
            batches.truncate(kept);
        }
        batches
    }

    fn uploaded_before_repair(&self, partition: &Partition, offset: Offset) -> Option<&Manifest> {
        let (view, epoch) = (&self.view, self.leader_epoch);
        Some(view.uploaded_before_repair(partition, epoch, offset)?.0)
    }
}
