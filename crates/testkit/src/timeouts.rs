//! The Raft timeouts of test clusters.
//!
//! An unoptimized node on a busy machine can pause for longer than production's timeouts, which would start an election
//! that the test does not expect. A stopped or killed node is still detected at once, because its port refuses
//! connections.

use std::time::Duration;

/// The value of `raft.suspect_after` in tests that are not about failover.
pub const GENEROUS_SUSPECT_AFTER: Duration = Duration::from_secs(5);
/// The value of `raft.fence_after` in tests that are not about failover.
pub const GENEROUS_FENCE_AFTER: Duration = Duration::from_secs(6);
