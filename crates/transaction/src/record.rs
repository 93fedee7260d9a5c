//! The state of one transactional id, and its transitions.
//!
//! The record keeps how the last transaction ended and the identity before the current one, so that any later
//! coordinator can answer a retried request.
//!
//! Invariants:
//! - A transition makes all its checks before it changes anything.
//! - The identity of a producer is checked before the phase, because clients recover from being fenced but not from
//!   an invalid state.
//! - A record has participants only while its transaction is unfinished.

use std::collections::BTreeSet;

use floe_model::{
    LeaderEpoch, Participant, ProducerEpoch, ProducerId, ProducerIdentity, TransactionError,
    TransactionMarker, TransactionNumber, TransactionOutcome,
};
use serde::{Deserialize, Serialize};

use crate::{Action, Effect, Outcome};

/// The epoch that no producer is given. A record with this epoch needs a new producer id.
const EXHAUSTED: ProducerEpoch = ProducerEpoch(i16::MAX);

/// The state of a transactional id. The names are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The producer has not begun a transaction.
    Empty,
    /// A transaction is open.
    Ongoing,
    /// The outcome is decided, and the markers are being written.
    Prepare(TransactionOutcome),
    /// Every participant has ended the last transaction.
    Complete(TransactionOutcome),
}

/// Who decided the outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Decider {
    /// The producer that ran it.
    Producer,
    /// The coordinator, after the timeout or at an operator's request. The producer may continue with a new epoch.
    Coordinator,
    /// A newer instance of the producer, or a disaster recovery. The producer is fenced for good.
    Successor,
}

/// How the last transaction ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Decision {
    /// The identity under which the transaction ran.
    producer: ProducerIdentity,
    outcome: TransactionOutcome,
    by: Decider,
    marker_epoch: ProducerEpoch,
}

/// The replicated state of one transactional id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    producer: ProducerIdentity,
    /// The identity whose holder may ask for the current one, because it may have missed the response that carried
    /// the current one. It is cleared once the current identity is in use.
    previous: Option<ProducerIdentity>,
    phase: Phase,
    number: TransactionNumber,
    participants: BTreeSet<Participant>,
    timeout_ms: u32,
    began_at_ms: i64,
    last: Option<Decision>,
    /// The reading of the log's clock at the last accepted command.
    pub(crate) used_at_ms: u64,
}

impl Record {
    pub(crate) fn new(
        producer_id: ProducerId,
        previous: Option<ProducerIdentity>,
        timeout_ms: u32,
    ) -> Self {
        Self {
            producer: first_identity(producer_id),
            previous,
            phase: Phase::Empty,
            number: TransactionNumber(0),
            participants: BTreeSet::new(),
            timeout_ms,
            began_at_ms: 0,
            last: None,
            used_at_ms: 0,
        }
    }

    /// The current producer id and epoch.
    #[must_use]
    pub fn producer(&self) -> ProducerIdentity {
        self.producer
    }

    /// The state.
    #[must_use]
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// The number of the transaction that began last.
    #[must_use]
    pub fn number(&self) -> TransactionNumber {
        self.number
    }

    /// The participants of the unfinished transaction.
    #[must_use]
    pub fn participants(&self) -> &BTreeSet<Participant> {
        &self.participants
    }

    /// The timeout of the producer's transactions.
    #[must_use]
    pub fn timeout_ms(&self) -> u32 {
        self.timeout_ms
    }

    /// Whether a transaction is open, or its markers are being written.
    #[must_use]
    pub fn is_unfinished(&self) -> bool {
        matches!(self.phase, Phase::Ongoing | Phase::Prepare(_))
    }

    /// The timestamp of the log entry that began the unfinished transaction, if there is one.
    #[must_use]
    pub fn began_at_ms(&self) -> Option<i64> {
        self.is_unfinished().then_some(self.began_at_ms)
    }

    /// The marker that every participant must receive, if the record is in a `Prepare` phase.
    #[must_use]
    pub fn marker(&self, coordinator_epoch: LeaderEpoch) -> Option<TransactionMarker> {
        if !self.is_prepared() {
            return None;
        }

        let last = self.last?;
        Some(TransactionMarker {
            producer_id: last.producer.producer_id,
            producer_epoch: last.marker_epoch,
            number: self.number,
            outcome: last.outcome,
            coordinator_epoch,
        })
    }

    /// The producer id and the number of the last transaction, if the record is in `PrepareCommit` or `CompleteCommit`.
    #[must_use]
    pub fn committed(&self) -> Option<(ProducerId, TransactionNumber)> {
        use TransactionOutcome::Commit;
        if !matches!(self.phase, Phase::Prepare(Commit) | Phase::Complete(Commit)) {
            return None;
        }

        let last = self.last?;
        Some((last.producer.producer_id, self.number))
    }

    /// The epoch of the last transaction's records, if its end has incremented the epoch. The end of each of such a
    /// producer's transactions does, so no other transaction has that epoch.
    #[must_use]
    pub fn exclusive_epoch(&self) -> Option<ProducerEpoch> {
        let last = self.last?;
        let records_epoch = last.producer.producer_epoch;
        if records_epoch == last.marker_epoch {
            return None;
        }
        Some(records_epoch)
    }

    /// Returns the number of the open transaction of `producer`, if `participant` is part of it.
    ///
    /// # Errors
    /// The producer is not the current one, or has not added the participant.
    pub fn verify(
        &self,
        producer: ProducerIdentity,
        participant: &Participant,
    ) -> Result<TransactionNumber, TransactionError> {
        self.check_current(producer)?;

        if self.phase != Phase::Ongoing || !self.participants.contains(participant) {
            return Err(TransactionError::NotInTransaction);
        }
        Ok(self.number)
    }

    /// Whether `action` is valid, but cannot be applied until the last transaction is complete.
    #[must_use]
    pub fn delays(&self, action: &Action) -> bool {
        if !self.is_prepared() {
            return false;
        }

        match action {
            Action::Init { current, .. } => current.is_none_or(|sender| self.may_continue(sender)),
            Action::Add { producer, .. } => self.is_current(*producer),
            Action::End {
                producer,
                outcome,
                bumps_epoch,
                ..
            } => self.is_empty_abort(*producer, *outcome, *bumps_epoch),
            Action::Abort { .. } | Action::Complete { .. } | Action::Extend { .. } => false,
        }
    }

    pub(crate) fn apply(&mut self, at_ms: i64, action: Action) -> Outcome {
        if self.delays(&action) {
            return Err(TransactionError::Concurrent);
        }

        match action {
            Action::Init {
                current,
                timeout_ms,
                spare,
            } => self.init(current, timeout_ms, spare),
            Action::Add {
                producer,
                participants,
            } => self.add(at_ms, producer, participants),
            Action::End {
                producer,
                outcome,
                bumps_epoch,
                spare,
            } => self.end(producer, outcome, bumps_epoch, spare),
            Action::Abort { number } => Ok(self.abort(number)),
            Action::Complete { number } => Ok(self.complete(number)),
            Action::Extend {
                producer,
                number,
                participant,
            } => {
                if self.phase == Phase::Ongoing && self.number == number {
                    self.add(at_ms, producer, vec![participant])
                } else {
                    self.verify(producer, &participant).map(Effect::Added)
                }
            }
        }
    }

    /// Aborts the open transaction and fences every identity, so that the next producer gets a new producer id.
    pub(crate) fn retire(&mut self) {
        if self.phase == Phase::Ongoing {
            self.decide(TransactionOutcome::Abort, Decider::Successor, true);
        }
        if let Some(last) = &mut self.last {
            last.by = Decider::Successor;
        }

        self.producer.producer_epoch = EXHAUSTED;
        self.previous = None;
    }

    /// Applies [`Action::Init`]. If a transaction is open, it only aborts that, and the caller repeats the action.
    fn init(
        &mut self,
        current: Option<ProducerIdentity>,
        timeout_ms: u32,
        spare: Option<ProducerId>,
    ) -> Outcome {
        if current.is_some_and(|sender| !self.may_continue(sender)) {
            return Err(TransactionError::Fenced);
        }

        if self.phase == Phase::Ongoing {
            let by = match current {
                Some(_) => Decider::Producer,
                None => Decider::Successor,
            };
            self.decide(TransactionOutcome::Abort, by, true);
            self.previous = current;
            return Ok(Effect::Aborting);
        }

        // A producer that has missed the response gets the same identity again.
        let is_repeated = current.is_some() && current == self.previous;
        let Some(next) = self.next_identity(!is_repeated, spare) else {
            return Ok(Effect::NeedsProducerId);
        };

        self.producer = next;
        self.previous = current;
        self.phase = Phase::Empty;
        self.timeout_ms = timeout_ms;
        Ok(Effect::Initialized(next))
    }

    /// Applies [`Action::Add`], which begins a transaction if none is open.
    fn add(
        &mut self,
        at_ms: i64,
        producer: ProducerIdentity,
        participants: Vec<Participant>,
    ) -> Outcome {
        self.check_current(producer)?;

        if self.phase != Phase::Ongoing {
            self.number.0 += 1;
            self.phase = Phase::Ongoing;
            self.began_at_ms = at_ms;
            self.previous = None;
        }

        self.participants.extend(participants);
        Ok(Effect::Added(self.number))
    }

    /// Applies [`Action::End`], which decides the outcome of the sender's transaction.
    fn end(
        &mut self,
        sender: ProducerIdentity,
        outcome: TransactionOutcome,
        bumps_epoch: bool,
        spare: Option<ProducerId>,
    ) -> Outcome {
        let is_open = self.phase == Phase::Ongoing && self.is_current(sender);
        if !is_open && !self.is_empty_abort(sender, outcome, bumps_epoch) {
            return self.end_again(sender, outcome, bumps_epoch, spare);
        }

        let Some(next) = self.next_identity(bumps_epoch, spare) else {
            return Ok(Effect::NeedsProducerId);
        };

        self.decide(outcome, Decider::Producer, bumps_epoch);
        if !is_open {
            // An empty abort has no participants that would need a marker.
            self.phase = Phase::Complete(outcome);
        }
        self.producer = next;
        Ok(Effect::Ended(Some(next)))
    }

    /// Answers an `End` from a producer that has no open transaction. It is valid only as a repetition.
    fn end_again(
        &mut self,
        sender: ProducerIdentity,
        outcome: TransactionOutcome,
        bumps_epoch: bool,
        spare: Option<ProducerId>,
    ) -> Outcome {
        let Some(last) = self.last.filter(|last| last.producer == sender) else {
            self.check_current(sender)?;
            return Err(TransactionError::InvalidState);
        };

        let is_same_outcome = last.outcome == outcome;
        let may_continue = self.may_continue(sender);
        match last.by {
            Decider::Producer if is_same_outcome => {}
            Decider::Producer if may_continue => return Err(TransactionError::InvalidState),
            // In version 2 of the protocol, a producer continues after a timeout by aborting too.
            Decider::Coordinator if is_same_outcome && bumps_epoch && may_continue => {}
            Decider::Producer | Decider::Coordinator | Decider::Successor => {
                return Err(TransactionError::Fenced);
            }
        }
        if !may_continue {
            return Ok(Effect::Ended(None));
        }

        let Some(next) = self.next_identity(false, spare) else {
            return Ok(Effect::NeedsProducerId);
        };
        self.producer = next;
        Ok(Effect::Ended(Some(next)))
    }

    fn abort(&mut self, number: TransactionNumber) -> Effect {
        if self.phase != Phase::Ongoing || self.number != number {
            return Effect::Unchanged;
        }

        self.decide(TransactionOutcome::Abort, Decider::Coordinator, true);
        Effect::Changed
    }

    fn complete(&mut self, number: TransactionNumber) -> Effect {
        match self.phase {
            Phase::Prepare(outcome) if self.number == number => {
                self.phase = Phase::Complete(outcome);
                self.participants = BTreeSet::new();
                Effect::Changed
            }
            _ => Effect::Unchanged,
        }
    }

    /// Fixes the outcome of the current producer's transaction.
    fn decide(&mut self, outcome: TransactionOutcome, by: Decider, bumps_epoch: bool) {
        let producer = self.producer;
        if bumps_epoch {
            self.producer = bumped(producer);
            self.previous = Some(producer);
        }

        self.phase = Phase::Prepare(outcome);
        self.last = Some(Decision {
            producer,
            outcome,
            by,
            marker_epoch: self.producer.producer_epoch,
        });
    }

    /// The identity to give to a producer. `None` if that takes a new producer id and there is no spare.
    fn next_identity(
        &self,
        bumps_epoch: bool,
        spare: Option<ProducerId>,
    ) -> Option<ProducerIdentity> {
        let next = if bumps_epoch {
            bumped(self.producer)
        } else {
            self.producer
        };

        if next.producer_epoch == EXHAUSTED {
            return spare.map(first_identity);
        }
        Some(next)
    }

    fn is_prepared(&self) -> bool {
        matches!(self.phase, Phase::Prepare(_))
    }

    fn is_current(&self, sender: ProducerIdentity) -> bool {
        sender == self.producer && sender.producer_epoch != EXHAUSTED
    }

    /// Whether the sender has the current identity, or may have missed the response that carried it.
    fn may_continue(&self, sender: ProducerIdentity) -> bool {
        self.is_current(sender) || self.previous == Some(sender)
    }

    /// Whether an `End` is valid even without an open transaction. In version 2 of the protocol, a producer cannot
    /// know whether a failed write has begun a transaction, so it may always abort.
    fn is_empty_abort(
        &self,
        sender: ProducerIdentity,
        outcome: TransactionOutcome,
        bumps_epoch: bool,
    ) -> bool {
        bumps_epoch && outcome == TransactionOutcome::Abort && self.is_current(sender)
    }

    /// Refuses any sender but the current producer: as fenced if the record knows its producer id, or else as unknown.
    fn check_current(&self, sender: ProducerIdentity) -> Result<(), TransactionError> {
        if self.is_current(sender) {
            return Ok(());
        }

        let last = self.last.map(|last| last.producer);
        let mut known = [Some(self.producer), self.previous, last]
            .into_iter()
            .flatten();
        if known.any(|producer| producer.producer_id == sender.producer_id) {
            Err(TransactionError::Fenced)
        } else {
            Err(TransactionError::UnknownProducer)
        }
    }
}

fn first_identity(producer_id: ProducerId) -> ProducerIdentity {
    ProducerIdentity {
        producer_id,
        producer_epoch: ProducerEpoch(0),
    }
}

fn bumped(producer: ProducerIdentity) -> ProducerIdentity {
    ProducerIdentity {
        producer_epoch: ProducerEpoch(producer.producer_epoch.0.saturating_add(1)),
        ..producer
    }
}
