//! What the commands and the console share: the JSON documents of `floe ... -o json` and of the HTTP API, and the checks
//! and plans behind them. Each module covers one subject.
//!
//! Invariants:
//! - Fields are only added. No field is removed or changes its meaning.
//! - An unknown value is `null`, never 0.
//! - The cluster is reached only through the client library, with the caller's permissions.

pub mod cluster;
pub mod conditions;
pub mod gaps;
pub mod groups;
pub mod health;
pub mod offsets;
pub mod queues;
pub mod security;
pub mod topics;
pub mod transactions;
