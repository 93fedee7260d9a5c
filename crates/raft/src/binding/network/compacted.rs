//! Sends a partition's compacted segments to a replica, ahead of the Raft snapshot that needs them.
//!
//! Invariant: a snapshot is sent only after the replica has durably stored compacted segments that reach the start of
//! the log after that snapshot. Otherwise the replica would lack the records below that start.

use floe_journal::{OutgoingSegments, SegmentChunk};
use floe_model::Offset;
use floe_rpc::{CompactedReply, CompactedStep, CompactedTransfer, PeerLink};
use openraft::RPCTypes;
use openraft::anyerror::AnyError;

use super::appends::RECHECK_THROTTLE;
use super::replies::{failed, unreachable};
use super::snapshots::{CHUNK_BYTES, CHUNK_TIMEOUT};
use super::{ReplicaClient, RpcResult};
use crate::liveness::QuorumRole;
use crate::recovery::{CommitStall, LogGrowth};

impl ReplicaClient {
    /// Makes sure that the replica has the records below `log_start`, if they are in compacted segments. Adds what
    /// the replica accepts to `sent_bytes`.
    pub(super) async fn send_compacted(
        &self,
        link: &PeerLink,
        transfer_id: u64,
        log_start: Offset,
        sent_bytes: &mut u64,
    ) -> RpcResult<()> {
        let log = self.store.log();
        if let Some(damage) = log.is_damaged() {
            return Err(unreachable(&damage));
        }
        let Some(mut segments) = log.send_compacted() else {
            return Ok(());
        };

        let manifest = segments.manifest().into();
        let offer = CompactedStep::Offer {
            manifest,
            log_start,
        };
        let CompactedReply::Wanted(wanted) = self.call(link, transfer_id, offer).await? else {
            return Ok(());
        };

        let group = self.route.group;
        let to = self.location.node_id;
        let count = wanted.len();
        tracing::info!(%group, %to, count, "sending compacted segments to a replica");
        segments.select(wanted);

        let mut stall = CommitStall::default();
        let mut growth = LogGrowth::default();
        while let Some(chunk) = self
            .next_chunk(&mut segments, &mut stall, &mut growth)
            .await?
        {
            let size_bytes = chunk.data.len();
            let step = CompactedStep::Chunk {
                segment: chunk.segment,
                offset_bytes: chunk.position,
                data: chunk.data.into(),
            };
            self.call(link, transfer_id, step).await?;
            self.note_transferred(sent_bytes, size_bytes);
        }

        self.call(link, transfer_id, CompactedStep::Commit)
            .await
            .map(drop)
    }

    /// Reads the next chunk, and returns it once the recovery throttle lets it pass. Chunks that only make up for
    /// the growth of the log are not throttled. Otherwise, fast producers would make the leader purge the entries
    /// after the snapshot before the transfer ends, and the replica would need one snapshot after another.
    async fn next_chunk(
        &self,
        segments: &mut OutgoingSegments,
        stall: &mut CommitStall,
        growth: &mut LogGrowth,
    ) -> RpcResult<Option<SegmentChunk>> {
        let chunk = segments.next_chunk(CHUNK_BYTES).await;
        let Some(chunk) = chunk.map_err(|error| unreachable(&error))? else {
            return Ok(None);
        };

        let size_bytes = chunk.data.len() as u64;
        let mut admitted = std::pin::pin!(self.recovery.admit(size_bytes));
        while self.is_throttled(stall) {
            if growth.covers_chunk(self.store.log().applied_bytes()) {
                growth.spend(size_bytes);
                break;
            }
            let admission = tokio::time::timeout(RECHECK_THROTTLE, &mut admitted).await;
            if admission.is_ok() {
                break;
            }
        }

        Ok(Some(chunk))
    }

    /// Whether the leader can commit without the replica, so that its recovery must wait for the throttle.
    pub(super) fn is_throttled(&self, stall: &mut CommitStall) -> bool {
        match (self.quorum_role_of)(self.location.node_id) {
            QuorumRole::Learner => true,
            QuorumRole::Voter => {
                let (log, now) = (self.store.log().progress(), self.clock.now());
                !stall.is_stalled(log.applied, log.last, now)
            }
            QuorumRole::Essential => false,
        }
    }

    async fn call(
        &self,
        link: &PeerLink,
        transfer_id: u64,
        step: CompactedStep,
    ) -> RpcResult<CompactedReply> {
        let request = CompactedTransfer {
            route: self.route,
            transfer_id,
            step,
        };

        let call = link.bulk(CHUNK_TIMEOUT, |api, ctx| async move {
            api.compacted_transfer(ctx, request).await
        });

        match call.await {
            Ok(CompactedReply::Failed) => Err(unreachable(&AnyError::error(
                "the replica did not accept the compacted segments",
            ))),
            Ok(reply) => Ok(reply),
            Err(error) => Err(failed(
                &error,
                RPCTypes::InstallSnapshot,
                self.route,
                CHUNK_TIMEOUT,
            )),
        }
    }
}
