//! Messages about node states, decommissioning and replica reassignment.

use floe_model::{NodeId, PartitionIndex, RequestId, TopicName};
use serde::{Deserialize, Serialize};

use super::Excerpt;
use crate::tagged::declaration::{tagged_enum, tagged_message};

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

tagged_message! {
    /// The states of the nodes according to metadata that no controller has confirmed.
    #[non_exhaustive]
    pub struct LastKnownNodes {
        /// All nodes, sorted by id.
        1 optional nodes: Vec<NodeState>,
    }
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

tagged_message! {
    /// What a balance would do, and why.
    #[non_exhaustive]
    pub struct BalancePlan {
        /// The moves, in the order in which they would start. A long list is truncated.
        1 optional moves: Vec<BalanceMove>,
        /// The total number of moves.
        2 optional moves_total: u32,
        /// The total number of bytes that the moves must copy.
        3 optional bytes: u64,
        /// The number of bytes that the busiest node must send and receive for these moves.
        4 optional bytes_of_busiest: u64,
        /// The traffic of each running node that is not being drained. Below feature level 18, the list is empty.
        5 optional traffic: Vec<LedTraffic>,
    }
}

tagged_message! {
    /// One move of a balance.
    #[non_exhaustive]
    pub struct BalanceMove {
        /// The move.
        1 optional planned: Option<PlannedMove>,
        /// The most urgent of its reasons.
        2 optional reason: MoveReason,
    }
}

tagged_enum! {
    /// Why a balance moves a partition or changes its preferred leader.
    #[non_exhaustive]
    pub enum MoveReason {
        /// Its replicas could span more racks.
        1 Racks,
        /// A node leads too much of the traffic.
        2 Traffic,
        /// Other disks are emptier.
        3 Disks,
        /// Other nodes have fewer replicas.
        4 Replicas,
        /// A node shares most of its partitions with one other node.
        5 SharedPartitions,
        /// Other nodes are the preferred leaders of fewer partitions.
        6 Leaders,
        /// The move has already begun.
        7 InProgress,
    }
}

tagged_message! {
    /// The bytes that were produced in the last minute to the partitions whose preferred leader is one node.
    #[non_exhaustive]
    pub struct LedTraffic {
        /// The node.
        1 optional node: NodeId,
        /// The rate with the present assignments.
        2 optional bytes_per_s: u64,
        /// The rate after all moves of the plan.
        3 optional planned_bytes_per_s: u64,
    }
}

#[cfg(test)]
mod tests {
    use floe_model::to_hex;

    use super::*;
    use crate::tagged::Tagged;
    use crate::wire;

    #[test]
    fn golden_bytes() {
        let planned = PlannedMove {
            copy: CopyOf::Coordinator(3),
            from: vec![NodeId(1)],
            to: vec![NodeId(2)],
            bytes: 5,
        };
        let plan = BalancePlan {
            moves: vec![BalanceMove {
                planned: Some(planned),
                reason: MoveReason::Traffic,
            }],
            moves_total: 1,
            bytes: 5,
            bytes_of_busiest: 6,
            traffic: vec![LedTraffic {
                node: NodeId(1),
                bytes_per_s: 9,
                planned_bytes_per_s: 8,
            }],
        };

        let encoded = wire::encode(&Tagged::new(&plan)).unwrap();
        assert_eq!(
            to_hex(&encoded),
            "0125020e0d020801010301010102050401020401010601050801060a0a09020101040109060108"
        );
        assert_eq!(Tagged::new(&plan).read().unwrap(), plan);
    }

    #[test]
    fn the_last_known_nodes_keep_their_bytes() {
        let known = LastKnownNodes {
            nodes: vec![NodeState {
                node: NodeId(2),
                rack: None,
                alive: false,
                silent_ms: 9,
                order: NodeOrder::Drain,
                build: None,
                disk_size_bytes: None,
                disk_free_bytes: None,
                clock_offset_ms: None,
                leaders: 3,
                copies: 4,
                votes: true,
            }],
        };

        let encoded = wire::encode(&Tagged::new(&known)).unwrap();
        assert_eq!(to_hex(&encoded), "010f020d0c020000090100000000030401");
        assert_eq!(Tagged::new(&known).read().unwrap(), known);
    }
}
