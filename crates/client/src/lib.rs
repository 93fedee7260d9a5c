//! The native Rust client for Floe: producers, consumers, queues, transactions, tables and cluster administration.
//!
//! A [`Client`] starts from one or more seed addresses, discovers the rest of the cluster, and
//! routes each request to the node that can serve it. It retries after leader changes, lost
//! connections and node restarts until the operation's timeout expires. A failure that remains is
//! returned as an [`Error`], which [`Error::kind`] classifies.
//!
//! Guarantees:
//! - With the default [`Acks::Quorum`], an acknowledged record is committed exactly once, and the
//!   records of a partition are committed in the order in which they were enqueued.
//! - Consumers never receive records of a transaction that is open or was aborted.
//! - Memory use is bounded by the limits set on the builders.
//! - No `Drop` implementation blocks.
//!
//! The client runs on Tokio. The `tls` feature provides TLS connections.
//!
//! ```
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # // Runs where a cluster does; scripts/test starts one for it.
//! # let Ok(server) = std::env::var("FLOE_EXAMPLE_SERVER") else { return Ok(()) };
//! # tokio::runtime::Runtime::new()?.block_on(async {
//! use floe_client::{Client, Record};
//!
//! let client = Client::connect(&server).await?; // "localhost:9192", or several with commas
//! let topic = client.admin().create_topic("orders").partitions(6);
//! topic.if_not_exists().send().await?;
//!
//! let producer = client.producer("orders").build().await?;
//! let ack = producer.send(Record::new("espresso").key("table 4")).await?;
//! println!("committed at {}/{}", ack.partition, ack.offset);
//! producer.close().await?;
//!
//! let mut orders = client.consumer("kitchen").topics(["orders"]).build().await?;
//! while let Some(message) = orders.next().await {
//!     let message = message?;
//!     println!("{:?}", message.value);
//!     break; // or read on: the stream has no end
//! }
//! orders.close().await?; // commits what was read and leaves the group at once
//! # Ok(())
//! # })
//! # }
//! ```

mod admin;
mod backoff;
mod builder;
mod client;
mod connection;
mod consumer;
mod error;
mod layout;
mod message;
mod partitioner;
mod piece;
mod producer;
mod queue;
mod record;
mod routing;
mod seeds;
mod table;
mod transaction;

pub use admin::{
    Admin, AffectedTopic, AlterQueueRequest, AlterTopicPreview, AlterTopicRequest,
    CreateTopicRequest, GroupList, RestoreTopicRequest, TopicDefaultsPreview, TopicSizes,
    TransactionList,
};
pub use admin::{
    DeadLetter, DeadLetterError, DeadLetters, DeadLettersRequest, Redrive, RedriveCounts,
    RedriveRequest, RedriveStep,
};
pub use builder::ClientBuilder;
pub use client::{Client, ClientStats};
pub use consumer::{
    Consumer, ConsumerBuilder, OutOfRange, ReaderBuilder, RebalanceEvent, RebalanceEvents, Start,
};
pub use error::{AccessFault, Error, ErrorKind};
pub use floe_model::{InvalidMirrorName, MirrorName};
pub use floe_rpc::{
    MirrorAction, MirrorOutcome, MirrorPhase, MirrorProgress, MirrorStatus, MirrorTopic,
    MirrorVerification, SourceProblem, SourceReport,
};
pub use message::Message;
pub use partitioner::{murmur2, partition_for_key};
pub use piece::{Piece, PieceReader};
pub use producer::{Ack, Delivery, Producer, ProducerBuilder, Undelivered, UndeliveredRecord};
#[doc(hidden)]
pub use producer::{PooledWriter, ProducerPool};
pub use queue::{Job, QueueBuilder, QueueConsumer};
pub use record::Record;
pub use table::{
    Change, InvalidCursor, ListBuilder, ListCursor, Listing, Lookup, Table, Watch, WatchBuilder,
    WatchCursor,
};
pub use transaction::{Transaction, TransactionalProducer, TransactionalProducerBuilder};

pub use floe_access::{
    AccessEdit, Acl, AclEdit, AclHost, AddressRange, Grant, InvalidHost, Mechanism, NamePattern,
    Operation, Permission, Phase, QuotaEntity, QuotaKey, QuotaName, QuotaRate, ResourceKind, Rule,
    ScramRecord, UserName,
};
pub use floe_env::{CertificateFault, TlsError};
pub use floe_model::{
    Acks, ErrorCode, Generation, GroupName, InvalidName, LeaderEpoch, Level, NodeId, Offset,
    PartitionIndex, ProducerEpoch, ProducerId, TopicId, TopicName, TopicPartition,
};
pub use floe_record::{Compression, Header};
pub use floe_rpc::{
    AccessQuestion, AccessReport, Assignor, BackupMethod, BackupState, BackupSummary, ChaosFault,
    ChaosHits, ChaosRequest, ChaosState, ClientReport, ClusterInfo, ClusterLevel, CommittedOffset,
    CopyOf, ElectLeaders, FailureDetail, FindingReport, GroupDescription, GroupListing,
    GroupMember, GroupPhase, GroupPositions, InitOutcome, LetThroughInfo, MoveOrder, MovePlan,
    NodeFindings, NodeInfo, NodeLevel, NodeOrder, NodeSetting, NodeState, NodeStats, ObservedGroup,
    ObservedPosition, ObservedProducer, ObservedRebalances, OpenTransaction, PROTOCOL_VERSION,
    PartitionInfo, PartitionKey, PlannedMove, PositionsPage, PositionsRequest, QueueDescription,
    QueueProgress, QueueSetting, QueueTopic, QuotaInfo, RemoteStatus, Severity, StopVerdict,
    StoreHealth, StricterCleanup, StuckCopy, TopicBackup, TopicDefault, TopicDefaultEdits,
    TopicInfo, TopicSetting, TrafficSample, TransactionInfo, TransactionPhase, UnreadQuery,
    UnreadRecord, UpgradeCluster, UserInfo,
};
pub use floe_rpc::{PartitionRestore, TopicRestore};

/// The partition that a replica belongs to. Another name for [`CopyOf`].
pub type ReplicaOf = CopyOf;
/// A replica that cannot be moved off its node. Another name for [`StuckCopy`].
pub type StuckReplica = StuckCopy;

/// Compiles the examples in the guide.
#[cfg(all(doctest, feature = "tls"))]
#[doc = include_str!("../../../docs/rust-client.md")]
struct Guide;

/// Compiles the example of tables.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/tables.md")]
struct TableGuide;

/// Compiles the example of queues.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/queues.md")]
struct QueueGuide;

/// Compiles the examples of transactions.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/transactions.md")]
struct TransactionGuide;

/// The requests and replies of [`Admin::schema_registry`].
pub mod schema {
    pub use floe_model::schema::{
        Compatibility, InvalidSchemaWord, RegistryError, RegistryErrorKind, RegistryMode,
        RegistrySettings, Schema, SchemaGuid, SchemaId, SchemaReference, SchemaType, Subject,
    };
    pub use floe_rpc::{
        CheckedVersions, Liveness, RegisteredSchema, SchemaChange, SchemaImport, SchemaKey,
        SchemaQuery, SchemaReply, SchemaRequest, SchemaVersion, SubjectSettings, SubjectSummary,
    };
}
