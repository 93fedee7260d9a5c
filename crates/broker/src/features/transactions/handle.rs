//! The handles through which requests reach the transaction coordinators on this node.
//!
//! Each replica of an offsets partition has one transaction coordinator, whose task (see `coordinator.rs`) receives
//! requests through a bounded mailbox.

use std::sync::Arc;
use std::time::Duration;

use floe_metadata::transaction_partition_of;
use floe_model::{LeaderEpoch, TransactionalId};
use floe_raft::ProposeError;
use floe_transaction::{Action, Command, Effect, Outcome};
use parking_lot::Mutex;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};

use super::Transactions;
use super::lost_records::KnownRepairs;
use crate::error::{Error, RetryCause};
use crate::metadata::{Budget, Grower, Reservation};
use crate::offsets_partition::{
    CoordinatorHandle, OffsetsPartitionState, OffsetsReplica, Reply, transaction_entry,
};

/// A request to the task of a transaction coordinator.
pub(crate) struct TransactionRequest {
    pub(crate) id: TransactionalId,
    pub(crate) action: Action,
    /// Until when, on the monotonic clock, the request waits for the previous transaction to complete.
    pub(crate) waits_until: Duration,
    pub(crate) reply: Reply<Effect>,
}

/// The coordinator of the transactional ids that hash to one offsets partition.
pub(crate) struct TransactionCoordinator {
    pub(crate) replica: Arc<OffsetsReplica>,
    pub(crate) state: OffsetsPartitionState,
    pub(super) budget: Budget,
    /// It is locked before `state`.
    pub(super) repairs: Mutex<KnownRepairs>,
    pub(super) mailbox: mpsc::Sender<TransactionRequest>,
}

impl TransactionRequest {
    pub(crate) fn answer(self, result: Result<Effect, Error>) {
        // The caller may have stopped waiting.
        drop(self.reply.send(result));
    }
}

impl TransactionCoordinator {
    /// Has the coordinator's task propose an action, and waits until the action is applied.
    pub(crate) async fn submit(
        &self,
        id: TransactionalId,
        action: Action,
        waits_until: Duration,
    ) -> Result<Effect, Error> {
        let _reserved = self.admit(&id, &action)?;

        let (reply, response) = oneshot::channel();
        let request = TransactionRequest {
            id,
            action,
            waits_until,
            reply,
        };
        self.mailbox
            .try_send(request)
            .map_err(|error| match error {
                TrySendError::Full(_) => Error::Retry(RetryCause::CoordinatorQueueFull),
                TrySendError::Closed(_) => Error::NotCoordinator(None),
            })?;

        match self.replica.in_time(response).await {
            Ok(Ok(result)) => result,
            // The leadership has ended. The action may still be applied, and the next coordinator answers the retry.
            Ok(Err(_)) => Err(Error::NotCoordinator(None)),
            Err(_) => Err(Error::Timeout),
        }
    }

    /// Reserves the memory for the transactional id or the participants that an action would add.
    fn admit(&self, id: &TransactionalId, action: &Action) -> Result<Reservation, Error> {
        let state = self.state.transactions.lock();
        let used = state.size_bytes() as u64;
        let growth = state.growth_bytes(id, action) as u64;
        let temporary = state.participants_bytes() as u64;

        match action {
            Action::Add { .. } | Action::Extend { .. } => {
                self.budget.reserve_temporary(used, temporary, growth)
            }
            _ => self.budget.reserve(used - temporary, growth, Grower::New),
        }
    }

    /// Proposes commands in one entry as the coordinator of `epoch`, and returns their outcomes in the same order.
    pub(crate) async fn propose(
        &self,
        epoch: LeaderEpoch,
        commands: &[Command],
    ) -> Result<Vec<Outcome>, Error> {
        let proposed = self.replica.propose(epoch, transaction_entry(commands));
        let outcomes = proposed.await.map_err(|error| match error {
            ProposeError::NotLeader { .. } => Error::NotCoordinator(None),
            other => Error::from(other),
        })?;

        floe_transaction::decode_outcomes(&outcomes).map_err(|error| {
            tracing::error!(%error, "unreadable outcome of a transaction command");
            Error::Timeout
        })
    }
}

impl CoordinatorHandle for TransactionCoordinator {
    fn replica(&self) -> &OffsetsReplica {
        &self.replica
    }
}

impl Transactions {
    /// The coordinator of `id`, if it is on this node.
    pub(crate) fn coordinator_for(
        &self,
        id: &TransactionalId,
    ) -> Result<Arc<TransactionCoordinator>, Error> {
        let (coordinator, _) = self.coordinator_at(transaction_partition_of(id))?;
        Ok(coordinator)
    }

    /// The coordinator of an offsets partition and its epoch, if this node leads the partition.
    pub(crate) fn coordinator_at(
        &self,
        index: u32,
    ) -> Result<(Arc<TransactionCoordinator>, LeaderEpoch), Error> {
        let coordinator = self.coordinators.get(index)?;
        if coordinator.replica.is_taking_over() {
            return Err(Error::CoordinatorLoading);
        }

        let epoch = coordinator.replica.serving_epoch()?;
        Ok((coordinator, epoch))
    }
}
