//! Makes each leader align its partition's replicas after a repair or a disaster recovery (ADR 62).
//!
//! Invariant: a partition stays scheduled for as long as its alignment is due here, also below the feature level.

use std::sync::Arc;
use std::time::Duration;

use floe_model::{Level, RaftGroupId};
use futures::{StreamExt as _, stream};

use super::Healing;
use crate::core::Core;

/// How many partitions are aligned at once. Each holds a copy of its state in memory.
const CONCURRENT_PARTITIONS: usize = 16;
/// The pause after a round with a failed attempt.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Visits the scheduled partitions until it is dropped.
pub(super) async fn run(healing: Arc<Healing>) {
    let core = &healing.core;
    let schedule = &healing.alignments;

    let has_level = core
        .metadata
        .wait_for(|view| view.state.level() >= Level::ALIGNED_STATES);
    drop(has_level.await);

    loop {
        // Every visit is due at once, so the time does not matter.
        schedule.wait(0, RETRY_PAUSE).await;

        let attempts = stream::iter(schedule.take_due(0)).map(|group| align(core, group));
        let outcomes = attempts.buffer_unordered(CONCURRENT_PARTITIONS);
        let outcomes: Vec<_> = outcomes.collect().await;

        let unaligned: Vec<_> = outcomes.into_iter().flatten().collect();
        if !unaligned.is_empty() {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        for group in unaligned {
            schedule.now(group);
        }
    }
}

/// Makes one attempt, if the alignment is due. Returns the group if it is still due afterwards.
async fn align(core: &Core, group: RaftGroupId) -> Option<RaftGroupId> {
    let partition = core.partitions.by_group(group)?;
    if !partition.is_alignment_due() {
        return None;
    }

    let outcome = partition.align_replicas().await;
    tracing::debug!(%group, ?outcome, "proposed the leader's state to the replicas");
    partition.is_alignment_due().then_some(group)
}
