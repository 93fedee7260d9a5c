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
mod behind;
mod changes;
mod cursor;
pub mod documents;
mod health;
mod live;
mod look;
mod memory;
mod offsets;
mod place;
mod query;
mod records;
mod refusal;
mod search;
mod server;
mod viewers;

pub use offsets::find_offsets;
pub use place::Place;
pub use server::{Console, ConsoleOptions};
