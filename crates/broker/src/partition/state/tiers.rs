//! The part of a partition's state that says which records are in the bucket, and which are still on the replicas.
//!
//! Invariants:
//! - Every readable record lies below the uploaded offset, or at or above the local start offset, unless a repair has
//!   left unlisted records.
//! - Records are never both compacted and only in the bucket, because the cleaner needs the whole log.

use std::ops::Range;
use std::sync::Arc;

use floe_model::Offset;
use floe_remote::{Manifest, RemoteObject};

use super::PartitionState;

impl PartitionState {
    /// The first offset that every replica must keep.
    pub(crate) fn local_start_offset(&self) -> Offset {
        let dropped = self
            .remote
            .as_ref()
            .map(|manifest| manifest.local_start_offset());
        dropped.unwrap_or_default().max(self.log_start_offset)
    }

    /// Whether compacted segments may hold readable records. They are deleted only with the log start offset.
    pub(crate) fn has_compacted_records(&self) -> bool {
        self.compaction.before > self.log_start_offset
    }

    /// The readable offsets that are neither in the manifest nor in a log that begins at `first_offset`. For a tiered
    /// partition, there are none unless it is catching up, or a recovery has lost commands.
    pub(crate) fn unlisted_offsets(&self, first_offset: Offset) -> Option<Range<Offset>> {
        let uploaded = self.remote.as_ref().map(|it| it.uploaded_offset());
        let start = uploaded.unwrap_or_default().max(self.log_start_offset);
        let unlisted = start..first_offset.max(self.local_start_offset());
        (!unlisted.is_empty() && !self.has_compacted_records()).then_some(unlisted)
    }

    pub(super) fn replace_manifest(&mut self, log_start: Offset, manifest: &Manifest) {
        Arc::make_mut(self.remote.get_or_insert_default()).replace_rows(manifest);
        self.trim_before(log_start);
        self.drop_local_before(manifest.local_start_offset());
    }

    pub(super) fn add_object(&mut self, object: RemoteObject, ends_fold: bool) {
        if object.next_offset <= self.next_offset {
            let manifest = Arc::make_mut(self.remote.get_or_insert_default());
            manifest.add(object, ends_fold, self.log_start_offset);
        }
    }

    pub(super) fn drop_local_before(&mut self, offset: Offset) {
        if !self.has_compacted_records()
            && let Some(manifest) = &mut self.remote
        {
            Arc::make_mut(manifest).drop_local_before(offset);
            let start = self.local_start_offset();
            self.transactions.aborted.forget_before(start);
        }
    }
}
