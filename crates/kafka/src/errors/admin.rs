//! The error for one item of an admin request: a Kafka error code and a message.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_broker::api::{Error, Intent};
use floe_kafka_codec::KafkaError;
use floe_model::{PartitionIndex, TopicName};

use crate::errors::{RequestFamily, kafka_error};

/// A failed item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AdminError {
    pub(crate) code: KafkaError,
    pub(crate) message: String,
}

impl AdminError {
    pub(crate) fn new(code: KafkaError, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(KafkaError::INVALID_REQUEST, message)
    }

    /// The error for an item that occurs more than once in a request.
    pub(crate) fn duplicate(what: &str) -> Self {
        Self::invalid(format!("{what} is named more than once in the request"))
    }
}

impl From<floe_kafka_codec::acl::InvalidAcl> for AdminError {
    fn from(error: floe_kafka_codec::acl::InvalidAcl) -> Self {
        Self::invalid(error.to_string())
    }
}

impl From<Error> for AdminError {
    fn from(failure: Error) -> Self {
        let error = kafka_error(&failure, RequestFamily::Admin);
        Self::new(error, failure.to_string())
    }
}

/// Returns the names that occur more than once in a request. Callers reject every occurrence of such a name,
/// because a client that looks up results by name would see only the last result.
pub(crate) fn repeated<T: Ord + Clone>(names: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    names.filter(|name| !seen.insert(name.clone())).collect()
}

/// Returns the error code and message of an outcome, for a response.
pub(crate) fn code_and_text<T>(outcome: &Result<T, AdminError>) -> (KafkaError, Option<String>) {
    match outcome {
        Ok(_) => (KafkaError::NONE, None),
        Err(error) => (error.code, Some(error.message.clone())),
    }
}

/// A topic's name, checked.
pub(crate) fn topic_name(name: &str) -> Result<TopicName, AdminError> {
    TopicName::new(name).map_err(|error| {
        // A response can repeat this text for each partition.
        let text = format!("topic '{name:.255}': {error}");
        AdminError::new(KafkaError::INVALID_TOPIC_EXCEPTION, text)
    })
}

/// Converts a partition index. A negative index is an unknown partition.
pub(crate) fn partition_index(index: i32) -> Result<PartitionIndex, AdminError> {
    let index = u32::try_from(index).map_err(|_| {
        AdminError::new(
            KafkaError::UNKNOWN_TOPIC_OR_PARTITION,
            format!("there is no partition {index}"),
        )
    })?;
    Ok(PartitionIndex(index))
}

/// Converts the `validate_only` and `timeout_ms` fields of a request.
pub(crate) fn intent(validate_only: bool, timeout_ms: i32) -> Intent {
    if validate_only {
        Intent::Check
    } else {
        let timeout_ms = u64::try_from(timeout_ms).unwrap_or(0);
        Intent::CarryOut {
            limit: Duration::from_millis(timeout_ms),
        }
    }
}

/// Converts the failure of a partition request, with the error codes for reads.
pub(crate) fn partition_error(failure: &Error) -> AdminError {
    AdminError::new(
        kafka_error(failure, RequestFamily::Read),
        failure.to_string(),
    )
}

/// Whether the failure says that there is no such topic or partition.
pub(crate) fn is_unknown(failure: &Error) -> bool {
    kafka_error(failure, RequestFamily::Admin) == KafkaError::UNKNOWN_TOPIC_OR_PARTITION
}
