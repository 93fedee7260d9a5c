//! What this node reports about the cluster and about itself: brokers, leaders, disks and replica sizes.

pub(crate) mod availability;
pub(crate) mod info;
pub(crate) mod inventory;
pub(crate) mod listeners;
pub(crate) mod node_facts;
