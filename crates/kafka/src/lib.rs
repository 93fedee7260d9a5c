//! The Kafka gateway, which lets unmodified Kafka clients use Floe's topics, groups and offsets.
//!
//! [`api`] has one file per Kafka API, [`dispatch`] lists the supported APIs, and [`errors`] maps
//! the broker's errors to Kafka's codes. The supported versions are defined in the codec crate.
//!
//! Invariants:
//! - Malformed input can close only the connection on which it arrived.
//! - Frame sizes, pipeline depth, the number of connections and request memory are all bounded.
//! - The acceptor task owns every connection, and all connections end with it.
//! - A connection sends responses in the order of its requests.

mod api;
mod compatibility;
mod configs;
mod connection;
mod context;
mod dispatch;
mod errors;
mod gateway;
mod lookup;
mod offsets_topic;
mod security;
mod share;

pub use compatibility::api_table;
pub use connection::limits::GatewayLimits;
pub use gateway::Gateway;
pub use security::permissions::permissions_table;
