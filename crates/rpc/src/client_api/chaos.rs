//! Messages for fault injection, which a node accepts only if its configuration allows it.

use floe_model::{Incarnation, NodeId};
use serde::{Deserialize, Serialize};

/// A fault injection request to one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChaosRequest {
    /// Changes nothing, and only returns the state.
    Describe,
    /// Injects a fault that ends after a given time.
    Inject {
        /// The fault to inject.
        fault: ChaosFault,
        /// The duration in milliseconds. The node enforces an upper limit.
        length_ms: u32,
    },
    /// Ends all active faults.
    Heal,
}

/// A fault that can be injected into a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChaosFault {
    /// The process is killed, as by SIGKILL, and restarted after the fault's duration.
    Kill,
    /// The process is suspended, as by SIGSTOP.
    Pause,
    /// All traffic is blocked on the connections that this node opens to the given nodes.
    Cut {
        /// The nodes that become unreachable.
        from: Vec<NodeId>,
    },
    /// Disk syncs fail, so the node stops and is then restarted.
    DiskSyncFails,
    /// The disk is full.
    DiskFull,
    /// The disk is slow.
    DiskSlow {
        /// The delay added to each write and sync, in milliseconds.
        delay_ms: u32,
    },
    /// The wall clock is shifted.
    ClockOffset {
        /// The shift in milliseconds.
        offset_ms: i64,
    },
}

/// The fault injection state of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChaosState {
    /// Whether the node's configuration allows fault injection.
    pub allowed: bool,
    /// Whether the node runs under a supervisor, which is required to kill or pause it.
    pub supervised: bool,
    /// Whether the node is ready to serve requests.
    pub ready: bool,
    /// Whether a fault is active.
    pub broken: bool,
    /// A number that identifies this run of the node's process. The number increases with each restart.
    pub incarnation: Incarnation,
    /// The number of operations that faults have affected since the node started.
    pub hits: ChaosHits,
}

/// Counters that show whether injected faults took effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChaosHits {
    /// The number of network reads, writes and connects that were blocked.
    pub cut: u64,
    /// The number of file operations that failed or were delayed.
    pub disk: u64,
    /// The number of wall clock readings that were shifted.
    pub clock: u64,
}

impl ChaosHits {
    /// Returns the counter that increases when `fault` takes effect, or 0 for `Kill` and `Pause`.
    #[must_use]
    pub fn of(self, fault: &ChaosFault) -> u64 {
        match fault {
            ChaosFault::Cut { .. } => self.cut,
            ChaosFault::DiskSyncFails | ChaosFault::DiskFull | ChaosFault::DiskSlow { .. } => {
                self.disk
            }
            ChaosFault::ClockOffset { .. } => self.clock,
            ChaosFault::Kill | ChaosFault::Pause => 0,
        }
    }
}
