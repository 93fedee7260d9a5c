//! The kinds of faults that `--faults` can select.

use std::fmt;

use clap::ValueEnum;
use floe_client::NodeId;
use serde::Serialize;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum FaultKind {
    /// Kill node processes with SIGKILL and restart them
    Kill,
    /// Pause node processes with SIGSTOP
    Pause,
    /// Cut the network between nodes, in one or both directions
    Partition,
    /// Make a disk slow or full, or make its syncs fail
    Disk,
    /// Shift the wall clock, and later shift it back
    Clock,
    /// Kill all nodes at once; not included by default
    KillAll,
}

impl FaultKind {
    /// What happens unless told otherwise.
    pub(crate) const DEFAULT: [Self; 5] = [
        Self::Kill,
        Self::Pause,
        Self::Partition,
        Self::Disk,
        Self::Clock,
    ];

    /// As on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Partition => "partition",
            Self::Disk => "disk",
            Self::Clock => "clock",
            Self::KillAll => "kill-all",
        }
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Node numbers, for people.
pub(crate) fn list(nodes: &[NodeId]) -> String {
    let nodes: Vec<_> = nodes.iter().map(|node| node.0.to_string()).collect();
    nodes.join(",")
}
