//! The requests, results and errors of [`Broker`](crate::Broker)'s methods.
//!
//! Produce, fetch, list-offsets and [`Error`] are the broker's own types and can grow. Admin requests
//! reuse the structs of the native protocol, which are re-exported here.

pub use floe_group::offsets::CommittedOffset;
pub use floe_group::{
    Assignor, Claim, Client, Departure, Description, GroupState, MemberDescription, MemberRefusal,
    classic, consumer, share,
};
pub use floe_kafka_client::{Endpoint, Login, Sources};
pub use floe_metadata::{
    ClientListener, ConfigEdit, DEAD_LETTER_CONTENT_DENIED, DEAD_LETTER_TOPIC, Effect, KafkaIds,
    MetadataRefusal, MoveRate, Origin, SETTINGS, SHARE_SETTINGS, Setting, SettingKind, ShareEdit,
    ShareSetting, ShareSettingKind, ShareSettings, StoredCompression, TopicConfig, TopicDefaults,
    setting, setting_at, settings_table,
};
pub use floe_queue::{Acknowledgement, Acquired, Outcome};
pub use floe_rpc::{
    AlterTopic, CheckedVersions, ClusterInfo, CreateTopic, ElectLeaders, LeaderHint,
    ListTransactions, Liveness, MetadataGroup, MetadataReplica, NodeSetting, PartitionInfo,
    PartitionKey, ProducerIdentity, QueueDescription, QueueProgress, RegisteredSchema,
    SchemaChange, SchemaImport, SchemaKey, SchemaQuery, SchemaReply, SchemaRequest, SchemaVersion,
    StopVerdict, SubjectSettings, SubjectSummary, TopicInfo, Topics, TopicsRequest,
    TransactionInfo, TransactionPhase, TransactionsPage, Trim, WaitTarget,
};
pub use floe_rpc::{LogLevel, LogOverride, RecentLog};

pub use crate::broker::admin::offset_deletion::{OffsetDeletion, OffsetRefusal};
pub use crate::broker::hosted::HostedReplica;
pub use crate::broker::lookup::{KnownNode, LogEnds};
pub use crate::config::listeners::{
    AuthenticationMethod, AuthenticationMethods, ListenerId, NamedListener,
};
pub use crate::config::logging::Logger;
pub use crate::config::registries::{
    RegistryRead, SourceRegistries, SourceRegistry, SourceRegistryError, SourceVersion,
};
pub use crate::config::schemas::SchemaParsers;
pub use crate::error::{
    BatchFault, Error, OverBudget, RecordFault, RecordPart, Requirement, RetryCause, ShareError,
    StateKind,
};
pub use crate::features::fetch::{
    Admission, ConnectionSessions, Fetch, FetchOptions, FetchPart, FetchProtocol, FetchSession,
    Isolation, Ownership, PartitionRead, SESSION_PARTITION_BYTES, SessionReads, Source, Wanted,
    session_partitions_max,
};
pub use crate::features::groups::members::JoinOutcome;
pub use crate::features::groups::offsets::{Claimant, StableOffsets};
pub use crate::features::groups::offsets_view::{OffsetsPage, OffsetsRecord};
pub use crate::features::groups::request::{ListedGroup, Readership};
pub use crate::features::list_offsets::epochs::EpochEnd;
pub use crate::features::list_offsets::{FoundOffset, ListOffset, OffsetSought};
pub use crate::features::operations::reassignment::PartitionMove;
pub use crate::features::produce::transactions::ProduceTransaction;
pub use crate::features::produce::{Produce, ProducePart, ProducePartReply, ProduceReceipt};
pub use crate::features::queues::assignment::ShareAssignment;
pub use crate::features::queues::fetch::{LockedRecords, ShareFetch, ShareReads};
pub use crate::features::queues::sessions::ShareSession;
pub use crate::features::schemas::RegistryFailure;
pub use crate::features::topics::creation::{PlannedTopic, TopicPlan};
pub use crate::features::topics::plan::Intent;
pub use crate::features::topics::reserved_names::OFFSETS_VIEW_ID;
pub use crate::features::transactions::inspection::TransactionStats;
pub use crate::features::transactions::requests::{
    INVALID_TRANSACTIONAL_ID, TransactionalProducer,
};
pub use crate::partition::{
    AbortedTransaction, ActiveProducer, OpenTransaction, PartitionTransactions,
};
