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
        let known = local
            .iter()
            .find(|coordinator| look_up(coordinator, producer_id).is_some());
        let indexes = match known {
            Some(known) => known.replica.index..known.replica.index + 1,
            None => 0..OFFSETS_PARTITIONS,
        };

        let mut replies = FuturesUnordered::new();
        for index in indexes {
            let call = TransactionCall::IsCommitting(index, producer_id);
            replies.push(peers::call(self, call));
        }

        // The producer's own coordinator decides. Without its reply, the answer is no only if none knows the producer.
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
pub(super) async fn answer_locally(
    transactions: &Transactions,
    index: u32,
    producer_id: ProducerId,
) -> Result<TransactionReply, Error> {
    let (coordinator, _) = transactions.coordinator_at(index)?;
    coordinator.replica.read_index().await?;

    let unknown = TransactionReply::Refused(TransactionError::UnknownProducer);
    Ok(look_up(&coordinator, producer_id).unwrap_or(unknown))
}

/// The reply for the producer's unfinished transaction: `Verified` if it is committed, and `Concurrent` if it is open or
/// aborted. Returns `None` if this coordinator has no such transaction.
fn look_up(
    coordinator: &TransactionCoordinator,
    producer_id: ProducerId,
) -> Option<TransactionReply> {
    let state = coordinator.state.transactions.lock();
    for (_, record) in state.unfinished() {
        match record.committed() {
            Some((id, number)) if id == producer_id => {
                return Some(TransactionReply::Verified(number));
            }
            None if record.producer().producer_id == producer_id => {
                return Some(TransactionReply::Refused(TransactionError::Concurrent));
            }
            Some(_) | None => {}
        }
    }
    None
}
