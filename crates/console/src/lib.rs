//! What a node shows over HTTP: its own health, and the whole cluster to people and to programs.
//!
//! Health and metrics are the broker's own words. Everything else is asked as any client asks, in one
//! [`look`] that all viewers share, and shown as the [`documents`] that `floe ... -o json` prints.
//! Invariants: a figure that nobody can tell is `null`, never 0; nothing changes where
//! [`ConsoleOptions`] does not allow it; when nobody looks, nothing is asked. `docs/http.md` describes
//! the paths.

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
