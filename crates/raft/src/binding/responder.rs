//! Delivers the outcome of a proposal from openraft to the proposer.
//!
//! Until a proposal is answered, its size counts against the limits on in-flight proposal bytes. If the replica stops,
//! the responder is dropped, which releases those bytes, and the proposer sees an unknown outcome.

use std::any::Any;
use std::convert::Infallible;
use std::marker::PhantomData;
use std::sync::Arc;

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

/// The caller that waits for the outcome of one proposal.
pub(crate) struct Proposer {
    answer: oneshot::Sender<Outcome>,
    _permits: InFlightPermits,
}

impl Proposer {
    pub(crate) fn new(answer: oneshot::Sender<Outcome>, permits: InFlightPermits) -> Self {
        Self {
            answer,
            _permits: permits,
        }
    }

    pub(crate) fn succeed(self, applied: AppliedEntry) {
        self.answer(Outcome::Applied(applied));
    }

    fn answer(self, outcome: Outcome) {
        // The send fails if the proposer has stopped waiting, which is harmless.
        drop(self.answer.send(outcome));
    }
}

/// A channel that the responders of one report share. It closes when openraft has answered them all.
type UnansweredReport = Arc<oneshot::Sender<Infallible>>;

/// Receives openraft's answer to one write.
pub(crate) struct ProposalResponder<T> {
    proposer: Option<Proposer>,
    /// Set if the write only reports an entry that the log already has.
    report: Option<UnansweredReport>,
    _result: PhantomData<fn(T)>,
}

impl<T> ProposalResponder<T> {
    pub(crate) fn new(proposer: Proposer) -> Self {
        Self {
            proposer: Some(proposer),
            report: None,
            _result: PhantomData,
        }
    }

    pub(crate) fn of_report(proposer: Option<Proposer>, report: UnansweredReport) -> Self {
        Self {
            proposer,
            report: Some(report),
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
        let (Some(result), Some(proposer)) = (result.and_then(Option::take), self.proposer) else {
            return;
        };

        proposer.answer(match outcome(result) {
            Outcome::NotLeader if self.report.is_some() => Outcome::Unknown,
            outcome => outcome,
        });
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
        let proposer = Proposer::new(answer, permits);
        let responder = ProposalResponder::<ClientWriteResult<Types>>::new(proposer);
        assert_eq!(budget.available_permits(), 3);
        drop(responder);
        assert_eq!(budget.available_permits(), 10);
        assert!(answered.await.is_err());
    }
}
