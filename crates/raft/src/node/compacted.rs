//! Receives the compacted segments that a leader sends ahead of a snapshot.
//!
//! The sender's term is not checked. Compacted segments hold only committed records, so those of a deposed leader are
//! as valid as those of the current one.

use floe_journal::{CompactionError, RaftGroupLog, SegmentChunk, StoreError};
use floe_rpc::{CompactedReply, CompactedStep, CompactedTransfer};

use crate::replica::Replica;

/// Performs one step of a transfer.
pub(super) async fn receive(replica: &Replica, request: CompactedTransfer) -> CompactedReply {
    if replica.is_stopped() {
        return CompactedReply::Failed;
    }
    let group = request.route.group;
    store(&replica.log, request).await.unwrap_or_else(|error| {
        // The leader retries twice a second, and a full disk is reported elsewhere.
        if !matches!(error, CompactionError::Store(StoreError::Full)) {
            tracing::warn!(%group, %error, "could not store the leader's compacted segments");
        }
        CompactedReply::Failed
    })
}

async fn store(
    log: &RaftGroupLog,
    request: CompactedTransfer,
) -> Result<CompactedReply, CompactionError> {
    let transfer = (request.route.from.0, request.transfer_id);

    match request.step {
        CompactedStep::Offer {
            manifest,
            log_start,
        } => {
            let wanted = log.receive_offer(transfer, &manifest, log_start).await?;
            return Ok(wanted.map_or(CompactedReply::Done, CompactedReply::Wanted));
        }
        CompactedStep::Chunk {
            segment,
            offset_bytes,
            data,
        } => {
            if !log.has_space_for_snapshot(data.0.len() as u64) {
                return Err(StoreError::Full.into());
            }

            let chunk = SegmentChunk {
                segment,
                position: offset_bytes,
                data: data.0,
            };
            log.receive_chunk(transfer, chunk).await?;
        }
        CompactedStep::Commit => log.commit_received(transfer).await?,
    }

    Ok(CompactedReply::Done)
}
