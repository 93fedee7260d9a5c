//! Requests to the coordinator of a transactional id.
//!
//! Invariants:
//! - No request other than the coordinator lookup reaches a node of an older release. The lookup succeeds only if the
//!   cluster's feature level includes transactions.
//! - A failed commit is reported as definite only if no attempt can have taken effect.

use std::time::Duration;

use floe_model::ErrorCode;
use floe_rpc::{EndTransaction, InitTransactions, ProducerIdentity};
use parking_lot::Mutex;

use super::{ATTEMPT_TIMEOUT, Call, RetryState, is_final, is_unreachable};
use crate::error::Cause;
use crate::{Client, Error};

/// A transactional id, and the cached address of its coordinator.
#[derive(Debug)]
pub(crate) struct TransactionCoordinator {
    transactional_id: String,
    pub(super) addr: Mutex<Option<String>>,
}

impl TransactionCoordinator {
    pub(crate) fn new(transactional_id: String) -> Result<Self, Error> {
        if transactional_id.is_empty() {
            return Err(Cause::EmptyTransactionalId.into());
        }
        Ok(Self {
            transactional_id,
            addr: Mutex::new(None),
        })
    }

    pub(crate) fn transactional_id(&self) -> &str {
        &self.transactional_id
    }
}

impl Client {
    /// Gets a new epoch for a transactional id. Without `current`, this fences all other producers of the id.
    pub(crate) async fn init_transactions(
        &self,
        coordinator: &TransactionCoordinator,
        transaction_timeout: Duration,
        current: Option<ProducerIdentity>,
        timeout: Duration,
    ) -> Result<ProducerIdentity, Error> {
        let ask = |call: Call| {
            let request = InitTransactions {
                transactional_id: coordinator.transactional_id.clone(),
                timeout_ms: u32::try_from(transaction_timeout.as_millis()).unwrap_or(u32::MAX),
                current,
            };
            async move { call.api.init_transactions(call.context, request).await }
        };
        self.ask_transaction_coordinator(coordinator, timeout, ask)
            .await
    }

    /// Commits or aborts the open transaction. Returns the producer id and epoch for the next one.
    pub(crate) async fn end_transaction(
        &self,
        coordinator: &TransactionCoordinator,
        producer: ProducerIdentity,
        is_commit: bool,
        timeout: Duration,
    ) -> Result<ProducerIdentity, Error> {
        let mut attempts = 0_u32;
        let ask = |call: Call| {
            attempts += 1;
            let request = EndTransaction {
                transactional_id: coordinator.transactional_id.clone(),
                producer,
                is_commit,
            };
            async move { call.api.end_transaction(call.context, request).await }
        };
        let ended = self
            .ask_transaction_coordinator(coordinator, timeout, ask)
            .await;
        ended.map_err(|error| match is_commit {
            true => commit_error(error, attempts),
            false => error,
        })
    }

    /// Looks up the coordinator's address, and repeats the lookup within the deadline of the request.
    pub(super) async fn find_transaction_coordinator(
        &self,
        coordinator: &TransactionCoordinator,
        retry: &mut RetryState<'_>,
    ) -> Result<String, Error> {
        loop {
            match self.lookup_round(coordinator, retry).await {
                Err(error) if !is_final(&error) => retry.pause(error).await?,
                outcome => return outcome,
            }
        }
    }

    /// Asks each node once for the coordinator's address, until one of them knows it. The first node is a random one,
    /// so that a node that is cut off from the cluster cannot name an outdated coordinator in every attempt.
    async fn lookup_round(
        &self,
        coordinator: &TransactionCoordinator,
        retry: &RetryState<'_>,
    ) -> Result<String, Error> {
        let ask = |call: Call| {
            let id = coordinator.transactional_id.clone();
            async move {
                call.api
                    .find_transaction_coordinator(call.context, id)
                    .await
            }
        };
        let mut addrs = self.addrs_to_ask(None);
        let first = self.core.env.rng.below(addrs.len() as u64);
        addrs.rotate_left(usize::try_from(first).unwrap_or(0));
        let mut last = Error::code_error(ErrorCode::NotCoordinator);
        for addr in addrs {
            let timeout = retry.left().min(ATTEMPT_TIMEOUT);
            match self.ask_once(&addr, timeout, ask).await {
                Ok(node) => {
                    *coordinator.addr.lock() = Some(node.client_addr.clone());
                    return Ok(node.client_addr);
                }
                Err(error) if !is_final(&error) || is_unreachable(&error) => last = error,
                Err(error) => return Err(error),
            }
        }
        Err(last)
    }
}

/// The error of a commit that was sent `attempts` times. Even a response such as "not the coordinator" may come from a
/// node that has appended the commit to its log, so only the rejection of a first attempt is definite.
fn commit_error(error: Error, attempts: u32) -> Error {
    let is_rejected = matches!(error.cause(), Cause::Refused { .. }) && !error.leaves_doubt();
    match attempts {
        0 => error.in_aborted_transaction(),
        1 if is_rejected => error,
        _ if error.is_outcome_unknown() => error,
        _ => Cause::RefusedAfterUnknownOutcome { refusal: error }.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ErrorKind;

    fn timed_out(is_unsure: bool) -> Error {
        Error::from(Cause::DeadlineExceeded {
            after: Duration::from_secs(30),
            is_unsure,
            last: Some(Error::code_error(ErrorCode::NotCoordinator)),
        })
    }

    #[test]
    fn only_the_rejection_of_a_first_attempt_proves_that_a_commit_failed() {
        let fenced = || Error::code_error(ErrorCode::ProducerFenced);
        let first = commit_error(fenced(), 1);
        assert_eq!(first.kind(), ErrorKind::Fenced);
        assert!(!first.is_outcome_unknown());
        assert!(commit_error(fenced(), 2).is_outcome_unknown());
        assert!(commit_error(Error::code_error(ErrorCode::Internal), 1).is_outcome_unknown());
        assert!(commit_error(timed_out(false), 1).is_outcome_unknown());
    }

    #[test]
    fn a_commit_that_was_never_sent_has_a_known_outcome() {
        assert!(!commit_error(timed_out(true), 0).is_outcome_unknown());
    }
}
