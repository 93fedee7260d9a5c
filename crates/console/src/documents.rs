//! The JSON documents of `floe ... -o json` and of the HTTP API, and the checks and plans behind them, which both share.
//!
//! Invariants:
//! - Fields are only added. No field is removed or changes its meaning.
//! - An unknown value is `null`, never 0.

mod access;
mod acl_warnings;
mod advice;
mod cluster;
mod diagnosis;
mod duplicate_keys;
mod group;
mod mirror;
mod outage;
mod queue;
mod queue_check;
mod queue_creation;
mod queue_impact;
mod queue_moves;
mod rack;
mod record;
mod remote;
mod subject;
mod summary;
mod topic;
mod topic_defaults;
mod transaction;

pub use access::{AclRow, QuotaRow, UserRow};
pub use acl_warnings::acl_warnings;
pub use advice::{AdviceKind, AdviceRow, ClientAdvice, STUCK_AFTER};
pub use cluster::{NodeRow, StatusDocument, access_word};
pub use diagnosis::{Diagnosis, FindingRow, Reason, UncheckedNode};
pub use group::{
    GroupDocument, GroupRow, MemberRow, PartitionLag, SeekRow, oldest_unread, phase_name,
};
pub use mirror::{MirrorDocument, MirrorPartitionRow, MirrorTopicRow};
pub(crate) use outage::leaderless_partitions;
pub use queue::{QueueCounts, QueueDocument, QueuePartitionRow, QueueSettingRow};
pub use queue_check::{
    PlannedTopics, QueueChecker, QueueProblemRow, SettingEdits, count_new_jobs, queue_settings,
};
pub use queue_creation::{DeadLetterTopic, INITIAL_QUEUE_SETTINGS, NewQueue, UndescribedTopic};
pub use queue_impact::{DroppedJobs, QueueImpact, Removal, TopicsChange};
pub use queue_moves::QueueMove;
pub use rack::RackRow;
pub use record::{HeaderRow, RecordRow};
pub use remote::{RemoteDocument, TopicBackupRow};
pub use subject::SubjectRow;
pub(crate) use summary::hidden_replicas;
pub use summary::{Summary, SummaryState, stopped_without};
pub(crate) use topic::live_leader;
pub use topic::{Offsets, PartitionRow, SettingRow, TopicDocument, TopicRow};
pub use topic_defaults::{AffectedTopicRow, DefaultsChange, TopicChangeEffect};
pub use transaction::{TransactionPartition, TransactionRow, TransactionRows};
