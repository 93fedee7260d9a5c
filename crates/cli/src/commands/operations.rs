//! Commands that inspect, maintain and repair a cluster.

mod backup_list;
pub(crate) mod cluster;
pub(crate) mod doctor;
pub(crate) mod log;
pub(crate) mod mirror;
pub(crate) mod moves;
pub(crate) mod node;
pub(crate) mod remote;
pub(crate) mod restore;
