//! Delivers the outcome of a proposal from openraft to the proposer.
//!
//! A proposal holds its share of the byte budgets until it is answered. If the replica stops, the
//! responder is dropped: the share is released and the proposer sees an unknown outcome.

use std::any::Any;
use std::marker::PhantomData;

use openraft::errors::ClientWriteError;
use openraft::raft::ClientWriteResult;
use openraft::raft::responder::Responder;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::type_config::Types;
use crate::AppliedEntry;

/// The outcome of a proposal, as reported by openraft.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// Committed and applied.
    Applied(AppliedEntry),
    /// The entry was not appended, because this replica was not the leader in the expected term.
    NotLeader,
    /// The entry was appended, but then overwritten or covered by another leader's log.
    Unknown,
}

/// A proposal's permits from its group's byte budget and, for records, from the node's budget.
pub(crate) type Share = (OwnedSemaphorePermit, Option<OwnedSemaphorePermit>);

/// Answers one proposal.
pub(crate) struct ProposalResponder<T> {
    answer: oneshot::Sender<Outcome>,
    _share: Share,
    _result: PhantomData<fn(T)>,
}

impl<T> ProposalResponder<T> {
    pub(crate) fn new(answer: oneshot::Sender<Outcome>, share: Share) -> Self {
        Self {
            answer,
            _share: share,
            _result: PhantomData,
        }
    }
}

impl<T: Send + 'static> Responder<Types, T> for ProposalResponder<T> {
    fn on_complete(self, result: T) {
        // Openraft requires a responder for any result type, but uses this one only for write
        // results.
        let mut result = Some(result);
        let result =
            (&mut result as &mut dyn Any).downcast_mut::<Option<ClientWriteResult<Types>>>();
        if let Some(result) = result.and_then(Option::take) {
            // The send fails if the proposer has stopped waiting, which is harmless.
            drop(self.answer.send(outcome(result)));
        }
    }
}

fn outcome(result: ClientWriteResult<Types>) -> Outcome {
    match result {
        Ok(response) => match response.data {
            Some(applied) => Outcome::Applied(applied),
            None => Outcome::Unknown,
        },
        Err(ClientWriteError::ForwardToLeader(_)) => Outcome::NotLeader,
        Err(
            ClientWriteError::LogEntryDiscarded(_)
            | ClientWriteError::ChangeMembershipError(_)
            | ClientWriteError::PreconditionFailed(_),
        ) => Outcome::Unknown,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::sync::Arc;

    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn a_responder_dropped_unanswered_frees_its_share() {
        let budget = Arc::new(Semaphore::new(10));
        let own = Arc::clone(&budget).try_acquire_many_owned(7).unwrap();
        let (answer, answered) = oneshot::channel();
        let responder = ProposalResponder::<ClientWriteResult<Types>>::new(answer, (own, None));
        assert_eq!(budget.available_permits(), 3);
        drop(responder);
        assert_eq!(budget.available_permits(), 10);
        assert!(answered.await.is_err());
    }
}
