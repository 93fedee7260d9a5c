//! What this node reports about the cluster and about itself: brokers, leaders, disks and replica sizes.

pub(crate) mod info;
pub(crate) mod inventory;
pub(crate) mod listeners;
