//! Creates, describes, alters and deletes topics.

mod alteration;
mod budgets;
pub(crate) mod coverage;
pub(crate) mod creation;
pub(crate) mod defaults;
pub(crate) mod deletion;
mod description;
pub(crate) mod plan;
mod replication_factor;
pub(crate) mod reserved_names;
mod settings;

use std::sync::Arc;

use floe_metadata::State;
use tokio::sync::Semaphore;

use crate::core::{Core, Feature};
use crate::features::cluster::Cluster;
use crate::report::budget::BudgetUsage;

/// Serves the requests about topics, whose state is in the metadata.
pub(crate) struct TopicCatalog {
    core: Arc<Core>,
    cluster: Arc<Cluster>,
    /// Limits the deletions that are being proposed.
    deletions: Semaphore,
}

impl TopicCatalog {
    pub(crate) fn new(core: &Arc<Core>, cluster: &Arc<Cluster>) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            cluster: Arc::clone(cluster),
            deletions: Semaphore::new(deletion::CONCURRENT_PROPOSALS),
        })
    }
}

impl Feature for TopicCatalog {
    fn on_joined(self: Arc<Self>) {
        self.core
            .spawn_until_stop(deletion::reopen_abandoned(Arc::clone(&self)));
    }

    fn budgets(&self, state: &State) -> Vec<BudgetUsage> {
        budgets::all(&self.core, state)
    }
}
