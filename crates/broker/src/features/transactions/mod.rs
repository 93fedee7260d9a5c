//! Transactions: the coordinator, and the calls between it and the participants of a transaction.
//!
//! The coordinator of a transactional id is the leader of the offsets partition that the id hashes to. The crate
//! `floe-transaction` has its replicated state. A participant is a partition or an offsets partition. It verifies
//! a transaction's first write with the coordinator, and receives a marker when the outcome is decided.
//!
//! Invariants:
//! - A transaction commits with the log entry that decides its outcome. From then on, every coordinator sends its
//!   markers until all participants have confirmed them.
//! - Nothing is proposed or sent to another node below feature level 8, because older releases cannot decode it.

mod budgets;
mod coordinator;
mod expiry;
mod findings;
mod handle;
mod held_back;
pub(crate) mod inspection;
mod lost_markers;
pub(crate) mod lost_records;
mod markers;
mod metrics;
mod partitions;
pub(crate) mod peers;
mod pending_commits;
pub(crate) mod producer_ids;
pub(crate) mod requests;
mod staged_offsets;
mod tracker;
mod verification;
mod waiting_requests;

use std::sync::Arc;

use floe_metadata::State;
use floe_model::{Level, TransactionError};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use self::handle::TransactionCoordinator;
use self::peers::{OUTBOX, OutgoingCall};
use self::producer_ids::ProducerIds;
use crate::core::{Core, Feature};
use crate::error::Error;
use crate::features::groups::Groups;
use crate::offsets_partition::{Coordinators, OffsetsPartitionState, OffsetsReplica};
use crate::report::budget::BudgetUsage;
use crate::report::findings::{Findings, Subject};
use crate::report::gauges::Scrape;

/// The transaction coordinators of this node, and its calls to those of other nodes.
pub(crate) struct Transactions {
    core: Arc<Core>,
    groups: Arc<Groups>,
    producer_ids: Arc<ProducerIds>,
    pub(crate) coordinators: Coordinators<TransactionCoordinator>,
    outbox: mpsc::Sender<OutgoingCall>,
    /// The receiving end of `outbox`, until the task that sends the calls takes it.
    outgoing: Mutex<Option<mpsc::Receiver<OutgoingCall>>>,
}

impl Transactions {
    pub(crate) fn new(
        core: &Arc<Core>,
        groups: &Arc<Groups>,
        producer_ids: &Arc<ProducerIds>,
    ) -> Arc<Self> {
        let (outbox, outgoing) = mpsc::channel(OUTBOX);
        Arc::new(Self {
            core: Arc::clone(core),
            groups: Arc::clone(groups),
            producer_ids: Arc::clone(producer_ids),
            coordinators: Coordinators::default(),
            outbox,
            outgoing: Mutex::new(Some(outgoing)),
        })
    }
}

impl Feature for Transactions {
    fn start(self: Arc<Self>) {
        let core = &self.core;
        core.spawn_until_stop(expiry::run(Arc::clone(&self)));
        core.spawn_until_stop(lost_markers::run(Arc::clone(&self)));
        core.spawn_until_stop(peers::run(Arc::clone(&self)));
    }

    fn on_offsets_replica(
        self: Arc<Self>,
        replica: &Arc<OffsetsReplica>,
        state: &OffsetsPartitionState,
    ) {
        coordinator::start(&self, Arc::clone(replica), state.clone());
    }

    fn metrics(&self, scrape: &mut Scrape<'_>) {
        metrics::add(self, scrape.registry);
    }

    fn budgets(&self, _state: &State) -> Vec<BudgetUsage> {
        budgets::all(self)
    }

    fn findings(&self, _state: &State, found: &mut Findings) {
        let held_back = held_back::of_local_leaders(&self.core);
        found.add(
            Subject::Other,
            findings::check(self.core.config.node_id, &held_back),
        );
    }

    fn close(&self) {
        self.coordinators.clear();
    }
}

impl Transactions {
    /// Whether the cluster's feature level allows transactions, according to the local metadata.
    pub(crate) fn supports_transactions(&self) -> bool {
        self.core.feature_level() >= Level::TRANSACTIONS
    }

    /// Checks that the node is serving and that the cluster supports transactions. Clients treat the refusal as fatal,
    /// so it is never based on stale metadata.
    ///
    /// # Errors
    /// The feature level is too low, the controller did not confirm the level, or the node is stopping.
    pub(crate) async fn require_transactions(&self) -> Result<(), Error> {
        self.core.check_serving()?;
        if self.supports_transactions() {
            return Ok(());
        }

        let level = self.core.confirmed_metadata().await?.level();
        if level < Level::TRANSACTIONS {
            return Err(TransactionError::Unsupported.into());
        }
        Ok(())
    }
}
