//! The basic types that all Floe crates share: identifiers, offsets, epochs, limits and error
//! codes.
//!
//! Invariants:
//! - The crate uses no I/O, clock, randomness or async runtime.
//! - Every number that could be confused with another has its own newtype.
//! - All ranges are half-open.

mod backoff;
mod blocked_key;
mod cluster;
mod delta;
mod error_code;
mod hex;
mod id;
mod level;
pub mod limits;
mod log_clock;
mod member;
mod mirror;
mod name;
mod offset;
pub mod ordering;
pub mod replicated;
pub mod schema;
mod selection;
mod text;
pub mod timeouts;
mod transaction;
pub mod units;
pub mod versioned;

pub use backoff::Backoff;
pub use blocked_key::BlockingRecord;
pub use cluster::{Acks, MembershipKind, NodeAddress, TopicIdPartition, TopicPartition};
pub use delta::MapDelta;
pub use error_code::ErrorCode;
pub use hex::{bytes_from_hex, from_hex, to_hex};
pub use id::{
    ClusterId, FencingToken, Generation, Incarnation, NodeId, NodeUuid, PartitionIndex,
    ProducerEpoch, ProducerId, RaftGroupId, ReplicaId, RequestId, Sequence, SubscriptionId,
    TopicId, TransactionNumber,
};
pub use level::Level;
pub use log_clock::LogClock;
pub use member::{MemberRecord, PartitionOwner};
pub use mirror::{InvalidMirrorName, MirrorName, matches_any};
pub use name::{GroupName, InvalidName, MemberId, TopicName, TransactionalId};
pub use offset::{LeaderEpoch, LogId, LogIndex, Offset, Term};
pub use selection::{excluded_by, selects, selects_topic};
pub use text::truncated;
pub use transaction::{
    Participant, ProducerIdentity, TransactionError, TransactionMarker, TransactionOutcome,
};
