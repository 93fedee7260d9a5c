//! Why a source cannot be read. Each message names the cause, and none contains a secret.

use floe_kafka_codec::KafkaError;
use floe_model::Offset;

/// Why a request has failed as a whole.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error("{0}")]
    Configuration(String),
    #[error("the source advertises {0}, which allowed_hosts in its file does not include")]
    HostNotAllowed(String),
    #[error("cannot reach {addr}: {cause}")]
    Unreachable { addr: String, cause: String },
    #[error("{addr} has closed the connection; check whether it requires TLS or authentication")]
    Closed { addr: String },
    #[error("TLS with {addr} has failed: {cause}")]
    Tls { addr: String, cause: String },
    #[error("{addr} has refused the login: {cause}")]
    Login { addr: String, cause: String },
    #[error("{addr} does not respond in Kafka's protocol: {cause}")]
    Protocol { addr: String, cause: String },
    #[error("the source does not support {0}")]
    Unsupported(String),
    #[error("the source's user needs {0}")]
    Denied(String),
    #[error("the source has refused {what} with {code}")]
    Refused { what: String, code: KafkaError },
    #[error(
        "the quota of {0} has refused every fetch for minutes; it must allow the largest batch within its window"
    )]
    Throttled(String),
    #[error("the source's response has {0} bytes, which exceeds the limit")]
    TooLarge(usize),
}

impl Error {
    /// Converts the code of a response. `permission` is what the request requires.
    pub(crate) fn check(
        code: KafkaError,
        what: &str,
        permission: impl FnOnce() -> String,
    ) -> Result<(), Self> {
        match code {
            KafkaError::NONE => Ok(()),
            KafkaError::TOPIC_AUTHORIZATION_FAILED
            | KafkaError::GROUP_AUTHORIZATION_FAILED
            | KafkaError::CLUSTER_AUTHORIZATION_FAILED => Err(Self::Denied(permission())),
            code => Err(Self::Refused {
                what: what.to_owned(),
                code,
            }),
        }
    }
}

/// Why one partition cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum PartitionError {
    #[error("the partition has no reachable leader at the source")]
    NoLeader,
    #[error("the connection to the source is new")]
    Reconnected,
    #[error("the source has not decided its transactions before the end of the copy")]
    Unstable,
    #[error("the offset is outside the source's log")]
    OutOfRange,
    #[error("the source returns no records at offset {0}, although its log ends later")]
    NoRecords(Offset),
    #[error(transparent)]
    Failed(#[from] Error),
}

impl PartitionError {
    pub(crate) fn check(code: KafkaError, topic: &str) -> Result<(), Self> {
        match code {
            KafkaError::OFFSET_OUT_OF_RANGE => Err(Self::OutOfRange),
            KafkaError::NOT_LEADER_OR_FOLLOWER
            | KafkaError::LEADER_NOT_AVAILABLE
            | KafkaError::REPLICA_NOT_AVAILABLE
            | KafkaError::INCONSISTENT_TOPIC_ID
            | KafkaError::FENCED_LEADER_EPOCH
            | KafkaError::UNKNOWN_LEADER_EPOCH
            | KafkaError::OFFSET_NOT_AVAILABLE
            | KafkaError::UNKNOWN_TOPIC_OR_PARTITION
            | KafkaError::UNKNOWN_TOPIC_ID => Err(Self::NoLeader),
            code => Ok(Error::check(code, "a read", || {
                format!("Read on the topic '{topic}'")
            })?),
        }
    }
}

/// Why a batch cannot be copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum BatchFault {
    #[error("the batch at offset {0} exceeds 16 MiB")]
    TooLarge(Offset),
    #[error("the batch at offset {0} is corrupt")]
    Corrupt(Offset),
    #[error("the batch at offset {0} overlaps records that were already copied")]
    Overlap(Offset),
    #[error("the offset {0} exceeds 2^48")]
    OffsetTooHigh(Offset),
}
