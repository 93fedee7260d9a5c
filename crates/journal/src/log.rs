//! The Raft log of one group: its state in memory, appends, reads, purges and deletion.

pub(crate) mod core;
pub(crate) mod deleted;
mod full_disk;
pub(crate) mod handle;
pub(crate) mod healing;
mod invariants;
pub(crate) mod missing_files;
pub(crate) mod position;
pub(crate) mod read;
mod reappend;
pub(crate) mod recent_state;
pub(crate) mod renewal;
pub(crate) mod start;
pub(crate) mod state;
pub(crate) mod suspended;
pub(crate) mod table;
pub(crate) mod tail;
pub(crate) mod tail_budget;
pub(crate) mod term_index;
