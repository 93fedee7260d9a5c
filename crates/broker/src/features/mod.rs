//! The features of a node.

pub(crate) mod fetch;
pub(crate) mod list_offsets;
pub(crate) mod tables;
