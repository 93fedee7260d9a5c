//! One node of a Floe cluster, composed: start and stop, partitions, produce, fetch, topics,
//! consumer groups, retention.
//!
//! Invariant: every task is owned by the node's task set and ends with it, every queue is bounded
//! in bytes or entries, and nothing is acknowledged that Raft has not committed (or, where the
//! caller asked for less, what the caller asked for). Several nodes run in one process.

pub mod api;
mod broker;
mod cluster;
mod config;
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

pub use crate::core::{GatewayMetrics, LetThroughRequest, WITHOUT_TLS, WarningLimit};
pub use broker::Broker;
pub use config::{ControllerTimings, NodeConfig, RaftTimings, Seed};
pub use floe_group::classic::Limits as ClassicGroupLimits;
pub use floe_group::consumer::Limits as ConsumerGroupLimits;
pub use floe_rpc::PeerGuard;
pub use health::inspection::ReplicatedState;
pub use health::status::{NodeStatus, NotReadyReason, PartitionStatus};
pub use lifecycle::disaster_recovery::{
    KeptPartition, ResetOffset, Survival, SurvivalError, survive,
};
pub use lifecycle::failure::{NodeFailure, ShutdownError, StartError};
pub use lifecycle::node::{Node, start_node};
pub use partition::ProducerAccount;
pub use produce::ProduceAdmission;
pub use security::audit::AuditedChange;
pub use security::authentication::LoginRefusal;
pub use security::authorization::{Authorization, Denial};
pub use security::sessions::{OpenSession, SESSION_END_GRACE, SESSION_ENDED};
