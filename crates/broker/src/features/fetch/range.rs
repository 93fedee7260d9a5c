//! Reads a range of a led partition from whichever tier has it, for features that choose the offsets themselves.
//!
//! Invariant: the result is never empty, so the offsets before its first batch are known to have no record.

use std::ops::Range;

use floe_model::Offset;
use floe_record::StampedBatch;

use super::read_pass::ReadBounds;
use super::{Fetching, Isolation, Source};
use crate::core::remote::{Load, NotLoaded, RemoteLog, StoredRecords};
use crate::error::Error;
use crate::partition::{Partition, read_failure};

impl Fetching {
    /// Reads the batches from the one that contains `wanted.start`, up to `wanted.end` or about `bytes_max`. The inner error
    /// is a download to wait for. The caller reserves the memory.
    pub(crate) async fn read_range(
        &self,
        partition: &Partition,
        wanted: Range<Offset>,
        bytes_max: usize,
        isolation: Isolation,
    ) -> Result<Result<Vec<StampedBatch>, Load>, Error> {
        let bounds = ReadBounds::of(self, partition, isolation, Source::Leader)?;
        let StoredRecords {
            mut batches,
            aborted,
        } = match bounds.remote_at(&self.core, partition, wanted.start).await {
            Some(manifest) => {
                let log = RemoteLog::new(&self.core, partition.group(), manifest);
                let read = log.read(wanted.start, bytes_max);
                let last = read.as_ref().ok().and_then(|it| it.batches.last());
                log.read_ahead(last.map_or(wanted.start, StampedBatch::next_offset));
                match read {
                    Ok(records) => records,
                    Err(NotLoaded {
                        has_failed: true, ..
                    }) => return Err(Error::StorageFailed),
                    Err(NotLoaded { load, .. }) => {
                        return load.map(Err).ok_or(Error::OffsetNotAvailable);
                    }
                }
            }
            None => {
                let mut read = partition
                    .read(wanted.start, bytes_max, wanted.end.min(bounds.end))
                    .await;
                // Compaction may have removed the whole range.
                if read.as_ref().is_ok_and(Vec::is_empty) {
                    read = partition.read(wanted.start, 1, bounds.end).await;
                }
                let batches = read.map_err(|error| read_failure(partition, &error))?;
                StoredRecords {
                    batches: bounds.before_uploaded_gap(partition, wanted.start, batches),
                    aborted: bounds.view.aborted.clone(),
                }
            }
        };
        batches.truncate(
            batches
                .partition_point(|it| it.base_offset() < wanted.end)
                .max(1),
        );
        if isolation == Isolation::HideAborted {
            aborted.hide_in(&mut batches);
        }
        match batches.last() {
            Some(last) if last.next_offset() > wanted.start => Ok(Ok(batches)),
            Some(_) | None => Err(Error::OffsetNotAvailable),
        }
    }
}
