//! The asynchronous Rust client for Floe, on Tokio. Connect one [`Client`], and get the other types from it:
//!
//! | Type | Purpose | Start with |
//! |---|---|---|
//! | [`Producer`] | Writes [`Record`]s to a topic | [`Client::producer`], or [`Client::multi_topic_producer`] |
//! | [`Consumer`] | Reads [`Message`]s, one by one or [concurrently](Consumer::process) | [`Client::consumer`], or [`Client::reader`] without a group |
//! | [`QueueConsumer`] | Receives [`Job`]s, each with its own acknowledgement | [`Client::queue`] |
//! | [`Table`] | Puts, gets and watches the values of keys | [`Client::table`] |
//! | [`TransactionalProducer`] | Writes records and commits offsets atomically | [`Client::transactional_producer`] |
//! | [`Admin`] | Manages topics, groups, users and nodes | [`Client::admin`] |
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
//!
//! The crate's folder `examples` has complete programs.
//!
//! # Guarantees
//!
//! - With the default [`Acks::Quorum`], an acknowledged record is committed exactly once, and the
//!   records of a partition are committed in the order in which they were enqueued.
//! - Consumers never receive records of a transaction that is open or was aborted.
//! - The client retries after leader changes, lost connections and node restarts until the operation's timeout
//!   expires. A failure that remains is an [`Error`], which [`Error::kind`] classifies.
//! - Memory use is bounded by the limits set on the builders.
//! - No `Drop` implementation blocks.
//! - Any future may be dropped, as in `select!` or after a timeout, and the object remains usable. A method that is
//!   *cancel safe* has then had no effect and lost nothing. Every other method says what happens.
//! - A runtime with one thread is enough. Methods that need not wait still yield if the task has not done so for a while.
//!
//! # Cargo features
//!
//! - `tls`: TLS connections, through [`Client::builder`].
//! - `json`: the module `typed`, which converts between records and your types with serde.
//! - `avro`: the same with Avro and the schema registry.

pub mod admin;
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
#[cfg(feature = "json")]
pub mod typed;

// Programs name these types without their module, but the front page of the documentation should not list them.
#[doc(no_inline)]
pub use admin::*;
pub use builder::ClientBuilder;
pub use client::{Client, ClientStats};
pub use consumer::{
    Consumer, ConsumerBuilder, OffsetStore, OutOfRange, ReaderBuilder, RebalanceEvent,
    RebalanceEvents, Revocation, Start,
};
pub use error::{AccessFault, Error, ErrorKind};
pub use message::Message;
pub use partitioner::{murmur2, partition_for_key};
pub use piece::{Piece, PieceReader};
pub use producer::{
    Ack, Delivery, MultiTopicProducer, MultiTopicProducerBuilder, Producer, ProducerBuilder,
    Undelivered, UndeliveredRecord,
};
#[doc(hidden)]
pub use producer::{PooledWriter, ProducerPool};
pub use queue::{Job, QueueBuilder, QueueConsumer};
pub use record::Record;
pub use table::{
    Change, InvalidCursor, ListBuilder, ListCursor, Listing, Lookup, Table, Watch, WatchBuilder,
    WatchCursor,
};
pub use transaction::{Transaction, TransactionalProducer, TransactionalProducerBuilder};

pub use floe_env::{CertificateFault, TlsError};
pub use floe_model::{
    Acks, ClusterId, ErrorCode, Generation, GroupName, InvalidName, LeaderEpoch, Level, NodeId,
    Offset, PartitionIndex, ProducerEpoch, ProducerId, TopicId, TopicName, TopicPartition,
};
pub use floe_record::{Compression, Header};
pub use floe_rpc::{Assignor, FailureDetail};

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
