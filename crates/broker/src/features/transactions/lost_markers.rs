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

/// A transaction that has staged offsets in an offsets partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct StagingTransaction {
    offsets_partition: u32,
    producer_id: ProducerId,
    number: TransactionNumber,
}

/// Runs until it is dropped.
pub(crate) async fn run(transactions: Arc<Transactions>) {
    let metadata = &transactions.core.metadata;
    drop(
        metadata
            .wait_for(|view| has_lost_entries(&view.state))
            .await,
    );

    let mut earlier = BTreeSet::new();
    loop {
        tokio::time::sleep(INTERVAL).await;

        let staging = staging_transactions(&transactions);
        for &transaction in staging.intersection(&earlier) {
            end_if_marker_is_lost(&transactions, transaction).await;
        }
        earlier = staging;
    }
}

/// The transactions with staged offsets in the offsets partitions that this node leads.
fn staging_transactions(transactions: &Transactions) -> BTreeSet<StagingTransaction> {
    let mut staging = BTreeSet::new();
    for coordinator in transactions.groups.coordinators.all() {
        if coordinator.replica.serving_epoch().is_err() {
            continue;
        }

        let state = coordinator.state.lock();
        for (producer_id, number) in state.staging_transactions() {
            staging.insert(StagingTransaction {
                offsets_partition: coordinator.replica.index,
                producer_id,
                number,
            });
        }
    }
    staging
}

/// Commits or discards the staged offsets of a transaction, unless a coordinator may still send its marker.
async fn end_if_marker_is_lost(transactions: &Transactions, staging: StagingTransaction) {
    let producer_id = staging.producer_id;
    let Some(outcome) = final_outcome(transactions, producer_id, staging.number).await else {
        return;
    };

    let marker = TransactionMarker {
        producer_id,
        producer_epoch: ProducerEpoch(-1),
        number: staging.number,
        outcome,
        coordinator_epoch: LeaderEpoch(-1),
    };
    let participant = Participant::Offsets(staging.offsets_partition);
    let ended = markers::write_locally(transactions, participant, marker).await;
    tracing::info!(%producer_id, ?outcome, ?ended, "ending staged offsets whose marker was lost");
}

/// Whether some offsets partition has ever lost entries on all of its replicas.
fn has_lost_entries(state: &State) -> bool {
    let mut partitions = state.offsets_partitions();
    state.level() >= Level::BUDGETS_AND_REPAIR
        && partitions.any(|partition| is_after_loss(Term(0), partition.coordinator_epoch.term()))
}

/// The outcome of a transaction, or `None` if a coordinator may still send its markers.
async fn final_outcome(
    transactions: &Transactions,
    producer_id: ProducerId,
    number: TransactionNumber,
) -> Option<TransactionOutcome> {
    let metadata = &transactions.core.metadata;
    let coordinator_count = metadata.state().offsets_partitions().count();

    for index in (0..).take(coordinator_count) {
        let inquiry = TransactionCall::Inquire(index, producer_id, number);
        match peers::call(transactions, inquiry).await {
            TransactionReply::Verified(_) => return Some(TransactionOutcome::Commit),
            TransactionReply::Refused(TransactionError::UnknownProducer) => {}
            TransactionReply::Refused(_)
            | TransactionReply::Written
            | TransactionReply::Unavailable => return None,
        }
    }

    // No coordinator knows the transaction as unfinished or as committed.
    Some(TransactionOutcome::Abort)
}

/// Serves an inquiry on the coordinator. It succeeds if the transaction is known to be committed.
pub(super) async fn inquire_locally(
    transactions: &Transactions,
    index: u32,
    producer_id: ProducerId,
    number: TransactionNumber,
) -> Result<(), Error> {
    let mut coordinators = transactions.coordinators.all().into_iter();
    let coordinator = coordinators
        .find(|coordinator| coordinator.replica.index == index)
        .ok_or(Error::NotCoordinator(None))?;
    coordinator.replica.read_index().await?;

    let state = coordinator.state.transactions.lock();
    let is_unfinished = state.unfinished().any(|(_, record)| {
        // The end of a transaction can give the record a new producer id, while the marker keeps the old one.
        let ran_as = match record.marker(LeaderEpoch(0)) {
            Some(marker) => marker.producer_id,
            None => record.producer().producer_id,
        };
        record.number() == number && ran_as == producer_id
    });
    if is_unfinished {
        return Err(TransactionError::Concurrent.into());
    }

    let is_committed = state
        .records(None)
        .any(|(_, record)| record.committed() == Some((producer_id, number)));
    if !is_committed {
        return Err(TransactionError::UnknownProducer.into());
    }
    Ok(())
}
