//! Slows down the producers of a partition while they write faster than the cleaner of one of its replicas can work.
//!
//! Without this, each pass would have more to clean than the one before, and the disk usage would follow the speed of
//! the producers instead of the size of the live records. The leader watches the partition whose pass it began last.
//!
//! Invariants:
//! - Producers can always write [`FLOOR_BYTES_PER_S`], so a slow or hanging cleaner cannot stop them.
//! - Batches are only delayed, never refused, and keep their order.

use std::sync::Arc;
use std::time::Duration;

use floe_model::{LogId, RaftGroupId};
use floe_rpc::{CleanerState, ClusterReply, ClusterRequest};
use futures::future::join_all;
use tokio::sync::watch;

use crate::core::Core;
use crate::partition::Partition;

/// The rate to which the producers of a partition are limited while a cleaner is behind.
const FLOOR_BYTES_PER_S: f64 = 8.0 * 1024.0 * 1024.0;
/// The interval at which the replicas are asked.
const POLL: Duration = Duration::from_millis(25);
/// A replica that does not respond within this time counts as idle.
const POLL_TIMEOUT: Duration = Duration::from_millis(200);

/// Runs until the future is dropped. `begun` receives each partition that this node leads and begins to clean.
pub(super) async fn run(core: &Core, mut begun: watch::Receiver<Option<RaftGroupId>>) {
    while begun.changed().await.is_ok() {
        let group = *begun.borrow_and_update();
        if let Some(partition) = group.and_then(|group| core.partitions.by_group(group)) {
            regulate(core, Limited(partition), &begun).await;
        }
    }
}

/// Limits the producers as needed, until no replica cleans the partition or this node begins with another one.
async fn regulate(core: &Core, limited: Limited, begun: &watch::Receiver<Option<RaftGroupId>>) {
    let (partition, clock) = (&limited.0, &core.env.clock);
    let (started_at, started_bytes) = (clock.now(), partition.log().applied_bytes());
    let (mut polled_at, started_id) = (started_at, partition.log().progress().applied);
    while *begun.borrow() == Some(partition.group()) && partition.check_elected().is_ok() {
        tokio::time::sleep(POLL).await;
        let grown_bytes = partition
            .log()
            .applied_bytes()
            .saturating_sub(started_bytes);
        let is_slow =
            (grown_bytes as f64) < floor_bytes(clock.now().saturating_sub(started_at)) / 2.0;
        // Slow producers are not worth any requests to the followers.
        let state = match is_slow {
            true => core
                .cleaner
                .state_of(partition.group())
                .min(CleanerState::KeepingUp),
            false => most_urgent_state(core, partition, started_id).await,
        };
        let passed = clock.now().saturating_sub(polled_at);
        polled_at += passed;
        match state {
            CleanerState::Idle => return,
            CleanerState::KeepingUp => partition.allow_produce(None),
            CleanerState::Behind => partition.allow_produce(Some(floor_bytes(passed) as i32)),
        }
    }
}

fn floor_bytes(time: Duration) -> f64 {
    FLOOR_BYTES_PER_S * time.as_secs_f64()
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

/// Removes the limit on a partition's producers when it is dropped.
struct Limited(Arc<Partition>);

impl Drop for Limited {
    fn drop(&mut self) {
        self.0.allow_produce(None);
    }
}
