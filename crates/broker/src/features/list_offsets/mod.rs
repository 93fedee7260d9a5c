//! Serves ListOffsets: finds the earliest offset, the latest offset or the offset for a timestamp.
//!
//! Invariant: a leader responds only after a majority has confirmed its leadership. A deposed leader could
//! return an end offset below records that a consumer has already read, which would look like data loss.

pub(crate) mod epochs;
pub(crate) mod search;

use std::sync::Arc;

use floe_model::{LeaderEpoch, Offset};
use floe_rpc::PartitionKey;

use crate::core::Core;
use crate::error::Error;
use crate::features::fetch::Isolation;

/// Serves the requests for offsets and leader epochs. It has no state.
pub(crate) struct OffsetLookup {
    core: Arc<Core>,
}

impl OffsetLookup {
    pub(crate) fn new(core: &Arc<Core>) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
        })
    }
}

/// A request for one offset of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListOffset {
    /// The partition.
    pub key: PartitionKey,
    /// The leader epoch that the client knows. If set, a leader in another epoch refuses the request.
    pub current_epoch: Option<LeaderEpoch>,
    /// Which offset to find.
    pub sought: OffsetSought,
    /// For a reader of committed records, the partition ends at its last stable offset.
    pub isolation: Isolation,
}

/// Which offset a [`ListOffset`] request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSought {
    /// The log start offset.
    Start,
    /// The high watermark, or the last stable offset.
    End,
    /// The first record with this timestamp or a later one, in milliseconds since the Unix epoch.
    Timestamp(i64),
    /// The first record with the largest timestamp in the log.
    LargestTimestamp,
    /// The first offset that every replica has on its disk.
    LocalStart,
    /// The last offset in the bucket.
    LastUploaded,
    /// The first offset that is not in the bucket yet.
    FirstPending,
}

/// The result of a [`ListOffset`] request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundOffset {
    /// The offset.
    pub offset: Offset,
    /// The timestamp of the record at that offset, if the search was by timestamp.
    pub timestamp_ms: Option<i64>,
    /// The leader epoch of the record at that offset, if known. At the end of the log it is the current epoch.
    pub leader_epoch: Option<LeaderEpoch>,
}

impl OffsetLookup {
    /// Finds an offset. Returns `None` if a search by timestamp matches no record.
    ///
    /// # Errors
    /// This node is not the confirmed leader of the partition, or the request names another leader epoch.
    pub(crate) async fn list_offset(
        &self,
        request: ListOffset,
    ) -> Result<Option<FoundOffset>, Error> {
        self.core.check_serving()?;
        let leader = self
            .core
            .confirmed_leader_replica(request.key, request.current_epoch);
        let (partition, epoch) = leader.await?;
        let stable_end = || {
            (request.isolation != Isolation::ReadUncommitted)
                .then(|| partition.last_stable_offset())
        };
        let found = match request.sought {
            OffsetSought::Start => {
                return Ok(Some(search::at(&partition, partition.log_start_offset())));
            }
            OffsetSought::LocalStart => {
                return Ok(Some(search::at(&partition, partition.local_start_offset())));
            }
            OffsetSought::LastUploaded | OffsetSought::FirstPending => {
                let uploaded = partition
                    .manifest()
                    .and_then(|it| it.rows().next_back())
                    .map(|row| row.next_offset());
                let back = i64::from(request.sought == OffsetSought::LastUploaded);
                return Ok(uploaded.map(|offset| search::at(&partition, Offset(offset.0 - back))));
            }
            OffsetSought::End => {
                return Ok(Some(FoundOffset {
                    offset: stable_end().unwrap_or_else(|| partition.log().high_watermark()),
                    timestamp_ms: None,
                    leader_epoch: Some(epoch),
                }));
            }
            OffsetSought::Timestamp(at_ms) => {
                search::record_at(&self.core, &partition, at_ms).await?
            }
            OffsetSought::LargestTimestamp => search::largest(&self.core, &partition).await?,
        };
        Ok(found.filter(|found| stable_end().is_none_or(|end| found.offset < end)))
    }
}
