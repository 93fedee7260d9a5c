//! Serves the requests of transactional producers to their coordinator, and an operator's abort.
//!
//! Invariant: every refusal except that of the budget comes from the replicated state machine, so a deposed
//! coordinator cannot fence a producer.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_metadata::{offsets_partition_of, transaction_partition_of};
use floe_model::{
    GroupName, NodeAddress, Participant, ProducerIdentity, TopicIdPartition, TransactionError,
    TransactionOutcome, TransactionalId, timeouts,
};
use floe_transaction::{Action, Effect, Phase, Record};
use futures::stream::{self, StreamExt as _};

use super::{Transactions, lost_records};
use crate::config::listeners::ListenerId;
use crate::error::Error;

/// How long a request waits for the markers of the previous transaction. Waiting here is faster than the back-off with
/// which clients retry `CONCURRENT_TRANSACTIONS`.
pub(super) const MARKERS_WAIT: Duration = Duration::from_secs(1);
const _: () = assert!(MARKERS_WAIT.as_millis() < timeouts::CLIENT_ATTEMPT.as_millis());

/// How many aborts for closed topics are proposed at a time. They fit into a coordinator's mailbox.
const CONCURRENT_ABORTS: usize = 32;

/// The message for every invalid transactional id. The text of `InvalidName` states the stricter rule for topics.
pub const INVALID_TRANSACTIONAL_ID: &str =
    "a transactional id must have 1 to 1,024 bytes and no control characters";

/// The sender of a transactional request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionalProducer {
    /// Its transactional id.
    pub transactional_id: TransactionalId,
    /// Its producer id and epoch.
    pub identity: ProducerIdentity,
}

impl Transactions {
    /// The node that coordinates a transactional id, with the address at which it serves Floe's own protocol.
    ///
    /// # Errors
    /// No coordinator is known at the moment, or the cluster's feature level is too low.
    pub(crate) async fn find_transaction_coordinator(
        &self,
        listener: ListenerId,
        id: &TransactionalId,
    ) -> Result<NodeAddress, Error> {
        self.require_transactions().await?;
        self.core
            .offsets_leader(listener, transaction_partition_of(id))
    }

    /// Returns the producer id of a transactional id with a new epoch, after aborting the id's open transaction.
    /// `current` is the identity of a running producer. Without it, the caller is a new instance and fences all others.
    ///
    /// # Errors
    /// The timeout is out of range, `current` is fenced, the last transaction is still being completed, or this node is
    /// not the coordinator.
    pub(crate) async fn init_transactions(
        &self,
        id: TransactionalId,
        timeout_ms: i64,
        current: Option<ProducerIdentity>,
    ) -> Result<ProducerIdentity, Error> {
        let max_ms = self.core.config.transaction_timeout_max.as_millis();
        let max_ms = u32::try_from(max_ms).unwrap_or(u32::MAX);
        let timeout_ms = match u32::try_from(timeout_ms) {
            Ok(timeout_ms) if (1..=max_ms).contains(&timeout_ms) => timeout_ms,
            _ => return Err(TransactionError::InvalidTimeout { max_ms }.into()),
        };

        let action = Action::Init {
            current,
            timeout_ms,
            spare: None,
        };
        match self.change_transaction(id, action).await? {
            Effect::Initialized(identity) => Ok(identity),
            effect => Err(unexpected(effect)),
        }
    }

    /// Adds partitions to the producer's transaction, and begins one if none is open. The caller must have checked that
    /// the partitions exist.
    ///
    /// # Errors
    /// The producer is fenced or unknown, its last transaction is still being completed, or this node is not the
    /// coordinator.
    pub(crate) async fn add_partitions_to_transaction(
        &self,
        producer: TransactionalProducer,
        partitions: Vec<TopicIdPartition>,
    ) -> Result<(), Error> {
        let distinct: BTreeSet<_> = partitions.into_iter().map(Participant::Partition).collect();
        self.add_participants(producer, distinct.into_iter().collect())
            .await
    }

    /// Adds the offsets partition of a consumer group to the producer's transaction.
    ///
    /// # Errors
    /// See `add_partitions_to_transaction`.
    pub(crate) async fn add_group_to_transaction(
        &self,
        producer: TransactionalProducer,
        group: &GroupName,
    ) -> Result<(), Error> {
        let participant = Participant::Offsets(offsets_partition_of(group));
        self.add_participants(producer, vec![participant]).await
    }

    /// Commits or aborts the producer's transaction, and returns once the outcome is durable. The markers are written
    /// afterwards. With `bumps_epoch`, the producer continues with a new epoch (KIP-890).
    ///
    /// Returns the identity for the next transaction, or `None` if this is a retry and a newer instance has replaced
    /// the producer since.
    ///
    /// # Errors
    /// The producer is fenced or unknown, it has no open transaction, or this node is not the coordinator.
    pub(crate) async fn end_transaction(
        &self,
        producer: TransactionalProducer,
        outcome: TransactionOutcome,
        bumps_epoch: bool,
    ) -> Result<Option<ProducerIdentity>, Error> {
        let action = Action::End {
            producer: producer.identity,
            outcome,
            bumps_epoch,
            spare: None,
        };

        let id = producer.transactional_id;
        match self.change_transaction(id, action).await? {
            Effect::Ended(next) => Ok(next),
            effect => Err(unexpected(effect)),
        }
    }

    /// Aborts the open transaction of a transactional id as if it had timed out. Returns whether one was open.
    ///
    /// # Errors
    /// This node is not the coordinator.
    pub(crate) async fn abort_transaction(&self, id: TransactionalId) -> Result<bool, Error> {
        self.require_transactions().await?;
        let coordinator = self.coordinator_for(&id)?;
        coordinator.replica.read_index().await?;

        let transactions = &coordinator.state.transactions;
        let number = transactions.lock().get(&id).map(Record::number);
        let Some(number) = number else {
            return Ok(false);
        };

        let effect = self
            .change_transaction(id, Action::Abort { number })
            .await?;
        Ok(effect == Effect::Changed)
    }

    /// Aborts the open transactions that this node coordinates and that include one of the partitions.
    pub(crate) async fn abort_all_in(&self, keys: &[TopicIdPartition]) {
        let mut aborts = Vec::new();
        for (id, action) in self.aborts_for(keys) {
            aborts.push(Box::pin(async move {
                let outcome = self.change_transaction(id.clone(), action).await;
                tracing::info!(transactional_id = ?id.as_str(), ?outcome, "aborting a transaction, because its topic is being deleted");
            }));
        }

        let aborting = stream::iter(aborts).buffer_unordered(CONCURRENT_ABORTS);
        aborting.collect::<()>().await;
    }

    fn aborts_for(&self, keys: &[TopicIdPartition]) -> Vec<(TransactionalId, Action)> {
        let affected: BTreeSet<_> = keys.iter().copied().map(Participant::Partition).collect();
        let mut aborts = Vec::new();

        for coordinator in self.coordinators.all() {
            if coordinator.replica.serving_epoch().is_err() {
                continue;
            }

            let state = coordinator.state.transactions.lock();
            for (id, record) in state.unfinished() {
                if record.phase() == Phase::Ongoing && !record.participants().is_disjoint(&affected)
                {
                    let number = record.number();
                    aborts.push((id.clone(), Action::Abort { number }));
                }
            }
        }
        aborts
    }

    async fn add_participants(
        &self,
        producer: TransactionalProducer,
        participants: Vec<Participant>,
    ) -> Result<(), Error> {
        let action = Action::Add {
            producer: producer.identity,
            participants,
        };

        let id = producer.transactional_id;
        match self.change_transaction(id, action).await? {
            Effect::Added(_) => Ok(()),
            effect => Err(unexpected(effect)),
        }
    }

    /// Applies an action, and supplies a producer id if the action needs one.
    async fn change_transaction(
        &self,
        id: TransactionalId,
        action: Action,
    ) -> Result<Effect, Error> {
        self.require_transactions().await?;
        let coordinator = self.coordinator_for(&id)?;
        Box::pin(lost_records::prepare(self, &coordinator, &id, &action)).await?;

        let until = self.core.env.clock.now() + MARKERS_WAIT;

        // A new transactional id always needs a producer id. Any other action is first tried without one.
        let is_new = matches!(action, Action::Init { .. })
            && coordinator.state.transactions.lock().get(&id).is_none();
        if !is_new {
            let effect = coordinator
                .submit(id.clone(), action.clone(), until)
                .await?;
            if effect != Effect::NeedsProducerId {
                return Ok(effect);
            }
        }

        let spare = self.producer_ids.init_producer().await?.producer_id;
        coordinator
            .submit(id, action.with_spare(spare), until)
            .await
    }
}

pub(super) fn unexpected(effect: Effect) -> Error {
    tracing::error!(
        ?effect,
        "a transaction command had the wrong type of outcome"
    );
    Error::Internal
}
