//! Transactions on whole nodes.

mod coordinator;
mod failures;
mod offsets;
mod partitions;
mod producer;
mod recreated;
mod released;
mod repair;
