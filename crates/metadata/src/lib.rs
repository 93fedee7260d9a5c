//! The state machine of the metadata Raft group: nodes, topics, replica assignments, consumer group
//! ownership, users and ACLs. Every node applies the same commands and holds the same state.
//!
//! Invariants:
//! - [`apply`] is a pure function of the state and the command. It uses no clock, randomness or
//!   I/O; times and ids arrive in the command.
//! - The same commands give the same snapshot bytes on every node.
//! - Ids, generations, epochs and fencing tokens only increase.

mod apply;
mod command;
mod outcome;
pub mod placement;
pub mod plan;
mod queue_check;
mod refusal;
pub mod replication;
#[cfg(test)]
mod setting_levels;
mod share_settings;
mod state;
mod topic_config;
pub mod voters;

pub use apply::{
    ClosingStep, LostDisk, MirrorEdit, NewRecovery, NewRestore, NewVersion, RecoveryStep,
    RestoreStep, SchemaEdit, ShareEdit, Takeover, apply, apply_request, place_on_live_nodes,
};
pub use command::{Command, NewTopic, Rebalance, RebalanceDelta, decode, encode, encode_request};
pub use floe_model::versioned::DecodeError;
pub use outcome::{MetadataEffect, Outcome, decode_outcome, encode_outcome};
pub use queue_check::{DeadLetterNeeds, QueueConflict, QueueProblem, QueueSetup, TopicFacts};
pub use refusal::{AssignmentFault, MetadataRefusal, ProtectedChange};
pub use share_settings::{
    CONSUMER_SETTINGS, DEAD_LETTER_CONTENT, DEAD_LETTER_CONTENT_DENIED, DEAD_LETTER_TOPIC,
    KEY_ORDERING, SHARE_SETTINGS, ShareSetting, ShareSettingKind, ShareSettings, ShareStart,
};
pub use state::bucket::BACKUPS_RECORDED_MAX;
pub use state::cluster::{ClientListener, DeadReplica, Formation, NodeRecord, NodeRegistration};
pub use state::copied_acls::CopiedAcls;
pub use state::deletions::{
    Closing, ClosingPurpose, DeletedPartition, DeletedTopic, Deletions, FinalOffsets, Settlement,
};
pub use state::group_record::GroupRecord;
pub use state::indexes::NodeLoad;
pub use state::layout_log::{LayoutChanges, LayoutCursor};
pub use state::listeners::{ListenerAddresses, NodeListeners};
pub use state::mirrors::{
    MIRRORED_SETTINGS, Mirror, MirroredTopic, Mirrors, Origin, Promotion, TopicPhase,
};
pub use state::operations::{DesiredNodeState, MoveRate, Operations};
pub use state::recoveries::{Recovery, RecoveryBasis, RecoverySource};
pub use state::replica_move::ReplicaMove;
pub use state::replica_set::{LeaderReport, MembershipReport, Replica, ReplicaSet};
pub use state::restores::kafka_ids::KafkaIds;
pub use state::restores::{Restores, RunningRestore};
pub use state::schemas::{Schemas, StoredSchema, VersionRecord};
pub use state::share_groups::{PartitionStart, ShareGroups, ShareOrigin, Subscription};
pub use state::token_keys::{TOKEN_KEYS_BYTES_MAX, TokenKeys};
pub use state::topic::{OffsetsPartition, Partition, Tombstone, Topic};
pub use state::{RaftGroupOwner, State, offsets_partition_of, transaction_partition_of};
pub use topic_config::{
    CompactionSettings, ConfigEdit, ConfigError, EarlierDeletion, Effect, PROTECTION, SETTINGS,
    Setting, SettingKind, StoredCompression, SubjectStrategy, TierLimits, TopicConfig,
    TopicDefaults, is_repartition_topic, setting, setting_at, settings_table,
};

use floe_model::versioned;
