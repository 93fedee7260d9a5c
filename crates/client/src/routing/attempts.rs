//! The retry state of one request: its deadline, its backoff and whether it may have taken effect.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_model::{Backoff, ErrorCode};

use super::{ATTEMPT_TIMEOUT, AttemptLimits};
use crate::error::Cause;
use crate::{Client, Error};

const PAUSE_FIRST: Duration = Duration::from_millis(20);
const PAUSE_LONGEST: Duration = Duration::from_millis(500);
/// The timeouts of successive attempts at a node that does not answer in time, but remains the leader or coordinator.
/// It may be waiting for slow disks, in which case no short attempt would ever succeed.
const LEADER_TIMEOUTS: [Duration; 4] = [
    ATTEMPT_TIMEOUT,
    Duration::from_secs(4),
    Duration::from_secs(10),
    ATTEMPT_LONGEST,
];
const ATTEMPT_LONGEST: Duration = Duration::from_secs(20);

/// Attempts at one request.
pub(crate) struct RetryState<'a> {
    client: &'a Client,
    timeout: Duration,
    deadline: Duration,
    backoff: Backoff,
    /// The error of the second-to-last attempt.
    before: Option<Error>,
    /// The node that did not answer the last attempt, and how many attempts in a row it has not answered.
    late: Option<(String, usize)>,
    /// Whether an attempt may have taken effect.
    pub(crate) is_unsure: bool,
    /// The nodes that have received those attempts.
    unsure_at: BTreeSet<String>,
}

impl<'a> RetryState<'a> {
    pub(crate) fn new(client: &'a Client, timeout: Duration) -> Self {
        Self {
            client,
            timeout,
            deadline: client.core.env.clock.now() + timeout,
            backoff: Backoff::new(PAUSE_FIRST, PAUSE_LONGEST),
            before: None,
            late: None,
            is_unsure: false,
            unsure_at: BTreeSet::new(),
        }
    }

    /// Time left.
    pub(crate) fn left(&self) -> Duration {
        self.deadline
            .saturating_sub(self.client.core.env.clock.now())
    }

    /// The timeout of the next attempt at the leader or coordinator at `addr`.
    pub(crate) fn leader_timeout(&self, addr: &str) -> Duration {
        LEADER_TIMEOUTS[self.unanswered_by(addr).min(LEADER_TIMEOUTS.len() - 1)]
    }

    /// The limits of an attempt with the `usual` timeout, within the request's deadline.
    pub(crate) fn limits(&self, usual: Duration) -> AttemptLimits {
        let left = self.left();
        AttemptLimits {
            usual: usual.min(left),
            extended: ATTEMPT_LONGEST.min(left),
        }
    }

    fn unanswered_by(&self, addr: &str) -> usize {
        let late = self.late.as_ref().filter(|(late, _)| late == addr);
        late.map_or(0, |(_, count)| *count)
    }

    /// Records a failed attempt. A node that lacks the method has applied no attempt, but another node may have.
    pub(super) fn note_failure(&mut self, addr: &str, error: Error) -> Error {
        if error.is_outcome_unknown() {
            self.is_unsure = true;
            self.unsure_at.insert(addr.to_owned());
        }

        if error.is_unsupported() {
            self.unsure_at.remove(addr);
            if !self.unsure_at.is_empty() {
                return Cause::RefusedAfterUnknownOutcome { refusal: error }.into();
            }
        }
        error
    }

    /// Waits for the backoff before the next attempt. Fails if the deadline would pass first.
    pub(crate) async fn pause(&mut self, error: Error) -> Result<(), Error> {
        let delay = self.backoff.next_delay();
        let pause = self.client.core.env.rng.equal_jitter(delay);
        if pause >= self.left() {
            // If the deadline cut the last attempt short, the previous error is more informative.
            let before = self.before.take().filter(|_| was_cut_short(&error));
            return Err(Cause::DeadlineExceeded {
                after: self.timeout,
                is_unsure: self.is_unsure,
                last: Some(before.unwrap_or(error)),
            }
            .into());
        }
        self.client.core.retries.fetch_add(1, Ordering::Relaxed);
        tracing::debug!(%error, pause_ms = pause.as_millis(), "retrying the request");
        tokio::time::sleep(pause).await;
        self.late = match error.cause() {
            Cause::NoAnswer { addr, .. } => Some((addr.clone(), self.unanswered_by(addr) + 1)),
            _ => None,
        };
        self.before = Some(error);
        Ok(())
    }
}

fn was_cut_short(error: &Error) -> bool {
    matches!(error.cause(), Cause::NoAnswer { after, .. } if *after < ATTEMPT_TIMEOUT)
}

/// Whether another attempt cannot help.
pub(crate) fn is_final(error: &Error) -> bool {
    match error.code() {
        // "Unknown topic" is final here. Callers that can refresh the metadata handle it
        // themselves.
        Some(code) => !code.is_retriable() || code == ErrorCode::RebalanceInProgress,
        None => !error.is_retriable(),
    }
}

#[cfg(test)]
mod tests {
    use floe_env::Env;

    use super::*;
    use crate::connection::Dialler;

    #[tokio::test]
    async fn an_older_node_settles_only_its_own_attempts() {
        let env = Env::real().unwrap();
        let dialler = Dialler::new(env.clone(), None);
        let client = Client::unconnected(env, "a:1", dialler, false).unwrap();
        let mut retry = RetryState::new(&client, ATTEMPT_TIMEOUT);
        let older = || {
            Error::from(Cause::OlderBuild {
                addr: String::new(),
            })
        };

        retry.note_failure("a:1", Error::code_error(ErrorCode::Timeout));
        assert!(retry.note_failure("b:1", older()).is_outcome_unknown());
        assert!(retry.note_failure("a:1", older()).is_unsupported());
    }
}
