//! A node's HTTP interface: health endpoints, metrics, the web console and its JSON API.
//!
//! Health and metrics come directly from the broker. All other data is fetched with the native client, cached
//! as a snapshot of the cluster, and returned as the documents of [`floe_admin`], which `floe ... -o json` also prints.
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
mod error;
mod health;
mod history;
mod lag;
mod latest;
mod live;
mod query;
mod records;
mod search;
mod server;
mod snapshot;
mod viewers;

pub use server::{Console, ConsoleOptions};
