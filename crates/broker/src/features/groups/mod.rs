//! Consumer groups: their members and their committed offsets.
//!
//! Floe has four kinds of groups: classic, KIP-848, native and share groups. All use the coordinator in `coordinator.rs`,
//! and the first three the committed offsets in `offsets.rs`. A group's generation and members are stored in the metadata, and
//! its committed offsets in the offsets partition that its name hashes to.

mod beyond_end;
mod budgets;
mod coordinator;
mod deleted_topics;
mod expiry;
mod expulsion;
mod findings;
pub(crate) mod handle;
mod lag;
mod listing;
pub(crate) mod lost_offsets;
pub(crate) mod members;
mod metrics;
pub(crate) mod offsets;
pub(crate) mod offsets_view;
mod old_assignments;
pub(crate) mod rebalances;
pub(crate) mod recreated_topics;
pub(crate) mod redrive_marks;
pub(crate) mod request;
mod timeouts;

use std::sync::Arc;

use floe_metadata::State;
use floe_model::GroupName;
use parking_lot::Mutex;

use self::handle::Coordinator;
use self::metrics::Counters;
use self::old_assignments::OldAssignments;
use self::rebalances::Rebalances;
use crate::core::{Core, Feature};
use crate::offsets_partition::{Coordinators, OffsetsPartitionState, OffsetsReplica};
use crate::report::budget::BudgetUsage;
use crate::report::findings::{Findings, Subject};
use crate::report::gauges::Scrape;

/// The group coordinators of this node.
pub(crate) struct Groups {
    core: Arc<Core>,
    pub(crate) coordinators: Coordinators<Coordinator>,
    pub(crate) rebalances: Mutex<Rebalances>,
    /// Consumer groups coordinated here that have a committed offset beyond the end of a log.
    groups_beyond_end: Mutex<Vec<GroupName>>,
    old_assignments: Mutex<OldAssignments>,
    /// Held between reading and storing the position of a redrive.
    marking_redrive: tokio::sync::Mutex<()>,
    metrics: Counters,
}

impl Groups {
    pub(crate) fn new(core: &Arc<Core>) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            coordinators: Coordinators::default(),
            rebalances: Mutex::default(),
            groups_beyond_end: Mutex::default(),
            old_assignments: Mutex::default(),
            marking_redrive: tokio::sync::Mutex::default(),
            metrics: Counters::default(),
        })
    }
}

impl Feature for Groups {
    fn start(self: Arc<Self>) {
        let core = &self.core;
        core.spawn_until_stop(expiry::run(Arc::clone(&self)));
        core.spawn_until_stop(old_assignments::run(Arc::clone(&self)));
        core.spawn_until_stop(beyond_end::run(Arc::clone(&self)));
    }

    fn on_offsets_replica(
        self: Arc<Self>,
        replica: &Arc<OffsetsReplica>,
        state: &OffsetsPartitionState,
    ) {
        coordinator::start(&self, Arc::clone(replica), state);
    }

    fn metrics(&self, scrape: &mut Scrape<'_>) {
        self.metrics.register(scrape.registry);
        let omitted = metrics::add(self, &self.core.metadata.state(), scrape.registry);
        scrape.omitted.push(("groups", omitted));
    }

    fn budgets(&self, _state: &State) -> Vec<BudgetUsage> {
        budgets::all(self)
    }

    fn findings(&self, _state: &State, found: &mut Findings) {
        found.add(Subject::ClientData, findings::check_offsets(self));
    }

    fn close(&self) {
        self.coordinators.clear();
    }
}
