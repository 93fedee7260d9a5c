//! The requests that wait in a transaction coordinator until the markers of their id's last transaction are written.
//!
//! Invariant: every request leaves at its deadline at the latest, and the number of requests is bounded.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_model::{TransactionError, TransactionalId};

use crate::features::transactions::handle::TransactionRequest;

/// How many requests can wait in one coordinator. Further requests are refused at once.
const REQUESTS_MAX: usize = 8192;

#[derive(Default)]
pub(super) struct WaitingRequests {
    by_id: BTreeMap<TransactionalId, Vec<TransactionRequest>>,
    deadlines: BTreeSet<(Duration, TransactionalId)>,
    count: usize,
}

impl WaitingRequests {
    pub(super) fn push(&mut self, request: TransactionRequest) {
        if self.count >= REQUESTS_MAX {
            return refuse(request);
        }

        self.count += 1;
        self.deadlines
            .insert((request.waits_until, request.id.clone()));
        let waiting = self.by_id.entry(request.id.clone()).or_default();
        waiting.push(request);
    }

    /// Removes the requests of an id, and returns them in the order of their arrival.
    pub(super) fn take(&mut self, id: &TransactionalId) -> Vec<TransactionRequest> {
        let requests = self.by_id.remove(id).unwrap_or_default();
        self.count -= requests.len();
        for request in &requests {
            self.deadlines.remove(&(request.waits_until, id.clone()));
        }
        requests
    }

    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// Refuses the requests whose deadline has passed.
    pub(super) fn expire(&mut self, now: Duration) {
        while self.next_deadline().is_some_and(|deadline| deadline <= now)
            && let Some((_, id)) = self.deadlines.pop_first()
        {
            for request in self.take(&id) {
                if request.waits_until <= now {
                    refuse(request);
                } else {
                    self.push(request);
                }
            }
        }
    }
}

/// Tells the sender that the last transaction is still being completed.
pub(super) fn refuse(request: TransactionRequest) {
    request.answer(Err(TransactionError::Concurrent.into()));
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use floe_model::TransactionNumber;
    use floe_transaction::Action;
    use tokio::sync::oneshot;

    use super::*;

    #[test]
    fn only_the_requests_whose_deadline_has_passed_are_refused() {
        let id = TransactionalId::new("t").unwrap();
        let mut waiting = WaitingRequests::default();
        let [mut early, mut late] = [1, 2].map(|seconds| {
            let (reply, response) = oneshot::channel();
            let number = TransactionNumber(1);
            waiting.push(TransactionRequest {
                id: id.clone(),
                action: Action::Abort { number },
                waits_until: Duration::from_secs(seconds),
                reply,
            });
            response
        });
        waiting.expire(Duration::from_secs(1));
        let refusal = early.try_recv().unwrap().unwrap_err();
        assert_eq!(refusal, TransactionError::Concurrent.into());
        assert!(late.try_recv().is_err());
        assert_eq!(waiting.next_deadline(), Some(Duration::from_secs(2)));
        assert_eq!(waiting.take(&id).len(), 1);
        assert_eq!((waiting.next_deadline(), waiting.count), (None, 0));
    }
}
