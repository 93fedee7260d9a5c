//! Verifies with the coordinator that a participant is part of a producer's open transaction, before the participant
//! accepts a write (KIP-890). Otherwise a delayed write could open a transaction that no marker would ever end.
//!
//! Invariants:
//! - A positive answer carries the transaction's number, and the participant refuses the write if it has already ended
//!   that transaction. A positive answer may therefore come from a deposed coordinator.
//! - A refusal is linearizable, because clients abort or stop when they receive one.

use std::time::Duration;

use floe_model::{Level, Participant, TransactionError, TransactionNumber};
use floe_rpc::{TransactionCall, TransactionReply, Verification};
use floe_transaction::{Action, Effect};

use super::requests::{MARKERS_WAIT, unexpected};
use super::{Transactions, peers};
use crate::error::Error;
use crate::features::transactions::handle::TransactionCoordinator;

/// The time limit of a verification on fast disks, including its last attempt.
const TIMEOUT: Duration = Duration::from_millis(1400);
const _: () = assert!(TIMEOUT.as_millis() < crate::partition::PARKED_MAX.as_millis());
/// How long one attempt waits in the coordinator for the markers of the previous transaction. It is short because the
/// attempt may share its message with those of other producers.
const ATTEMPT_WAIT: Duration = Duration::from_millis(50);
/// The pause between two attempts.
const RETRY: Duration = Duration::from_millis(10);

impl Transactions {
    /// Asks the coordinator, on whichever node it is, for the number of the transaction that a write belongs to.
    pub(crate) async fn verify_transaction(
        &self,
        verification: Verification,
    ) -> Result<TransactionNumber, TransactionError> {
        let attempts = Box::pin(self.verify_with_retries(verification));
        let patience = || self.core.controller.disk_patience();
        let verified = floe_raft::patient_timeout(TIMEOUT, patience, attempts).await;
        verified.unwrap_or(Err(TransactionError::CoordinatorUnavailable))
    }

    /// Repeats the call while the coordinator is unavailable or still completes the previous transaction.
    async fn verify_with_retries(
        &self,
        verification: Verification,
    ) -> Result<TransactionNumber, TransactionError> {
        match self.require_transactions().await {
            Ok(()) => {}
            Err(Error::Transaction(refusal)) => return Err(refusal),
            Err(_) => return Err(TransactionError::CoordinatorUnavailable),
        }

        let until = self.core.env.clock.now() + MARKERS_WAIT;
        loop {
            let call = TransactionCall::Verify(verification.clone());
            let failure = match peers::call(self, call).await {
                TransactionReply::Verified(number) => return Ok(number),
                TransactionReply::Refused(TransactionError::Concurrent) => {
                    TransactionError::Concurrent
                }
                TransactionReply::Refused(refusal) => return Err(refusal),
                TransactionReply::Unavailable | TransactionReply::Written => {
                    TransactionError::CoordinatorUnavailable
                }
            };

            if self.core.env.clock.now() >= until {
                return Err(failure);
            }
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// Serves a verification on the coordinator.
pub(super) async fn verify_locally(
    transactions: &Transactions,
    verification: Verification,
) -> Result<TransactionNumber, Error> {
    let coordinator = transactions.coordinator_for(&verification.transactional_id)?;
    if let Ok(number) = look_up(&coordinator, &verification) {
        return Ok(number);
    }

    let producer = verification.producer;
    let participant = verification.participant;
    let action = if verification.adds_participant {
        Action::Add {
            producer,
            participants: vec![participant],
        }
    } else {
        // A refusal must rest on current state.
        coordinator.replica.read_index().await?;
        match look_up(&coordinator, &verification) {
            Err(TransactionError::NotInTransaction) => {
                let number = Box::pin(with_deleted_predecessor(
                    transactions,
                    &coordinator,
                    &verification,
                ))
                .await?;
                Action::Extend {
                    producer,
                    number,
                    participant,
                }
            }
            verified => return Ok(verified?),
        }
    };

    let until = transactions.core.env.clock.now() + ATTEMPT_WAIT;
    let submitted = coordinator.submit(verification.transactional_id, action, until);
    match submitted.await? {
        Effect::Added(number) => Ok(number),
        effect => Err(unexpected(effect)),
    }
}

/// Returns the number of the producer's transaction if that has added the same partition of a deleted topic.
///
/// Producers add partitions by name, and do not add one again when its topic is re-created. The name of a deleted topic
/// is not stored, so any deleted topic counts.
async fn with_deleted_predecessor(
    transactions: &Transactions,
    coordinator: &TransactionCoordinator,
    verification: &Verification,
) -> Result<TransactionNumber, Error> {
    let refusal = Err(TransactionError::NotInTransaction.into());
    let id = &verification.transactional_id;
    let record = coordinator.state.transactions.lock().get(id).cloned();
    let Some(record) = record else {
        return refusal;
    };
    let Participant::Partition(key) = verification.participant else {
        return refusal;
    };

    let mut candidates = Vec::new();
    for participant in record.participants() {
        if let Participant::Partition(added) = participant
            && added.partition == key.partition
            && added.topic_id != key.topic_id
        {
            candidates.push(added.topic_id);
        }
    }
    if candidates.is_empty() || transactions.core.metadata.state().level() < Level::TOPIC_DEFAULTS {
        return refusal;
    }

    let state = transactions.core.confirmed_metadata().await?;
    let has_deleted_topic = candidates.iter().any(|id| state.topic(id).is_none());
    if !has_deleted_topic {
        return refusal;
    }
    Ok(record.number())
}

/// Verifies a write against the local replica's state, which may be stale.
fn look_up(
    coordinator: &TransactionCoordinator,
    verification: &Verification,
) -> Result<TransactionNumber, TransactionError> {
    let state = coordinator.state.transactions.lock();
    let record = state.get(&verification.transactional_id);
    let record = record.ok_or(TransactionError::UnknownProducer)?;
    record.verify(verification.producer, &verification.participant)
}
