//! Compacts the partitions of topics with `cleanup.policy=compact`.
//!
//! The leader decides how far a partition may be compacted, and replicates that decision as a `CleanBefore` entry. Each
//! replica then cleans its own log, and purges its Raft log behind the compacted segments. One task per node does all
//! of this: a scheduler checks the partitions that are due, each cleaner works on one partition at a time, and
//! [`back_pressure`] slows down producers that outrun them.
//!
//! Invariants:
//! - A replica removes only what a committed `CleanBefore` entry allows, whatever its own copy of the topic's settings
//!   says.
//! - A tombstone stays for `delete.retention.ms` after this replica has removed the older records of its key.
//! - The last record of a partition stays, because some consumers read until they have received it.
//! - Partitions that were never compacted and lack the `compact` policy are never checked.

mod activity;
mod back_pressure;
mod bounds;
mod checks;
mod cleaner;
mod findings;
mod full_disk;
mod metrics;
mod plan;
mod purge;
mod queue;
mod repairs;

use std::collections::BTreeSet;
use std::sync::Arc;

use floe_metadata::State;
use floe_model::RaftGroupId;
use parking_lot::Mutex;

use self::activity::CleanerActivity;
use self::metrics::Counters;
use crate::core::{Core, Feature};
use crate::features::retention::Retention;
use crate::partition::{CompactionMarks, PartitionEvent, Schedule};
use crate::report::budget::BudgetUsage;
use crate::report::findings::{Findings, Subject};
use crate::report::gauges::Scrape;

/// Schedules and throttles the log cleaner.
pub(crate) struct Compaction {
    core: Arc<Core>,
    retention: Arc<Retention>,
    /// The partitions that are or once were compacted. It is locked before the schedule.
    compacted: Mutex<BTreeSet<RaftGroupId>>,
    /// The next check of these partitions, by the cluster's clock.
    schedule: Schedule,
    pub(crate) cleaner: CleanerActivity,
    shortage: full_disk::Shortage,
    repairs: repairs::RepairHolds,
    metrics: Counters,
}

impl Compaction {
    pub(crate) fn new(core: &Arc<Core>, retention: &Arc<Retention>) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            retention: Arc::clone(retention),
            compacted: Mutex::default(),
            schedule: Schedule::default(),
            cleaner: CleanerActivity::default(),
            shortage: full_disk::Shortage::default(),
            repairs: repairs::RepairHolds::default(),
            metrics: Counters::default(),
        })
    }

    fn compacted_groups(&self) -> Vec<RaftGroupId> {
        self.compacted.lock().iter().copied().collect()
    }

    fn is_compacted(&self, group: RaftGroupId) -> bool {
        if self.compacted.lock().contains(&group) {
            return true;
        }
        self.core
            .partitions
            .by_group(group)
            .is_some_and(|partition| {
                let state = self.core.metadata.state();
                let topic = state.topic(&partition.key.topic_id);
                topic.is_some_and(|topic| topic.config.requires_keys())
                    || partition.compaction_marks() != CompactionMarks::default()
            })
    }

    /// Registers a partition as compacted, and schedules an immediate check of it.
    fn request_check(&self, group: RaftGroupId) {
        let mut compacted = self.compacted.lock();
        compacted.insert(group);
        self.schedule.now(group);
    }

    /// Schedules the partition's next check. `i64::MAX` leaves that to an event, and `None` unregisters the partition
    /// unless an event has requested another check in the meantime.
    fn finish_check(&self, group: RaftGroupId, next_ms: Option<i64>) {
        let mut compacted = self.compacted.lock();
        match next_ms {
            None if !self.schedule.contains(group) => {
                compacted.remove(&group);
                self.repairs.forget(group);
            }
            None | Some(i64::MAX) => {}
            Some(at_ms) => self.schedule.at(group, at_ms),
        }
    }
}

impl Feature for Compaction {
    fn start(self: Arc<Self>) {
        self.core.spawn_until_stop(checks::run(Arc::clone(&self)));
        self.core
            .spawn_until_stop(full_disk::run(Arc::clone(&self)));
    }

    fn on_partition(&self, group: RaftGroupId, _event: PartitionEvent) {
        // Any event can change what is due. The check of a closed replica only unregisters it.
        if self.is_compacted(group) {
            self.request_check(group);
        }
    }

    fn metrics(&self, scrape: &mut Scrape<'_>) {
        metrics::add(self, scrape.registry);
    }

    fn budgets(&self, _state: &State) -> Vec<BudgetUsage> {
        vec![back_pressure::budget(self)]
    }

    fn findings(&self, state: &State, found: &mut Findings) {
        found.add(Subject::TopicSettings, findings::check(state));
        found.add(
            Subject::Disk,
            self.shortage.finding(state, self.core.config.node_id),
        );
    }
}
