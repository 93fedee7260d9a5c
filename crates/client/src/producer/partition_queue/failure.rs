//! Handles a failed produce attempt: retry it, switch to a new producer identity, or fail batches.
//!
//! When a request has several batches, an error applies to the first failed batch and all later
//! ones. The earlier batches were appended.
//!
//! Invariant: a batch is reported as definitely not written only if no attempt can have appended
//! it.

use std::time::Duration;

use floe_env::Rng;
use floe_model::ErrorCode;
use floe_rpc::FailureDetail;

use super::{PartitionQueue, RefreshNeeds, SealedBatch, SettledBatch};
use crate::Error;
use crate::error::Cause;

/// How many attempts may fail with `OutOfOrderSequence` before the batch fails permanently.
const DISORDER_ATTEMPTS_MAX: u32 = 4;

enum Verdict {
    /// Resend the same batches, later or to another leader.
    Retry,
    /// The partition no longer knows this producer id.
    Forgotten,
    /// The batch is rejected permanently.
    Refused { is_disorder: bool },
}

impl PartitionQueue {
    /// Handles a failed attempt. Returns the batches that failed permanently, and what must be
    /// refreshed.
    pub(in crate::producer) fn failed(
        &mut self,
        error: Error,
        now: Duration,
        rng: &Rng,
    ) -> (Vec<SettledBatch>, RefreshNeeds) {
        let pause = rng.equal_jitter(self.backoff.next_delay());
        self.not_before = now + pause;
        let verdict = self.classify(&error);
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
                // The partition does not know this producer, so it has none of these batches.
                // Resend them under a new identity.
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

    fn classify(&mut self, error: &Error) -> Verdict {
        let Some(code) = error.code() else {
            // An error without a code did not come from a node's response, so the outcome is unknown and the batch
            // is retried. Two errors are final: an oversized request, which is never sent, and a rejected password.
            return match error.cause() {
                Cause::RequestTooLarge => Verdict::Refused { is_disorder: false },
                _ if error.is_login_rejected() => Verdict::Refused { is_disorder: false },
                _ => Verdict::Retry,
            };
        };
        match code {
            // Retry. For an unknown topic, a metadata refresh will show whether the topic was deleted or the
            // responding node's metadata is stale.
            ErrorCode::UnknownTopicOrPartition | ErrorCode::Internal => Verdict::Retry,
            // An earlier attempt has an unknown outcome, so retry with the same producer id. The error may come
            // from a deposed leader that does not know about batches that its successor appended.
            // In a transaction, however, the transactional id has expired, and the abort settles every doubt.
            ErrorCode::UnknownProducer if self.has_doubt() && !self.is_transactional => {
                Verdict::Retry
            }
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

    /// Returns how many of the sent batches, counted from the first, may have been appended despite
    /// `error`.
    fn maybe_appended(&self, error: &Error) -> usize {
        if error.leaves_doubt() {
            return self.sent_count;
        }
        match error.code() {
            None | Some(ErrorCode::UnknownProducer) => 0,
            Some(_) if self.sent_count == 1 => 0,
            Some(_) => self.rejected_index(error).unwrap_or(self.sent_count),
        }
    }

    /// Returns the index of the rejected batch within the request, if the error identifies it.
    fn rejected_index(&self, error: &Error) -> Option<usize> {
        match error.detail()? {
            FailureDetail::Batch { batch, .. } | FailureDetail::Records { batch, .. } => {
                usize::try_from(*batch).ok()
            }
            // The first batch that exceeds the limit is the rejected one.
            FailureDetail::BatchSize { limit_bytes, .. } => {
                let mut sent = self.unacked.iter().take(self.sent_count);
                sent.position(|sealed| sealed.batch.len() as u64 > *limit_bytes)
            }
            _ => None,
        }
    }

    /// Handles a permanent rejection.
    ///
    /// If the request had several batches, they are resent one at a time to find the rejected batch.
    ///
    /// If the rejected batch was certainly never appended, the later batches get new sequence numbers to close the
    /// gap. If an earlier attempt may have appended it, all batches with an unknown outcome fail, and the remaining
    /// batches need a new producer id and epoch.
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
            let ambiguous = Error::from(Cause::RefusedAfterUnknownOutcome { refusal: error });
            let wants = RefreshNeeds {
                layout: false,
                identity: true,
            };
            return (self.give_up(|_| false, |_| ambiguous.clone()), wants);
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

    /// Fails the batches that were enqueued at or before the time `oldest`. When a batch expires, all batches whose
    /// outcome is unknown fail with it.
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

    /// Fails every batch, because the partition no longer exists or the producer is closed.
    pub(in crate::producer) fn end(&mut self, error: &Error) -> Vec<SettledBatch> {
        let unknown = Error::from(Cause::RefusedAfterUnknownOutcome {
            refusal: error.clone(),
        });
        let why = |is_unsure| if is_unsure { &unknown } else { error }.clone();
        self.give_up(|_| true, why)
    }

    /// Fails batches from the front of the queue, as long as the front batch has an unknown outcome or satisfies
    /// `is_over`. `why` builds each batch's error, and its argument says whether the batch's outcome is unknown.
    ///
    /// Failing batches leaves a gap in the sequence numbers, so the remaining batches continue under a new producer
    /// id and epoch.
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
