//! Tables: the key index of each replica (`indexing/`), and the gets, scans and watches that it serves (`latest/`).
//!
//! Only the replicas of topics with `key.index.enable=true` have an index.

mod budgets;
mod decoding;
mod indexes;
pub(crate) mod indexing;
mod latest;
mod metrics;
mod read_index;
mod replica;
mod searches;
mod tail;
mod waiters;

use std::sync::Arc;

use floe_metadata::State;
use floe_model::RaftGroupId;

use self::indexes::KeyIndexes;
use crate::core::{Core, Feature};
use crate::features::transactions::Transactions;
use crate::partition::{PartitionEvent, Schedule};
use crate::report::budget::BudgetUsage;
use crate::report::gauges::Scrape;

/// Maintains the key indexes and serves requests from them.
pub(crate) struct Tables {
    core: Arc<Core>,
    transactions: Arc<Transactions>,
    indexes: KeyIndexes,
    /// The replicas whose indexer may have to start or stop. All of them are due at once.
    schedule: Schedule,
}

impl Tables {
    pub(crate) fn new(core: &Arc<Core>, transactions: &Arc<Transactions>) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            transactions: Arc::clone(transactions),
            schedule: Schedule::default(),
            indexes: KeyIndexes::new(
                core.config.key_summary_bytes_max,
                core.config.key_map_bytes_max / 2,
            ),
        })
    }
}

impl Feature for Tables {
    fn start(self: Arc<Self>) {
        self.core.spawn(indexing::run(Arc::clone(&self)));
    }

    fn on_partition(&self, group: RaftGroupId, event: PartitionEvent) {
        match event {
            PartitionEvent::Opened | PartitionEvent::Closed | PartitionEvent::TopicChanged => {
                self.schedule.now(group);
            }
            PartitionEvent::LeadershipChanged => {
                if let Some(replica) = self.indexes.get(group) {
                    replica.leadership_changed.notify_waiters();
                }
            }
            // The indexer reads the log.
            PartitionEvent::FirstEntry
            | PartitionEvent::Command
            | PartitionEvent::CommandSkipped
            | PartitionEvent::SnapshotTaken
            | PartitionEvent::Restored => {}
        }
    }

    fn metrics(&self, scrape: &mut Scrape<'_>) {
        metrics::add(self, scrape.registry);
    }

    fn budgets(&self, _state: &State) -> Vec<BudgetUsage> {
        budgets::budgets(self).into()
    }
}
