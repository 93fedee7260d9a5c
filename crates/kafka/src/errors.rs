//! Maps the broker's errors to Kafka's error codes.
//!
//! Kafka clients handle a code only in the APIs where they expect it, so the mapping depends on the
//! [`RequestFamily`].
//!
//! Invariants:
//! - The mapping is exhaustive: a new error does not compile until it has a Kafka code.
//! - Only a bug becomes `UNKNOWN_SERVER_ERROR`, which several clients treat as fatal.

pub(crate) mod admin;
pub(crate) mod group;
pub(crate) mod transaction;

use floe_broker::api::{BatchFault, Error, RecordFault, RetryCause, StateKind};
use floe_kafka_codec::KafkaError;
use floe_model::{ErrorCode, TransactionError};

/// The category of Kafka API that a failed request belongs to. The category affects the choice of error code,
/// because clients handle a code correctly only in the APIs where they expect that code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestFamily {
    /// Writing records.
    Produce,
    /// Reading records or offsets of a partition.
    Read,
    /// Requests to a coordinator: consumer groups, committed offsets and transactions.
    Group,
    /// Topics, settings and the cluster.
    Admin,
}

/// The Kafka error code for `error` in a response of the given family.
pub(crate) fn kafka_error(error: &Error, asked: RequestFamily) -> KafkaError {
    match error {
        Error::NotLeader(_) => KafkaError::NOT_LEADER_OR_FOLLOWER,
        Error::NotController(_) => no_controller(asked),
        Error::NotCoordinator(_) => KafkaError::NOT_COORDINATOR,
        Error::CoordinatorLoading => KafkaError::COORDINATOR_LOAD_IN_PROGRESS,
        Error::FencedEpoch => KafkaError::FENCED_LEADER_EPOCH,
        Error::UnknownEpoch => KafkaError::UNKNOWN_LEADER_EPOCH,
        Error::UnknownTopicOrPartition => KafkaError::UNKNOWN_TOPIC_OR_PARTITION,
        Error::InvalidTopicName(_) => KafkaError::INVALID_TOPIC_EXCEPTION,
        Error::OffsetOutOfRange { .. } | Error::OffsetRemoved => KafkaError::OFFSET_OUT_OF_RANGE,
        Error::OffsetNotAvailable | Error::KeyIndexBehind { .. } | Error::BehindTransaction(_) => {
            KafkaError::OFFSET_NOT_AVAILABLE
        }
        Error::InvalidBatch { fault, .. } => invalid_batch(fault),
        Error::EntryTooLarge => KafkaError::MESSAGE_TOO_LARGE,
        Error::OutOfOrderSequence => KafkaError::OUT_OF_ORDER_SEQUENCE_NUMBER,
        // In Kafka, only transaction coordinators return PRODUCER_FENCED.
        Error::ProducerFenced => KafkaError::INVALID_PRODUCER_EPOCH,
        Error::UnknownGroup => KafkaError::GROUP_ID_NOT_FOUND,
        Error::GroupNotEmpty => KafkaError::NON_EMPTY_GROUP,
        Error::FencedToken { .. } => KafkaError::ILLEGAL_GENERATION,
        Error::Group(refusal) => group::refusal_error(*refusal),
        Error::Offsets(refusal) => of_code(refusal.code(), asked),
        Error::Transaction(refusal) => transaction::refusal_error(*refusal, asked),
        Error::Share(refusal) => crate::share::refusal_error(*refusal),
        Error::Metadata(refusal) if refusal.is_policy_violation() => KafkaError::POLICY_VIOLATION,
        Error::Metadata(refusal) => of_code(refusal.code(), asked),
        Error::FromPeer(failure) => of_code(failure.code, asked),
        Error::OverBudget(refusal) => over_budget(refusal.kind),
        Error::CompactedTopic | Error::Mirrored => KafkaError::POLICY_VIOLATION,
        Error::InvalidRequest(_) => invalid_request(asked),
        // The Kafka gateway checks topic and group ACLs itself. A denial from the broker therefore always
        // concerns a change to the access control settings.
        Error::Denied(_) => KafkaError::CLUSTER_AUTHORIZATION_FAILED,
        Error::ProduceBudgetExhausted { .. } => busy(asked),
        Error::Retry(cause) => retry(*cause, asked),
        Error::DiskFull | Error::StorageFailed => storage(asked),
        Error::Timeout | Error::WaitTimeout { .. } => timed_out(asked),
        Error::ShuttingDown => shutting_down(asked),
        Error::Internal => KafkaError::UNKNOWN_SERVER_ERROR,
    }
}

/// Kafka has codes of its own for a few causes. The others get the equivalent of their native code.
fn retry(cause: RetryCause, asked: RequestFamily) -> KafkaError {
    match cause {
        RetryCause::TooManyShareSessions => KafkaError::SHARE_SESSION_LIMIT_REACHED,
        RetryCause::TooManyOpenRecords => KafkaError::INVALID_RECORD_STATE,
        RetryCause::TransactionEnding => {
            transaction::refusal_error(TransactionError::Concurrent, asked)
        }
        RetryCause::TransactionUnverified => {
            transaction::refusal_error(TransactionError::CoordinatorUnavailable, asked)
        }
        _ => of_code(cause.code(), asked),
    }
}

fn invalid_batch(fault: &BatchFault) -> KafkaError {
    match fault {
        BatchFault::TooLarge { .. } => KafkaError::MESSAGE_TOO_LARGE,
        BatchFault::Corrupt(_) => KafkaError::CORRUPT_MESSAGE,
        BatchFault::Malformed(_) | BatchFault::Transactional => KafkaError::INVALID_RECORD,
        BatchFault::LogAppendTime => KafkaError::INVALID_TIMESTAMP,
        BatchFault::Records { fault, .. } => match fault {
            RecordFault::Timestamp => KafkaError::INVALID_TIMESTAMP,
            RecordFault::MissingKey
            | RecordFault::TooLarge
            | RecordFault::MissingSchema(_)
            | RecordFault::ForeignSchema(..) => KafkaError::INVALID_RECORD,
        },
    }
}

fn over_budget(kind: StateKind) -> KafkaError {
    match kind {
        // The controller refuses these, and a client gets the same code whether or not its node is the controller.
        StateKind::Replicas | StateKind::Topics | StateKind::Access => KafkaError::INVALID_REQUEST,
        StateKind::Groups => KafkaError::GROUP_MAX_SIZE_REACHED,
        StateKind::Offsets => KafkaError::INVALID_COMMIT_OFFSET_SIZE,
        StateKind::Transactions => KafkaError::POLICY_VIOLATION,
    }
}

fn invalid_request(asked: RequestFamily) -> KafkaError {
    match asked {
        RequestFamily::Produce => KafkaError::INVALID_RECORD,
        RequestFamily::Read | RequestFamily::Group | RequestFamily::Admin => {
            KafkaError::INVALID_REQUEST
        }
    }
}

/// Returns the Kafka error code for one of Floe's own [`ErrorCode`] values, with which a replicated state
/// machine or another node has refused a request.
fn of_code(code: ErrorCode, asked: RequestFamily) -> KafkaError {
    match code {
        ErrorCode::NotLeader => KafkaError::NOT_LEADER_OR_FOLLOWER,
        ErrorCode::UnknownTopicOrPartition => KafkaError::UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode::OffsetOutOfRange => KafkaError::OFFSET_OUT_OF_RANGE,
        ErrorCode::CorruptBatch => KafkaError::CORRUPT_MESSAGE,
        ErrorCode::BatchTooLarge => KafkaError::MESSAGE_TOO_LARGE,
        ErrorCode::Timeout => timed_out(asked),
        ErrorCode::Busy => busy(asked),
        ErrorCode::DiskFull | ErrorCode::StorageFailed => storage(asked),
        ErrorCode::TopicExists => KafkaError::TOPIC_ALREADY_EXISTS,
        ErrorCode::InvalidName => match asked {
            RequestFamily::Group => KafkaError::INVALID_GROUP_ID,
            RequestFamily::Produce | RequestFamily::Read | RequestFamily::Admin => {
                KafkaError::INVALID_TOPIC_EXCEPTION
            }
        },
        ErrorCode::InvalidPartitions => KafkaError::INVALID_PARTITIONS,
        ErrorCode::InvalidReplication => KafkaError::INVALID_REPLICATION_FACTOR,
        ErrorCode::InvalidConfig => KafkaError::INVALID_CONFIG,
        ErrorCode::InvalidRequest => invalid_request(asked),
        ErrorCode::NotController => no_controller(asked),
        ErrorCode::OutOfOrderSequence => KafkaError::OUT_OF_ORDER_SEQUENCE_NUMBER,
        ErrorCode::ProducerFenced => KafkaError::INVALID_PRODUCER_EPOCH,
        ErrorCode::UnknownProducer => KafkaError::UNKNOWN_PRODUCER_ID,
        ErrorCode::NotCoordinator => KafkaError::NOT_COORDINATOR,
        ErrorCode::CoordinatorLoading => KafkaError::COORDINATOR_LOAD_IN_PROGRESS,
        ErrorCode::UnknownMember => KafkaError::UNKNOWN_MEMBER_ID,
        ErrorCode::IllegalGeneration | ErrorCode::FencedToken => KafkaError::ILLEGAL_GENERATION,
        ErrorCode::RebalanceInProgress => KafkaError::REBALANCE_IN_PROGRESS,
        ErrorCode::UnknownGroup => KafkaError::GROUP_ID_NOT_FOUND,
        ErrorCode::GroupNotEmpty => KafkaError::NON_EMPTY_GROUP,
        ErrorCode::OffsetNotAvailable => KafkaError::OFFSET_NOT_AVAILABLE,
        ErrorCode::FencedEpoch => KafkaError::FENCED_LEADER_EPOCH,
        ErrorCode::UnknownEpoch => KafkaError::UNKNOWN_LEADER_EPOCH,
        ErrorCode::WrongCluster => KafkaError::INCONSISTENT_CLUSTER_ID,
        ErrorCode::UnsupportedVersion => KafkaError::UNSUPPORTED_VERSION,
        ErrorCode::ShuttingDown => shutting_down(asked),
        ErrorCode::Internal => KafkaError::UNKNOWN_SERVER_ERROR,
        ErrorCode::InvalidRecord => KafkaError::INVALID_RECORD,
        ErrorCode::InvalidTimestamp => KafkaError::INVALID_TIMESTAMP,
    }
}

/// Returns the Kafka error code for a request that timed out. The outcome is unknown, and the client may retry.
fn timed_out(asked: RequestFamily) -> KafkaError {
    match asked {
        RequestFamily::Produce | RequestFamily::Admin => KafkaError::REQUEST_TIMED_OUT,
        // Consumers do not expect a timeout error in a Fetch response. The code below makes them refresh their
        // metadata and retry.
        RequestFamily::Read => KafkaError::NOT_LEADER_OR_FOLLOWER,
        // This is the only error code after which all clients retry a group request.
        RequestFamily::Group => KafkaError::COORDINATOR_NOT_AVAILABLE,
    }
}

/// Returns the Kafka error code for a request that an overloaded node refused without writing anything. The
/// client may retry.
fn busy(asked: RequestFamily) -> KafkaError {
    match asked {
        // This code tells the producer that nothing was written and that it may retry. A timeout error would
        // leave the outcome unknown.
        RequestFamily::Produce => KafkaError::NOT_ENOUGH_REPLICAS,
        RequestFamily::Read => KafkaError::NOT_LEADER_OR_FOLLOWER,
        RequestFamily::Group => KafkaError::COORDINATOR_LOAD_IN_PROGRESS,
        RequestFamily::Admin => KafkaError::REQUEST_TIMED_OUT,
    }
}

fn storage(asked: RequestFamily) -> KafkaError {
    match asked {
        RequestFamily::Produce | RequestFamily::Read | RequestFamily::Admin => {
            KafkaError::KAFKA_STORAGE_ERROR
        }
        RequestFamily::Group => KafkaError::COORDINATOR_NOT_AVAILABLE,
    }
}

fn no_controller(asked: RequestFamily) -> KafkaError {
    match asked {
        RequestFamily::Produce | RequestFamily::Read => KafkaError::LEADER_NOT_AVAILABLE,
        RequestFamily::Group => KafkaError::COORDINATOR_NOT_AVAILABLE,
        // Avoid NOT_CONTROLLER, because clients are slow to find another controller.
        RequestFamily::Admin => KafkaError::REQUEST_TIMED_OUT,
    }
}

/// The node is shutting down, so the client must find the new leader or coordinator.
fn shutting_down(asked: RequestFamily) -> KafkaError {
    match asked {
        RequestFamily::Produce | RequestFamily::Read => KafkaError::NOT_LEADER_OR_FOLLOWER,
        RequestFamily::Group => KafkaError::NOT_COORDINATOR,
        RequestFamily::Admin => KafkaError::NOT_CONTROLLER,
    }
}

/// The error for transactional requests while the cluster's feature level is too low for them. This code makes both
/// the Java client and librdkafka fail immediately, in FindCoordinator and in InitProducerId.
pub(crate) const NO_TRANSACTIONS: KafkaError = KafkaError::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;

/// The message for [`NO_TRANSACTIONS`].
pub(crate) const NO_TRANSACTIONS_TEXT: &str =
    "transactions require feature level 8; upgrade all nodes and raise the feature level";

/// The error for ACL requests while access control is disabled. Kafka returns it when no authorizer
/// is configured, so tools continue without ACLs.
pub(crate) const NO_ACLS: KafkaError = KafkaError::SECURITY_DISABLED;

/// Kafka's message for [`NO_ACLS`].
pub(crate) const NO_ACLS_TEXT: &str = "No Authorizer is configured on the broker";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_has_the_same_code_whether_it_is_local_or_relayed_by_a_peer() {
        let (offset, given) = (floe_model::Offset(0), floe_model::FencingToken(1));
        let errors = [
            Error::NotLeader(None),
            Error::NotController(None),
            Error::NotCoordinator(None),
            Error::CoordinatorLoading,
            Error::FencedEpoch,
            Error::UnknownEpoch,
            Error::UnknownTopicOrPartition,
            Error::OffsetOutOfRange {
                offset,
                log_start: offset,
                log_end: offset,
            },
            Error::OffsetRemoved,
            Error::OffsetNotAvailable,
            Error::EntryTooLarge,
            Error::OutOfOrderSequence,
            Error::ProducerFenced,
            Error::UnknownGroup,
            Error::GroupNotEmpty,
            Error::FencedToken { given, owner: None },
            Error::InvalidRequest(None),
            Error::Retry(RetryCause::AboveQuota),
            Error::Retry(RetryCause::EarlierBatchMissing),
            Error::DiskFull,
            Error::StorageFailed,
            Error::Timeout,
            Error::ShuttingDown,
            Error::Internal,
        ];
        for error in errors {
            let relayed = Error::FromPeer(error.clone().into());
            for asked in [
                RequestFamily::Produce,
                RequestFamily::Read,
                RequestFamily::Group,
                RequestFamily::Admin,
            ] {
                assert_eq!(
                    kafka_error(&error, asked),
                    kafka_error(&relayed, asked),
                    "{error:?}"
                );
            }
        }
    }

    /// Clients react to codes and dashboards select labels, so a released row never changes.
    #[test]
    fn each_cause_keeps_its_label_and_its_codes() {
        let families = [
            RequestFamily::Produce,
            RequestFamily::Read,
            RequestFamily::Group,
            RequestFamily::Admin,
        ];
        let row = |&cause: &RetryCause| {
            let codes =
                families.map(|asked| kafka_error(&Error::Retry(cause), asked).0.to_string());
            format!("{} {:?} {}", cause.label(), cause.code(), codes.join(" "))
        };

        let rows: Vec<_> = RetryCause::ALL.iter().map(row).collect();
        let pinned = include_str!("errors/retry_codes.txt").lines();
        let pinned: Vec<_> = pinned.filter(|line| !line.starts_with('#')).collect();
        assert_eq!(rows, pinned);
    }

    #[test]
    fn only_a_bug_is_an_unknown_server_error_and_nothing_is_none() {
        for &code in ErrorCode::ALL {
            for asked in [
                RequestFamily::Produce,
                RequestFamily::Read,
                RequestFamily::Group,
                RequestFamily::Admin,
            ] {
                let error = of_code(code, asked);
                assert_ne!(error, KafkaError::NONE);
                let unknown = error == KafkaError::UNKNOWN_SERVER_ERROR;
                assert_eq!(unknown, code == ErrorCode::Internal, "{code:?}");
            }
        }
    }

    #[test]
    fn what_the_node_calls_retriable_is_retriable_to_kafka_clients() {
        use KafkaError as K;
        let retriable = [
            K::NOT_LEADER_OR_FOLLOWER,
            K::LEADER_NOT_AVAILABLE,
            K::REQUEST_TIMED_OUT,
            K::NOT_ENOUGH_REPLICAS,
            K::KAFKA_STORAGE_ERROR,
            K::COORDINATOR_LOAD_IN_PROGRESS,
            K::COORDINATOR_NOT_AVAILABLE,
            K::NOT_COORDINATOR,
            K::NOT_CONTROLLER,
            K::OFFSET_NOT_AVAILABLE,
            K::FENCED_LEADER_EPOCH,
            K::UNKNOWN_LEADER_EPOCH,
            K::REBALANCE_IN_PROGRESS,
        ];
        let codes = ErrorCode::ALL.iter().filter(|code| code.is_retriable());
        for &code in codes {
            for asked in [
                RequestFamily::Produce,
                RequestFamily::Read,
                RequestFamily::Group,
                RequestFamily::Admin,
            ] {
                let error = of_code(code, asked);
                assert!(retriable.contains(&error), "{code:?} -> {error}");
            }
        }
    }
}
