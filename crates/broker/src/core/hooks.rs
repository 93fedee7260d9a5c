//! The interface through which the node calls its features without knowing them.
//!
//! Invariants:
//! - Features are called in the order of their registration. A call never waits, and at most schedules work.
//! - The references are weak, because every feature holds the `Core` that holds them.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use floe_metadata::State;
use floe_model::RaftGroupId;
use floe_rpc::NodeFacts;
use futures::future::{BoxFuture, join_all};

use crate::offsets_partition::{OffsetsPartitionState, OffsetsReplica};
use crate::partition::{PartitionEvent, PartitionListener};
use crate::report::budget::BudgetUsage;
use crate::report::findings::Findings;
use crate::report::gauges::Scrape;

/// How long a leadership transfer waits for the features.
const HANDOVER_LIMIT: Duration = Duration::from_secs(1);

/// A part of the broker with its own state. It implements the calls that it needs.
pub(crate) trait Feature: Send + Sync {
    /// Spawns the feature's tasks. The node may not have joined a cluster yet.
    fn start(self: Arc<Self>) {}

    /// Spawns the tasks that need the cluster's metadata, once the node has joined.
    fn on_joined(self: Arc<Self>) {}

    /// Reacts to an event of a partition replica. This may run inside Raft's state machine.
    fn on_partition(&self, _group: RaftGroupId, _event: PartitionEvent) {}

    /// Starts to commit what the next leader of a Raft group should know. A planned transfer waits briefly for the future.
    fn before_transfer(self: Arc<Self>, _group: RaftGroupId) -> Option<BoxFuture<'static, ()>> {
        None
    }

    /// Reacts to a newly opened replica of an offsets partition.
    fn on_offsets_replica(
        self: Arc<Self>,
        _replica: &Arc<OffsetsReplica>,
        _state: &OffsetsPartitionState,
    ) {
    }

    /// Fills in the feature's part of what the node tells its peers.
    fn facts(&self, _facts: &mut NodeFacts) {}

    fn metrics(&self, _scrape: &mut Scrape<'_>) {}

    /// The usage of the budgets that the feature enforces. Every scrape calls this, so it must only read counters.
    fn budgets(&self, _state: &State) -> Vec<BudgetUsage> {
        Vec::new()
    }

    /// Adds the problems that `floe doctor` reports.
    fn findings(&self, _state: &State, _found: &mut Findings) {}

    /// Releases the feature's replicas, after the node has stopped its tasks and before it closes the Raft groups.
    fn close(&self) {}
}

/// The registered features.
#[derive(Default)]
pub(crate) struct Hooks {
    features: OnceLock<Vec<Weak<dyn Feature>>>,
}

impl Hooks {
    /// Registers all features, before any task starts. Later calls have no effect.
    pub(crate) fn register(&self, features: &[Arc<dyn Feature>]) {
        self.features
            .get_or_init(|| features.iter().map(Arc::downgrade).collect());
    }

    /// Lets the features prepare for the transfer of these groups' leadership.
    pub(crate) async fn before_transfer(&self, groups: &[RaftGroupId]) {
        let mut commits = Vec::new();
        for &group in groups {
            commits.extend(self.features().filter_map(|it| it.before_transfer(group)));
        }

        drop(tokio::time::timeout(HANDOVER_LIMIT, join_all(commits)).await);
    }

    pub(crate) fn features(&self) -> impl Iterator<Item = Arc<dyn Feature>> {
        self.features
            .get()
            .into_iter()
            .flatten()
            .filter_map(Weak::upgrade)
    }
}

impl PartitionListener for Hooks {
    fn publish(&self, group: RaftGroupId, event: PartitionEvent) {
        for feature in self.features() {
            feature.on_partition(group, event);
        }
    }
}
