//! One node of a Floe cluster, composed: start and stop, partitions, produce, fetch, topics,
//! consumer groups, retention.
//!
//! Invariant: every task is owned by the node's task set and ends with it, every queue is bounded
//! in bytes or entries, and nothing is acknowledged that Raft has not committed (or, where the
//! caller asked for less, what the caller asked for). Several nodes run in one process.

mod access;
mod access_changes;
mod administration;
pub mod api;
mod audit;
mod belonging;
mod bootstrap;
mod broker;
mod chaos;
mod client_gate;
mod client_listener;
mod client_quotas;
mod client_rights;
mod client_service;
mod closing;
mod cluster_handler;
mod cluster_info;
mod config;
mod coordinator;
mod copy_rates;
mod core;
mod failure;
mod failure_facts;
mod fetch;
mod findings;
mod fitness;
mod formation;
mod group_expiry;
mod group_members;
mod group_offsets;
mod groups;
mod inspection;
mod intake;
mod inventory;
mod layout;
mod leader_counts;
mod leader_places;
mod leadership;
mod level;
mod logins;
mod lookup;
mod lost_positions;
mod membership;
mod metadata;
mod metrics;
mod moves;
mod node;
mod node_facts;
mod node_orders;
mod offset_search;
mod offsets;
mod partition;
mod partition_facts;
mod positions;
mod process_usage;
mod produce;
mod producer_ids;
mod quotas;
mod removal;
mod replication;
mod reserved_topics;
mod retention;
mod seeds;
mod sessions;
mod status;
mod steward;
mod stop_verdict;
mod survivor;
mod topic_rules;
mod topics;

pub use crate::core::{
    GatewayMetrics, LetThroughRequest, ProducerAccount, WITHOUT_TLS, WarningPace,
};
pub use access::{Denial, Judgement};
pub use audit::AuditedChange;
pub use broker::Broker;
pub use config::{NodeConfig, RaftTimings, Seed, StewardTimings};
pub use failure::{NodeFailure, ShutdownError, StartError};
pub use floe_group::classic::Limits as ClassicGroupLimits;
pub use floe_group::consumer::Limits as ConsumerGroupLimits;
pub use floe_rpc::PeerGuard;
pub use inspection::ReplicatedState;
pub use logins::LoginRefusal;
pub use node::{Node, start_node};
pub use produce::ProduceAdmission;
pub use sessions::{OpenSession, SESSION_END_GRACE, SESSION_ENDED};
pub use status::{NodeStatus, NotReadyReason, PartitionStatus};
pub use survivor::{KeptPartition, ResetOffset, Survival, SurvivalError, survive};
