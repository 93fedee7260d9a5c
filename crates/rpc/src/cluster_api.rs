//! Requests between nodes about the cluster: formation, registration, metadata and transactions.
//!
//! They are sent with `PeerApi::cluster` over the control connection, and handled by the broker.
//! Metadata commands and their outcomes are opaque bytes here; the `metadata` crate encodes them.

use floe_model::{
    ClusterId, GroupName, Incarnation, LeaderEpoch, Level, LogId, LogIndex, NodeId, NodeUuid,
    Offset, Participant, ProducerIdentity, RaftGroupId, ReplicaId, SubscriptionId,
    TransactionError, TransactionMarker, TransactionNumber, TransactionalId,
};
use serde::{Deserialize, Serialize};

use crate::{InitOutcome, PartitionKey, Payload, QueueProgress};

/// A request to another node's broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterRequest {
    /// Asks a seed node for its identity, and for what it knows about the cluster's formation.
    ProbeSeed {
        /// The sender's configured cluster name.
        cluster_name: String,
        /// The sender's configured seeds with their peer addresses, sorted by node id.
        seeds: Vec<(NodeId, String)>,
    },
    /// Proposes a metadata command; the receiver must be the controller.
    ProposeMetadata {
        /// The encoded command.
        command: Payload,
    },
    /// Asks the receiver to confirm that it is still the controller, and to return its read index.
    MetadataReadIndex,
    /// Asks the receiver to transfer its leadership of these Raft groups to other nodes.
    TransferLeaders {
        /// Each Raft group, with the node that should become its leader.
        moves: Vec<(RaftGroupId, NodeId)>,
    },
    /// Asks the controller for the replication progress of the metadata replicas.
    DescribeMetadataGroup,
    /// Sends the sender's status report (`NodeFacts`), and requests the receiver's status report in return. The
    /// receiver must support feature level 2.
    ExchangeFacts {
        /// As [`NodeFacts`](crate::NodeFacts) encodes them.
        facts: Payload,
    },
    /// Tells the receiver that it was explicitly chosen as the leader of these Raft groups, so the receiver must
    /// keep leading them.
    KeepLeaders {
        /// The groups.
        groups: Vec<RaftGroupId>,
    },
    /// Asks the receiver to record a feature level in its data directory, so that releases that do not support the
    /// level refuse to open the directory.
    Seal {
        /// The level.
        level: Level,
    },
    /// Asks the controller whether the sender may stop now.
    MayStop {
        /// Whether the sender is about to stop. If so, a positive answer also reserves the right to stop for the
        /// sender, so that no other node may stop in the meantime.
        takes_turn: bool,
    },
    /// Asks which nodes have lagging replicas in the Raft groups that the receiver leads.
    NodesBehind,
    /// Lists the replicas on the receiver's disk.
    ListReplicas {
        /// For pagination: the first group to list.
        from: RaftGroupId,
    },
    /// Requests the commit position and high watermark of Raft groups that the receiver leads. The receiver must
    /// support feature level 5.
    LogPositions {
        /// The Raft groups. Those that the receiver does not lead are left out of the reply.
        groups: Vec<RaftGroupId>,
    },
    /// Asks whether the receiver's log cleaner keeps up with the producers of a partition. The receiver must support
    /// feature level 7.
    CleanerState {
        /// The partition's Raft group.
        group: RaftGroupId,
    },
    /// Carries calls between transaction coordinators and participants. The receiver must support feature level 8.
    Transactions {
        /// The calls, which are independent of each other.
        calls: Vec<TransactionCall>,
        /// Whether the sender cannot reach the leaders that must serve the calls, and asks the receiver to pass them on.
        is_relayed: bool,
    },
    /// Asks for permission to serve consumers from the sender's followers, and for prompt notice of their commits. The
    /// receiver must support feature level 9.
    ReadLeases {
        /// The Raft groups of the partitions.
        groups: Vec<RaftGroupId>,
    },
    /// Asks whether the receiver knows of a start of the sender that the sender's disk does not remember. The receiver
    /// must support feature level 10.
    CheckStarts {
        /// The ascending, inclusive ranges of the incarnations that the disk remembers.
        remembered: Vec<(Incarnation, Incarnation)>,
    },
    /// Asks the seed node with the lowest id to create the cluster. The receiver must support feature level 10.
    InitCluster,
    /// Asks a leader for the committed log start offsets of partitions. The receiver must support feature level 12.
    LogStarts {
        /// The partitions' Raft groups.
        groups: Vec<RaftGroupId>,
    },
    /// Asks leaders what the bucket has of their Raft groups. The receiver must support feature level 13.
    ReportForBackup(Payload),
    /// Asks leaders how far share groups have got. The receiver must support feature level 14.
    ShareProgress(Vec<(RaftGroupId, SubscriptionId)>),
    /// Appends dead letters to a partition that the receiver leads. Unlike the other requests, it is sent over the bulk
    /// connection. The receiver must support feature level 14.
    DeadLetters {
        /// The partition.
        key: PartitionKey,
        /// One record batch.
        batch: Payload,
    },
    /// A request about mirrors. The receiver must support feature level 15.
    Mirror(crate::MirrorCall),
    /// A share consumer's heartbeat for its coordinator, in the broker's encoding. The receiver must support feature level 16.
    ShareHeartbeat(Payload),
    /// Asks a coordinator how far dead letters have been redriven. The receiver must support feature level 17.
    RedrivePosition {
        /// The group that stores the position.
        group: GroupName,
        /// The partition of the dead-letter topic.
        key: PartitionKey,
    },
    /// Asks for the traffic of the receiver's replicas. The receiver must support feature level 18.
    ListTraffic {
        /// For pagination: the first group to list.
        from: RaftGroupId,
    },
    /// Asks a coordinator which groups still have offsets of a deleted topic. The receiver must support feature level 18.
    ListFormerReaders {
        /// The offsets partition.
        index: u32,
        /// The deleted topic.
        topic_id: floe_model::TopicId,
        /// For pagination: the last group of the previous page.
        after: Option<GroupName>,
    },
    /// Asks what the receiver has of Raft groups that may have lost their majority. The receiver must support feature level 19.
    SurveyReplicas {
        /// The Raft groups.
        groups: Vec<RaftGroupId>,
    },
}

/// The answer to a [`ClusterRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterReply {
    /// To `ProbeSeed`.
    Seed(SeedState),
    /// To `ProposeMetadata`: the command is committed and applied.
    Proposed {
        /// The command's index in the metadata log.
        index: LogIndex,
        /// The encoded outcome.
        outcome: Payload,
    },
    /// To `MetadataReadIndex`.
    ReadIndex {
        /// The read index. Once a node has applied the metadata log up to this index, its metadata includes every
        /// change that was acknowledged before the request.
        index: Option<LogIndex>,
    },
    /// To `TransferLeaders`.
    Transferred {
        /// How many groups have a new leader.
        count: u32,
    },
    /// To `DescribeMetadataGroup`.
    MetadataGroup(MetadataGroup),
    /// To `ExchangeFacts`.
    Facts {
        /// As [`NodeFacts`](crate::NodeFacts) encodes them.
        facts: Payload,
    },
    /// To `KeepLeaders` and `Seal`.
    Done,
    /// To `MayStop`.
    MayStop(StopVerdict),
    /// To `NodesBehind`.
    NodesBehind {
        /// The nodes that have lagging replicas. The responding node lists itself while any of its own replicas is
        /// incomplete.
        nodes: Vec<NodeId>,
    },
    /// To `ListReplicas`.
    Replicas(StoredReplicas),
    /// To `LogPositions`.
    LogPositions(Vec<LogPosition>),
    /// To `CleanerState`.
    CleanerState(CleanerState),
    /// To `Transactions`: one reply for each call, in the same order.
    Transactions(Vec<TransactionReply>),
    /// To `ReadLeases`: the leases that were granted. The others were refused.
    ReadLeases(Vec<ReadLease>),
    /// To `CheckStarts`: the newest start that the sender has forgotten, if any.
    ForgottenStart(Option<Incarnation>),
    /// To `InitCluster`.
    Init(InitOutcome),
    /// To `LogStarts`: the epoch and log start offset of each partition that the receiver leads.
    LogStarts(Vec<(RaftGroupId, LeaderEpoch, Offset)>),
    /// To `ReportForBackup`.
    BackupReport(Payload),
    /// To `ShareProgress`, in the same order: the number that each share partition has begun with, and its progress.
    ShareProgress(Vec<Option<(u64, QueueProgress)>>),
    /// To `Mirror`.
    Mirror(crate::MirrorReply),
    /// To `ShareHeartbeat`.
    ShareHeartbeat(Payload),
    /// To `RedrivePosition`. It is 0 before the first redrive.
    RedrivePosition(Offset),
    /// To `ListTraffic`.
    Traffic {
        /// The produced bytes per second in the last minute, sorted by group. Idle partitions are left out.
        partitions: Vec<(RaftGroupId, u64)>,
        /// The first group of the next page, if there is one.
        next: Option<RaftGroupId>,
    },
    /// To `ListFormerReaders`, sorted by name. The last page is empty.
    FormerReaders(Vec<GroupName>),
    /// To `SurveyReplicas`.
    Survey(ReplicaSurvey),
}

/// What a node knows that matters to the recovery of Raft groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaSurvey {
    /// The node's disk.
    pub node_uuid: NodeUuid,
    /// The running peers that it is connected to, with their disks.
    pub contacts: Vec<(NodeId, NodeUuid)>,
    /// Its replica of each requested group, in the same order.
    pub replicas: Vec<SurveyedReplica>,
}

/// What a node has of one Raft group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SurveyedReplica {
    /// It has no log, or an empty one.
    Absent,
    /// The log is damaged, outdated or not open yet, so its end is unknown.
    Unusable,
    /// It has this log.
    Stored(SurveyedLog),
}

/// A replica's log, and its own view of the membership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurveyedLog {
    /// The replica.
    pub replica: ReplicaId,
    /// The newest term in the log or the vote.
    pub term: floe_model::Term,
    /// The last entry.
    pub last_log_id: LogId,
    /// The log end offset.
    pub end: Offset,
    /// The offset up to which the log is known to be committed, and has no open transaction.
    pub confirmed_end: Offset,
    /// When the last entry was appended, in milliseconds since the Unix epoch.
    pub last_appended_at_ms: i64,
    /// The voters of each configuration. There are two during joint consensus, and none while a recovery keeps the replica closed.
    pub voter_sets: Vec<Vec<ReplicaId>>,
    /// Whether the replica considers itself the leader.
    pub is_leader: bool,
    /// Whether the replica was repaired, and may still lack entries that it had acknowledged.
    pub is_rejoining: bool,
}

/// A leader's confirmation that a follower is in sync and may serve consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadLease {
    /// The partition's Raft group.
    pub group: RaftGroupId,
    /// The leader's epoch, with which the lease ends.
    pub epoch: LeaderEpoch,
    /// The leader's high watermark.
    pub high_watermark: Offset,
}

/// A call between a transaction coordinator and a participant. Every call is safe to repeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionCall {
    /// Asks the coordinator whether a producer may write to a participant.
    Verify(Verification),
    /// Tells the leader of a participant to end a transaction.
    WriteMarker(Participant, TransactionMarker),
    /// Asks the coordinator with this index about a transaction. It replies `Verified` if it has completed the commit,
    /// `Concurrent` if the transaction is unfinished, and `UnknownProducer` otherwise. Requires feature level 10.
    Inquire(u32, floe_model::ProducerId, TransactionNumber),
    /// Asks the coordinator with this index about a producer's unfinished transaction. It replies `Verified` if that
    /// is being committed, `Concurrent` if it is not, and `UnknownProducer` if there is none. Requires feature level 11.
    IsCommitting(u32, floe_model::ProducerId),
}

/// A participant's question whether it is part of a producer's open transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verification {
    /// The transactional id.
    pub transactional_id: TransactionalId,
    /// The producer that wants to write.
    pub producer: ProducerIdentity,
    /// The log that it wants to write to.
    pub participant: Participant,
    /// Whether to add the participant if it is missing, as version 2 of the transaction protocol does (KIP-890).
    pub adds_participant: bool,
}

/// The result of a [`TransactionCall`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransactionReply {
    /// To `Verify`: the participant is part of the transaction with this number.
    Verified(TransactionNumber),
    /// To `Verify`: the producer may not write.
    Refused(TransactionError),
    /// To `WriteMarker`: the participant has ended the transaction.
    Written,
    /// The receiver is not the leader, or could not finish the call in time.
    Unavailable,
}

/// What a node's log cleaner is doing with one partition, from the least to the most urgent state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CleanerState {
    /// It is not cleaning the partition.
    Idle,
    /// It is cleaning the partition, and keeps up with the producers.
    KeepingUp,
    /// It is cleaning the partition at full speed, and the producers are faster.
    Behind,
}

/// The position of a Raft group's log, according to its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    /// The Raft group.
    pub group: RaftGroupId,
    /// The last committed entry, or the last entry if the leader has not committed in its term yet.
    pub commit: Option<LogId>,
    /// The first uncommitted offset; `None` from a leader that has not committed in its term yet.
    pub high_watermark: Option<Offset>,
}

/// What is on a node's disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredReplicas {
    /// The size of the disk, or 0 if it is unknown.
    pub disk_size_bytes: u64,
    /// What is free there.
    pub disk_free_bytes: u64,
    /// The size in bytes of each replica, sorted by group.
    pub replicas: Vec<(RaftGroupId, u64)>,
    /// The first group of the next page, if there is one.
    pub next: Option<RaftGroupId>,
}

/// The state of the Raft group that stores the metadata, as seen by that group's leader (the controller).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataGroup {
    /// The controller.
    pub leader: NodeId,
    /// Its epoch.
    pub epoch: LeaderEpoch,
    /// The first entry that is not committed yet.
    pub committed_end: LogIndex,
    /// All members.
    pub replicas: Vec<MetadataReplica>,
}

/// A replica of the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetadataReplica {
    /// Its node.
    pub node_id: NodeId,
    /// Its disk.
    pub node_uuid: NodeUuid,
    /// Whether it votes.
    pub votes: bool,
    /// The index of the first entry that the replica is not known to have. `None` until the replica has responded
    /// to the leader.
    pub log_end: Option<LogIndex>,
}

/// What a node answers to a probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedState {
    /// Its configured cluster name.
    pub cluster_name: String,
    /// Whether its configured seeds equal the sender's.
    pub seeds_agree: bool,
    /// Its disk.
    pub node_uuid: NodeUuid,
    /// The encoded command with which the node registers with the controller.
    pub registration: Payload,
    /// The cluster id and the initial voters of the metadata Raft group. `None` until the node has a metadata
    /// replica or is about to create one.
    pub founding: Option<FoundingRecord>,
}

/// How the metadata group was founded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FoundingRecord {
    /// The cluster.
    pub cluster_id: ClusterId,
    /// The first voters, the preferred leader first.
    pub founders: Vec<Founder>,
}

/// A first voter of the metadata group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founder {
    /// Its replica.
    pub replica_id: ReplicaId,
    /// Its node.
    pub node_id: NodeId,
    /// Its disk.
    pub node_uuid: NodeUuid,
}

/// The reasons why a node must not stop now. It may stop if there are none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopVerdict {
    /// Another node that has been granted permission to stop first.
    pub turn_of: Option<NodeId>,
    /// Other nodes that are unreachable or lagging.
    pub behind: Vec<NodeId>,
    /// Groups without a leader.
    pub without_leader: u32,
    /// Nodes whose state is unknown, because they did not respond to the query about lagging replicas, or run a
    /// release that does not support that query.
    pub unasked: Vec<NodeId>,
}

impl StopVerdict {
    /// Whether the node may stop.
    #[must_use]
    pub fn is_yes(&self) -> bool {
        *self == Self::default()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use bytes::BytesMut;

    use super::*;

    fn encoded(value: &impl Serialize) -> BytesMut {
        let mut out = BytesMut::new();
        crate::wire::append(value, &mut out, 1 << 10).unwrap();
        out
    }

    #[test]
    fn start_checks_and_inits_have_fixed_bytes() {
        let remembered = vec![(Incarnation(0), Incarnation(9))];
        let check = ClusterRequest::CheckStarts { remembered };
        assert_eq!(encoded(&check)[..], [15, 1, 0, 9]);
        let forgotten = ClusterReply::ForgottenStart(Some(Incarnation(12)));
        assert_eq!(encoded(&forgotten)[..], [14, 1, 12]);
        assert_eq!(encoded(&ClusterRequest::InitCluster)[..], [16]);
        let exists = ClusterReply::Init(InitOutcome::Exists { member: NodeId(3) });
        assert_eq!(encoded(&exists)[..], [15, 1, 3]);
    }

    #[test]
    fn log_starts_keep_their_wire_format() {
        let groups = vec![RaftGroupId(7)];
        assert_eq!(
            encoded(&ClusterRequest::LogStarts { groups })[..],
            [17, 1, 7]
        );
        let reply = ClusterReply::LogStarts(vec![(RaftGroupId(7), LeaderEpoch(0), Offset(2))]);
        assert_eq!(encoded(&reply)[..], [16, 1, 7, 0, 4]);
    }

    #[test]
    fn traffic_has_fixed_bytes() {
        let from = RaftGroupId(7);
        assert_eq!(encoded(&ClusterRequest::ListTraffic { from })[..], [24, 7]);

        let reply = ClusterReply::Traffic {
            partitions: vec![(from, 100)],
            next: Some(RaftGroupId(8)),
        };
        assert_eq!(encoded(&reply)[..], [22, 1, 7, 100, 1, 8]);
    }

    #[test]
    fn former_readers_have_fixed_bytes() {
        let group = GroupName::new("g").unwrap();
        let request = ClusterRequest::ListFormerReaders {
            index: 3,
            topic_id: floe_model::TopicId([4; 16]),
            after: Some(group.clone()),
        };
        let bytes = [&[25_u8, 3][..], &[4; 16], &[1, 1, b'g']].concat();
        assert_eq!(encoded(&request)[..], bytes[..]);

        let reply = ClusterReply::FormerReaders(vec![group]);
        assert_eq!(encoded(&reply)[..], [23, 1, 1, b'g']);
    }

    #[test]
    fn read_leases_have_fixed_bytes() {
        let group = RaftGroupId(7);
        let groups = vec![group];
        assert_eq!(
            encoded(&ClusterRequest::ReadLeases { groups })[..],
            [14, 1, 7]
        );
        let reply = ClusterReply::ReadLeases(vec![ReadLease {
            group,
            epoch: LeaderEpoch(3),
            high_watermark: Offset(40),
        }]);
        assert_eq!(encoded(&reply)[..], [13, 1, 7, 6, 80]);
    }
}
