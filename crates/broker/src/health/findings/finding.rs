//! What can be wrong, with the facts that tell how.

use std::fmt;

use floe_model::{Level, NodeId};
use floe_rpc::Severity;

use crate::core::{ClockDifference, UnresolvedName};
use crate::lifecycle::seeds::AwaitedSeed;

/// Something that is wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    /// The metadata has no leader that is alive, or no majority: nothing about the cluster can change.
    WithoutController(MetadataVotes),
    /// Nobody leads these groups: they can be neither written nor read.
    WithoutLeader(Shortage),
    /// These groups have a leader, but it cannot commit until a lagging replica has caught up.
    CannotCommit(Shortage),
    /// This node cannot found or join a cluster until a seed answers.
    WaitingForSeed {
        /// The waiting node.
        node: NodeId,
        /// The seed.
        awaited: AwaitedSeed,
    },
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
    /// Consumer groups with a committed offset beyond the end of a log.
    OffsetsBeyondEnd {
        /// Their coordinator.
        node: NodeId,
        /// The consumer groups.
        groups: Names,
    },
    /// Producers have been waiting for this node's disk or replication for many seconds.
    BackPressure(NodeId),
    /// Groups that lose their majority if one rack fails.
    QuorumInOneRack {
        /// The rack.
        rack: String,
        /// The groups.
        groups: Names,
        /// How many racks the cluster has.
        rack_count: usize,
    },
    /// Several running nodes advertise the same address.
    DuplicateAddress {
        /// The listener, as it is named in the configuration.
        listener: &'static str,
        /// The address.
        address: String,
        /// The nodes.
        nodes: Vec<NodeId>,
    },
    /// This node's data directory is on a file system that exists in memory only.
    DataInMemory(NodeId),
    /// One more failure stops these groups.
    AtRisk(Shortage),
    /// These groups lack replicas, and bear another failure all the same.
    ReplicasMissing(Shortage),
    /// The metadata bears no failure, or fewer than its voters are for.
    MetadataAtRisk(MetadataVotes),
    /// Nodes that are not heard.
    NodesSilent(Vec<NodeId>),
    /// Topics that a single failure stops, though there are nodes for more replicas.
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
    /// The disk has less than its reserve.
    DiskFull {
        /// Whose.
        node: NodeId,
        /// Whether the node leads partitions, which nobody can write now.
        leads: bool,
    },
    /// The disk has less room than it should.
    DiskFilling {
        /// Whose.
        node: NodeId,
        /// How much of it is used.
        used_percent: u64,
        /// What is free.
        free_bytes: u64,
    },
    /// The journal has only its reserve left, whatever the disk has.
    JournalFull {
        /// Whose.
        node: NodeId,
        /// Whether the node leads partitions, which nobody can write now.
        leads: bool,
    },
    /// Damaged replicas that are replaced from their peers.
    ReplicasDamaged {
        /// On which node.
        node: NodeId,
        /// How many.
        replicas: usize,
    },
    /// Damaged replicas without a majority of others to replace them from.
    RecordsLost {
        /// On which node.
        node: NodeId,
        /// The groups.
        groups: Names,
    },
    /// Topics with records that are dated in the future.
    DatedAhead(Names),
    /// A clock that differs from the others.
    ClockOff {
        /// Whose.
        node: NodeId,
        /// How far, and whether it is the one that is wrong.
        difference: ClockDifference,
    },
    /// A certificate that is over or ends soon.
    CertificateEnds {
        /// Who shows it.
        node: NodeId,
        /// Its file.
        file: String,
        /// What is left; negative when it is over.
        days_left: i64,
    },
    /// New files that cannot take the place of a certificate.
    CertificateKept {
        /// Whose.
        node: NodeId,
        /// Why not.
        fault: String,
    },
    /// This node has a peer certificate but cannot use it, so its peer connections are unencrypted.
    PeerUnencrypted(NodeId),
    /// Whoever reaches this node's console can change topics, groups and records.
    ConsoleExposed(NodeId),
    /// Nodes whose builds keep the cluster's level down.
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
            | Self::WaitingForSeed { .. }
            | Self::ControllerUnreachable { .. }
            | Self::OffsetsBeyondEnd { .. }
            | Self::StoreFailed(_)
            | Self::RecordsLost { .. }
            | Self::DiskFull { leads: true, .. }
            | Self::JournalFull { leads: true, .. }
            | Self::CertificateEnds { days_left: ..0, .. } => Severity::Error,
            Self::AtRisk(_)
            | Self::LinkDown(..)
            | Self::PeerUnresolved { .. }
            | Self::BackPressure(_)
            | Self::QuorumInOneRack { .. }
            | Self::DuplicateAddress { .. }
            | Self::DataInMemory(_)
            | Self::PeerUnencrypted(_)
            | Self::ReplicasMissing(_)
            | Self::MetadataAtRisk(_)
            | Self::NodesSilent(_)
            | Self::FewReplicas { .. }
            | Self::DiskFull { leads: false, .. }
            | Self::JournalFull { leads: false, .. }
            | Self::DiskFilling { .. }
            | Self::ReplicasDamaged { .. }
            | Self::DatedAhead(_)
            | Self::ClockOff { .. }
            | Self::CertificateEnds { .. }
            | Self::CertificateKept { .. }
            | Self::ConsoleExposed(_)
            | Self::OldBuilds { .. } => Severity::Warning,
        }
    }

    /// Its name for programs: part of the interface.
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::WithoutController(_) => "without_controller",
            Self::WithoutLeader(_) => "without_leader",
            Self::CannotCommit(_) => "cannot_commit",
            Self::WaitingForSeed { .. } => "waiting_for_seed",
            Self::LinkDown(..) => "link_down",
            Self::PeerUnresolved { .. } => "peer_unresolved",
            Self::ControllerUnreachable { .. } => "controller_unreachable",
            Self::OffsetsBeyondEnd { .. } => "offsets_beyond_end",
            Self::BackPressure(_) => "back_pressure",
            Self::QuorumInOneRack { .. } => "quorum_in_one_rack",
            Self::DuplicateAddress { .. } => "duplicate_address",
            Self::DataInMemory(_) => "data_in_memory",
            Self::PeerUnencrypted(_) => "peer_unencrypted",
            Self::AtRisk(_) => "at_risk",
            Self::ReplicasMissing(_) => "replicas_missing",
            Self::MetadataAtRisk(_) => "metadata_at_risk",
            Self::NodesSilent(_) => "nodes_silent",
            Self::FewReplicas { .. } => "few_replicas",
            Self::StoreFailed(_) => "store_failed",
            Self::DiskFull { .. } => "disk_full",
            Self::JournalFull { .. } => "journal_full",
            Self::ReplicasDamaged { .. } => "replicas_damaged",
            Self::RecordsLost { .. } => "records_lost",
            Self::DatedAhead(_) => "dated_ahead",
            Self::DiskFilling { .. } => "disk_filling",
            Self::ClockOff { .. } => "clock_off",
            Self::CertificateEnds { .. } => "certificate_ends",
            Self::CertificateKept { .. } => "certificate_kept",
            Self::ConsoleExposed(_) => "console_exposed",
            Self::OldBuilds { .. } => "old_builds",
        }
    }

    /// The node that it is about; `None` where it is about the cluster.
    pub(super) fn node(&self) -> Option<NodeId> {
        match self {
            Self::StoreFailed(node)
            | Self::WaitingForSeed { node, .. }
            | Self::PeerUnresolved { node, .. }
            | Self::ControllerUnreachable { node, .. }
            | Self::OffsetsBeyondEnd { node, .. }
            | Self::BackPressure(node)
            | Self::DataInMemory(node)
            | Self::PeerUnencrypted(node)
            | Self::ConsoleExposed(node)
            | Self::DiskFull { node, .. }
            | Self::DiskFilling { node, .. }
            | Self::ClockOff { node, .. }
            | Self::CertificateEnds { node, .. }
            | Self::CertificateKept { node, .. }
            | Self::JournalFull { node, .. }
            | Self::ReplicasDamaged { node, .. }
            | Self::RecordsLost { node, .. } => Some(*node),
            Self::WithoutController(_)
            | Self::WithoutLeader(_)
            | Self::CannotCommit(_)
            | Self::LinkDown(..)
            | Self::QuorumInOneRack { .. }
            | Self::DuplicateAddress { .. }
            | Self::AtRisk(_)
            | Self::ReplicasMissing(_)
            | Self::MetadataAtRisk(_)
            | Self::NodesSilent(_)
            | Self::FewReplicas { .. }
            | Self::DatedAhead(_)
            | Self::OldBuilds { .. } => None,
        }
    }
}

/// Who votes on the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MetadataVotes {
    /// The nodes with a vote.
    pub(crate) voters: Vec<NodeId>,
    /// Those of them that are silent.
    pub(crate) silent: Vec<NodeId>,
}

/// Groups that lack the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Shortage {
    /// The groups.
    pub(crate) groups: Names,
    /// Why they lack it.
    pub(crate) reason: Reason,
}

/// Where replicas are that do not count.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Reason {
    /// How many replicas there should be.
    pub(crate) replicas: usize,
    /// On these silent nodes.
    pub(crate) silent: Vec<NodeId>,
    /// On these, which are alive: the replica is damaged or does not vote yet.
    pub(crate) incomplete: Vec<NodeId>,
    /// On these, which are alive: the replica lags, or the leader cannot reach it.
    pub(crate) lagging: Vec<NodeId>,
}

impl Reason {
    /// How many replicas do not count.
    pub(crate) fn missing(&self) -> usize {
        self.silent.len() + self.incomplete.len() + self.lagging.len()
    }

    /// How many more must come back for a majority.
    pub(crate) fn needed(&self) -> usize {
        (self.replicas / 2 + 1).saturating_sub(self.replicas - self.missing())
    }
}

/// Names that are told; of the others only how many there are.
const NAMES_MAX: usize = 3;

/// Some names of many.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Names {
    first: Vec<String>,
    count: usize,
}

impl Names {
    pub(crate) fn add(&mut self, name: impl FnOnce() -> String) {
        if self.first.len() < NAMES_MAX {
            self.first.push(name());
        }
        self.count += 1;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The name, if there is one only; else what stands for any of them.
    pub(super) fn or<'a>(&'a self, any: &'a str) -> &'a str {
        match &self.first[..] {
            [only] => only,
            _ => any,
        }
    }

    /// `one` for a single name, else `many`.
    pub(super) fn choose<'a>(&self, one: &'a str, many: &'a str) -> &'a str {
        choose(self.count, one, many)
    }
}

impl fmt::Display for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = self.first.clone();
        if self.count > parts.len() {
            parts.push(format!("{} more", self.count - parts.len()));
        }
        f.write_str(&listed(&parts))
    }
}

pub(super) fn choose<'a>(count: usize, one: &'a str, many: &'a str) -> &'a str {
    match count {
        1 => one,
        _ => many,
    }
}

/// `a`, `a and b`, `a, b and c`.
pub(super) fn listed(parts: &[String]) -> String {
    match parts.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
        None => String::new(),
    }
}
