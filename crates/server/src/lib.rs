//! Assembles a server process: reads the configuration, and starts a broker with its Kafka gateway, console and schema
//! registry.
//!
//! [`serve::run`] is `floe serve`. `floe dev` starts several [`node::RunningNode`]s in one process.
//!
//! Invariants:
//! - This crate chooses the real implementations of the broker's interfaces, such as TLS, the bucket and the schema parsers.
//! - Log lines name a target that begins with `floe::`, because operators' log filters contain those targets.

mod allocator;
mod closed_ports;
pub mod config;
pub mod local_key;
pub mod logging;
pub mod node;
mod outbound_certificates;
mod resident;
pub mod schemas;
pub mod serve;
pub mod start_error;
mod supervisor;
mod unwritable;
pub mod version;
