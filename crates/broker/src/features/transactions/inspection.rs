//! Lists and describes transactional ids, for clients, operators and metrics.
//!
//! Invariant: the answers to requests are linearizable. Flink finds its open transactions by listing them, and would
//! leave a transaction open that a stale list omits.

use std::sync::Arc;

use floe_model::ordering::OrderBy as _;
use floe_model::{Participant, TransactionOutcome, TransactionalId};
use floe_raft::RoleState;
use floe_rpc::{ListTransactions, TransactionInfo, TransactionPhase, TransactionsPage};
use floe_transaction::{Phase, Record};

use super::Transactions;
use crate::core::Core;
use crate::error::{Error, RetryCause};
use crate::features::transactions::handle::TransactionCoordinator;

/// How many transactional ids one page has.
const PAGE_IDS_MAX: usize = 2000;
/// A page accepts no further id once it lists this many partitions.
const PAGE_PARTITIONS_MAX: usize = 100_000;

/// A summary of the transactional ids that a node coordinates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionStats {
    /// The number of transactional ids, including idle ones.
    pub ids: usize,
    /// The ids whose transaction is open or is being completed.
    pub unfinished: Vec<TransactionInfo>,
}

impl Transactions {
    /// Describes a transactional id, or returns `None` if the id is unknown.
    ///
    /// # Errors
    /// This node is not the coordinator.
    pub(crate) async fn describe_transaction(
        &self,
        id: &TransactionalId,
    ) -> Result<Option<TransactionInfo>, Error> {
        self.core.check_serving()?;
        let coordinator = self.coordinator_for(id)?;
        coordinator.replica.read_index().await?;

        let state = coordinator.state.transactions.lock();
        Ok(state.get(id).map(|record| info(&self.core, id, record)))
    }

    /// The transactional ids that this node coordinates and for which `keep` returns true, in ascending order.
    ///
    /// # Errors
    /// `CoordinatorLoading` if the lists of all nodes together could be incomplete, because an offsets partition has no
    /// leader or its leader is changing.
    pub(crate) async fn listed_transactions(
        &self,
        keep: impl Fn(&TransactionInfo) -> bool + Send,
    ) -> Result<Vec<TransactionInfo>, Error> {
        let coordinators = self.confirmed_coordinators().await?;
        self.check_all_have_leaders(&coordinators)?;

        let mut listed = Vec::new();
        for coordinator in coordinators {
            let state = coordinator.state.transactions.lock();
            for (id, record) in state.records(None) {
                let transaction = info(&self.core, id, record);
                if keep(&transaction) {
                    listed.push(transaction);
                }
            }
        }

        listed.order_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
        Ok(listed)
    }

    /// Checks that each offsets partition is served by one of this node's `coordinators`, or has a leader elsewhere.
    fn check_all_have_leaders(
        &self,
        coordinators: &[Arc<TransactionCoordinator>],
    ) -> Result<(), Error> {
        let metadata = self.core.metadata.state();
        for partition in metadata.offsets_partitions() {
            let set = &partition.replica_set;
            let is_served_here = coordinators
                .iter()
                .any(|coordinator| coordinator.replica.raft.id() == set.raft_group);

            let leader = self.core.live_leader(set);
            if !is_served_here && leader.is_none_or(|leader| leader == self.core.config.node_id) {
                return Err(Error::Retry(RetryCause::CoordinatorUnavailable));
            }
        }
        Ok(())
    }

    /// One page of the transactional ids that this node coordinates, for Floe's own protocol.
    ///
    /// # Errors
    /// The leadership of one of this node's coordinators is changing.
    pub(crate) async fn list_transactions(
        &self,
        request: ListTransactions,
    ) -> Result<TransactionsPage, Error> {
        let after = request.after.map(TransactionalId::new).transpose();
        let after = after.map_err(|error| Error::invalid_request(error.to_string()))?;

        let mut transactions = Vec::new();
        for coordinator in self.confirmed_coordinators().await? {
            let state = coordinator.state.transactions.lock();
            // One id more than a page shows whether another page follows.
            let records = state
                .records(after.as_ref())
                .filter(|(_, record)| request.includes_idle || record.is_unfinished())
                .take(PAGE_IDS_MAX + 1);
            transactions.extend(records.map(|(id, record)| info(&self.core, id, record)));
        }

        Ok(first_page(transactions))
    }

    /// A summary of the transactional ids that this node coordinates. It is read from memory without waiting.
    pub(crate) fn transaction_stats(&self) -> TransactionStats {
        let mut stats = TransactionStats::default();
        for coordinator in self.coordinators.active() {
            let state = coordinator.state.transactions.lock();
            stats.ids += state.len();
            for (id, record) in state.unfinished() {
                stats.unfinished.push(info(&self.core, id, record));
            }
        }
        stats
    }

    /// Counts what the running offsets replicas on this node hold, including followers: the unfinished transactions,
    /// and the transactions that have staged offsets. Tests and the simulator use it to detect hanging transactions.
    pub(crate) fn transaction_backlog(&self) -> (usize, usize) {
        let mut unfinished = 0;
        let mut staging = 0;
        for coordinator in self.coordinators.all() {
            if coordinator.replica.raft.role().state != RoleState::Stopped {
                let state = &coordinator.state;
                unfinished += state.transactions.lock().unfinished().count();
                staging += state.groups.lock().staging_transactions().count();
            }
        }
        (unfinished, staging)
    }

    /// The active coordinators of this node, once their state includes everything that was committed before the call.
    async fn confirmed_coordinators(&self) -> Result<Vec<Arc<TransactionCoordinator>>, Error> {
        self.core.check_serving()?;

        let mut confirmed = Vec::new();
        for coordinator in self.coordinators.all() {
            if coordinator.replica.is_taking_over() {
                return Err(Error::CoordinatorLoading);
            }
            if coordinator.replica.serving_epoch().is_ok() {
                let read = coordinator.replica.read_index().await;
                read.map_err(|_| Error::Retry(RetryCause::CoordinatorUnavailable))?;
                confirmed.push(coordinator);
            }
        }
        Ok(confirmed)
    }
}

/// Sorts the transactions by id, and keeps as many as fit into one page.
fn first_page(mut transactions: Vec<TransactionInfo>) -> TransactionsPage {
    transactions.order_by(|a, b| a.transactional_id.cmp(&b.transactional_id));

    let mut count = 0;
    let mut partitions = 0;
    while count < transactions.len().min(PAGE_IDS_MAX) && partitions < PAGE_PARTITIONS_MAX {
        partitions += transactions[count].partitions.len();
        count += 1;
    }

    let has_more = count < transactions.len();
    transactions.truncate(count);
    TransactionsPage {
        transactions,
        has_more,
    }
}

/// Describes the record of a transactional id for a client.
fn info(core: &Core, id: &TransactionalId, record: &Record) -> TransactionInfo {
    let mut partitions = Vec::new();
    let mut has_offsets = false;
    for participant in record.participants() {
        match participant {
            Participant::Partition(key) => partitions.push(*key),
            Participant::Offsets(_) => has_offsets = true,
        }
    }

    let age_ms = |began_at_ms: i64| {
        u64::try_from(core.clock.wall_ms().saturating_sub(began_at_ms)).unwrap_or(0)
    };

    TransactionInfo {
        transactional_id: id.as_str().to_owned(),
        phase: match record.phase() {
            Phase::Empty => TransactionPhase::Empty,
            Phase::Ongoing => TransactionPhase::Ongoing,
            Phase::Prepare(TransactionOutcome::Commit) => TransactionPhase::PrepareCommit,
            Phase::Prepare(TransactionOutcome::Abort) => TransactionPhase::PrepareAbort,
            Phase::Complete(TransactionOutcome::Commit) => TransactionPhase::CompleteCommit,
            Phase::Complete(TransactionOutcome::Abort) => TransactionPhase::CompleteAbort,
        },
        producer_id: record.producer().producer_id,
        producer_epoch: record.producer().producer_epoch,
        coordinator: core.config.node_id,
        timeout_ms: record.timeout_ms(),
        open_for_ms: record.began_at_ms().map(age_ms),
        began_at_ms: record.began_at_ms(),
        partitions,
        has_offsets,
    }
}
