//! The protocol between nodes: the `PeerApi` service and its messages.
//!
//! The encoding is positional, so methods and fields may only be appended, together with a new
//! protocol version. `append` uses the data connections, `snapshot_chunk`, `compacted_transfer` and `read_stored` the
//! bulk connection, and everything else the control connection. Raft votes are opaque bytes here. A Raft message names
//! the replica and the disk that it is addressed to, and any other replica rejects it.

use floe_model::{Incarnation, LeaderEpoch, LogId, NodeUuid, Offset, RaftGroupId, ReplicaId, Term};
use serde::{Deserialize, Serialize};

use crate::{ClusterReply, ClusterRequest, Failure, Payload, WireEntry};

/// The protocol between nodes.
#[tarpc::service]
pub trait PeerApi {
    /// Appends to the logs of many groups. One reply per request, in request order.
    async fn append(requests: Vec<AppendEntries>) -> Vec<AppendReply>;
    /// Asks for a vote.
    async fn vote(request: VoteRequest) -> VoteReply;
    /// Asks whether a vote would be given.
    async fn pre_vote(request: VoteRequest) -> VoteReply;
    /// Tells a follower to start an election immediately.
    async fn transfer_leader(request: TransferLeader) -> TransferReply;
    /// Sends one chunk of a snapshot.
    async fn snapshot_chunk(request: SnapshotChunk) -> SnapshotReply;
    /// Sends a heartbeat that lists the Raft groups that the sender leads.
    async fn beat(beat: Beat) -> BeatReply;
    /// Asks whether the receiver agrees with the sender that these Raft groups have no leader.
    async fn agree_leaderless(request: AgreeLeaderless) -> AgreeLeaderlessReply;
    /// Sent by a restarted node to report where its Raft logs end, so that the receiver can check that the logs
    /// still contain every entry that the node acknowledged before the restart.
    async fn last_log_ids(request: LastLogIds) -> LastLogIdsReply;
    /// Cluster matters: formation, registration, metadata.
    async fn cluster(request: ClusterRequest) -> Result<ClusterReply, Failure>;
    /// Performs one step of the transfer of compacted segments that precedes a snapshot. Requires feature level 7.
    async fn compacted_transfer(request: CompactedTransfer) -> CompactedReply;
    /// Asks where the receiver's logs of these groups end, on behalf of repaired replicas. The reply is in the same
    /// order, with `None` for a group without a log. The receiver must support feature level 10.
    async fn report_logs(groups: Vec<RaftGroupId>) -> Vec<Option<LogReport>>;
    /// Reads from the receiver's files of a group, for a replica that heals its own. The `journal` crate encodes the
    /// request and the reply. Requires feature level 10.
    async fn read_stored(group: RaftGroupId, request: Payload) -> Payload;
    /// Reports that clients of the sender are waiting for the leaders of these groups, which the receiver then opens and
    /// elects first. The receiver must support feature level 18.
    async fn request_leaders(groups: Vec<RaftGroupId>);
}

/// The sender and the recipient of a Raft message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The group.
    pub group: RaftGroupId,
    /// The sending replica.
    pub from: ReplicaId,
    /// The receiving replica.
    pub to: ReplicaId,
    /// The disk that holds the receiving replica.
    pub to_node_uuid: NodeUuid,
}

/// Entries for one replica of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendEntries {
    /// The sender and the recipient.
    pub route: Route,
    /// The leader's vote.
    pub vote: Payload,
    /// The entry before the first one sent.
    pub prev: Option<LogId>,
    /// The leader's commit.
    pub commit: Option<LogId>,
    /// The entries. An empty list is a heartbeat.
    pub entries: Vec<WireEntry>,
}

impl AppendEntries {
    /// Whether every record batch matches its CRC. The receiver must check this before it stores the entries, because
    /// the checksum of a frame leaves large batches out, and older releases send none.
    #[must_use]
    pub fn has_intact_batches(&self) -> bool {
        self.entries.iter().all(|entry| entry.0.verify_bodies())
    }

    /// Returns an upper bound on the encoded size, which is at most a few percent too high.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        let entries: usize = self
            .entries
            .iter()
            .map(|entry| entry.0.encoded_len() + 8 * entry.0.batches().len() + 16)
            .sum();
        entries + self.vote.len() + 128
    }
}

/// The answer to one [`AppendEntries`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendReply {
    /// The group.
    pub group: RaftGroupId,
    /// What happened.
    pub outcome: AppendOutcome,
}

/// What became of an append.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendOutcome {
    /// All entries are durable.
    Appended,
    /// The entries up to and including this log id are durable. The later entries of the request were not accepted.
    AppendedUpto(Option<LogId>),
    /// The follower's log does not contain the entry `prev`.
    Conflict,
    /// The replica has seen this higher vote.
    HigherVote(Payload),
    /// The receiving node has no replica of this Raft group, or its replica is not the one that was addressed.
    UnknownReplica,
    /// The replica's log is damaged.
    Damaged,
    /// The storage is full, so the leader must retry later.
    Busy,
    /// The replica stopped.
    Stopped,
}

/// A request for a vote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoteRequest {
    /// The sender and the recipient.
    pub route: Route,
    /// The candidate's vote.
    pub vote: Payload,
    /// The end of the candidate's log.
    pub last_log_id: Option<LogId>,
    /// Whether the leader asked the candidate to take over, so that voters may ignore the leader's
    /// lease.
    pub leadership_transfer: bool,
}

/// The answer to a [`VoteRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VoteReply {
    /// The voter's decision.
    Voted {
        /// The voter's vote after the request.
        vote: Payload,
        /// Whether it is for the candidate.
        granted: bool,
        /// The end of the voter's log.
        last_log_id: Option<LogId>,
    },
    /// The receiving node has no replica of this Raft group, or its replica is not the one that was addressed.
    UnknownReplica,
    /// The replica may not vote: damaged, fenced or stopped.
    MayNotVote,
}

/// A request to start an election, for a leader transfer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferLeader {
    /// The sender and the recipient.
    pub route: Route,
    /// The leader's vote.
    pub vote: Payload,
    /// The end of the leader's log.
    pub last_log_id: Option<LogId>,
}

/// The answer to a [`TransferLeader`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransferReply {
    /// The replica will start an election once it has the leader's whole log.
    Accepted,
    /// The replica will not start an election.
    Refused,
}

/// One chunk of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotChunk {
    /// The sender and the recipient.
    pub route: Route,
    /// The leader's vote.
    pub vote: Payload,
    /// The last entry that the snapshot covers.
    pub last_log_id: LogId,
    /// Distinguishes transfers.
    pub transfer_id: u64,
    /// Size of the whole snapshot.
    pub total_bytes: u64,
    /// Where `data` goes.
    pub offset_bytes: u64,
    /// The bytes.
    pub data: Payload,
}

/// The answer to a [`SnapshotChunk`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SnapshotReply {
    /// The receiver accepted the chunk or, if this was the last chunk, the whole snapshot. The payload is the
    /// receiver's encoded Raft vote.
    Accepted(Payload),
    /// Start again from byte 0.
    Restart,
    /// The receiving node has no replica of this Raft group, or its replica is not the one that was addressed.
    UnknownReplica,
    /// The store cannot take it.
    Failed,
}

/// One step of the transfer of a partition's compacted segments.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompactedTransfer {
    /// The sender and the recipient.
    pub route: Route,
    /// Distinguishes the transfers of one sender.
    pub transfer_id: u64,
    /// The step.
    pub step: CompactedStep,
}

/// The steps of a [`CompactedTransfer`], in the order in which they are sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompactedStep {
    /// Describes the sender's compacted segments.
    Offer {
        /// The sender's encoded manifest.
        manifest: Payload,
        /// The offset at which the Raft log starts after the snapshot.
        log_start: Offset,
    },
    /// Carries a part of one segment's file.
    Chunk {
        /// The segment's index in the manifest.
        segment: u32,
        /// The position of `data` in the file.
        offset_bytes: u64,
        /// The bytes.
        data: Payload,
    },
    /// Asks the recipient to replace its compacted segments with the offered ones.
    Commit,
}

/// The answer to a [`CompactedTransfer`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CompactedReply {
    /// The step is complete. For an offer, this means that the recipient's own segments suffice.
    Done,
    /// The recipient accepts the offer, and needs the segments with these indexes.
    Wanted(Vec<u32>),
    /// The step failed, and the sender must start again with an offer.
    Failed,
}

/// A heartbeat between two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beat {
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// The sequence number of this heartbeat on its connection, starting at 0. Heartbeat 0 lists all Raft groups
    /// that the sender leads, and later heartbeats list only the changes.
    pub seq: u64,
    /// The Raft groups that the sender has started leading since its previous heartbeat. If `seq` is 0, this lists
    /// all groups that the sender leads.
    pub claims: Vec<Claim>,
    /// Groups no longer led.
    pub withdrawn: Vec<RaftGroupId>,
}

/// A claim to lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The group.
    pub group: RaftGroupId,
    /// The epoch of leadership.
    pub epoch: LeaderEpoch,
}

/// The answer to a [`Beat`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BeatReply {
    /// The heartbeat was accepted.
    Heard,
    /// The receiver missed a heartbeat. The sender must restart at sequence number 0, and list all Raft groups that
    /// it leads again.
    Restart,
    /// The heartbeat was accepted, but some Raft groups that the sender claims to lead have a newer leader. Lists
    /// those groups, each with the newer leader epoch.
    Succeeded(Vec<Claim>),
}

/// Asks voters to confirm that groups have no leader, before a candidate starts an election.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgreeLeaderless {
    /// One question per group.
    pub questions: Vec<LeaderlessQuestion>,
}

/// Asks whether the sender may start an election in one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderlessQuestion {
    /// From the candidate to a voter.
    pub route: Route,
    /// The end of the candidate's log.
    pub last_log_id: Option<LogId>,
}

/// The answer to an [`AgreeLeaderless`]: one verdict per question, in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgreeLeaderlessReply {
    /// The verdicts.
    pub verdicts: Vec<LeaderlessVerdict>,
}

/// What a voter thinks of a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaderlessVerdict {
    /// The voter sees no leader either, so the candidate may start an election.
    Agreed,
    /// The group has a live leader.
    HasLeader,
    /// The voter's log is longer, so it would not vote for the candidate.
    LongerLog,
    /// The replica does not exist or may not vote.
    MayNotVote,
}

/// Reports the last log entry of each replica on a node that has restarted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastLogIds {
    /// One entry per group, up to a few thousand per message.
    pub logs: Vec<LogEnd>,
}

/// Where the log of a restarted replica ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEnd {
    /// The group.
    pub group: RaftGroupId,
    /// The restarted replica.
    pub replica: ReplicaId,
    /// The replica's Raft term when its node started. Entries that the replica acknowledged in earlier terms cannot
    /// be checked against this report.
    pub term: Term,
    /// Its last entry when it was started.
    pub last_log_id: Option<LogId>,
}

/// The present end of a replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogReport {
    /// The replica, its term and its last entry.
    pub end: LogEnd,
    /// Whether the log has everything that the replica has acknowledged.
    pub condition: LogCondition,
}

/// Whether a log has everything that its replica has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogCondition {
    /// It has.
    Intact,
    /// It is damaged, or was repaired and has not caught up yet.
    Incomplete,
    /// The replica is not open, so its node cannot tell yet.
    Unopened,
}

/// The answer to a [`LastLogIds`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastLogIdsReply {
    /// The Raft groups in which the restarted replica has lost entries that it had acknowledged. Such a replica
    /// counts as damaged.
    pub damaged: Vec<RaftGroupId>,
}
