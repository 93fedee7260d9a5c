//! The Kafka gateway: unmodified Kafka clients on the topics, records, groups and offsets of Floe.
//!
//! Invariant: what a peer sends can end only its own connection. Frames, pipelines, connections
//! and bytes in progress are bounded; every connection belongs to one acceptor task and ends with
//! it; answers leave a connection in the order of its requests.
//!
//! One file per API in [`api`], one table of what is served in [`dispatch`], one error map in
//! [`errors`]. Versions stand in the codec's table, the only other place that knows them.

mod api;
mod compatibility;
mod configs;
mod connection;
mod context;
mod dispatch;
mod errors;
mod gateway;
mod lookup;
mod security;

pub use compatibility::api_table;
pub use connection::limits::GatewayLimits;
pub use gateway::Gateway;
pub use security::permissions::needs_table;
