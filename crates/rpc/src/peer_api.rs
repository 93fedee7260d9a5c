//! The protocol between nodes: the `PeerApi` service and its messages.
//!
//! The encoding is positional, so methods and fields may only be appended, together with a new
//! protocol version. `append` uses the data connection, `snapshot_chunk` the bulk connection, and
//! everything else the control connection. Raft votes are opaque bytes here. A message names the
//! replica and the disk that it is addressed to, and any other replica rejects it.

use floe_model::{Incarnation, LeaderEpoch, LogId, NodeUuid, RaftGroupId, ReplicaId, Term};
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
    /// Asks whether the receiver also considers these groups to have no leader.
    async fn agree_leaderless(request: AgreeLeaderless) -> AgreeLeaderlessReply;
    /// Reports where the logs of a restarted node end, so that the receiver can check them against
    /// the entries that the node acknowledged earlier.
    async fn last_log_ids(request: LastLogIds) -> LastLogIdsReply;
    /// Cluster matters: formation, registration, metadata.
    async fn cluster(request: ClusterRequest) -> Result<ClusterReply, Failure>;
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
    /// The entries up to this one are durable, and the rest were not accepted.
    AppendedUpto(Option<LogId>),
    /// The follower's log does not contain the entry `prev`.
    Conflict,
    /// The replica has seen this higher vote.
    HigherVote(Payload),
    /// The node does not have this group, or has a different replica of it.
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
    /// The node does not have this group, or has a different replica of it.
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
    /// The chunk is accepted; after the last chunk, the whole snapshot is. Carries the receiver's
    /// vote.
    Accepted(Payload),
    /// Start again from byte 0.
    Restart,
    /// The node does not have this group, or has a different replica of it.
    UnknownReplica,
    /// The store cannot take it.
    Failed,
}

/// A heartbeat between two nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beat {
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// The sequence number on this connection, from 0. Frame 0 carries all claims.
    pub seq: u64,
    /// The groups that the sender has started leading since the previous frame. Frame 0 lists all.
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
    /// The receiver missed a frame, so the sender must resend all claims as frame 0.
    Restart,
    /// The heartbeat was accepted, but some claimed groups have a newer leader. Carries the newer
    /// claims.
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

/// The log ends of the replicas on a restarted node.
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
    /// The replica's term at startup. Acknowledgements from earlier terms cannot be checked.
    pub term: Term,
    /// Its last entry when it was started.
    pub last_log_id: Option<LogId>,
}

/// The answer to a [`LastLogIds`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastLogIdsReply {
    /// The groups in which the replica has lost entries that it acknowledged, so that it is
    /// damaged.
    pub damaged: Vec<RaftGroupId>,
}
