//! Sends a snapshot to a remote replica in chunks, after the compacted segments that it covers.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use floe_model::Term;
use floe_rpc::{SnapshotChunk, SnapshotReply};
use openraft::RPCTypes;
use openraft::anyerror::AnyError;
use openraft::type_config::alias::SnapshotOf;

use super::replies::{failed, read_vote, stale_acknowledgement, unreachable};
use super::{ReplicaClient, RpcResult};
use crate::binding::layout;
use crate::binding::type_config::{RaftVote, Types, from_raft};

/// The size of one snapshot chunk. A chunk must fit into one frame of the bulk channel.
pub(super) const CHUNK_BYTES: usize = 512 << 10;
/// The timeout for sending one snapshot chunk. It is long, because for the last chunk it includes the installation.
pub(super) const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);

impl ReplicaClient {
    /// Adds an accepted chunk to a transfer's `sent_bytes`, and records the replica's progress.
    pub(super) fn note_transferred(&self, sent_bytes: &mut u64, chunk_bytes: usize) {
        *sent_bytes += chunk_bytes as u64;
        self.acknowledged
            .note_transferred(self.route.to, self.term, *sent_bytes);
    }

    pub(super) async fn send_snapshot(
        &self,
        vote: &RaftVote,
        snapshot: SnapshotOf<Types, Bytes>,
    ) -> RpcResult<RaftVote> {
        let Some(last_log_id) = snapshot.meta.last_log_id.as_ref().map(from_raft) else {
            return Err(unreachable(&AnyError::error("empty snapshot")));
        };
        let data = snapshot.snapshot;

        // Wait without a timeout: sending a snapshot does not block a purge.
        let link = self.links.up(self.location.node_id).await;
        let transfer_id = self.transfers.fetch_add(1, Ordering::Relaxed);

        let state = layout::decode_state(&data).map_err(|error| unreachable(&error))?;
        let mut sent_bytes = 0;
        Box::pin(self.send_compacted(&link, transfer_id, state.next_offset, &mut sent_bytes))
            .await?;

        let term = Term(vote.leader_id.term);
        let to = self.route.to;
        let asked = self.acknowledged.ask(self.route.to);
        let mut offset = 0;
        loop {
            let end = data.len().min(offset + CHUNK_BYTES);
            let chunk = SnapshotChunk {
                route: self.route,
                vote: layout::encode_vote(vote).into(),
                last_log_id,
                transfer_id,
                total_bytes: data.len() as u64,
                offset_bytes: offset as u64,
                data: data.slice(offset..end).into(),
            };

            let call = link.bulk(CHUNK_TIMEOUT, |api, ctx| async move {
                api.snapshot_chunk(ctx, chunk).await
            });
            let reply = call.await.map_err(|error| {
                failed(&error, RPCTypes::InstallSnapshot, self.route, CHUNK_TIMEOUT)
            })?;

            match reply {
                SnapshotReply::Accepted(vote) if end == data.len() => {
                    let vote = read_vote(&vote)?;
                    // A reply with a higher term means that the replica rejected the snapshot.
                    let taken = vote.leader_id.term == term.0;
                    if taken && !self.acknowledged.note(to, asked, term, Some(last_log_id)) {
                        return Err(stale_acknowledgement());
                    }
                    return Ok(vote);
                }
                SnapshotReply::Accepted(_) => {
                    self.note_transferred(&mut sent_bytes, end - offset);
                    offset = end;
                }
                SnapshotReply::Restart | SnapshotReply::UnknownReplica | SnapshotReply::Failed => {
                    return Err(unreachable(&AnyError::error(format!("{reply:?}"))));
                }
            }
        }
    }
}
