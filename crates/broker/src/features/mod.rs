//! The features of a node.

pub(crate) mod compaction;
pub(crate) mod fetch;
pub(crate) mod groups;
pub(crate) mod healing;
pub(crate) mod list_offsets;
pub(crate) mod produce;
mod producer_ids;
pub(crate) mod retention;
pub(crate) mod security;
pub(crate) mod tables;
pub(crate) mod transactions;
