//! Transactions on whole nodes.

mod alignment;
mod backups;
mod coordinator;
mod failures;
mod kept_offsets;
mod lost_disks;
mod lost_records;
mod offsets;
mod partitions;
mod producer;
mod recreated;
mod released;
pub(crate) mod repair;
mod slow_disks;
mod tiered;
