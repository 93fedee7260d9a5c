//! Delivers the outcome of a proposal from openraft to the proposer.
//!
//! Until a proposal is answered, its size counts against the limits on in-flight proposal bytes. If the replica stops,
//! the responder is dropped, which releases those bytes, and the proposer sees an unknown outcome.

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

/// The semaphore permits with which a proposal counts against the limits on in-flight bytes, until they are dropped.
pub(crate) struct InFlightPermits {
    pub(crate) _group: OwnedSemaphorePermit,
    /// Only proposals to partitions count against the limit of the node.
    pub(crate) _node: Option<OwnedSemaphorePermit>,
}

/// Answers one proposal.
pub(crate) struct ProposalResponder<T> {
    answer: oneshot::Sender<Outcome>,
    _permits: InFlightPermits,
    _result: PhantomData<fn(T)>,
}

impl<T> ProposalResponder<T> {
    pub(crate) fn new(answer: oneshot::Sender<Outcome>, permits: InFlightPermits) -> Self {
        Self {
            answer,
            _permits: permits,
            _result: PhantomData,
        }
    }
}

impl<T: Send + 'static> Responder<Types, T> for ProposalResponder<T> {
    fn on_complete(self, result: T) {
        // Openraft requires a responder to be generic over the result type, but sends only a `ClientWriteResult`
        // through this responder. Downcast to that type.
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
    async fn a_responder_dropped_unanswered_frees_its_permits() {
        let budget = Arc::new(Semaphore::new(10));
        let own = Arc::clone(&budget).try_acquire_many_owned(7).unwrap();
        let (answer, answered) = oneshot::channel();
        let permits = InFlightPermits {
            _group: own,
            _node: None,
        };
        let responder = ProposalResponder::<ClientWriteResult<Types>>::new(answer, permits);
        assert_eq!(budget.available_permits(), 3);
        drop(responder);
        assert_eq!(budget.available_permits(), 10);
        assert!(answered.await.is_err());
    }
}
