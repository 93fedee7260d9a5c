//! The interface through which a node reaches the logger of its process.
//!
//! Invariant: the node keeps no logging state itself, so nodes that share a process report the same level and lines.

use std::fmt::Debug;

use floe_rpc::{LogOverride, RecentLog};

/// The logger of a process. No method waits for a disk or for the reader of the log.
pub trait Logger: Debug + Send + Sync {
    /// The filter that applies without an override.
    fn configured_filter(&self) -> &str;

    /// The override that applies now, with its remaining time.
    fn active_override(&self) -> Option<LogOverride>;

    /// Replaces or ends the override. A new one must have passed [`LogOverride::check`], and the logger lets it expire.
    fn set_override(&self, log_override: Option<LogOverride>);

    /// The newest lines that may leave the machine.
    fn recent_log(&self) -> RecentLog;
}
