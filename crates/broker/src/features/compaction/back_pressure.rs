//! Slows down the producers of a partition while they write faster than the cleaner of one of its replicas can work.
//!
//! Without this, each pass would have more to clean than the one before, and the disk usage would follow the speed of
//! the producers instead of the size of the live records. The leader watches every partition for which a pass is due,
//! and limits each one by its own growth.
//!
//! Invariants:
//! - The limited partitions can always write [`FLOOR_BYTES_PER_S`] together, and each at least
//!   [`PARTITION_FLOOR_BYTES_PER_S`], so a slow or hanging cleaner cannot stop producers.
//! - Batches are only delayed, never refused, and keep their order.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_model::{LogId, RaftGroupId};
use floe_rpc::{CleanerState, ClusterReply, ClusterRequest};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Compaction;
use crate::core::Core;
use crate::partition::Partition;
use crate::report::budget::{Budget, BudgetUsage};

/// The rate that the partitions of this leader share while a cleaner is behind them.
const FLOOR_BYTES_PER_S: f64 = 8.0 * 1024.0 * 1024.0;
const PARTITION_FLOOR_BYTES_PER_S: f64 = 256.0 * 1024.0;
/// The interval at which the replicas are asked.
const POLL: Duration = Duration::from_millis(25);
/// The interval grows by [`POLL`] for this many watched partitions, up to [`POLL_TIMEOUT`].
const PARTITIONS_PER_POLL: usize = 16;
/// A replica that does not respond within this time counts as idle.
const POLL_TIMEOUT: Duration = Duration::from_millis(200);

const BACKLOG: Budget = Budget {
    kind: "compaction_backlog_percent",
    what: "the growth of a partition that waits for compaction",
    is_cluster_wide: false,
    at_limit: "the partition's producers are slowed down",
    advice: "if this lasts, raise limits.compaction_memory, use faster disks, or add nodes",
};

/// The usage of the waiting partition that is closest to being limited.
pub(crate) fn budget(compaction: &Compaction) -> BudgetUsage {
    BACKLOG.usage(compaction.cleaner.waiting_percent_max(), 100)
}

/// The partitions that this node leads, and that a replica is cleaning or has yet to clean.
#[derive(Default)]
pub(super) struct BackPressure {
    watched: Mutex<BTreeMap<RaftGroupId, Arc<Watched>>>,
    added: Notify,
}

/// A partition, and its log when the pass became due. The limit on its producers is removed when this is dropped.
struct Watched {
    partition: Arc<Partition>,
    at: Duration,
    applied_bytes: u64,
    applied: Option<LogId>,
}

impl BackPressure {
    /// Watches a partition for which a pass is due, if this node leads it.
    pub(super) fn watch(&self, core: &Core, partition: &Arc<Partition>) {
        if partition.check_elected().is_err() {
            return;
        }
        let (mut watched, log) = (self.watched.lock(), partition.log());
        watched.entry(partition.group()).or_insert_with(|| {
            Arc::new(Watched {
                partition: Arc::clone(partition),
                at: core.env.clock.now(),
                applied_bytes: log.applied_bytes(),
                applied: log.progress().applied,
            })
        });
        self.added.notify_one();
    }

    /// Runs until the future is dropped.
    pub(super) async fn run(&self, compaction: &Compaction) {
        let core = &compaction.core;
        let mut polled_at = core.env.clock.now();
        loop {
            let watched: Vec<_> = self.watched.lock().values().cloned().collect();
            if watched.is_empty() {
                self.added.notified().await;
                polled_at = core.env.clock.now();
                continue;
            }
            let polls = u32::try_from(watched.len().div_ceil(PARTITIONS_PER_POLL));
            tokio::time::sleep(POLL_TIMEOUT.min(POLL * polls.unwrap_or(u32::MAX))).await;
            let states = join_all(
                watched
                    .iter()
                    .map(|one| one.state(compaction, watched.len())),
            )
            .await;
            let passed = core.env.clock.now().saturating_sub(polled_at);
            polled_at += passed;
            let behind = states
                .iter()
                .filter(|state| **state == CleanerState::Behind);
            let behind = behind.count();
            compaction.metrics.compaction_throttled.set(behind as i64);
            let allowed_bytes = floor_bytes(passed, behind) as i32;
            for (Watched { partition, .. }, state) in watched.iter().map(Arc::as_ref).zip(states) {
                match state {
                    // A pass may have become due while the replicas were asked.
                    CleanerState::Idle if !is_due_locally(compaction, partition) => {
                        self.watched.lock().remove(&partition.group());
                    }
                    CleanerState::Idle | CleanerState::KeepingUp => partition.allow_produce(None),
                    CleanerState::Behind => partition.allow_produce(Some(allowed_bytes)),
                }
            }
        }
    }
}

fn is_due_locally(compaction: &Compaction, partition: &Partition) -> bool {
    partition.check_elected().is_ok()
        && compaction.cleaner.state_of(partition.group()) != CleanerState::Idle
}

impl Watched {
    /// The state of the replica that is furthest behind. `partitions` is the number of watched partitions.
    async fn state(&self, compaction: &Compaction, partitions: usize) -> CleanerState {
        let core = &compaction.core;
        let partition = &*self.partition;
        if partition.check_elected().is_err() {
            return CleanerState::Idle;
        }
        let grown_bytes = partition
            .log()
            .applied_bytes()
            .saturating_sub(self.applied_bytes);
        let passed = core.env.clock.now().saturating_sub(self.at);
        // Slow producers are not worth any requests to the followers.
        match (grown_bytes as f64) < floor_bytes(passed, partitions) / 2.0 {
            true => compaction
                .cleaner
                .state_of(partition.group())
                .min(CleanerState::KeepingUp),
            false => most_urgent_state(core, partition, self.applied).await,
        }
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        self.partition.allow_produce(None);
    }
}

/// What each of `partitions` limited partitions may write in `time`.
fn floor_bytes(time: Duration, partitions: usize) -> f64 {
    let bytes_per_s = FLOOR_BYTES_PER_S / partitions.max(1) as f64;
    bytes_per_s.max(PARTITION_FLOOR_BYTES_PER_S) * time.as_secs_f64()
}

/// Asks the replicas that have the entry `reached`. The log of any other replica grows because it is catching up.
async fn most_urgent_state(
    core: &Core,
    partition: &Partition,
    reached: Option<LogId>,
) -> CleanerState {
    let (group, me) = (partition.group(), core.config.node_id);
    let members = partition.raft().members().into_iter();
    let current =
        members.filter(|member| member.replica.node_id == me || member.matching >= reached);
    let nodes = current.map(|member| member.replica.node_id);
    let asked = nodes.filter(|node| core.is_alive(*node)).map(|node| {
        let request = ClusterRequest::CleanerState { group };
        core.raft.cluster_call(node, request, POLL_TIMEOUT)
    });
    let replies = join_all(asked).await.into_iter();
    let states = replies.filter_map(|reply| match reply {
        Ok(ClusterReply::CleanerState(state)) => Some(state),
        Ok(_) | Err(_) => None,
    });
    states.max().unwrap_or(CleanerState::Idle)
}
