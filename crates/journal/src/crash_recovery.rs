//! Crash recovery: rebuilds the store from its data directory every time a node starts.
//!
//! `opening` locks the directory and calls `store`, which drives the other steps. `journal_scan`
//! and `replay` read the journal, `segments` validates the partition segments, and `group` combines
//! both into each Raft group's log.

pub(crate) mod group;
pub(crate) mod journal_scan;
pub(crate) mod opening;
pub(crate) mod replay;
pub(crate) mod rescue;
pub(crate) mod segments;
pub(crate) mod store;
pub(crate) mod write_back;
