//! Forwards the methods of `Broker` to the features, with one file for each feature.
//!
//! An asynchronous method returns the future of its feature, so forwarding adds nothing to it.

mod advice;
mod backup;
mod cluster;
mod compaction;
mod fetch;
mod groups;
mod health;
mod leadership;
mod list_offsets;
mod operations;
mod produce;
mod producer_ids;
mod queues;
mod recovery;
mod replicas;
mod retention;
mod schemas;
mod security;
mod shared;
mod tables;
mod topics;
mod transactions;
