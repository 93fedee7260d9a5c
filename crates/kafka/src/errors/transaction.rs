//! Maps the errors of transactional requests to Kafka's error codes.
//!
//! A client treats a code that it does not know, or does not expect in an API, as fatal. Each error therefore has
//! one code in the newest protocol, which [`for_version`] replaces for older requests.
//!
//! Invariant: a coordinator never returns `REQUEST_TIMED_OUT`, after which librdkafka aborts the transaction.

use floe_broker::api::Error;
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::TransactionError;

use crate::errors::{NO_TRANSACTIONS, RequestFamily, kafka_error};

/// Returns the code of a refusal in the newest protocol.
pub(super) fn refusal_error(refusal: TransactionError, asked: RequestFamily) -> KafkaError {
    match refusal {
        TransactionError::Unsupported => NO_TRANSACTIONS,
        TransactionError::UnknownProducer => KafkaError::INVALID_PRODUCER_ID_MAPPING,
        TransactionError::Fenced => KafkaError::PRODUCER_FENCED,
        TransactionError::Concurrent => KafkaError::CONCURRENT_TRANSACTIONS,
        TransactionError::InvalidTimeout { .. } => KafkaError::INVALID_TRANSACTION_TIMEOUT,
        TransactionError::InvalidState => KafkaError::INVALID_TXN_STATE,
        TransactionError::NotInTransaction => KafkaError::TRANSACTION_ABORTABLE,
        // Every producer retries this code, and knows that nothing was written.
        TransactionError::CoordinatorUnavailable if asked == RequestFamily::Produce => {
            KafkaError::NOT_ENOUGH_REPLICAS
        }
        TransactionError::CoordinatorUnavailable => KafkaError::COORDINATOR_NOT_AVAILABLE,
        TransactionError::UnstableOffsets => KafkaError::UNSTABLE_OFFSET_COMMIT,
    }
}

/// Returns the code of a failed request to a coordinator in the newest protocol.
pub(crate) fn coordinator_error(failure: &Error) -> KafkaError {
    match kafka_error(failure, RequestFamily::Group) {
        KafkaError::NOT_LEADER_OR_FOLLOWER => KafkaError::NOT_COORDINATOR,
        error => error,
    }
}

/// Replaces a code with the one that clients expect in this version of this API.
pub(crate) fn for_version(error: KafkaError, api: ApiKey, version: i16) -> KafkaError {
    use {ApiKey as A, KafkaError as K};
    match (error, api, version) {
        (K::PRODUCER_FENCED, A::Produce | A::TxnOffsetCommit, _)
        | (K::PRODUCER_FENCED, A::InitProducerId, ..=3)
        | (K::PRODUCER_FENCED, A::AddPartitionsToTxn | A::AddOffsetsToTxn | A::EndTxn, ..=1) => {
            K::INVALID_PRODUCER_EPOCH
        }
        (K::TRANSACTION_ABORTABLE, A::Produce, ..=10)
        | (K::TRANSACTION_ABORTABLE, A::TxnOffsetCommit, ..=3) => K::INVALID_TXN_STATE,
        (K::CONCURRENT_TRANSACTIONS, A::Produce, ..=11) => K::NOT_ENOUGH_REPLICAS,
        (K::CONCURRENT_TRANSACTIONS, A::TxnOffsetCommit, ..=4)
        | (K::COORDINATOR_LOAD_IN_PROGRESS, A::TxnOffsetCommit, ..=1) => {
            K::COORDINATOR_NOT_AVAILABLE
        }
        // A topic could not be looked up, because the controller is unreachable.
        (
            K::LEADER_NOT_AVAILABLE | K::NOT_LEADER_OR_FOLLOWER,
            A::AddPartitionsToTxn | A::TxnOffsetCommit,
            _,
        ) => K::COORDINATOR_NOT_AVAILABLE,
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use floe_broker::api::RetryCause;

    use super::*;

    const COORDINATOR_APIS: [ApiKey; 5] = [
        ApiKey::InitProducerId,
        ApiKey::AddPartitionsToTxn,
        ApiKey::AddOffsetsToTxn,
        ApiKey::EndTxn,
        ApiKey::TxnOffsetCommit,
    ];

    /// The code of a failure in each version of an API, from the oldest to the newest.
    fn codes(failure: impl Into<Error>, api: ApiKey) -> Vec<i16> {
        let error = match api {
            ApiKey::Produce => kafka_error(&failure.into(), RequestFamily::Produce),
            _ => coordinator_error(&failure.into()),
        };
        let versions = api.versions().min..=api.versions().max;
        versions
            .map(|version| for_version(error, api, version).0)
            .collect()
    }

    #[test]
    fn only_newer_requests_to_the_transaction_coordinator_get_producer_fenced() {
        let fenced = |api| codes(TransactionError::Fenced, api);
        assert_eq!(fenced(ApiKey::InitProducerId), [47, 47, 47, 47, 90, 90]);
        assert_eq!(fenced(ApiKey::AddPartitionsToTxn), [47, 47, 90, 90, 90, 90]);
        assert_eq!(fenced(ApiKey::AddOffsetsToTxn), [47, 47, 90, 90, 90]);
        assert_eq!(fenced(ApiKey::EndTxn), [47, 47, 90, 90, 90, 90]);
        assert_eq!(fenced(ApiKey::TxnOffsetCommit), [47; 6]);
        assert_eq!(fenced(ApiKey::Produce), [47; 10]);
    }

    #[test]
    fn a_write_outside_the_transaction_is_abortable_for_clients_that_know_the_code() {
        let outside = |api| codes(TransactionError::NotInTransaction, api);
        assert_eq!(
            outside(ApiKey::Produce),
            [48, 48, 48, 48, 48, 48, 48, 48, 120, 120]
        );
        assert_eq!(outside(ApiKey::TxnOffsetCommit), [48, 48, 48, 48, 120, 120]);
    }

    #[test]
    fn a_write_that_must_wait_for_the_coordinator_gets_a_code_that_the_client_retries() {
        let concurrent = |api| codes(TransactionError::Concurrent, api);
        assert_eq!(
            concurrent(ApiKey::Produce),
            [19, 19, 19, 19, 19, 19, 19, 19, 19, 51]
        );
        assert_eq!(
            concurrent(ApiKey::TxnOffsetCommit),
            [15, 15, 15, 15, 15, 51]
        );
        assert_eq!(concurrent(ApiKey::AddPartitionsToTxn), [51; 6]);
        let unavailable = |api| codes(TransactionError::CoordinatorUnavailable, api);
        assert_eq!(unavailable(ApiKey::Produce), [19; 10]);
        assert_eq!(unavailable(ApiKey::TxnOffsetCommit), [15; 6]);
        let loading = codes(Error::CoordinatorLoading, ApiKey::TxnOffsetCommit);
        assert_eq!(loading, [15, 15, 14, 14, 14, 14]);
    }

    #[test]
    fn a_coordinator_in_trouble_makes_the_client_retry_and_never_abort() {
        let failures = [
            Error::NotLeader(None),
            Error::NotController(None),
            Error::NotCoordinator(None),
            Error::CoordinatorLoading,
            Error::Retry(RetryCause::CoordinatorQueueFull),
            Error::DiskFull,
            Error::StorageFailed,
            Error::Timeout,
            Error::ShuttingDown,
        ];
        for failure in failures {
            for api in COORDINATOR_APIS {
                let codes = codes(failure.clone(), api);
                let are_retried = codes.iter().all(|code| (14..=16).contains(code));
                assert!(are_retried, "{failure:?} in {api:?}: {codes:?}");
            }
        }
    }
}
