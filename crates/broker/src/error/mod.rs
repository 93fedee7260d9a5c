//! The broker's error type.
//!
//! The error codes of the native protocol are frozen, and Kafka has different ones. The broker therefore
//! reports what happened with its own enum, and each protocol maps the enum to its wire format: see
//! `error/native.rs` and the Kafka gateway's `errors/`.
//!
//! Invariants:
//! - Both mappings are exhaustive, so a new variant does not compile until both protocols can express it.
//! - Code decides by variant, never by the text of an error.
//! - A variant is used only for what it says. To make a client retry for another reason, add a [`RetryCause`].

mod failure;
mod native;
mod over_budget;
mod record;
mod retry;
mod share;

use std::fmt;
use std::time::Duration;

use floe_group::offsets;
use floe_model::{FencingToken, LeaderEpoch, NodeId, Offset, TransactionError};
use floe_raft::ProposeError;
use floe_record::BatchError;
use floe_rpc::{Failure, LeaderHint, WaitTarget};

pub use self::failure::{NodeFailure, ShutdownError, StartError};
pub use self::over_budget::{OverBudget, StateKind};
pub use self::record::{RecordFault, RecordPart, Requirement};
pub use self::retry::RetryCause;
pub use self::share::ShareError;

/// Why a request to the broker, or one partition of a request, failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// This node does not lead the partition. The hint names the leader, if it is known.
    NotLeader(Option<LeaderHint>),
    /// The controller is unknown, unreachable or on another node.
    NotController(Option<LeaderHint>),
    /// This node is not the coordinator of the consumer group or the transactional id.
    NotCoordinator(Option<LeaderHint>),
    /// This node is the coordinator, but it is not ready yet.
    CoordinatorLoading,
    /// The request names a leader epoch that is older than the leader's.
    FencedEpoch,
    /// The request names a leader epoch that is newer than this node's.
    UnknownEpoch,
    /// The topic or the partition does not exist.
    UnknownTopicOrPartition,
    /// No topic may have this name, for the given reason.
    InvalidTopicName(&'static str),
    /// The offset is outside the log.
    OffsetOutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The first offset of the log.
        log_start: Offset,
        /// The offset after the last record of the log.
        log_end: Offset,
    },
    /// The records at the offset were removed while they were being read.
    OffsetRemoved,
    /// The offset is not known to be committed yet.
    OffsetNotAvailable,
    /// The partition's key index has not caught up with the log yet.
    KeyIndexBehind {
        /// The first offset that is not indexed.
        indexed: Offset,
        /// The high watermark.
        high_watermark: Offset,
    },
    /// The newest record of a key cannot be determined yet, because of the transaction that is open at this offset.
    BehindTransaction(Offset),
    /// A produced batch failed validation.
    InvalidBatch {
        /// The position of the batch among the request's batches for its partition.
        index: usize,
        /// What is wrong with the batch.
        fault: Box<BatchFault>,
    },
    /// A proposal exceeds the size limit of a Raft entry.
    EntryTooLarge,
    /// The sequence number of an idempotent producer's batch leaves a gap.
    OutOfOrderSequence,
    /// The partition has seen a newer epoch of this producer.
    ProducerFenced,
    /// The consumer group does not exist.
    UnknownGroup,
    /// The operation requires a consumer group without members.
    GroupNotEmpty,
    /// The member no longer owns the partition. Occurs only in consumer groups that use Floe's own protocol.
    FencedToken {
        /// The token that the member presented.
        given: FencingToken,
        /// The fencing token of the member that owns the partition now, if the partition has an owner.
        owner: Option<FencingToken>,
    },
    /// A consumer group refused the request of a member.
    Group(floe_group::MemberRefusal),
    /// The state machine of committed offsets refused a command.
    Offsets(Box<offsets::OffsetsRefusal>),
    /// A request of a share consumer was refused.
    Share(ShareError),
    /// A transactional request was refused.
    Transaction(TransactionError),
    /// The metadata state machine refused a command.
    Metadata(Box<floe_metadata::MetadataRefusal>),
    /// The request would grow replicated state beyond its budget. Nothing was changed.
    OverBudget(OverBudget),
    /// The request is invalid. The text, if any, is for the user.
    InvalidRequest(Option<String>),
    /// Records cannot be deleted, because `compact` is the topic's only cleanup policy.
    CompactedTopic,
    /// The topic follows a mirror, so only that may change its records.
    Mirrored,
    /// The principal is not authorized. The text names the missing permission.
    Denied(String),
    /// A produce request timed out while it waited for memory. Nothing was written.
    ProduceBudgetExhausted {
        /// The bytes that other produce requests hold.
        in_use_bytes: usize,
        /// The node's budget for produce requests.
        limit_bytes: usize,
    },
    /// The request can succeed later. What was refused has had no effect.
    Retry(RetryCause),
    /// The disk is full. Nothing was written.
    DiskFull,
    /// The store of this node has failed.
    StorageFailed,
    /// The outcome of the request is unknown, because it timed out or the leader changed.
    Timeout,
    /// Like [`Error::Timeout`], but also reports what the request was waiting for when it timed out.
    WaitTimeout {
        /// What the request was waiting for.
        what: WaitTarget,
        /// How long it waited.
        waited: Duration,
    },
    /// The node is stopping.
    ShuttingDown,
    /// Another node refused a request that this node had forwarded to it.
    FromPeer(Failure),
    /// A bug in the broker. The node's log has the details.
    Internal,
}

/// Why a produced batch is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchFault {
    /// The batch exceeds the topic's `max.message.bytes`.
    TooLarge {
        /// The size of the batch.
        size_bytes: usize,
        /// The topic's limit.
        limit_bytes: usize,
    },
    /// The checksum or a length is wrong. The batch may have been corrupted in transit, so a retry can help.
    Corrupt(BatchError),
    /// The batch arrived intact, but it violates the record format.
    Malformed(BatchError),
    /// The batch is a control batch, or a transactional batch without a producer id.
    Transactional,
    /// The batch has the timestamp type `LogAppendTime`, which only the broker may set.
    LogAppendTime,
    /// Individual records violate the topic's settings.
    Records {
        /// What is wrong with the records.
        fault: RecordFault,
        /// The positions of the records in the batch, ascending.
        indexes: Vec<u32>,
    },
}

impl Error {
    pub(crate) fn invalid_request(reason: impl Into<String>) -> Self {
        Self::InvalidRequest(Some(reason.into()))
    }

    /// Whether the same request can succeed later, without any action by the client or an operator.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        self.code().is_retriable()
    }

    /// The row of this error in the table of causes, if its code alone does not explain it.
    #[must_use]
    pub fn retry_cause(&self) -> Option<RetryCause> {
        match self {
            Self::Retry(cause) => Some(*cause),
            Self::ProduceBudgetExhausted { .. } => Some(RetryCause::ProduceMemoryFull),
            Self::Transaction(TransactionError::Concurrent) => Some(RetryCause::TransactionEnding),
            Self::Transaction(TransactionError::CoordinatorUnavailable) => {
                Some(RetryCause::TransactionUnverified)
            }
            Self::FromPeer(failure) => RetryCause::of_failure(failure),
            _ => None,
        }
    }

    /// The node to send the request to instead, if the error names one.
    #[must_use]
    pub fn leader(&self) -> Option<&LeaderHint> {
        match self {
            Self::NotLeader(hint) | Self::NotController(hint) | Self::NotCoordinator(hint) => {
                hint.as_ref()
            }
            Self::FromPeer(failure) => failure.leader.as_ref(),
            _ => None,
        }
    }
}

/// Formats the error. The same message is written to the log and sent to clients of both the Kafka protocol and Floe's
/// own protocol.
impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&Failure::from(self.clone()), f)
    }
}

impl std::error::Error for Error {}

impl From<floe_group::MemberRefusal> for Error {
    fn from(refusal: floe_group::MemberRefusal) -> Self {
        Self::Group(refusal)
    }
}

impl From<offsets::OffsetsRefusal> for Error {
    fn from(refusal: offsets::OffsetsRefusal) -> Self {
        Self::Offsets(Box::new(refusal))
    }
}

impl From<TransactionError> for Error {
    fn from(error: TransactionError) -> Self {
        Self::Transaction(error)
    }
}

impl From<floe_metadata::MetadataRefusal> for Error {
    fn from(refusal: floe_metadata::MetadataRefusal) -> Self {
        Self::Metadata(Box::new(refusal))
    }
}

impl From<ProposeError> for Error {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotLeader { leader, epoch } => not_leader(leader, epoch),
            ProposeError::Busy => Self::Retry(RetryCause::WriteBacklog),
            ProposeError::DiskFull => Self::DiskFull,
            ProposeError::StorageFailed => Self::StorageFailed,
            ProposeError::Unknown => Self::Timeout,
            ProposeError::ShuttingDown => Self::ShuttingDown,
            ProposeError::TooLarge { .. } => Self::EntryTooLarge,
        }
    }
}

impl From<BatchError> for BatchFault {
    fn from(error: BatchError) -> Self {
        match error {
            BatchError::TooLarge {
                size_bytes,
                limit_bytes,
            } => Self::TooLarge {
                size_bytes,
                limit_bytes,
            },
            BatchError::Crc { .. } | BatchError::Truncated { .. } | BatchError::Length { .. } => {
                Self::Corrupt(error)
            }
            _ => Self::Malformed(error),
        }
    }
}

pub(crate) fn not_leader(leader: Option<NodeId>, epoch: LeaderEpoch) -> Error {
    Error::NotLeader(leader.map(|node| LeaderHint { node, epoch }))
}

pub(crate) fn out_of_range(offset: Offset, log_start: Offset, log_end: Offset) -> Error {
    Error::OffsetOutOfRange {
        offset,
        log_start,
        log_end,
    }
}

pub(crate) fn timed_out(what: WaitTarget, waited: Duration) -> Error {
    Error::WaitTimeout { what, waited }
}
