//! Delays the response to a commit until its markers are written, if the transaction wrote to a topic with a key index.
//!
//! A get sees only records below the last stable offset, so an earlier response would let an application read the value
//! from before its own commit.
//!
//! Invariants:
//! - A held commit is never refused, because it is decided. If its caller times out, the retry is held again.
//! - Only requests whose caller is still waiting are kept beyond the coordinator's next sweep.

use std::collections::BTreeMap;

use floe_metadata::State;
use floe_model::{
    LeaderEpoch, Participant, TransactionNumber, TransactionOutcome, TransactionalId,
};
use floe_transaction::{Effect, Record};

use crate::core::TransactionRequest;

#[derive(Default)]
pub(super) struct HeldCommits {
    held: BTreeMap<(TransactionalId, TransactionNumber), Vec<(TransactionRequest, Effect)>>,
}

impl HeldCommits {
    pub(super) fn push(
        &mut self,
        number: TransactionNumber,
        request: TransactionRequest,
        effect: Effect,
    ) {
        let requests = self.held.entry((request.id.clone(), number)).or_default();
        requests.push((request, effect));
    }

    /// Responds to the commits of a transaction whose markers are written.
    pub(super) fn release(&mut self, id: &TransactionalId, number: TransactionNumber) {
        for (request, effect) in self.held.remove(&(id.clone(), number)).unwrap_or_default() {
            request.answer(Ok(effect));
        }
    }

    pub(super) fn forget_abandoned(&mut self) {
        self.held.retain(|_, requests| {
            requests.retain(|(request, _)| !request.reply.is_closed());
            !requests.is_empty()
        });
    }
}

/// Whether the transaction of `record` is being committed and includes a topic with a key index.
pub(super) fn commits_to_table(metadata: &State, record: &Record, epoch: LeaderEpoch) -> bool {
    let is_indexed = |participant: &Participant| match participant {
        Participant::Partition(key) => metadata
            .topic(&key.topic_id)
            .is_some_and(|topic| topic.config.has_key_index()),
        Participant::Offsets(_) => false,
    };
    let outcome = record.marker(epoch).map(|marker| marker.outcome);
    outcome == Some(TransactionOutcome::Commit) && record.participants().iter().any(is_indexed)
}
