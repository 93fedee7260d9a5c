//! The transactional ids of one coordinator: applying commands, expiry and snapshots.
//!
//! Invariants:
//! - An id with an unfinished transaction never expires.
//! - Apart from `Expire`, the cost of a command does not grow with the number of idle ids.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use floe_model::limits::STATE_COPIES;
use floe_model::versioned::{self, DecodeError};
use floe_model::{LogClock, TransactionError, TransactionalId};

use crate::{Action, Command, Effect, Outcome, Record};

/// The estimated memory of a transactional id without its name, including its copies in snapshots.
const ID_BYTES: usize = 384;
/// The estimated memory of one participant of an unfinished transaction.
const PARTICIPANT_BYTES: usize = 128;

/// The records are boxed because the nodes of a B-tree are often half empty.
type Records = BTreeMap<TransactionalId, Box<Record>>;

/// The replicated state of one transaction coordinator (like a partition of Kafka's `__transaction_state`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transactions {
    clock: LogClock,
    records: Records,
    /// The ids that have an unfinished transaction. It is derived from `records`.
    unfinished: BTreeSet<TransactionalId>,
    /// The estimated memory of `records`, without their participants.
    ids_bytes: usize,
    /// The number of participants in all records.
    participant_count: usize,
}

impl Transactions {
    /// Applies one command. `at_ms` is the append time of its log entry.
    ///
    /// # Errors
    /// Returns the reason if the command is refused. Every replica computes the same refusal.
    pub fn apply(&mut self, at_ms: i64, command: Command) -> Outcome {
        self.clock = self.clock.after(at_ms);
        match command {
            Command::Change(id, action) => self.change(at_ms, id, action),
            Command::Expire { idle_ms } => Ok(self.expire(idle_ms)),
        }
    }

    /// Forgets the ids that have been idle for `idle_ms`.
    fn expire(&mut self, idle_ms: u64) -> Effect {
        let count_before = self.records.len();
        self.records.retain(|id, record| {
            let is_expired = has_expired(record, self.clock, idle_ms);
            if is_expired {
                self.ids_bytes -= id_bytes(id);
            }
            !is_expired
        });

        if self.records.len() < count_before {
            Effect::Changed
        } else {
            Effect::Unchanged
        }
    }

    /// Applies an action to the record of `id`, and updates what is derived from the records.
    fn change(&mut self, at_ms: i64, id: TransactionalId, action: Action) -> Outcome {
        let Some(record) = self.records.get_mut(&id) else {
            return self.create(id, &action);
        };

        let other_participants = self.participant_count - record.participants().len();
        let effect = record.apply(at_ms, action)?;
        self.participant_count = other_participants + record.participants().len();
        record.used_at_ms = self.clock.elapsed_ms();

        if record.is_unfinished() {
            self.unfinished.insert(id);
        } else {
            self.unfinished.remove(&id);
        }
        Ok(effect)
    }

    /// Applies an action to an id without a record. As in Kafka, a producer whose id has expired can initialize again.
    fn create(&mut self, id: TransactionalId, action: &Action) -> Outcome {
        match *action {
            Action::Init {
                current,
                timeout_ms,
                spare: Some(producer_id),
            } => {
                let mut record = Record::new(producer_id, current, timeout_ms);
                record.used_at_ms = self.clock.elapsed_ms();
                let producer = record.producer();

                self.ids_bytes += id_bytes(&id);
                self.records.insert(id, Box::new(record));
                Ok(Effect::Initialized(producer))
            }
            Action::Init { spare: None, .. } => Ok(Effect::NeedsProducerId),
            Action::Add { .. } | Action::End { .. } | Action::Extend { .. } => {
                Err(TransactionError::UnknownProducer)
            }
            Action::Abort { .. } | Action::Complete { .. } => Ok(Effect::Unchanged),
        }
    }

    /// The state of one transactional id.
    #[must_use]
    pub fn get(&self, id: &TransactionalId) -> Option<&Record> {
        self.records.get(id).map(|record| &**record)
    }

    /// The number of transactional ids.
    #[must_use]
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// The estimated memory of the whole state.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.ids_bytes + self.participants_bytes()
    }

    /// The part of [`Transactions::size_bytes`] that is released when the unfinished transactions end.
    #[must_use]
    pub fn participants_bytes(&self) -> usize {
        self.participant_count * PARTICIPANT_BYTES
    }

    /// How much an action would add to [`Transactions::size_bytes`].
    #[must_use]
    pub fn growth_bytes(&self, id: &TransactionalId, action: &Action) -> usize {
        match (self.get(id), action) {
            (None, Action::Init { .. }) => id_bytes(id),
            (Some(record), Action::Add { participants, .. }) => {
                let added = participants
                    .iter()
                    .filter(|participant| !record.participants().contains(participant));
                added.count() * PARTICIPANT_BYTES
            }
            (Some(_), Action::Extend { .. }) => PARTICIPANT_BYTES,
            _ => 0,
        }
    }

    /// Whether there are no transactional ids.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// The transactional ids that sort after `after`, or all of them, in ascending order.
    pub fn records<'a>(
        &'a self,
        after: Option<&TransactionalId>,
    ) -> impl Iterator<Item = (&'a TransactionalId, &'a Record)> + use<'a> {
        let start = after.cloned().map_or(Bound::Unbounded, Bound::Excluded);
        let records = self.records.range((start, Bound::Unbounded));
        records.map(|(id, record)| (id, &**record))
    }

    /// The transactional ids that have an unfinished transaction, in ascending order.
    pub fn unfinished(&self) -> impl Iterator<Item = (&TransactionalId, &Record)> {
        let ids = self.unfinished.iter();
        ids.filter_map(|id| Some((id, self.get(id)?)))
    }

    /// Whether the leader should propose [`Command::Expire`], because an id has expired or because the log's clock
    /// would otherwise fall behind.
    #[must_use]
    pub fn is_expiry_due(&self, now_ms: i64, idle_ms: u64) -> bool {
        let is_stale = self.clock.is_stale(now_ms);
        let clock = self.clock.after(now_ms);

        let mut records = self.records.values();
        records.any(|record| is_stale || has_expired(record, clock, idle_ms))
    }

    /// Prepares the state for a disaster recovery, after which participants may know epochs and transaction numbers
    /// that this log has lost. Open transactions are aborted, decided ones keep their outcome, and every transactional
    /// id continues with a new producer id.
    pub fn retire_producers(&mut self) {
        for record in self.records.values_mut() {
            record.retire();
        }
    }

    /// The whole state as bytes.
    #[must_use]
    pub fn snapshot(&self) -> Vec<u8> {
        versioned::encode(&(self.clock, &self.records))
    }

    /// Restores the state from the output of [`Transactions::snapshot`].
    ///
    /// # Errors
    /// Fails if the bytes have an unknown version or are malformed.
    pub fn from_snapshot(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (clock, records) = versioned::decode_any_size::<(LogClock, Records)>(bytes)?;

        let unfinished = records
            .iter()
            .filter(|(_, record)| record.is_unfinished())
            .map(|(id, _)| id.clone())
            .collect();
        let participants = records.values().map(|record| record.participants().len());

        Ok(Self {
            clock,
            ids_bytes: records.keys().map(id_bytes).sum(),
            participant_count: participants.sum(),
            records,
            unfinished,
        })
    }
}

fn id_bytes(id: &TransactionalId) -> usize {
    ID_BYTES + STATE_COPIES * id.as_str().len()
}

fn has_expired(record: &Record, clock: LogClock, idle_ms: u64) -> bool {
    !record.is_unfinished() && clock.elapsed_ms().saturating_sub(record.used_at_ms) >= idle_ms
}
