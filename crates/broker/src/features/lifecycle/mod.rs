//! The life cycle of a node: start, cluster formation, shutdown, removal and disaster recovery.

pub(crate) mod bootstrap;
pub(crate) mod cluster_check;
pub(crate) mod formation;
pub(crate) mod objections;
pub(crate) mod removal;
pub(crate) mod restore;
pub(crate) mod seeds;
