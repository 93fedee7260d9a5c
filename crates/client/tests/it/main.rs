//! The client against a cluster that exists only in memory and can be told to misbehave.
#![allow(clippy::unwrap_used, clippy::expect_used)]

mod client;
mod consumer;
mod examples;
mod fake;
mod group;
mod logs;
mod multi_topic;
mod pool;
mod processing;
mod producer;
mod retries;
mod slow_nodes;
mod transaction;
