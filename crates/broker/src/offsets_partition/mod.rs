//! The replicas of the offsets partitions on this node.
//!
//! An offsets partition is a Raft group with the role of one partition of Kafka's `__consumer_offsets`. This
//! folder provides its log, leader epoch and linearizable reads, without knowing what the commands mean.
//! Consumer groups and transactions use that log: see `groups/coordinator.rs` and `transactions/coordinator.rs`.
//!
//! To store another kind of state in the log, give its commands their own first byte in [`OffsetsMachine`],
//! and run its leader's task between [`OffsetsReplica::leadership_begins`] and
//! [`OffsetsReplica::leadership_ends`].

mod coordinators;
mod machine;
mod replica;
mod state;

pub(crate) use self::coordinators::{CoordinatorHandle, Coordinators, Reply, refuse_until};
pub(crate) use self::machine::{OffsetsMachine, silence_entry, transaction_entry};
pub(crate) use self::replica::{OffsetsPartitions, OffsetsReplica};
pub(crate) use self::state::{OffsetsPartitionState, SilentMembers};
