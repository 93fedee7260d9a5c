//! Serves the native protocol's requests for transactions.
//!
//! The permissions of a producer are the same as in Kafka: Write on the transactional id, and in addition Write on the
//! topics or Read on the group and its topics. An operator with Describe on the cluster sees all transactions.

use floe_access::{Operation, RequiredPermission, Resource};
use floe_model::{NodeAddress, TransactionOutcome, TransactionalId};
use floe_rpc::{
    AbortInPartition, EndTransaction, InitTransactions, ListTransactions, OpenTransaction,
    ProducerIdentity, StageOffsets, TransactionInfo, TransactionsPage,
};

use crate::broker::Broker;
use crate::error::Error;
use crate::features::transactions::requests::{INVALID_TRANSACTIONAL_ID, TransactionalProducer};
use crate::native::authorization::ClientService;

impl ClientService {
    pub(super) async fn transaction_coordinator(&self, id: &str) -> Result<NodeAddress, Error> {
        let broker = self.with_one(&to_operate(Operation::Describe, id)).await;
        broker?.find_transaction_coordinator(&parse(id)?).await
    }

    pub(super) async fn init_transactional_producer(
        &self,
        request: InitTransactions,
    ) -> Result<ProducerIdentity, Error> {
        let (broker, id) = self.as_producer(&request.transactional_id).await?;
        let timeout_ms = i64::from(request.timeout_ms);
        broker
            .init_transactions(id, timeout_ms, request.current)
            .await
    }

    pub(super) async fn stage_transactional_offsets(
        &self,
        request: StageOffsets,
    ) -> Result<(), Error> {
        let (_, transactional_id) = self.as_producer(&request.transactional_id).await?;
        let commit = request.commit;
        self.with(Operation::Read, Resource::Group(commit.group.as_str()))
            .await?;
        let topics = commit.offsets.iter().map(|offset| offset.0.key.topic_id);
        let topics: Vec<_> = topics.collect();
        let broker = self.with_topics(Operation::Read, topics).await?;
        let producer = TransactionalProducer {
            transactional_id,
            identity: request.producer,
        };
        broker.stage_member_offsets(producer, commit).await
    }

    pub(super) async fn commit_or_abort(
        &self,
        request: EndTransaction,
    ) -> Result<ProducerIdentity, Error> {
        let (broker, transactional_id) = self.as_producer(&request.transactional_id).await?;
        let producer = TransactionalProducer {
            transactional_id,
            identity: request.producer,
        };
        let outcome = match request.is_commit {
            true => TransactionOutcome::Commit,
            false => TransactionOutcome::Abort,
        };
        let next = broker.end_transaction(producer, outcome, true).await?;
        // A producer that has been replaced since keeps its old epoch, and is fenced at its next request.
        Ok(next.unwrap_or(request.producer))
    }

    /// Returns the next page that has an id which the client may see. The page is empty only at the end of the list.
    pub(super) async fn visible_transactions(
        &self,
        mut request: ListTransactions,
    ) -> Result<TransactionsPage, Error> {
        loop {
            let mut page = self.for_all().list_transactions(request.clone()).await?;
            let last = page.transactions.last();
            request.after = last.map(|one| one.transactional_id.clone());
            page.transactions
                .retain(|one| self.sees_transaction(&one.transactional_id));
            if !page.transactions.is_empty() || !page.has_more || request.after.is_none() {
                for transaction in &mut page.transactions {
                    self.hide_partitions(transaction);
                }
                return Ok(page);
            }
        }
    }

    pub(super) async fn visible_transaction(
        &self,
        id: &str,
    ) -> Result<Option<TransactionInfo>, Error> {
        let broker = self.with_one(&to_operate(Operation::Describe, id)).await;
        let mut found = broker?.describe_transaction(&parse(id)?).await?;
        if let Some(transaction) = &mut found {
            self.hide_partitions(transaction);
        }
        Ok(found)
    }

    pub(super) async fn abort_as_operator(&self, id: &str) -> Result<bool, Error> {
        let broker = self.with_one(&to_operate(Operation::Write, id)).await;
        let (broker, transactional_id) = (broker?, parse(id)?);
        self.admin(broker).abort_transaction(transactional_id).await
    }

    pub(super) fn led_open_transactions(&self) -> Result<Vec<OpenTransaction>, Error> {
        let broker = self.for_all();
        broker.core().check_serving()?;
        if !self.sees_cluster() {
            return Ok(Vec::new());
        }
        let mut open = Vec::new();
        for partition in broker.partition_transactions() {
            if partition.is_leader {
                open.extend(partition.open.iter().map(|one| OpenTransaction {
                    key: partition.key,
                    producer_id: one.producer_id,
                    first_offset: one.first_offset,
                    high_watermark: partition.high_watermark,
                }));
            }
        }
        Ok(open)
    }

    pub(super) async fn abort_without_coordinator(
        &self,
        request: AbortInPartition,
    ) -> Result<bool, Error> {
        let broker = self.with(Operation::Alter, Resource::Cluster).await?;
        self.admin(broker).abort_in_partition(request).await
    }

    /// Returns the broker and the validated id, if the client may run transactions under that id.
    pub(super) async fn as_producer(&self, id: &str) -> Result<(&Broker, TransactionalId), Error> {
        let resource = Resource::TransactionalId(id);
        let broker = self.with(Operation::Write, resource).await?;
        Ok((broker, parse(id)?))
    }
}

/// The permission for `operation` on a transactional id, and the permission on the cluster that replaces it.
fn to_operate(operation: Operation, id: &str) -> [RequiredPermission<'_>; 2] {
    let on_cluster = match operation {
        Operation::Describe => Operation::Describe,
        _ => Operation::Alter,
    };
    [
        RequiredPermission::On(operation, Resource::TransactionalId(id)),
        RequiredPermission::On(on_cluster, Resource::Cluster),
    ]
}

fn parse(id: &str) -> Result<TransactionalId, Error> {
    TransactionalId::new(id)
        .map_err(|_| Error::InvalidRequest(Some(INVALID_TRANSACTIONAL_ID.to_owned())))
}
