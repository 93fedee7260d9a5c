//! Bounds the kernel's buffers of a node's client connections, which a cgroup counts as the node's memory.
//!
//! By default, the kernel lets each socket grow to megabytes. An overloaded node leaves requests in their sockets, so a
//! thousand waiting producers would exceed any bound. Here, all connections get an equal share of one budget instead.
//! Only the Linux platform applies it, with the feature `node`.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

/// The memory for the receive buffers of all client connections. Their unsent data may take half as much again.
/// Clones share the budget.
#[derive(Clone, Debug)]
#[cfg_attr(not(all(target_os = "linux", feature = "node")), expect(dead_code))]
pub struct SocketBudget {
    pub(crate) total_bytes: usize,
    pub(crate) connections: Arc<AtomicUsize>,
}

impl SocketBudget {
    /// The smallest receive buffer of a connection.
    pub const SHARE_BYTES_MIN: usize = 8 << 10;

    /// Creates a budget that no connection uses yet.
    #[must_use]
    pub fn new(total_bytes: usize) -> Self {
        Self {
            total_bytes,
            connections: Arc::default(),
        }
    }
}
