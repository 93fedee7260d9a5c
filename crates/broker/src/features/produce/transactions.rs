//! Verifies a transaction's first write to a partition with the transaction's coordinator.

use std::sync::Arc;

use floe_model::{Participant, ProducerIdentity, TransactionalId};
use floe_rpc::{PartitionKey, Verification};
use futures::FutureExt as _;

use super::Producing;
use crate::partition;
use crate::partition::Verifier;

/// The transaction that a produce request writes to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProduceTransaction {
    /// The producer's transactional id.
    pub transactional_id: TransactionalId,
    /// Whether the first write adds a partition to the transaction, as in version 2 of the transaction protocol
    /// (KIP-890). Otherwise the producer must have added the partition before.
    pub adds_partitions: bool,
}

impl Producing {
    /// The function with which partitions ask the coordinator of `transaction`.
    pub(super) fn verifier(&self, transaction: ProduceTransaction) -> Verifier {
        let transactions = Arc::clone(&self.transactions);
        Arc::new(move |key: PartitionKey, producer: ProducerIdentity| {
            let transactions = transactions.clone();
            let verification = Verification {
                transactional_id: transaction.transactional_id.clone(),
                producer,
                participant: Participant::Partition(key),
                adds_participant: transaction.adds_partitions,
            };
            let adds_partitions = transaction.adds_partitions;

            async move {
                let number = transactions.verify_transaction(verification).await?;
                if adds_partitions {
                    Ok(partition::Verification::PassedInOwnEpoch(number))
                } else {
                    Ok(partition::Verification::Passed(number))
                }
            }
            .boxed()
        })
    }
}
