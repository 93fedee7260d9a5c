//! Crash recovery: rebuilds the store from its data directory every time a node starts.

pub(crate) mod group;
pub(crate) mod journal_scan;
pub(crate) mod opening;
pub(crate) mod replay;
pub(crate) mod rescue;
pub(crate) mod segments;
pub(crate) mod store;
pub(crate) mod write_back;
