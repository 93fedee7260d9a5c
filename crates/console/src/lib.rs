//! A node's HTTP interface: health endpoints, metrics, the web console and its JSON API.
//!
//! Health and metrics come directly from the broker. All other data is fetched with the native client, cached
//! as a snapshot of the cluster, and returned as the same [`documents`] that `floe ... -o json` prints.
//! `docs/http.md` describes the routes.
//!
//! Invariants:
//! - An unknown value is `null`, never 0.
//! - No change is made unless [`ConsoleOptions`] allows it.
//! - The cluster is polled only while the console is in use.

mod api;
mod audit;
mod changes;
mod cursor;
mod decoding;
pub mod documents;
mod error;
mod health;
mod history;
mod lag;
mod latest;
mod live;
mod offsets;
mod position;
mod query;
mod records;
mod search;
mod server;
mod snapshot;
mod viewers;

pub use offsets::{find_group_offsets, find_offsets};
pub use position::LogPosition;
pub use server::{Console, ConsoleOptions};
pub use snapshot::complete_start_offsets;
