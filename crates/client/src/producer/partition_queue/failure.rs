//! What a lane makes of a failed attempt: the same again, another identity, or an end.
//!
//! A failure of several batches holds for the first that failed and all behind it: those before it
//! are appended. Invariant: a batch is given up with a certain outcome only when no attempt may
//! have appended it.

use std::time::Duration;

use floe_env::Rng;
use floe_model::ErrorCode;
use floe_rpc::FailureDetail;

use super::{Lane, RefreshNeeds, SealedBatch, SettledBatch};
use crate::Error;
use crate::error::Cause;

/// Attempts after which a sequence that stays out of order is given up.
const DISORDER_ATTEMPTS_MAX: u32 = 4;

enum Verdict {
    /// The same again, later or elsewhere.
    Retry,
    /// The partition does not know the producer any more.
    Forgotten,
    /// Never.
    Refused { is_disorder: bool },
}

impl Lane {
    /// The attempt failed. Returns what is given up, and what is needed to go on.
    pub(in crate::producer) fn failed(
        &mut self,
        error: Error,
        now: Duration,
        rng: &Rng,
    ) -> (Vec<SettledBatch>, RefreshNeeds) {
        let pause = self.backoff.next(rng);
        self.not_before = now + pause;
        let verdict = self.judge(&error);
        self.doubt_first(self.maybe_appended(&error));
        self.last_error = Some(error.clone());
        match verdict {
            Verdict::Retry => {
                let layout = error.code() != Some(ErrorCode::Busy);
                (
                    Vec::new(),
                    RefreshNeeds {
                        layout,
                        identity: false,
                    },
                )
            }
            Verdict::Forgotten => {
                // Nothing of a producer unknown to the partition is in it, so all may start anew.
                self.not_before = now;
                self.retire();
                (
                    Vec::new(),
                    RefreshNeeds {
                        layout: false,
                        identity: true,
                    },
                )
            }
            Verdict::Refused { is_disorder } => self.refused(error, is_disorder, now),
        }
    }

    fn judge(&mut self, error: &Error) -> Verdict {
        let Some(code) = error.code() else {
            // Without an error code from a node the outcome is unknown, except that an oversized request is never sent.
            return match error.cause() {
                Cause::RequestTooLarge => Verdict::Refused { is_disorder: false },
                _ if error.is_login_rejected() => Verdict::Refused { is_disorder: false },
                _ => Verdict::Retry,
            };
        };
        match code {
            // The layout decides whether the topic is gone or the node has not heard of it.
            ErrorCode::UnknownTopicOrPartition | ErrorCode::Internal => Verdict::Retry,
            // A leader of former days may not know of what was appended since.
            ErrorCode::UnknownProducer if self.has_doubt() => Verdict::Retry,
            ErrorCode::UnknownProducer if self.identity.is_some() => Verdict::Forgotten,
            ErrorCode::OutOfOrderSequence => {
                self.disorder += 1;
                if self.disorder < DISORDER_ATTEMPTS_MAX {
                    Verdict::Retry
                } else {
                    Verdict::Refused { is_disorder: true }
                }
            }
            ErrorCode::ProducerFenced => Verdict::Refused { is_disorder: true },
            code if code.is_retriable() => Verdict::Retry,
            _ => Verdict::Refused { is_disorder: false },
        }
    }

    /// How many of the batches sent, from the first on, may be appended all the same.
    fn maybe_appended(&self, error: &Error) -> usize {
        if error.leaves_doubt() {
            return self.sent_count;
        }
        match error.code() {
            None | Some(ErrorCode::UnknownProducer) => 0,
            Some(_) if self.sent_count == 1 => 0,
            Some(_) => self.place_refused(error).unwrap_or(self.sent_count),
        }
    }

    /// The place of the refused batch among those sent, where the node says which it was.
    fn place_refused(&self, error: &Error) -> Option<usize> {
        match error.detail()? {
            FailureDetail::Batch { batch, .. } | FailureDetail::Records { batch, .. } => {
                usize::try_from(*batch).ok()
            }
            // The first that exceeds the limit did not get past it.
            FailureDetail::BatchSize { limit_bytes, .. } => {
                let mut sent = self.unacked.iter().take(self.sent_count);
                sent.position(|sealed| sealed.batch.len() as u64 > *limit_bytes)
            }
            _ => None,
        }
    }

    /// A batch was refused for good. When several were sent, each goes alone until it is found:
    /// those before it get their offsets that way. The next ones take its place in the sequence,
    /// but only if it is certain that it was never appended; else it is given up with all that may
    /// have been, and the others need another identity.
    fn refused(
        &mut self,
        error: Error,
        is_disorder: bool,
        now: Duration,
    ) -> (Vec<SettledBatch>, RefreshNeeds) {
        self.not_before = now;
        if self.sent_count > 1 {
            self.one_at_a_time = true;
            return (Vec::new(), RefreshNeeds::default());
        }
        self.disorder = 0;
        if self.identity.is_some() && self.has_doubt() {
            let entangled = Error::from(Cause::Entangled { refusal: error });
            let wants = RefreshNeeds {
                layout: false,
                identity: true,
            };
            return (self.give_up(|_| false, |_| entangled.clone()), wants);
        }
        let Some(sealed) = self.unacked.pop_front() else {
            return (Vec::new(), RefreshNeeds::default());
        };
        self.sent_count = 0;
        self.next_sequence = sealed.base_sequence;
        let wants = RefreshNeeds {
            layout: false,
            identity: self.identity.is_some() && is_disorder,
        };
        if is_disorder {
            self.retire();
        } else {
            self.resequence();
        }
        self.rest();
        let settled = SettledBatch {
            sealed,
            outcome: Err(error),
        };
        (vec![settled], wants)
    }

    /// Gives up what was called for at `oldest` or earlier, and with it all that may be appended.
    pub(in crate::producer) fn expire(
        &mut self,
        oldest: Duration,
        timeout: Duration,
    ) -> Vec<SettledBatch> {
        let is_over = |sealed: &SealedBatch| sealed.called_at <= oldest;
        if !self.unacked.front().is_some_and(is_over) {
            return Vec::new();
        }
        let last = self.last_error.clone();
        let late = |is_unsure| {
            let last = last.clone();
            Error::from(Cause::DeadlineExceeded {
                after: timeout,
                is_unsure,
                last,
            })
        };
        self.give_up(is_over, late)
    }

    /// Gives up every batch, as there is nowhere to send it or nobody to do so.
    pub(in crate::producer) fn end(&mut self, error: &Error) -> Vec<SettledBatch> {
        let unknown = Error::from(Cause::Entangled {
            refusal: error.clone(),
        });
        let why = |is_unsure| if is_unsure { &unknown } else { error }.clone();
        self.give_up(|_| true, why)
    }

    /// Fails batches from the front of the lane while they may have been appended or `is_over` holds. `why`
    /// makes the error, given whether the outcome is unknown. This breaks the sequence, so the remaining
    /// batches, which were certainly not appended, continue under a new identity.
    fn give_up(
        &mut self,
        is_over: impl Fn(&SealedBatch) -> bool,
        why: impl Fn(bool) -> Error,
    ) -> Vec<SettledBatch> {
        if self.in_flight.take().is_some() {
            self.doubt_first(self.sent_count);
        }
        self.sent_count = 0;
        let ends = |sealed: &&SealedBatch| sealed.is_doubted || is_over(sealed);
        let count = self.unacked.iter().take_while(ends).count();
        if count > 0 {
            self.retire();
        }
        let (certain, unknown) = (why(false), why(true));
        let settle = |sealed: SealedBatch| {
            let error = if sealed.is_doubted {
                &unknown
            } else {
                &certain
            };
            let outcome = Err(error.clone());
            SettledBatch { sealed, outcome }
        };
        let settled = self.unacked.drain(..count).map(settle).collect();
        self.rest();
        settled
    }
}
