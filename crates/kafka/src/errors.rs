//! The one map from the node's error codes to Kafka's.
//!
//! Exhaustive on purpose: a new code does not compile until somebody decides what clients make of
//! it. Ordinary conditions never become `UNKNOWN_SERVER_ERROR`, which several clients treat as
//! fatal. What is the same fact to the node may need different codes for different clients, so
//! the map knows who asks: see [`RequestFamily`].

pub(crate) mod admin;
pub(crate) mod group;

use floe_kafka_codec::KafkaError;
use floe_model::ErrorCode;

/// Which family of requests failed. Clients know what to do with a code only within its family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestFamily {
    /// Writing records.
    Produce,
    /// Reading records or offsets of a partition.
    Read,
    /// Consumer groups and committed offsets.
    Group,
    /// Topics, settings and the cluster.
    Admin,
}

/// Kafka's code for `code` as the answer to `asked`.
pub(crate) fn kafka_error(code: ErrorCode, asked: RequestFamily) -> KafkaError {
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
        ErrorCode::InvalidRequest => match asked {
            RequestFamily::Produce => KafkaError::INVALID_RECORD,
            RequestFamily::Read | RequestFamily::Group | RequestFamily::Admin => {
                KafkaError::INVALID_REQUEST
            }
        },
        ErrorCode::NotController => no_controller(asked),
        ErrorCode::OutOfOrderSequence => KafkaError::OUT_OF_ORDER_SEQUENCE_NUMBER,
        // Only coordinators say PRODUCER_FENCED.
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

/// The outcome is unknown; the client may try again.
fn timed_out(asked: RequestFamily) -> KafkaError {
    match asked {
        RequestFamily::Produce | RequestFamily::Admin => KafkaError::REQUEST_TIMED_OUT,
        // Fetchers know no time-out of a broker, but do try again and look for the leader.
        RequestFamily::Read => KafkaError::NOT_LEADER_OR_FOLLOWER,
        // The one code that all group clients retry.
        RequestFamily::Group => KafkaError::COORDINATOR_NOT_AVAILABLE,
    }
}

/// Nothing was written for lack of room; the client may try again.
fn busy(asked: RequestFamily) -> KafkaError {
    match asked {
        // Kafka's word for "not written, try again"; a time-out would leave doubt.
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
        // Clients that are told NOT_CONTROLLER look for another one, which takes them long.
        RequestFamily::Admin => KafkaError::REQUEST_TIMED_OUT,
    }
}

/// Others lead and coordinate what this node did.
fn shutting_down(asked: RequestFamily) -> KafkaError {
    match asked {
        RequestFamily::Produce | RequestFamily::Read => KafkaError::NOT_LEADER_OR_FOLLOWER,
        RequestFamily::Group => KafkaError::NOT_COORDINATOR,
        RequestFamily::Admin => KafkaError::NOT_CONTROLLER,
    }
}

/// What a client is told about transactions, which are not there. Of all codes this one makes the
/// Java client and librdkafka fail at once, in FindCoordinator and in InitProducerId alike.
pub(crate) const NO_TRANSACTIONS: KafkaError = KafkaError::TRANSACTIONAL_ID_AUTHORIZATION_FAILED;

/// Says so to people.
pub(crate) const NO_TRANSACTIONS_TEXT: &str =
    "transactions are not supported; producers without a transactional id are";

/// The answer to ACL requests while the cluster is open. Kafka gives it for a broker without an authorizer,
/// so tools know to go on without ACLs.
pub(crate) const NO_ACLS: KafkaError = KafkaError::SECURITY_DISABLED;

/// Says so to people, as Kafka does.
pub(crate) const NO_ACLS_TEXT: &str = "No Authorizer is configured on the broker";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_bug_is_an_unknown_server_error_and_nothing_is_none() {
        for &code in ErrorCode::ALL {
            for asked in [
                RequestFamily::Produce,
                RequestFamily::Read,
                RequestFamily::Group,
                RequestFamily::Admin,
            ] {
                let error = kafka_error(code, asked);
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
                let error = kafka_error(code, asked);
                assert!(retriable.contains(&error), "{code:?} -> {error}");
            }
        }
    }
}
