//! The methods of [`Broker`] that `features/transactions/` implements.

use floe_group::offsets::CommittedOffset;
use floe_model::{
    GroupName, NodeAddress, Offset, ProducerId, ProducerIdentity, TopicIdPartition,
    TransactionMarker, TransactionOutcome, TransactionalId,
};
use floe_rpc::{CommitOffsets, ListTransactions, PartitionKey, TransactionInfo, TransactionsPage};

use crate::broker::Broker;
use crate::error::Error;
use crate::features::groups::offsets::Claimant;
use crate::features::transactions::inspection::TransactionStats;
use crate::features::transactions::requests::TransactionalProducer;
use crate::partition::PartitionTransactions;

impl Broker {
    /// Describes a transactional id, or returns `None` if the id is unknown.
    pub fn describe_transaction(
        &self,
        id: &TransactionalId,
    ) -> impl Future<Output = Result<Option<TransactionInfo>, Error>> {
        self.features.transactions.describe_transaction(id)
    }

    /// The transactional ids that this node coordinates and for which `keep` returns true, in ascending order.
    pub fn listed_transactions(
        &self,
        keep: impl Fn(&TransactionInfo) -> bool + Send,
    ) -> impl Future<Output = Result<Vec<TransactionInfo>, Error>> {
        self.features.transactions.listed_transactions(keep)
    }

    /// One page of the transactional ids that this node coordinates, for Floe's own protocol.
    pub fn list_transactions(
        &self,
        request: ListTransactions,
    ) -> impl Future<Output = Result<TransactionsPage, Error>> {
        self.features.transactions.list_transactions(request)
    }

    /// A summary of the transactional ids that this node coordinates.
    #[must_use]
    pub fn transaction_stats(&self) -> TransactionStats {
        self.features.transactions.transaction_stats()
    }

    /// Counts what the running offsets replicas on this node hold, including followers: the unfinished transactions,
    /// and the transactions that have staged offsets.
    #[must_use]
    pub fn transaction_backlog(&self) -> (usize, usize) {
        self.features.transactions.transaction_backlog()
    }

    /// Whether the cluster's feature level allows transactions, according to the local metadata.
    #[must_use]
    pub fn supports_transactions(&self) -> bool {
        self.features.transactions.supports_transactions()
    }

    /// Checks that the node is serving and that the cluster supports transactions.
    pub fn require_transactions(&self) -> impl Future<Output = Result<(), Error>> {
        self.features.transactions.require_transactions()
    }

    /// Ends a transaction in a partition that this node leads.
    pub fn write_marker(
        &self,
        key: PartitionKey,
        marker: TransactionMarker,
    ) -> impl Future<Output = Result<(), Error>> {
        self.features.transactions.write_marker(key, marker)
    }

    /// Aborts a transaction in one partition without its coordinator, which may have lost the transaction in `floe log
    /// survive`.
    pub fn abort_in_partition(
        &self,
        key: PartitionKey,
        producer_id: ProducerId,
        first_offset: Option<Offset>,
    ) -> impl Future<Output = Result<bool, Error>> {
        self.features
            .transactions
            .abort_in_partition(key, producer_id, first_offset)
    }

    /// The replicas on this node that have an open transaction or keep an aborted one.
    #[must_use]
    pub fn partition_transactions(&self) -> Vec<PartitionTransactions> {
        self.features.transactions.partition_transactions()
    }

    /// The transactions of a partition, if this node has a replica of it.
    #[must_use]
    pub fn transactions_in(&self, key: PartitionKey) -> Option<PartitionTransactions> {
        self.features.transactions.transactions_in(key)
    }

    /// The node that coordinates a transactional id, with the address at which it serves Floe's own protocol.
    pub fn find_transaction_coordinator(
        &self,
        id: &TransactionalId,
    ) -> impl Future<Output = Result<NodeAddress, Error>> {
        self.features
            .transactions
            .find_transaction_coordinator(self.listener, id)
    }

    /// Returns the producer id of a transactional id with a new epoch, after aborting the id's open transaction.
    pub fn init_transactions(
        &self,
        id: TransactionalId,
        timeout_ms: i64,
        current: Option<ProducerIdentity>,
    ) -> impl Future<Output = Result<ProducerIdentity, Error>> {
        self.features
            .transactions
            .init_transactions(id, timeout_ms, current)
    }

    /// Adds partitions to the producer's transaction, and begins one if none is open.
    pub fn add_partitions_to_transaction(
        &self,
        producer: TransactionalProducer,
        partitions: Vec<TopicIdPartition>,
    ) -> impl Future<Output = Result<(), Error>> {
        self.features
            .transactions
            .add_partitions_to_transaction(producer, partitions)
    }

    /// Adds the offsets partition of a consumer group to the producer's transaction.
    pub fn add_group_to_transaction(
        &self,
        producer: TransactionalProducer,
        group: &GroupName,
    ) -> impl Future<Output = Result<(), Error>> {
        self.features
            .transactions
            .add_group_to_transaction(producer, group)
    }

    /// Commits or aborts the producer's transaction, and returns once the outcome is durable.
    pub fn end_transaction(
        &self,
        producer: TransactionalProducer,
        outcome: TransactionOutcome,
        bumps_epoch: bool,
    ) -> impl Future<Output = Result<Option<ProducerIdentity>, Error>> {
        self.features
            .transactions
            .end_transaction(producer, outcome, bumps_epoch)
    }

    /// Aborts the open transaction of a transactional id as if it had timed out.
    pub fn abort_transaction(
        &self,
        id: TransactionalId,
    ) -> impl Future<Output = Result<bool, Error>> {
        self.features.transactions.abort_transaction(id)
    }

    /// Stages offsets of a classic or KIP-848 group in the producer's transaction.
    pub fn stage_offsets(
        &self,
        producer: TransactionalProducer,
        adds_group: bool,
        group: GroupName,
        member: Option<Claimant>,
        offsets: Vec<(TopicIdPartition, CommittedOffset)>,
    ) -> impl Future<Output = Result<(), Error>> {
        self.features
            .transactions
            .stage_offsets(producer, adds_group, group, member, offsets)
    }

    /// Stages the offsets of a member that uses Floe's own protocol in the producer's transaction, and adds the group
    /// to the transaction.
    pub fn stage_member_offsets(
        &self,
        producer: TransactionalProducer,
        commit: CommitOffsets,
    ) -> impl Future<Output = Result<(), Error>> {
        self.features
            .transactions
            .stage_member_offsets(producer, commit)
    }
}
