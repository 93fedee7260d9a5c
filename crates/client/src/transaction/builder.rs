//! The builder for transactional producers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_record::Compression;

use super::{CALL_TIMEOUT, TransactionalProducer};
use crate::error::Cause;
use crate::routing::TransactionCoordinator;
use crate::{Client, Error};

/// Builds a [`TransactionalProducer`]. Returned by [`Client::transactional_producer`].
#[derive(Clone, Debug)]
#[must_use = "a producer exists only after build()"]
pub struct TransactionalProducerBuilder {
    client: Client,
    transactional_id: String,
    transaction_timeout: Duration,
    compression: Compression,
}

impl TransactionalProducerBuilder {
    pub(crate) fn new(client: Client, transactional_id: String) -> Self {
        Self {
            client,
            transactional_id,
            transaction_timeout: Duration::from_secs(60),
            compression: Compression::None,
        }
    }

    /// Sets how long a transaction may stay open before the cluster aborts it, like Kafka's
    /// `transaction.timeout.ms`. It also limits how long a record is retried. The default is 60 seconds.
    pub fn transaction_timeout(mut self, transaction_timeout: Duration) -> Self {
        self.transaction_timeout = transaction_timeout;
        self
    }

    /// Sets the compression codec for batches. The default is no compression.
    pub fn compression(mut self, compression: Compression) -> Self {
        self.compression = compression;
        self
    }

    /// Registers the producer with its coordinator. This fences all earlier producers of the transactional id, and
    /// aborts their open transaction. If this future is dropped, they may have been fenced.
    ///
    /// # Errors
    /// `InvalidInput` if the id is invalid, the timeout exceeds the cluster's maximum, or the cluster's feature level
    /// does not include transactions. As for every request, a denial by ACLs also has this kind, and [`Error::access`]
    /// identifies it. `Incompatible` if a node's release does not support transactions; `Unavailable`, `TimedOut`.
    pub async fn build(self) -> Result<TransactionalProducer, Error> {
        let timeout = self.transaction_timeout;
        if timeout < Duration::from_millis(1) {
            let (option, range) = ("transaction_timeout", "at least 1 ms");
            return Err(Cause::Option { option, range }.into());
        }
        let coordinator = TransactionCoordinator::new(self.transactional_id)?;
        let init = self
            .client
            .init_transactions(&coordinator, timeout, None, CALL_TIMEOUT);
        let identity = Box::pin(init).await?;
        Ok(TransactionalProducer {
            client: self.client,
            coordinator: Arc::new(coordinator),
            transaction_timeout: timeout,
            compression: self.compression,
            identity,
            is_unfinished: false,
            ending: None,
            producers: BTreeMap::new(),
        })
    }
}
