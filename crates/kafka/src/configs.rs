//! Topic and broker configuration as the Kafka admin APIs expose it.

pub(crate) mod alteration;
pub(crate) mod entries;
pub(crate) mod features;
pub(crate) mod node_settings;
pub(crate) mod replication_throttle;
pub(crate) mod resource;
pub(crate) mod share_groups;
pub(crate) mod topic_defaults;
