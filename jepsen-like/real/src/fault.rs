//! The kinds of faults that are injected into real clusters, and the capabilities that each requires.
//!
//! Invariant: the names appear in histories and results, so they change only with the schema version.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum FaultKind {
    /// SIGKILL, several times in a row, so that some kills interrupt crash recovery.
    Kill,
    /// SIGKILL of all nodes at once.
    KillAll,
    /// SIGSTOP, later SIGCONT.
    Pause,
    /// The process runs for only a tenth of the time.
    Starve,
    /// A minority is cut off, in both directions.
    Cut,
    /// A minority of the nodes cannot send, or cannot receive.
    CutOneWay,
    /// Two halves that only one node connects.
    Bridge,
    /// Clients cannot reach a node, but its peers can.
    CutClients,
    /// Some of the packets to and from a node are lost.
    Loss,
    /// TCP connections of a node are reset.
    Reset,
    /// A node's link has low bandwidth and a long queue.
    Bandwidth,
    /// Everything a node sends comes late.
    Delay,
    /// A node's machine loses power, and all unsynced data is lost.
    PowerCut,
    /// All machines lose power at once.
    PowerCutAll,
    /// A node's filesystem is full.
    DiskFull,
    /// Syncs of a node fail.
    DiskFails,
    /// Writes and syncs of a node take long.
    DiskSlow,
    /// A node's wall clock is skewed.
    Clock,
}

/// What a fault needs of the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Capability {
    /// Signals to own processes.
    Signals,
    /// Faults that nodes inject into themselves.
    Hooks,
    /// Network namespaces and a filtering bridge. Without them, the nodes cut their own links.
    CutMatrix,
    /// The filtering bridge or, without namespaces, a proxy in front of each node.
    ClientCut,
    /// The same, and nothing in its place.
    Filter,
    /// A filter that answers packets with TCP resets or, without namespaces, the proxy.
    Rejection,
    /// The `tbf` queueing discipline or, without namespaces, the proxy.
    Shaper,
    /// A relay that delays the frames of a veth pair or, without namespaces, the proxy.
    Relay,
    /// A loop-mounted filesystem on which a power cut can be simulated.
    Volume,
}

impl FaultKind {
    /// All of them.
    pub(crate) const ALL: [Self; 18] = [
        Self::Kill,
        Self::KillAll,
        Self::Pause,
        Self::Starve,
        Self::Cut,
        Self::CutOneWay,
        Self::Bridge,
        Self::CutClients,
        Self::Loss,
        Self::Reset,
        Self::Bandwidth,
        Self::Delay,
        Self::PowerCut,
        Self::PowerCutAll,
        Self::DiskFull,
        Self::DiskFails,
        Self::DiskSlow,
        Self::Clock,
    ];

    /// The name on the command line and in histories.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::KillAll => "kill-all",
            Self::Pause => "pause",
            Self::Starve => "starve",
            Self::Cut => "cut",
            Self::CutOneWay => "cut-one-way",
            Self::Bridge => "bridge",
            Self::CutClients => "cut-clients",
            Self::Loss => "loss",
            Self::Reset => "reset",
            Self::Bandwidth => "bandwidth",
            Self::Delay => "delay",
            Self::PowerCut => "power-cut",
            Self::PowerCutAll => "power-cut-all",
            Self::DiskFull => "disk-full",
            Self::DiskFails => "disk-fails",
            Self::DiskSlow => "disk-slow",
            Self::Clock => "clock",
        }
    }

    /// The kind with this name.
    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// What it needs of the machine.
    pub(crate) fn need(self) -> Capability {
        match self {
            Self::Kill | Self::KillAll | Self::Pause | Self::Starve => Capability::Signals,
            Self::Cut | Self::CutOneWay | Self::Bridge => Capability::CutMatrix,
            Self::CutClients => Capability::ClientCut,
            Self::Loss => Capability::Filter,
            Self::Reset => Capability::Rejection,
            Self::Bandwidth => Capability::Shaper,
            Self::Delay => Capability::Relay,
            Self::PowerCut | Self::PowerCutAll => Capability::Volume,
            Self::DiskFull | Self::DiskFails | Self::DiskSlow | Self::Clock => Capability::Hooks,
        }
    }

    /// How often this kind occurs in one cycle through all kinds.
    pub(crate) fn weight(self) -> usize {
        match self {
            Self::Kill => 4,
            Self::Cut | Self::CutOneWay | Self::PowerCut => 2,
            _ => 1,
        }
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_is_found_by_the_name_that_documents_have() {
        for kind in FaultKind::ALL {
            assert_eq!(FaultKind::named(kind.name()), Some(kind));
            let written = serde_json::to_value(kind).unwrap();
            assert_eq!(written, kind.name());
        }
        assert_eq!(FaultKind::named("kil"), None);
    }
}
