//! One node of a Floe cluster. This crate combines the journal, Raft and the state machines into a broker.
//!
//! [`start_node`] starts a node, and [`Broker`] is the handle through which the native protocol, the Kafka
//! gateway and the console use it. Each folder is one subject and adds its own methods to [`Broker`].
//!
//! Invariants:
//! - Every task belongs to the node's task tracker and ends when the node stops.
//! - Every queue has a limit, in bytes or in entries.
//! - A write is acknowledged only after Raft has committed it, unless the producer asked for weaker `acks`.
//! - There is no global state, so several nodes can run in one process.

pub mod api;
mod broker;
mod cluster;
mod compaction;
mod controller;
mod core;
mod error;
mod fetch;
mod groups;
mod health;
mod leadership;
mod lifecycle;
mod list_offsets;
mod metadata;
mod native;
mod offsets_partition;
mod operations;
mod partition;
mod produce;
mod replicas;
mod retention;
mod security;
mod topics;
mod transactions;

pub use crate::core::{
    GatewayBudget, GatewayMetrics, LetThroughRequest, ResponseKind, WITHOUT_TLS, WarningLimit,
};
pub use broker::Broker;
pub use floe_group::classic::Limits as ClassicGroupLimits;
pub use floe_group::consumer::Limits as ConsumerGroupLimits;
pub use floe_rpc::PeerGuard;
pub use health::inspection::ReplicatedState;
pub use health::status::{NodeStatus, NotReadyReason, PartitionStatus};
pub use lifecycle::config::{Bootstrap, ControllerTimings, NodeConfig, RaftTimings, Seed};
pub use lifecycle::disaster_recovery::{
    HiddenTransaction, KeptPartition, Repair, RepairError, RepairedGroup, ResetOffset, Survival,
    SurvivalError, repair, survive,
};
pub use lifecycle::failure::{NodeFailure, ShutdownError, StartError};
pub use lifecycle::memory::MemoryBound;
pub use lifecycle::node::{Node, start_node};
pub use metadata::StateLimits;
pub use native::accept::{BoundPort, accept_all, bind_client_port};
pub use operations::admin::Admin;
pub use partition::ProducerAccount;
pub use produce::ProduceAdmission;
pub use replicas::key_index::remove_key_files;
pub use security::audit::AuditedChange;
pub use security::authentication::LoginRefusal;
pub use security::authorization::{Authorization, Denial};
pub use security::sessions::{OpenSession, SESSION_END_GRACE, SESSION_ENDED};
