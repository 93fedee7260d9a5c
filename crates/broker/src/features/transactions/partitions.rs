//! A partition's part in transactions: writing markers, and listing the transactions that are open.

use floe_model::{Offset, ProducerId, TransactionMarker};
use floe_rpc::PartitionKey;

use super::Transactions;
use crate::error::Error;
use crate::partition::PartitionTransactions;

impl Transactions {
    /// Ends a transaction in a partition that this node leads. Returns once the marker is applied, or at once if the
    /// partition has already ended this transaction or a later one.
    ///
    /// # Errors
    /// This node does not lead the partition, or the marker was not applied in time. The call can be repeated.
    /// `UnknownTopicOrPartition` is returned only after the controller has confirmed that the partition does not exist.
    pub(crate) async fn write_marker(
        &self,
        key: PartitionKey,
        marker: TransactionMarker,
    ) -> Result<(), Error> {
        self.core.check_serving()?;
        let partition = self.core.resolve(key).await?;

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
    pub(crate) async fn abort_in_partition(
        &self,
        key: PartitionKey,
        producer_id: ProducerId,
        first_offset: Option<Offset>,
    ) -> Result<bool, Error> {
        self.core.check_serving()?;
        let (partition, _) = self.core.confirmed_leader_replica(key, None).await?;

        let now_ms = self.core.clock.wall_ms();
        partition
            .force_abort(producer_id, first_offset, now_ms)
            .await
    }

    /// The replicas on this node that have an open transaction or keep an aborted one.
    pub(crate) fn partition_transactions(&self) -> Vec<PartitionTransactions> {
        let partitions = self.core.partitions.all();
        let affected = partitions
            .iter()
            .filter(|partition| partition.has_transactions());
        affected.map(|partition| partition.transactions()).collect()
    }

    /// The transactions of a partition, if this node has a replica of it.
    pub(crate) fn transactions_in(&self, key: PartitionKey) -> Option<PartitionTransactions> {
        Some(self.core.partitions.get(&key)?.transactions())
    }
}
