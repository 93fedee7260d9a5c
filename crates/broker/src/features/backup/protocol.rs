//! The messages about backups that nodes exchange.
//!
//! Invariant: variants are only appended. Those from `Starts` on require feature level 17, those from `Close` on level 18,
//! and `SaveBefore` level 19.

use std::ops::Range;
use std::time::Duration;

use floe_model::{NodeId, Offset, RaftGroupId, RequestId, TopicIdPartition, timeouts, versioned};
use floe_remote::{Chunk, GroupBackup, Stamp};
use floe_rpc::{ClusterReply, ClusterRequest, Payload};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::Backups;
use super::saves::{Ends, SaveReason};
use crate::error::Error;

/// The limit on the Raft groups in one request, so that the response fits in a control message.
pub(super) const GROUPS_MAX: usize = 1024;
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const _: () = assert!(RESPONSE_TIMEOUT.as_millis() < timeouts::CLIENT_LONG_ATTEMPT.as_millis());

/// For each Raft group, its file in the previous backup.
pub(super) type Files = Vec<(RaftGroupId, Vec<Chunk>)>;
/// The Raft groups that a node leads. `None` means that a copy is still in progress.
pub(super) type Entries = Vec<(RaftGroupId, Option<GroupBackup>)>;

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// What `Save` is below feature level 17. The response is [`Entries`].
    Backup(Files),
    /// Asks where partitions begin and end. The response is [`Entries`].
    Status(Files),
    /// Asks which offsets the node has not found in the bucket. The list is empty.
    Unreadable(Files),
    /// Like `Status`, and delays the trims of clients until the partitions are saved.
    Starts(Files),
    /// Asks leaders to store what the bucket lacks. The response has a [`Report`] for each Raft group that the node leads.
    Save(Round, Vec<Wanted>),
    /// Asks the controller for a backup, or for the outcome of that request.
    BackUpNow(RequestId),
    /// Asks leaders to refuse producers during the closings with these versions. The response has a [`ClosedPartition`]
    /// for each Raft group whose end is final.
    Close(Vec<(RaftGroupId, u64)>),
    /// Asks coordinators to abort the transactions that include these partitions. The response is empty.
    AbortTransactions(Vec<TopicIdPartition>),
    /// Asks the controller for a backup with the records before these offsets. The response is a `SaveProgress`.
    SaveBefore(Ends, SaveReason),
}

/// A partition that accepts no further records.
#[derive(Serialize, Deserialize)]
pub(super) struct ClosedPartition {
    /// Only transaction markers can follow these offsets.
    pub(super) offsets: Range<Offset>,
    pub(super) has_open_transaction: bool,
    pub(super) progress: UploadProgress,
}

/// What a leader has stored of a partition so far.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct UploadProgress {
    /// Where its tiered objects end.
    pub(super) uploaded_offset: Offset,
    /// Whether a copy of it is queued, running or ready.
    pub(super) has_copy: bool,
    /// How many chunks the node has stored. It makes one copy at a time, so any chunk brings a queued one closer.
    pub(super) chunk_count: u64,
}

impl UploadProgress {
    pub(super) fn is_beyond(self, earlier: Self) -> bool {
        let has_copied = self.has_copy && self.chunk_count != earlier.chunk_count;
        self.uploaded_offset > earlier.uploaded_offset || has_copied
    }
}

/// The backup that a request belongs to.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Round {
    pub(super) stamp: Stamp,
    /// Whether a copy that was begun for an earlier backup is too old.
    pub(super) needs_new_copies: bool,
    /// Whether there is still time to wait for open transactions.
    pub(super) awaits_transactions: bool,
}

/// A Raft group that is to be saved.
#[derive(Serialize, Deserialize)]
pub(super) struct Wanted {
    pub(super) group: RaftGroupId,
    pub(super) previous_file: Vec<Chunk>,
    /// The end that a leader has already reported in this round.
    pub(super) end: Option<Offset>,
}

/// How far a leader has saved a Raft group.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Report {
    /// The log end offset of a partition, read after a majority had confirmed the leader.
    pub(super) end: Option<Offset>,
    /// What the bucket has, unless a copy is in progress or has failed.
    pub(super) saved: Option<GroupBackup>,
    /// The records below this offset were deleted by a policy, and not because a client had processed them.
    pub(super) expired_before: Offset,
    /// Whether asking again in this round may yield more.
    pub(super) is_in_progress: bool,
}

impl Backups {
    /// Serves another node's request.
    pub(crate) async fn serve_encoded(&self, request: &Payload) -> Result<Payload, Error> {
        let request =
            versioned::decode_any_size(&request.0).map_err(|_| Error::InvalidRequest(None))?;

        Box::pin(self.serve(request)).await
    }

    async fn serve(&self, request: Request) -> Result<Payload, Error> {
        let response = match request {
            Request::Backup(files) => versioned::encode(&self.entries(files)),
            Request::Status(files) => versioned::encode(&self.positions(&files)),
            Request::Unreadable(_) => versioned::encode(&self.unreadable()),
            Request::Starts(files) => versioned::encode(&self.hold_starts(&files)),
            Request::Save(round, wanted) => versioned::encode(&self.save(round, wanted).await),
            Request::BackUpNow(_) | Request::SaveBefore(..) if !self.core.controller.is_local() => {
                return Err(Error::NotController(None));
            }
            Request::BackUpNow(id) => versioned::encode(&self.poll_request(id)),
            Request::SaveBefore(ends, reason) => versioned::encode(&self.poll_save(ends, reason)),
            Request::Close(closings) => versioned::encode(&self.close_partitions(closings).await),
            Request::AbortTransactions(keys) => {
                self.transactions.abort_all_in(&keys).await;
                versioned::encode(&())
            }
        };

        Ok(Payload(response.into()))
    }

    /// Returns `None` if the node, which may be this one, does not respond.
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        node: NodeId,
        request: Request,
    ) -> Option<T> {
        let response = if node == self.core.config.node_id {
            Box::pin(self.serve(request)).await.ok()?
        } else {
            let request =
                ClusterRequest::ReportForBackup(Payload(versioned::encode(&request).into()));
            let raft = &self.core.raft;
            match raft.cluster_call(node, request, RESPONSE_TIMEOUT).await {
                Ok(ClusterReply::BackupReport(response)) => response,
                Ok(_) | Err(_) => return None,
            }
        };

        versioned::decode_any_size(&response.0).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_of_a_closing_have_these_bytes() {
        let closed = ClosedPartition {
            offsets: Offset(1)..Offset(2),
            has_open_transaction: true,
            progress: UploadProgress {
                uploaded_offset: Offset(1),
                has_copy: false,
                chunk_count: 5,
            },
        };
        let close = Request::Close(vec![(RaftGroupId(7), 9)]);
        let abort = Request::AbortTransactions(Vec::new());

        assert_eq!(versioned::encode(&close), [1, 6, 1, 7, 9]);
        assert_eq!(versioned::encode(&abort), [1, 7, 0]);
        assert_eq!(versioned::encode(&closed), [1, 2, 4, 1, 2, 0, 5]);
    }

    #[test]
    fn the_messages_of_a_save_have_these_bytes() {
        let ends = vec![(RaftGroupId(7), Offset(2))];
        let request = Request::SaveBefore(ends.clone(), SaveReason::Operator);
        let progress = crate::features::backup::saves::SaveProgress {
            is_pending: true,
            backup_at_ms: Some(3),
            lacking: ends,
        };

        assert_eq!(versioned::encode(&request), [1, 8, 1, 7, 4, 2]);
        assert_eq!(versioned::encode(&progress), [1, 1, 1, 6, 1, 7, 4]);
    }

    #[test]
    fn the_requests_of_released_nodes_keep_their_bytes() {
        let kinds = [Request::Backup, Request::Status, Request::Unreadable];

        for (number, kind) in (0..).zip(kinds) {
            let request = kind(vec![(RaftGroupId(7), Vec::new())]);
            assert_eq!(versioned::encode(&request), [1, number, 1, 7, 0]);
        }
    }
}
