//! Ends a transaction in a task, so that its outcome is decided even if the caller stops waiting.
//!
//! Until then, the consumers of its partitions and the next owner of its offsets cannot continue.
//!
//! Invariant: at most one such task runs, and the next transaction begins only after it has ended. If the producer is
//! dropped, the task still ends within two timeouts.

use std::sync::Arc;

use floe_rpc::ProducerIdentity;
use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use super::{CALL_TIMEOUT, TransactionalProducer};
use crate::Error;
use crate::error::Cause;

/// The producer id and epoch for the next transaction.
pub(super) type NextIdentity = Result<ProducerIdentity, Error>;

/// Aborts the transaction if a commit is cancelled before it has been requested.
pub(super) struct AbortOnDrop<'a>(pub(super) &'a mut TransactionalProducer);

impl Drop for AbortOnDrop<'_> {
    fn drop(&mut self) {
        let producer = &mut *self.0;
        if producer.is_unfinished && producer.ending.is_none() && Handle::try_current().is_ok() {
            drop(producer.start_ending(false));
        }
    }
}

impl TransactionalProducer {
    pub(super) async fn end(&mut self, is_commit: bool) -> Result<(), Error> {
        if !self.is_unfinished {
            self.discard_unsent_records();
            return Ok(());
        }

        let response = self.start_ending(is_commit).await;
        response.unwrap_or_else(|_| Err(Cause::Closed.into()))?;
        self.join_ending().await;
        Ok(())
    }

    /// Returns the response to the request. If that is an error, the task goes on to abort the transaction.
    fn start_ending(&mut self, is_commit: bool) -> oneshot::Receiver<Result<(), Error>> {
        debug_assert!(self.ending.is_none());
        self.discard_unsent_records();

        let client = self.client.clone();
        let coordinator = Arc::clone(&self.coordinator);
        let identity = self.identity;
        let abort = self.next_epoch();
        let (respond, response) = oneshot::channel();

        let ending = async move {
            let ended = client
                .end_transaction(&coordinator, identity, is_commit, CALL_TIMEOUT)
                .await;
            // The caller may have stopped waiting.
            drop(respond.send(ended.clone().map(drop)));

            if ended.is_ok() { ended } else { abort.await }
        };
        self.ending = Some(self.client.core.env.spawn.task(ending));
        response
    }

    /// Waits for the task, if there is one. If it has failed, the transaction remains unfinished.
    async fn join_ending(&mut self) {
        let Some(ending) = &mut self.ending else {
            return;
        };

        if let Ok(Ok(identity)) = ending.await {
            self.identity = identity;
            self.is_unfinished = false;
        }
        self.ending = None;
    }

    pub(super) async fn abort_unfinished(&mut self) -> Result<(), Error> {
        self.join_ending().await;

        if self.is_unfinished {
            self.discard_unsent_records();
            self.identity = self.next_epoch().await?;
            self.is_unfinished = false;
        }
        Ok(())
    }

    /// Gets a new epoch, which aborts the open transaction if there is one. Unlike an abort request, this also
    /// succeeds if the transaction has already been committed or has timed out.
    fn next_epoch(&self) -> BoxFuture<'static, NextIdentity> {
        let client = self.client.clone();
        let coordinator = Arc::clone(&self.coordinator);
        let timeout = self.transaction_timeout;
        let current = Some(self.identity);

        Box::pin(async move {
            client
                .init_transactions(&coordinator, timeout, current, CALL_TIMEOUT)
                .await
        })
    }

    fn discard_unsent_records(&mut self) {
        self.producers.retain(|_, producer| producer.is_reusable());
    }
}
