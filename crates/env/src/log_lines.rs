//! The counters that the process's logger updates and a node reports as metrics.

use std::sync::atomic::AtomicU64;

/// What a logger has dropped because its output was blocked.
#[derive(Debug, Default)]
pub struct DroppedLogLines {
    /// All lines.
    pub lines: AtomicU64,
    /// The audit records among them.
    pub audit_records: AtomicU64,
}
