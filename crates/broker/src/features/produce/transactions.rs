//! The broker's methods for a partition's part in transactions: verifying writes, writing markers, and listing the
//! transactions that are open.

use std::sync::Arc;

use floe_model::{
    Offset, Participant, ProducerId, ProducerIdentity, TransactionMarker, TransactionalId,
};
use floe_rpc::{PartitionKey, Verification};
use futures::FutureExt as _;

use crate::broker::Broker;
use crate::error::Error;
use crate::partition;
use crate::partition::{PartitionTransactions, Verifier};

/// The transaction that a produce request writes to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProduceTransaction {
    /// The producer's transactional id.
    pub transactional_id: TransactionalId,
    /// Whether the first write adds a partition to the transaction, as in version 2 of the transaction protocol
    /// (KIP-890). Otherwise the producer must have added the partition before.
    pub adds_partitions: bool,
}

impl Broker {
    /// The function with which partitions ask the coordinator of `transaction`.
    pub(super) fn verifier(&self, transaction: ProduceTransaction) -> Verifier {
        let broker = self.clone();
        Arc::new(move |key: PartitionKey, producer: ProducerIdentity| {
            let broker = broker.clone();
            let verification = Verification {
                transactional_id: transaction.transactional_id.clone(),
                producer,
                participant: Participant::Partition(key),
                adds_participant: transaction.adds_partitions,
            };
            let passed = match transaction.adds_partitions {
                true => partition::Verification::PassedInOwnEpoch,
                false => partition::Verification::Passed,
            };
            async move { broker.verify_transaction(verification).await.map(passed) }.boxed()
        })
    }

    /// Ends a transaction in a partition that this node leads. Returns once the marker is applied, or at once if the
    /// partition has already ended this transaction or a later one.
    ///
    /// # Errors
    /// This node does not lead the partition, or the marker was not applied in time. The call can be repeated.
    /// `UnknownTopicOrPartition` is returned only after the controller has confirmed that the partition does not exist.
    pub async fn write_marker(
        &self,
        key: PartitionKey,
        marker: TransactionMarker,
    ) -> Result<(), Error> {
        self.check_serving()?;
        let partition = self.resolve(key).await?;
        let now_ms = self.core.clock.wall_ms();
        partition.write_marker(marker, now_ms).await
    }

    /// Aborts a transaction in one partition without its coordinator, which may have lost the transaction in
    /// `floe log survive`. Returns false if the producer has no open transaction there, or if that transaction does not
    /// begin at `first_offset`.
    ///
    /// If the coordinator still knows the transaction, it may commit the transaction's other partitions.
    ///
    /// # Errors
    /// This node is not the confirmed leader of the partition, or the marker was not applied in time.
    pub async fn abort_in_partition(
        &self,
        key: PartitionKey,
        producer_id: ProducerId,
        first_offset: Option<Offset>,
    ) -> Result<bool, Error> {
        self.check_serving()?;
        let (partition, _) = self.led_for_certain(key, None).await?;
        let now_ms = self.core.clock.wall_ms();
        partition
            .force_abort(producer_id, first_offset, now_ms)
            .await
    }

    /// The replicas on this node that have an open transaction or keep an aborted one.
    #[must_use]
    pub fn partition_transactions(&self) -> Vec<PartitionTransactions> {
        let partitions = self.core.partitions.all();
        let affected = partitions.iter().filter(|one| one.has_transactions());
        affected.map(|partition| partition.transactions()).collect()
    }

    /// The transactions of a partition, if this node has a replica of it.
    #[must_use]
    pub fn transactions_in(&self, key: PartitionKey) -> Option<PartitionTransactions> {
        Some(self.core.partitions.get(&key)?.transactions())
    }
}
