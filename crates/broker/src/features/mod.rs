//! The features of a node.

pub(crate) mod advice;
pub(crate) mod cluster;
pub(crate) mod compaction;
mod controller;
pub(crate) mod fetch;
pub(crate) mod groups;
pub(crate) mod healing;
pub(crate) mod health;
mod leadership;
pub(crate) mod lifecycle;
pub(crate) mod list_offsets;
pub(crate) mod operations;
pub(crate) mod produce;
mod producer_ids;
pub(crate) mod replicas;
pub(crate) mod retention;
pub(crate) mod security;
pub(crate) mod tables;
pub(crate) mod topics;
pub(crate) mod transactions;
