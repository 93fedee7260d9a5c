//! Delivers the markers of a decided transaction to its participants, and writes a marker that arrives here.
//!
//! Invariants:
//! - A marker is sent until its participant confirms it, or until the controller confirms that the participant's topic
//!   is deleted. A participant without a leader is not done.
//! - A marker is sent again only after a majority has confirmed this coordinator. Participants remember an ended
//!   transaction for only a day, so a process that was paused must not resume sending old markers.

use std::time::Duration;

use floe_group::offsets;
use floe_model::{Backoff, Participant, TopicIdPartition, TransactionMarker};
use floe_rpc::{TransactionCall, TransactionReply};
use futures::future::join_all;

use super::{Transactions, peers};
use crate::error::Error;
use crate::offsets_partition::OffsetsReplica;

/// How many markers of one transaction are in flight at a time.
const MARKERS_IN_FLIGHT_MAX: usize = 512;
/// The first pause between two attempts. Each further pause is twice as long.
const RETRY_MIN: Duration = Duration::from_millis(10);
const RETRY_MAX: Duration = Duration::from_secs(1);

/// Returns when every participant has ended the transaction. The caller drops the future when its leadership ends.
pub(super) async fn write_all(
    transactions: &Transactions,
    replica: &OffsetsReplica,
    marker: TransactionMarker,
    participants: Vec<Participant>,
) {
    let mut pending = attempt(transactions, marker, &participants).await;

    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    while !pending.is_empty() {
        tokio::time::sleep(backoff.next_delay()).await;
        if replica.read_index().await.is_ok() {
            pending = attempt(transactions, marker, &pending).await;
        }
    }
}

/// Sends the marker to each participant once, and returns the participants that have not confirmed it.
async fn attempt(
    transactions: &Transactions,
    marker: TransactionMarker,
    participants: &[Participant],
) -> Vec<Participant> {
    let mut pending = Vec::new();
    for chunk in participants.chunks(MARKERS_IN_FLIGHT_MAX) {
        let mut sends = Vec::with_capacity(chunk.len());
        for &participant in chunk {
            sends.push(send(transactions, participant, marker));
        }
        let are_done = join_all(sends).await;

        for (&participant, is_done) in chunk.iter().zip(are_done) {
            if !is_done {
                pending.push(participant);
            }
        }
    }
    pending
}

/// Sends the marker to the leader of a participant, and returns whether the participant is done.
async fn send(
    transactions: &Transactions,
    participant: Participant,
    marker: TransactionMarker,
) -> bool {
    if let Participant::Partition(key) = participant
        && transactions.core.metadata.state().partition(&key).is_none()
    {
        return is_deleted(transactions, key).await;
    }

    let call = TransactionCall::WriteMarker(participant, marker);
    peers::call(transactions, call).await == TransactionReply::Written
}

/// The local metadata may lack a partition only because it is stale, so this asks the controller.
async fn is_deleted(transactions: &Transactions, key: TopicIdPartition) -> bool {
    let confirmed = transactions.core.confirmed_metadata().await;
    confirmed.is_ok_and(|state| state.partition(&key).is_none())
}

/// Writes a marker to a participant that this node leads, and returns once the marker is applied.
pub(super) async fn write_locally(
    transactions: &Transactions,
    participant: Participant,
    marker: TransactionMarker,
) -> Result<(), Error> {
    let index = match participant {
        Participant::Partition(key) => return transactions.write_marker(key, marker).await,
        Participant::Offsets(index) => index,
    };

    let (coordinator, epoch) = transactions.groups.coordinator_at(index)?;
    let command = offsets::Command::EndTransaction {
        producer_id: marker.producer_id,
        number: marker.number,
        outcome: marker.outcome,
    };
    let offsets::OffsetsEffect::Done = coordinator.command(epoch, &command).await?;
    Ok(())
}
