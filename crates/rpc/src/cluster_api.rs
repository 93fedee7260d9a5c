//! Cluster matters between nodes: formation, registration and metadata.
//!
//! Carried by `PeerApi::cluster` over the control connection, answered by the node's broker.
//! Metadata commands and outcomes are opaque here; their codec is in crate `metadata`.

use floe_model::{
    ClusterId, LeaderEpoch, Level, LogId, LogIndex, NodeId, NodeUuid, Offset, RaftGroupId,
    ReplicaId,
};
use serde::{Deserialize, Serialize};

use crate::Payload;

/// A request to another node's broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterRequest {
    /// What are you, and what do you know of the cluster?
    ProbeSeed {
        /// The asker's configured cluster name.
        cluster_name: String,
        /// The asker's configured seeds with their peer addresses, ascending.
        seeds: Vec<(NodeId, String)>,
    },
    /// Proposes a metadata command; the receiver must be the controller.
    ProposeMetadata {
        /// The encoded command.
        command: Payload,
    },
    /// Confirms that the receiver is still the controller and how far its state is.
    MetadataReadIndex,
    /// Asks the receiver to hand over groups that it leads.
    TransferLeaders {
        /// The groups and the nodes that should lead them.
        moves: Vec<(RaftGroupId, NodeId)>,
    },
    /// Asks the controller how far the replicas of the metadata are.
    DescribeMetadataGroup,
    // Sends the asker's facts and asks for the receiver's. Only for nodes whose build reads level 2.
    /// What the asker knows of itself, for what the receiver knows of itself.
    ExchangeFacts {
        /// As [`NodeFacts`](crate::NodeFacts) encodes them.
        facts: Payload,
    },
    /// Somebody chose the receiver to lead these groups: it keeps them.
    KeepLeaders {
        /// The groups.
        groups: Vec<RaftGroupId>,
    },
    /// Asks the receiver to mark its disk for a level.
    Seal {
        /// The level.
        level: Level,
    },
    /// Asks the controller whether the sender may stop now.
    MayStop {
        /// Whether it is about to, so that no other may meanwhile.
        takes_turn: bool,
    },
    /// Asks which nodes lack something of the groups that the receiver leads.
    NodesBehind,
    /// Asks what is on the receiver's disk.
    ListReplicas {
        /// Only groups from this one on.
        from: RaftGroupId,
    },
    /// Asks how far the logs are that the receiver leads. Only for nodes whose build reads level 5.
    LogPositions {
        /// The Raft groups. Those that the receiver does not lead are left out of the reply.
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
        /// Its place in the metadata log.
        index: LogIndex,
        /// The encoded outcome.
        outcome: Payload,
    },
    /// To `MetadataReadIndex`.
    ReadIndex {
        /// Metadata applied up to here holds everything acknowledged before the request.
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
        /// The nodes, the receiver among them while its own replicas are not all there.
        nodes: Vec<NodeId>,
    },
    /// To `ListReplicas`.
    Replicas(StoredReplicas),
    /// To `LogPositions`.
    LogPositions(Vec<LogPosition>),
}

/// How far a Raft group's log is, according to its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    /// The Raft group.
    pub group: RaftGroupId,
    /// The last committed entry or, from a leader that has not committed in its term yet, its last entry.
    pub commit: Option<LogId>,
    /// The first uncommitted offset; `None` from a leader that has not committed in its term yet.
    pub high_watermark: Option<Offset>,
}

/// What is on a node's disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredReplicas {
    /// Size of the disk; 0 where that is not known.
    pub disk_size_bytes: u64,
    /// What is free there.
    pub disk_free_bytes: u64,
    /// The bytes of each group's replica, ascending.
    pub replicas: Vec<(RaftGroupId, u64)>,
    /// Where the next part begins, if there is one.
    pub next: Option<RaftGroupId>,
}

/// The metadata group as its leader sees it.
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
    /// The first entry that it is not known to have; `None` before it was heard of.
    pub log_end: Option<LogIndex>,
}

/// What a node answers to a probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeedState {
    /// Its configured cluster name.
    pub cluster_name: String,
    /// Whether its configured seeds equal the asker's.
    pub seeds_agree: bool,
    /// Its disk.
    pub node_uuid: NodeUuid,
    /// How it registers with the controller, encoded.
    pub registration: Payload,
    /// The metadata group, once the node has a replica of it or is about to.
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
    /// Another node, which is to stop first.
    pub turn_of: Option<NodeId>,
    /// Other nodes that are away or have not caught up.
    pub behind: Vec<NodeId>,
    /// Groups without a leader.
    pub without_leader: u32,
    /// Nodes that did not tell: they do not answer, or their build does not know the question.
    pub unasked: Vec<NodeId>,
}

impl StopVerdict {
    /// Whether the node may stop.
    #[must_use]
    pub fn is_yes(&self) -> bool {
        *self == Self::default()
    }
}
