//! Tests of Raft groups on several nodes in one process, with real sockets and disks.
//!
//! They form one binary, because openraft is compiled again for every binary that uses it.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests")]

mod cluster;
mod corruption;
mod demand;
mod direct_appends;
mod direct_commits;
mod failover;
mod levels;
mod membership;
mod replication;
mod restart;
mod slow_disks;
mod takeover;
