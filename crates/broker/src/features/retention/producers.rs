//! Keeps the partitions' producer state within the node's budget.
//!
//! Partitions have no timers, so this one task visits them: it notes their progress, drops the refused batches that
//! nobody has retried, and evicts idle producers while a node is short of memory. It also tells the peers at once when
//! the pressure on a budget changes, because their leaders add to this node's replicas.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_model::{Level, RaftGroupId};
use futures::StreamExt as _;

use crate::core::{Core, Slices};
use crate::partition::LogHistory;
use crate::partition::budget::{Pressure, pressures};

/// How often per idle time the progress of the partitions is noted. Eviction is late by at most one such step.
const NOTES_PER_IDLE_TIME: u32 = 15;
/// The longest interval between two searches for idle producers, and between two checks of the peers' liveness.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The shortest interval between two reports to the peers.
const REPORT_PAUSE: Duration = Duration::from_millis(50);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const EVICTIONS_IN_FLIGHT_MAX: usize = 64;

/// Runs until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    tokio::join!(report_pressure(&core), evict(&core));
}

async fn report_pressure(core: &Core) {
    let budgets = &core.state_budgets;
    let mut reported = pressures(&budgets.usage());
    let mut next_warning = Duration::ZERO;
    loop {
        let is_enforced = core.metadata.state().level() >= Level::BUDGETS_AND_REPAIR;
        budgets.set_enforced(is_enforced);
        budgets.retain_peers(|peer| core.is_alive(peer));
        let pressure = pressures(&budgets.usage());
        let now = core.env.clock.now();
        if is_enforced && pressure.0.max(pressure.1) >= Pressure::Full && now >= next_warning {
            next_warning = now + WARNING_INTERVAL;
            warn_of_waits(pressure);
        }
        if std::mem::replace(&mut reported, pressure) != pressure {
            core.health.own_report_changed.notify_one();
            tokio::time::sleep(REPORT_PAUSE).await;
        }
        // The checks above are due in either case.
        drop(tokio::time::timeout(CHECK_INTERVAL, budgets.pressure_changed.notified()).await);
    }
}

/// Logs why clients wait, because their retriable error does not say it.
fn warn_of_waits((producers, aborts): (Pressure, Pressure)) {
    if producers >= Pressure::Full {
        tracing::warn!("new producers may wait: limits.producer_state_memory is nearly used up");
    }
    if aborts >= Pressure::Full {
        tracing::warn!(
            "new transactions may wait: limits.aborted_transactions_memory is nearly used up"
        );
    }
}

async fn evict(core: &Core) {
    let idle = core.config.producer_idle_min;
    let note_interval = idle / NOTES_PER_IDLE_TIME;
    let mut histories: BTreeMap<RaftGroupId, LogHistory> = BTreeMap::new();
    let mut noted_at = core.env.clock.now();
    loop {
        tokio::time::sleep(CHECK_INTERVAL.min(note_interval)).await;
        let now = core.env.clock.now();
        if now >= noted_at + note_interval {
            noted_at = now;
            let mut former = std::mem::take(&mut histories);
            let noting = core.partitions.for_each(|partition| {
                partition.release_idle_memory();
                let mut history = former.remove(&partition.group()).unwrap_or_default();
                if partition.note_progress(&mut history, idle) {
                    histories.insert(partition.group(), history);
                }
            });
            noting.await;
        }
        if !core.state_budgets.is_pressed() {
            continue;
        }
        let (none, mut evictions) = (LogHistory::default(), Vec::new());
        let mut slices = Slices::default();
        for partition in core.partitions.all() {
            slices.visit(1).await;
            let history = histories.get(&partition.group()).unwrap_or(&none);
            if let Some(command) = partition.eviction(history, idle) {
                evictions.push(async move {
                    if let Err(failure) = partition.control(command).await {
                        tracing::debug!(group = %partition.group(), %failure, "failed to evict idle producers");
                    }
                });
            }
        }
        let evictions = futures::stream::iter(evictions);
        evictions
            .for_each_concurrent(EVICTIONS_IN_FLIGHT_MAX, std::convert::identity)
            .await;
    }
}
