//! The commands in a transaction coordinator's log, and their outcomes.
//!
//! One log entry holds a list of commands, so that concurrent transactions share the cost of replication.
//!
//! Invariants:
//! - These types define the log format, so variants may only be appended.
//! - Every command is safe to repeat after an unknown outcome.

use floe_model::limits::ENTRY_BYTES_MAX;
use floe_model::versioned::{self, DecodeError};
use floe_model::{
    Participant, ProducerId, ProducerIdentity, TransactionError, TransactionNumber,
    TransactionOutcome, TransactionalId,
};
use serde::{Deserialize, Serialize};

/// One change to the state of a coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Changes one transactional id.
    Change(TransactionalId, Action),
    /// Forgets the transactional ids that have no unfinished transaction and have not been used for a time.
    Expire {
        /// That time.
        idle_ms: u64,
    },
}

/// A change to one transactional id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Gives a producer a new epoch, and aborts the open transaction first (`InitProducerId`).
    Init {
        /// The identity of a running producer (KIP-360), or `None` for a new instance, which fences all earlier ones.
        current: Option<ProducerIdentity>,
        /// The timeout of the producer's transactions.
        timeout_ms: u32,
        /// An unused producer id: see [`Effect::NeedsProducerId`].
        spare: Option<ProducerId>,
    },
    /// Adds participants to the open transaction, and begins a transaction if none is open.
    Add {
        /// The sender.
        producer: ProducerIdentity,
        /// The participants.
        participants: Vec<Participant>,
    },
    /// Decides the outcome of the open transaction (`EndTxn`).
    End {
        /// The sender.
        producer: ProducerIdentity,
        /// The requested outcome.
        outcome: TransactionOutcome,
        /// Whether the producer continues with a new epoch, as in version 2 of the transaction protocol (KIP-890).
        bumps_epoch: bool,
        /// An unused producer id: see [`Effect::NeedsProducerId`].
        spare: Option<ProducerId>,
    },
    /// Aborts a transaction if it is still open, because it has timed out or at an operator's request.
    Abort {
        /// The transaction.
        number: TransactionNumber,
    },
    /// Records that every participant has ended a transaction.
    Complete {
        /// The transaction.
        number: TransactionNumber,
    },
    /// Adds a participant to a transaction that is still open. It requires feature level 11.
    Extend {
        /// The sender.
        producer: ProducerIdentity,
        /// The transaction.
        number: TransactionNumber,
        /// The participant.
        participant: Participant,
    },
}

/// The result of one command. A refused command leaves the transactional id unchanged.
pub type Outcome = Result<Effect, TransactionError>;

/// What an accepted command did.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    /// To `Abort`, `Complete` and `Expire`: the command changed the state.
    Changed,
    /// To `Abort`, `Complete` and `Expire`: there was nothing to do.
    Unchanged,
    /// To `Init`: the producer's identity.
    Initialized(ProducerIdentity),
    /// To `Init`: the open transaction is now aborted. Repeat the command once that transaction is complete.
    Aborting,
    /// To `Add` and `Extend`: the participants are part of the transaction with this number.
    Added(TransactionNumber),
    /// To `End`: the transaction has the requested outcome. The value is the identity with which the producer
    /// continues, or `None` if a newer producer has replaced the sender since.
    Ended(Option<ProducerIdentity>),
    /// To `Init` and `End`: nothing was changed, because the transactional id is new or has used up its epochs. Repeat
    /// the command with a spare producer id.
    NeedsProducerId,
}

impl Action {
    /// Returns the action with a spare producer id, if it is an action that can use one.
    #[must_use]
    pub fn with_spare(mut self, producer_id: ProducerId) -> Self {
        if let Self::Init { spare, .. } | Self::End { spare, .. } = &mut self {
            *spare = Some(producer_id);
        }
        self
    }
}

/// The bytes of the commands of one log entry.
#[must_use]
pub fn encode(commands: &[Command]) -> Vec<u8> {
    versioned::encode(&commands)
}

/// Decodes the commands that [`encode`] wrote.
///
/// # Errors
/// Fails if the bytes have an unknown version, are too large or are malformed.
pub fn decode(bytes: &[u8]) -> Result<Vec<Command>, DecodeError> {
    versioned::decode::<Vec<Command>, ENTRY_BYTES_MAX>(bytes)
}

/// The bytes of the outcomes of one log entry.
#[must_use]
pub fn encode_outcomes(outcomes: &[Outcome]) -> Vec<u8> {
    versioned::encode(&outcomes)
}

/// Decodes the outcomes that [`encode_outcomes`] wrote.
///
/// # Errors
/// Fails if the bytes have an unknown version, are too large or are malformed.
pub fn decode_outcomes(bytes: &[u8]) -> Result<Vec<Outcome>, DecodeError> {
    versioned::decode::<Vec<Outcome>, ENTRY_BYTES_MAX>(bytes)
}
