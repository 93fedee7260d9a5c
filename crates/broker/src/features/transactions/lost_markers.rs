//! Ends the staged offsets whose marker will never arrive, because a repaired log has lost it or its transaction.
//!
//! Invariants:
//! - The task does nothing until an offsets partition has lost entries on all of its replicas (ADR 62).
//! - Offsets are ended only after every coordinator has confirmed that it will not send the marker. They are committed
//!   only if a coordinator still knows that their transaction was.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::State;
use floe_model::{
    LeaderEpoch, Level, Participant, ProducerEpoch, ProducerId, Term, TransactionError,
    TransactionMarker, TransactionNumber, TransactionOutcome,
};
use floe_raft::survivor::is_after_loss;
use floe_rpc::{TransactionCall, TransactionReply};

use super::{Transactions, markers, peers};
use crate::error::Error;

/// Offsets that stay staged for this long are checked.
const INTERVAL: Duration = Duration::from_secs(3);

/// Runs until it is dropped.
pub(crate) async fn run(transactions: Arc<Transactions>) {
    drop(
        transactions
            .core
            .metadata
            .wait_for(|view| has_lost_entries(&view.state))
            .await,
    );
    let mut earlier = BTreeSet::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let mut staged = BTreeSet::new();
        for coordinator in transactions.groups.coordinators.all() {
            if coordinator.replica.serving_epoch().is_ok() {
                let (index, state) = (coordinator.replica.index, coordinator.state.lock());
                staged.extend(
                    state
                        .staging_transactions()
                        .map(|(id, number)| (index, id, number)),
                );
            }
        }
        for &(index, producer_id, number) in staged.intersection(&earlier) {
            let Some(outcome) = final_outcome(&transactions, producer_id, number).await else {
                continue;
            };
            let marker = TransactionMarker {
                producer_id,
                producer_epoch: ProducerEpoch(-1),
                number,
                outcome,
                coordinator_epoch: LeaderEpoch(-1),
            };
            let ended =
                markers::write_here(&transactions, Participant::Offsets(index), marker).await;
            tracing::info!(%producer_id, ?outcome, ?ended, "ending staged offsets whose marker was lost");
        }
        earlier = staged;
    }
}

fn has_lost_entries(state: &State) -> bool {
    let mut partitions = state.offsets_partitions();
    state.level() >= Level::BUDGETS_AND_REPAIR
        && partitions.any(|one| is_after_loss(Term(0), one.coordinator_epoch.term()))
}

/// The outcome of a transaction, or `None` if a coordinator may still send its markers.
async fn final_outcome(
    transactions: &Transactions,
    producer_id: ProducerId,
    number: TransactionNumber,
) -> Option<TransactionOutcome> {
    let count = transactions
        .core
        .metadata
        .state()
        .offsets_partitions()
        .count();
    for index in (0..).take(count) {
        match peers::call(
            transactions,
            TransactionCall::Inquire(index, producer_id, number),
        )
        .await
        {
            TransactionReply::Verified(_) => return Some(TransactionOutcome::Commit),
            TransactionReply::Refused(TransactionError::UnknownProducer) => {}
            TransactionReply::Refused(_)
            | TransactionReply::Written
            | TransactionReply::Unavailable => return None,
        }
    }
    Some(TransactionOutcome::Abort)
}

/// Serves an inquiry on the coordinator. It succeeds if the transaction is known to be committed.
pub(super) async fn inquire_here(
    transactions: &Transactions,
    index: u32,
    producer_id: ProducerId,
    number: TransactionNumber,
) -> Result<(), Error> {
    let mut coordinators = transactions.coordinators.all().into_iter();
    let coordinator = coordinators.find(|one| one.replica.index == index);
    let coordinator = coordinator.ok_or(Error::NotCoordinator(None))?;
    coordinator.replica.read_index().await?;
    let state = coordinator.state.transactions.lock();
    let is_unfinished = state.unfinished().any(|(_, record)| {
        let marker = record.marker(LeaderEpoch(0));
        record.number() == number
            && marker.map_or(record.producer().producer_id, |it| it.producer_id) == producer_id
    });
    if is_unfinished {
        return Err(TransactionError::Concurrent.into());
    }
    let is_committed = state
        .records(None)
        .any(|(_, record)| record.committed() == Some((producer_id, number)));
    match is_committed {
        true => Ok(()),
        false => Err(TransactionError::UnknownProducer.into()),
    }
}
