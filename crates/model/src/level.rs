//! What all nodes of a cluster can read.

use std::fmt;

use serde::{Deserialize, Serialize};

/// One number for commands in logs, messages between nodes and files. Nothing of a level is written
/// before every node of the cluster can read it; every build reads all levels up to its newest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Level(pub u32);

impl Level {
    /// That of the first release.
    pub const FIRST: Self = Self(1);
    /// Metadata voters that follow the nodes, replicas of every group that move, nodes that are
    /// drained and removed.
    pub const OPERATIONS: Self = Self(2);
    /// The topic settings that came with Kafka 4.4.
    pub const THIRD: Self = Self(3);
    /// Users, rules and quotas.
    pub const ACCESS: Self = Self(4);
    /// Users can change their own passwords.
    pub const FIFTH: Self = Self(5);
    /// The newest that this build reads and writes.
    pub const NEWEST: Self = Self::FIFTH;
}

impl Default for Level {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
