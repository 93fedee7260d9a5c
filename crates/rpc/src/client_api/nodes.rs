//! Messages about node states, decommissioning and replica reassignment.

use floe_model::{NodeId, PartitionIndex, RequestId, TopicName};
use serde::{Deserialize, Serialize};

use super::Excerpt;

/// The operational state of a node, as shown by `floe node list`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeState {
    /// The node id.
    pub node: NodeId,
    /// The rack, if one is configured.
    pub rack: Option<String>,
    /// Whether the node that produced this response receives heartbeats from the node described here.
    pub alive: bool,
    /// How long the node has been unreachable, in milliseconds.
    pub silent_ms: u64,
    /// The desired state that the operator has set for the node: stay in service, drain, or be removed.
    pub order: NodeOrder,
    /// The release version and Git commit of the node's binary, if the node has reported them.
    pub build: Option<String>,
    /// The size of the node's disk, in bytes.
    pub disk_size_bytes: Option<u64>,
    /// The free space on the node's disk, in bytes.
    pub disk_free_bytes: Option<u64>,
    /// How far the node's clock is ahead of the responding node's, in milliseconds.
    pub clock_offset_ms: Option<i64>,
    /// The number of partitions that the node leads.
    pub leaders: u32,
    /// The number of replicas on the node, including replicas of the internal partitions that store committed
    /// offsets.
    pub copies: u32,
    /// Whether the node is a voter in the metadata quorum.
    pub votes: bool,
}

/// The desired state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeOrder {
    /// The node keeps its replicas and can receive new ones.
    Stay,
    /// The node's leaderships and replicas move to other nodes.
    Drain,
    /// The node is drained and then removed from the cluster.
    Remove,
}

/// A request to reassign replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderMoves {
    /// The operation.
    pub what: MoveOrder,
    /// Whether this is a dry run, which only returns the planned or remaining moves.
    pub is_question: bool,
    /// Identifies this request. All retries of one call use the same id, so that a delayed attempt cannot undo a
    /// later request.
    pub request_id: RequestId,
}

/// A request to drain all nodes of a rack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainRack {
    /// The rack's name.
    pub rack: String,
    /// Whether this is a dry run, which only returns the planned or remaining moves.
    pub is_question: bool,
    /// Identifies this request, like [`OrderMoves::request_id`].
    pub request_id: RequestId,
}

/// An operation that reassigns replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveOrder {
    /// Sets the desired state of a node. `Drain` and `Remove` move replicas off the node, and
    /// `Stay` moves them back.
    Node {
        /// The node.
        node: NodeId,
        /// The desired state.
        order: NodeOrder,
    },
    /// Starts or stops rebalancing replicas across racks and disks.
    Balance {
        /// `true` starts rebalancing, and `false` stops it.
        is_on: bool,
    },
}

/// The reassignments that an operation causes or would cause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovePlan {
    /// Whether the requested operation is in effect. The operation is not started if any replica cannot be moved
    /// off its node (see `stuck`). A dry run sets this only while a rebalance is in progress, from feature level 18.
    pub is_ordered: bool,
    /// The unfinished moves, in the order in which they start. A long list is truncated.
    pub moves: Vec<PlannedMove>,
    /// The total number of unfinished moves.
    pub moves_total: u32,
    /// The total number of bytes that the moves must copy.
    pub bytes: u64,
    /// The number of bytes that the busiest node must send and receive for these moves.
    pub bytes_of_busiest: u64,
    /// The replicas that cannot be moved off their node. A long list is truncated.
    pub stuck: Vec<StuckCopy>,
    /// The total number of stuck replicas.
    pub stuck_total: u32,
}

/// The reassignment of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedMove {
    /// The partition whose replicas move.
    pub copy: CopyOf,
    /// The nodes of the current replicas, with the preferred leader first.
    pub from: Vec<NodeId>,
    /// The nodes of the target replicas.
    pub to: Vec<NodeId>,
    /// The number of bytes that the new replicas must receive.
    pub bytes: u64,
}

/// The partition that a replica belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyOf {
    /// A partition of a topic.
    Partition(TopicName, PartitionIndex),
    /// An internal partition that stores the committed offsets of one group coordinator, like a partition of
    /// Kafka's `__consumer_offsets`.
    Coordinator(u32),
}

/// A replica that cannot be moved off its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StuckCopy {
    /// The partition that the replica belongs to.
    pub copy: CopyOf,
    /// The node that holds the replica.
    pub node: NodeId,
    /// The reason why it cannot be moved.
    pub why: Excerpt,
}
