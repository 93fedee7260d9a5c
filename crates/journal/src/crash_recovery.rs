//! Crash recovery: rebuilds the store from its data directory every time a node starts.
//!
//! The `opening` module locks the directory and calls the `store` module, which drives the other steps.
//! `journal_scan` and `replay` read the journal, and `segments` validates the partition segments. `group` then
//! combines the journal's entries and the partition segments into each Raft group's log.

pub(crate) mod group;
pub(crate) mod journal_scan;
pub(crate) mod opening;
pub(crate) mod replay;
pub(crate) mod rescue;
pub(crate) mod segments;
pub(crate) mod spill;
pub(crate) mod starts;
pub(crate) mod store;
mod suspension;
pub(crate) mod write_back;
