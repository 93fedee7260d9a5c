//! Tells a partition whether one of its open transactions has been committed, so that only the marker is missing.
//!
//! A commit returns before its markers are written. A get of a key that an open transaction has written therefore asks.
//!
//! Invariant: an answer is linearizable. After a negative one, every commit of that producer that had returned before
//! the question has its markers in all partitions.

use floe_model::limits::OFFSETS_PARTITIONS;
use floe_model::{ProducerId, TransactionError};
use floe_rpc::{TransactionCall, TransactionReply};
use futures::stream::{FuturesUnordered, StreamExt as _};

use super::{Transactions, peers};
use crate::error::Error;
use crate::features::transactions::handle::TransactionCoordinator;

impl Transactions {
    /// Whether the markers of a commit of this producer are being written, or `None` if its coordinator does not
    /// respond. Requires feature level 11.
    pub(crate) async fn is_committing(&self, producer_id: ProducerId) -> Option<bool> {
        // A partition does not know the transactional id. Unless a local replica does, all coordinators are asked.
        let local = self.coordinators.all();
        let indexes = match local.iter().find(|one| look_up(one, producer_id).is_some()) {
            Some(known) => known.replica.index..known.replica.index + 1,
            None => 0..OFFSETS_PARTITIONS,
        };
        let mut replies = FuturesUnordered::new();
        for index in indexes {
            replies.push(peers::call(
                self,
                TransactionCall::IsCommitting(index, producer_id),
            ));
        }
        let mut answer = Some(false);
        while let Some(reply) = replies.next().await {
            match reply {
                TransactionReply::Verified(_) => return Some(true),
                TransactionReply::Refused(TransactionError::Concurrent) => return Some(false),
                TransactionReply::Refused(TransactionError::UnknownProducer) => {}
                TransactionReply::Refused(_)
                | TransactionReply::Written
                | TransactionReply::Unavailable => answer = None,
            }
        }
        answer
    }
}

/// Serves the question on the coordinator.
pub(super) async fn answer_here(
    transactions: &Transactions,
    index: u32,
    producer_id: ProducerId,
) -> Result<TransactionReply, Error> {
    let (coordinator, _) = transactions.coordinator_at(index)?;
    coordinator.replica.read_index().await?;
    let unknown = TransactionReply::Refused(TransactionError::UnknownProducer);
    Ok(look_up(&coordinator, producer_id).unwrap_or(unknown))
}

fn look_up(
    coordinator: &TransactionCoordinator,
    producer_id: ProducerId,
) -> Option<TransactionReply> {
    let state = coordinator.state.transactions.lock();
    state
        .unfinished()
        .find_map(|(_, record)| match record.committed() {
            Some((id, number)) => (id == producer_id).then_some(TransactionReply::Verified(number)),
            None => (record.producer().producer_id == producer_id)
                .then_some(TransactionReply::Refused(TransactionError::Concurrent)),
        })
}
