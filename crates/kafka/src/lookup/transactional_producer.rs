//! Checks the transactional id of a request: its ACLs, its validity, and the cluster's feature level.
//!
//! Invariant: transactions are refused only after the controller has confirmed this node's metadata. The refusal is
//! fatal to clients, and a node that has just restarted may not know the current feature level yet.

use floe_broker::api::{Error, INVALID_TRANSACTIONAL_ID, ProducerIdentity, TransactionalProducer};
use floe_kafka_codec::{ApiKey, KafkaError};
use floe_model::{ProducerEpoch, ProducerId, TransactionError, TransactionalId};

use crate::context::RequestContext;
use crate::errors::NO_TRANSACTIONS;

/// How many characters of an invalid transactional id are logged. The client chooses the id, and its beginning is
/// enough to recognize it.
const LOGGED_CHARS_MAX: usize = 64;

impl RequestContext {
    /// Checks that the cluster's feature level allows transactions.
    pub(crate) async fn require_transactions(&self) -> Result<(), KafkaError> {
        match self.broker().require_transactions().await {
            Ok(()) => Ok(()),
            Err(Error::Transaction(TransactionError::Unsupported)) => Err(NO_TRANSACTIONS),
            Err(_) => Err(KafkaError::COORDINATOR_NOT_AVAILABLE),
        }
    }

    /// Returns the transactional id of a request, if the client may use it in this API.
    pub(crate) async fn transactional_id(
        &self,
        api: ApiKey,
        id: &str,
    ) -> Result<TransactionalId, KafkaError> {
        self.may_use_transactional_id(api, id).await?;
        let Ok(valid) = TransactionalId::new(id) else {
            self.log_invalid_id(id);
            return Err(KafkaError::INVALID_REQUEST);
        };
        self.require_transactions().await?;
        Ok(valid)
    }

    /// Logs the reason for the refusal, because most responses have no field for a message.
    fn log_invalid_id(&self, id: &str) {
        if let Some(left_out) = self.shared.may_warn() {
            let id_start: String = id.chars().take(LOGGED_CHARS_MAX).collect();
            tracing::warn!(
                peer_addr = %self.peer_addr, ?id_start, id_bytes = id.len(), left_out,
                reason = INVALID_TRANSACTIONAL_ID,
                "refused a Kafka request with an invalid transactional id"
            );
        }
    }

    /// Like [`transactional_id`](Self::transactional_id), for a request that also has a producer id and epoch.
    pub(crate) async fn transactional_producer(
        &self,
        api: ApiKey,
        id: &str,
        identity: ProducerIdentity,
    ) -> Result<TransactionalProducer, KafkaError> {
        Ok(TransactionalProducer {
            transactional_id: self.transactional_id(api, id).await?,
            identity,
        })
    }
}

/// Converts the producer id and epoch of a request.
pub(crate) fn identity(producer_id: i64, producer_epoch: i16) -> ProducerIdentity {
    ProducerIdentity {
        producer_id: ProducerId(producer_id),
        producer_epoch: ProducerEpoch(producer_epoch),
    }
}
