//! One node of a Floe cluster. This crate combines the journal, Raft and the state machines into a broker.
//!
//! [`start_node`] starts a node, and [`Broker`] is the handle through which the native protocol, the Kafka
//! gateway and the console use it. Each folder in `features/` implements one subject.
//!
//! Invariants:
//! - Every task belongs to the node's task tracker and ends when the node stops.
//! - Every queue has a limit, in bytes or in entries.
//! - A write is acknowledged only after Raft has committed it, unless the producer asked for weaker `acks`.
//! - There is no global state, so several nodes can run in one process.

pub mod api;
mod broker;
mod config;
mod core;
mod disaster_recovery;
mod error;
mod features;
mod metadata;
mod native;
mod node;
mod offsets_partition;
mod partition;
mod report;

pub use floe_group::classic::Limits as ClassicGroupLimits;
pub use floe_group::consumer::Limits as ConsumerGroupLimits;
pub use floe_rpc::PeerGuard;

pub use self::broker::Broker;
pub use self::broker::admin::Admin;
pub use self::broker::inspection::ReplicatedState;
pub use self::config::limits::StateLimits;
pub use self::config::memory::{Machine, MemoryBound};
pub use self::config::mirror::MirrorConfig;
pub use self::config::remote::RemoteConfig;
pub use self::config::{Bootstrap, ControllerTimings, NodeConfig, RaftTimings, Seed};
pub use self::core::remote::store::BackupError;
pub use self::core::{GatewayMetrics, WarningLimit};
pub use self::disaster_recovery::{
    BackupId, Descent, HiddenTransaction, KeptPartition, RESTORE_UNFINISHED, Repair, RepairError,
    RepairedGroup, ResetOffset, Restore, RestoreError, RestoreLoss, RestoredPartition, Survival,
    SurvivalError, accept_restore, begin_repair, list_backups, repair, survive, survive_with,
};
pub use self::error::{NodeFailure, ShutdownError, StartError};
pub use self::features::produce::{ProduceAdmission, StartedProduce};
pub use self::features::responses::ResponseKind;
pub use self::features::security::access_log::{LetThroughRequest, WITHOUT_TLS};
pub use self::features::security::audit::AuditedChange;
pub use self::features::security::authentication::LoginRefusal;
pub use self::features::security::authorization::{Authorization, Denial, ReceivedDenial};
pub use self::features::security::sessions::{OpenSession, SESSION_END_GRACE, SESSION_ENDED};
pub use self::features::tables::indexing::remove_key_files;
pub use self::native::accept::{BoundPort, accept_all, bind_client_port};
#[doc(hidden)]
pub use self::native::testing;
pub use self::node::{Node, start_node};
pub use self::partition::ProducerAccount;
pub use self::report::budget::GatewayBudget;
pub use self::report::status::{NodeStatus, NotReadyReason, PartitionStatus};
