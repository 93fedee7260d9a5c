//! The findings about the cluster and the node as a whole, with their severities and their stable names.

use floe_model::{Level, NodeId};
use floe_rpc::{DiskSpeed, Severity};

use super::listeners::ListenerGap;
use crate::core::{ClockDifference, UnresolvedName};
use crate::report::budget::BudgetUsage;
use crate::report::wording::Names;

/// A problem of a node or of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    /// The metadata quorum has no running leader or no majority, so the metadata cannot change.
    WithoutController(MetadataVotes),
    /// These Raft groups have no leader, so they can be neither written nor read.
    WithoutLeader(Shortage),
    /// These groups have a leader, but it cannot commit until a lagging replica has caught up.
    CannotCommit(Shortage),
    /// Two running nodes, of which at least one cannot reach the other.
    LinkDown(NodeId, NodeId),
    /// This node cannot resolve the host name of a peer.
    PeerUnresolved {
        /// This node.
        node: NodeId,
        /// The peer.
        peer: NodeId,
        /// Its address, and why the lookup failed.
        name: UnresolvedName,
    },
    /// The controller is running, but this node cannot reach it.
    ControllerUnreachable {
        /// This node.
        node: NodeId,
        /// The controller.
        controller: NodeId,
    },
    /// Producers have been waiting for this node's disk or replication for many seconds.
    BackPressure(NodeId),
    /// This node has asked all nodes to limit their producers, so that lagging replicas can catch up.
    ProducersLimited(NodeId),
    /// A budget is nearly or completely used up.
    BudgetFilling {
        /// The node, or `None` for a budget of the cluster.
        node: Option<NodeId>,
        /// The budget.
        usage: BudgetUsage,
    },
    /// Raft groups that would lose their majority if one rack failed.
    QuorumInOneRack {
        /// The rack.
        rack: String,
        /// The groups.
        groups: Names,
        /// How many racks have a node that is not draining.
        rack_count: usize,
    },
    /// These nodes have no rack, although others have one.
    RackMissing(Vec<NodeId>),
    /// All nodes of this rack are unreachable, and the others could take over their replicas.
    RackUnreachable {
        /// The rack.
        rack: String,
        /// Those of its nodes whose disks were given up.
        given_up: Vec<NodeId>,
    },
    /// Several running nodes advertise the same address.
    DuplicateAddress {
        /// The listener, as it is named in the configuration.
        listener: String,
        /// The address.
        address: String,
        /// The nodes.
        nodes: Vec<NodeId>,
    },
    /// The clients of a named listener cannot reach some running nodes.
    ListenerMissing(ListenerGap),
    /// This node's data directory is on a file system that exists in memory only.
    DataInMemory(NodeId),
    /// These Raft groups are under-replicated, and one more failure would make them unavailable.
    AtRisk(Shortage),
    /// These Raft groups are under-replicated, but can still tolerate another failure.
    ReplicasMissing(Shortage),
    /// The metadata quorum has an unreachable voter, or too few voters to tolerate a failure.
    MetadataAtRisk(MetadataVotes),
    /// Unreachable nodes.
    NodesUnreachable {
        /// The nodes.
        nodes: Vec<NodeId>,
        /// Those of them whose disks were given up.
        given_up: Vec<NodeId>,
        /// One of them whose replicas can all be moved to other nodes, so that it can be removed.
        removable: Option<NodeId>,
    },
    /// Topics that tolerate no failure, although the cluster has enough nodes for more replicas.
    FewReplicas {
        /// The topics.
        topics: Names,
        /// How many replicas their partitions have.
        replicas: u32,
        /// How many they could have.
        possible: u32,
    },
    /// A write or sync failed: the node serves nothing until it is restarted.
    StoreFailed(NodeId),
    /// A journal write has not completed for several seconds.
    DiskHangs {
        /// The node.
        node: NodeId,
        /// Whether the disk is full, so that the write may be waiting for a new journal file.
        is_full: bool,
    },
    /// The disk is much slower than those of other nodes, or was so recently.
    DiskSlow {
        /// The node.
        node: NodeId,
        /// The latest measurement.
        speed: DiskSpeed,
    },
    /// The disk is saturated, mostly by small entries, which are written twice.
    SmallWrites(NodeId),
    /// The free disk space is below `storage.disk_reserve`.
    DiskFull {
        /// The node.
        node: NodeId,
        /// Whether the node leads partitions, which then reject produce requests.
        leads: bool,
    },
    /// The disk has free space, but no inode for another file.
    OutOfInodes {
        /// The node.
        node: NodeId,
        /// Whether the node rejects produce requests because of it.
        refuses: bool,
    },
    /// The disk is nearly full.
    DiskFilling {
        /// The node.
        node: NodeId,
        /// How much of it is used.
        used_percent: u64,
        /// What is free.
        free_bytes: u64,
    },
    /// The journal is full, although the disk has free space.
    JournalFull {
        /// The node.
        node: NodeId,
        /// Whether the node leads partitions, which then reject produce requests.
        leads: bool,
    },
    /// Damaged replicas that are being rebuilt from other replicas.
    ReplicasDamaged {
        /// On which node.
        node: NodeId,
        /// How many.
        replicas: usize,
    },
    /// Damaged replicas that cannot be rebuilt, because the other replicas are not a majority.
    RecordsLost {
        /// On which node.
        node: NodeId,
        /// The groups.
        groups: Names,
    },
    /// Replicas that have stopped because of an error again after they were reopened.
    ReplicasFailing {
        /// On which node.
        node: NodeId,
        /// The groups.
        groups: Names,
    },
    /// A node's clock differs from those of the other nodes.
    ClockOff {
        /// The node.
        node: NodeId,
        /// How far the node's clock is off, and whether a majority of the nodes agrees on which clock is wrong.
        difference: ClockDifference,
    },
    /// Nodes whose older builds prevent raising the feature level.
    OldBuilds {
        /// The nodes.
        nodes: Vec<NodeId>,
        /// The level.
        level: Level,
    },
}

impl Finding {
    /// How bad it is.
    pub(crate) fn severity(&self) -> Severity {
        match self {
            Self::WithoutController(_)
            | Self::WithoutLeader(_)
            | Self::CannotCommit(_)
            | Self::ControllerUnreachable { .. }
            | Self::StoreFailed(_)
            | Self::DiskHangs { .. }
            | Self::RecordsLost { .. }
            | Self::ReplicasFailing { .. }
            | Self::DiskFull { leads: true, .. }
            | Self::OutOfInodes { refuses: true, .. }
            | Self::JournalFull { leads: true, .. } => Severity::Error,
            Self::AtRisk(_)
            | Self::LinkDown(..)
            | Self::PeerUnresolved { .. }
            | Self::BackPressure(_)
            | Self::ProducersLimited(_)
            | Self::BudgetFilling { .. }
            | Self::QuorumInOneRack { .. }
            | Self::RackMissing(_)
            | Self::RackUnreachable { .. }
            | Self::DuplicateAddress { .. }
            | Self::ListenerMissing(_)
            | Self::DataInMemory(_)
            | Self::ReplicasMissing(_)
            | Self::MetadataAtRisk(_)
            | Self::NodesUnreachable { .. }
            | Self::FewReplicas { .. }
            | Self::DiskFull { leads: false, .. }
            | Self::OutOfInodes { refuses: false, .. }
            | Self::JournalFull { leads: false, .. }
            | Self::DiskFilling { .. }
            | Self::DiskSlow { .. }
            | Self::SmallWrites(_)
            | Self::ReplicasDamaged { .. }
            | Self::ClockOff { .. }
            | Self::OldBuilds { .. } => Severity::Warning,
        }
    }

    /// The finding's name in JSON output. It must never change.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::WithoutController(_) => "without_controller",
            Self::WithoutLeader(_) => "without_leader",
            Self::CannotCommit(_) => "cannot_commit",
            Self::LinkDown(..) => "link_down",
            Self::PeerUnresolved { .. } => "peer_unresolved",
            Self::ControllerUnreachable { .. } => "controller_unreachable",
            Self::BackPressure(_) => "back_pressure",
            Self::BudgetFilling { .. } => "budget_filling",
            Self::QuorumInOneRack { .. } => "quorum_in_one_rack",
            Self::RackMissing(_) => "rack_missing",
            Self::RackUnreachable { .. } => "rack_unreachable",
            Self::DuplicateAddress { .. } => "duplicate_address",
            Self::ListenerMissing(_) => "listener_missing",
            Self::DataInMemory(_) => "data_in_memory",
            Self::AtRisk(_) => "at_risk",
            Self::ReplicasMissing(_) => "replicas_missing",
            Self::MetadataAtRisk(_) => "metadata_at_risk",
            Self::NodesUnreachable { .. } => "nodes_silent",
            Self::FewReplicas { .. } => "few_replicas",
            Self::StoreFailed(_) => "store_failed",
            Self::DiskHangs { .. } => "disk_hangs",
            Self::DiskSlow { .. } => "disk_slow",
            Self::SmallWrites(_) => "small_writes",
            Self::DiskFull { .. } | Self::OutOfInodes { .. } => "disk_full",
            Self::JournalFull { .. } => "journal_full",
            Self::ReplicasDamaged { .. } => "replicas_damaged",
            Self::RecordsLost { .. } => "records_lost",
            Self::ProducersLimited(_) => "producers_limited",
            Self::ReplicasFailing { .. } => "replicas_failing",
            Self::DiskFilling { .. } => "disk_filling",
            Self::ClockOff { .. } => "clock_off",
            Self::OldBuilds { .. } => "old_builds",
        }
    }

    /// The node that the finding concerns, or `None` if it concerns the cluster.
    pub(super) fn node(&self) -> Option<NodeId> {
        match self {
            Self::BudgetFilling { node, .. } => *node,
            Self::StoreFailed(node)
            | Self::DiskHangs { node, .. }
            | Self::DiskSlow { node, .. }
            | Self::PeerUnresolved { node, .. }
            | Self::ControllerUnreachable { node, .. }
            | Self::BackPressure(node)
            | Self::SmallWrites(node)
            | Self::DataInMemory(node)
            | Self::DiskFull { node, .. }
            | Self::OutOfInodes { node, .. }
            | Self::DiskFilling { node, .. }
            | Self::ClockOff { node, .. }
            | Self::JournalFull { node, .. }
            | Self::ReplicasDamaged { node, .. }
            | Self::ProducersLimited(node)
            | Self::ReplicasFailing { node, .. }
            | Self::RecordsLost { node, .. } => Some(*node),
            Self::WithoutController(_)
            | Self::WithoutLeader(_)
            | Self::CannotCommit(_)
            | Self::LinkDown(..)
            | Self::QuorumInOneRack { .. }
            | Self::RackMissing(_)
            | Self::RackUnreachable { .. }
            | Self::DuplicateAddress { .. }
            | Self::ListenerMissing(_)
            | Self::AtRisk(_)
            | Self::ReplicasMissing(_)
            | Self::MetadataAtRisk(_)
            | Self::NodesUnreachable { .. }
            | Self::FewReplicas { .. }
            | Self::OldBuilds { .. } => None,
        }
    }
}

/// The voters of the metadata quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MetadataVotes {
    /// The nodes with a vote.
    pub(crate) voters: Vec<NodeId>,
    /// The voters that are unreachable.
    pub(crate) unreachable: Vec<NodeId>,
    /// Those of the `unreachable` voters whose disks were given up.
    pub(crate) given_up: Vec<NodeId>,
}

/// A set of Raft groups that have the same availability problem (such as no leader, or too few in-sync replicas) for
/// the same reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Shortage {
    /// The groups.
    pub(crate) groups: Names,
    /// Why they lack it.
    pub(crate) reason: Reason,
}

/// The nodes whose replicas are not in sync, by cause.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reason {
    /// How many replicas there should be.
    pub(crate) replicas: usize,
    /// Unreachable nodes.
    pub(crate) unreachable: Vec<NodeId>,
    /// Those of the `unreachable` nodes whose disks were given up.
    pub(crate) given_up: Vec<NodeId>,
    /// Running nodes whose replica is damaged or is not a voter yet.
    pub(crate) incomplete: Vec<NodeId>,
    /// Running nodes whose replica lags or cannot be reached by the leader.
    pub(crate) lagging: Vec<NodeId>,
    /// Those of the `incomplete` and `lagging` nodes whose disk is full, so that their replica cannot catch up.
    pub(crate) disk_full: Vec<NodeId>,
    /// Those of the `lagging` nodes whose disk has stopped completing writes.
    pub(crate) disk_hangs: Vec<NodeId>,
    /// Whether so many disks are gone for good that only `floe cluster recover` can bring a leader back.
    pub(crate) is_majority_lost: bool,
}

impl Reason {
    /// How many replicas are not in sync.
    pub(crate) fn missing(&self) -> usize {
        self.unreachable.len() + self.incomplete.len() + self.lagging.len()
    }

    /// How many more replicas must be in sync for a majority.
    pub(crate) fn needed(&self) -> usize {
        (self.replicas / 2 + 1).saturating_sub(self.replicas - self.missing())
    }
}
