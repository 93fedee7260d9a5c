//! Messages about nodes that come and go, and about the copies that move then.

use floe_model::{NodeId, PartitionIndex, RequestId, TopicName};
use serde::{Deserialize, Serialize};

use super::Excerpt;

/// A node as its operator looks at it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeState {
    /// Its id.
    pub node: NodeId,
    /// Rack, when configured.
    pub rack: Option<String>,
    /// Whether the answering node hears it.
    pub alive: bool,
    /// For how long it has been silent, milliseconds.
    pub silent_ms: u64,
    /// What its operator ordered.
    pub order: NodeOrder,
    /// Its build, if it told.
    pub build: Option<String>,
    /// Size of its disk, bytes.
    pub disk_size_bytes: Option<u64>,
    /// What is free there.
    pub disk_free_bytes: Option<u64>,
    /// How far its clock is ahead of that of the answering node, milliseconds.
    pub clock_offset_ms: Option<i64>,
    /// Partitions that it leads.
    pub leaders: u32,
    /// Copies that it has, of partitions and of coordinators of groups.
    pub copies: u32,
    /// Whether it votes on metadata.
    pub votes: bool,
}

/// What is to become of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeOrder {
    /// It keeps its copies and gets new ones.
    Stay,
    /// Its leaders and copies go to other nodes.
    Drain,
    /// The same; then it is forgotten.
    Remove,
}

/// A request to move copies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderMoves {
    /// Which.
    pub what: MoveOrder,
    /// Whether it is only a question what would move, or what still has to.
    pub is_question: bool,
    /// The same in all attempts of one call: one that comes late does not undo what was ordered since.
    pub request_id: RequestId,
}

/// What is to move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveOrder {
    /// What is on a node, if it is to leave; back to it, if it is to stay.
    Node {
        /// The node.
        node: NodeId,
        /// What is to become of it.
        order: NodeOrder,
    },
    /// Starts or stops the moves that balance racks and disks.
    Balance {
        /// Whether anything is.
        is_on: bool,
    },
}

/// What moves, or would.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovePlan {
    /// Whether it was ordered. It is not when anything is stuck.
    pub is_ordered: bool,
    /// The moves that are not over, in order of their beginning; the first of them where there are very
    /// many.
    pub moves: Vec<PlannedMove>,
    /// How many there are.
    pub moves_total: u32,
    /// What they have to copy, all together.
    pub bytes: u64,
    /// The most that one node sends and receives of it.
    pub bytes_of_busiest: u64,
    /// Copies that cannot leave their node; the first of them where there are very many.
    pub stuck: Vec<StuckCopy>,
    /// How many there are.
    pub stuck_total: u32,
}

/// Copies of one partition that move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedMove {
    /// Of what.
    pub copy: CopyOf,
    /// The nodes that have one, preferred leader first.
    pub from: Vec<NodeId>,
    /// The nodes that are to have one.
    pub to: Vec<NodeId>,
    /// What the new ones have to receive.
    pub bytes: u64,
}

/// What there are copies of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyOf {
    /// A partition.
    Partition(TopicName, PartitionIndex),
    /// One of the coordinators that share all consumer groups.
    Coordinator(u32),
}

/// A copy that cannot leave its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StuckCopy {
    /// Of what.
    pub copy: CopyOf,
    /// The node.
    pub node: NodeId,
    /// Why.
    pub why: Excerpt,
}
