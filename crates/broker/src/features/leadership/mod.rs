//! Leadership of Raft groups: reporting elections to the controller, and moving leadership to other nodes.

mod deferral;
mod elections;
mod failures;
mod handover;
mod metrics;
mod preferred;
pub(crate) mod reporting;
mod successor;
pub(crate) mod transfer;

use std::collections::BTreeSet;
use std::sync::Arc;

use floe_model::RaftGroupId;
use parking_lot::Mutex;

use self::failures::FailedTransfers;
use self::metrics::Counters;
use crate::core::{Core, Feature};
use crate::features::replicas::Replicas;
use crate::report::gauges::Scrape;

/// Reports and transfers the leadership of Raft groups.
pub(crate) struct Leadership {
    core: Arc<Core>,
    replicas: Arc<Replicas>,
    /// The Raft groups that this node leads because an operator explicitly chose this node as their leader.
    pub(crate) chosen_groups: Mutex<BTreeSet<RaftGroupId>>,
    failures: FailedTransfers,
    metrics: Counters,
}

impl Leadership {
    pub(crate) fn new(core: &Arc<Core>, replicas: &Arc<Replicas>) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            replicas: Arc::clone(replicas),
            chosen_groups: Mutex::default(),
            failures: FailedTransfers::default(),
            metrics: Counters::default(),
        })
    }
}

impl Feature for Leadership {
    fn on_joined(self: Arc<Self>) {
        let core = &self.core;
        core.spawn_until_stop(reporting::run(Arc::clone(&self)));
        core.spawn_until_stop(transfer::run(Arc::clone(&self)));
    }

    fn metrics(&self, scrape: &mut Scrape<'_>) {
        self.metrics.register(scrape.registry);
    }
}
