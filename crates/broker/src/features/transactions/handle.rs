//! The handles through which requests reach the transaction coordinators on this node and on other nodes.
//!
//! Each replica of an offsets partition has one transaction coordinator, whose task (see `transactions/coordinator.rs`)
//! receives requests through a bounded mailbox. One more task per node sends the calls to other nodes (see
//! `transactions/peers.rs`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::transaction_partition_of;
use floe_model::{LeaderEpoch, NodeId, TransactionalId};
use floe_raft::ProposeError;
use floe_rpc::{TransactionCall, TransactionReply};
use floe_transaction::{Action, Command, Effect, Outcome};
use parking_lot::{Mutex, RwLock};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};

use crate::error::Error;
use crate::features::groups::request::Reply;
use crate::metadata::{Budget, Grower, METADATA_TIMEOUT, Reservation};
use crate::offsets_partition::{OffsetsPartitionState, OffsetsReplica, transaction_entry};

/// How many requests can wait for one coordinator. Further requests fail with `Busy`.
const MAILBOX: usize = 4096;
/// How many calls to other nodes can wait for the task that sends them. Further callers wait.
const OUTBOX: usize = 1024;

/// A request to the task of a transaction coordinator.
pub(crate) struct TransactionRequest {
    pub(crate) id: TransactionalId,
    pub(crate) action: Action,
    /// Until when, on the monotonic clock, the request waits for the previous transaction to complete.
    pub(crate) waits_until: Duration,
    pub(crate) reply: Reply<Effect>,
}

/// A call that waits to be sent to another node. Dropping `reply` reports that the node is unavailable.
pub(crate) struct OutgoingCall {
    pub(crate) to: NodeId,
    /// Whether `to` must pass the call on to the leader.
    pub(crate) is_relayed: bool,
    pub(crate) call: TransactionCall,
    pub(crate) reply: oneshot::Sender<TransactionReply>,
}

/// The coordinator of the transactional ids that hash to one offsets partition.
pub(crate) struct TransactionCoordinator {
    pub(crate) replica: Arc<OffsetsReplica>,
    pub(crate) state: OffsetsPartitionState,
    budget: Budget,
    mailbox: mpsc::Sender<TransactionRequest>,
}

/// What the transactional requests of a node share.
pub(crate) struct TransactionsState {
    coordinators: RwLock<BTreeMap<u32, Arc<TransactionCoordinator>>>,
    pub(crate) outbox: mpsc::Sender<OutgoingCall>,
    /// The receiving end of `outbox`, until the task that sends the calls takes it.
    pub(crate) outgoing: Mutex<Option<mpsc::Receiver<OutgoingCall>>>,
}

impl Default for TransactionsState {
    fn default() -> Self {
        let (outbox, outgoing) = mpsc::channel(OUTBOX);
        Self {
            coordinators: RwLock::default(),
            outbox,
            outgoing: Mutex::new(Some(outgoing)),
        }
    }
}

impl TransactionsState {
    /// Registers the coordinator of a replica, and returns it with the receiving end of its mailbox.
    pub(crate) fn insert(
        &self,
        replica: Arc<OffsetsReplica>,
        state: OffsetsPartitionState,
        budget: Budget,
    ) -> (
        Arc<TransactionCoordinator>,
        mpsc::Receiver<TransactionRequest>,
    ) {
        let (mailbox, requests) = mpsc::channel(MAILBOX);
        let index = replica.index;
        let coordinator = Arc::new(TransactionCoordinator {
            replica,
            state,
            budget,
            mailbox,
        });
        let mut coordinators = self.coordinators.write();
        coordinators.insert(index, Arc::clone(&coordinator));
        (coordinator, requests)
    }

    /// The coordinators of all local replicas, including followers.
    pub(crate) fn all(&self) -> Vec<Arc<TransactionCoordinator>> {
        self.coordinators.read().values().cloned().collect()
    }

    /// The coordinators of the offsets partitions that this node leads.
    pub(crate) fn active(&self) -> Vec<Arc<TransactionCoordinator>> {
        let mut all = self.all();
        all.retain(|coordinator| coordinator.replica.serving_epoch().is_ok());
        all
    }

    pub(crate) fn clear(&self) {
        self.coordinators.write().clear();
    }

    /// The coordinator of an offsets partition and its epoch, if this node leads the partition.
    pub(crate) fn at(
        &self,
        index: u32,
    ) -> Result<(Arc<TransactionCoordinator>, LeaderEpoch), Error> {
        let coordinator = self.coordinators.read().get(&index).cloned();
        let coordinator = coordinator.ok_or(Error::NotCoordinator(None))?;
        if coordinator.replica.is_taking_over() {
            return Err(Error::CoordinatorLoading);
        }
        let epoch = coordinator.replica.serving_epoch()?;
        Ok((coordinator, epoch))
    }

    /// The coordinator of `id`, if it is on this node.
    pub(crate) fn of(&self, id: &TransactionalId) -> Result<Arc<TransactionCoordinator>, Error> {
        Ok(self.at(transaction_partition_of(id))?.0)
    }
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
                TrySendError::Full(_) => Error::Busy,
                TrySendError::Closed(_) => Error::NotCoordinator(None),
            })?;
        match tokio::time::timeout(METADATA_TIMEOUT, response).await {
            Ok(Ok(result)) => result,
            // The leadership has ended. The action may still be applied, and the next coordinator answers the retry.
            Ok(Err(_)) => Err(Error::NotCoordinator(None)),
            Err(_) => Err(Error::Timeout),
        }
    }

    /// Reserves the memory for the transactional id or the participants that an action would add.
    fn admit(&self, id: &TransactionalId, action: &Action) -> Result<Reservation<'_>, Error> {
        let state = self.state.transactions.lock();
        let (used, growth) = (
            state.size_bytes() as u64,
            state.growth_bytes(id, action) as u64,
        );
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
