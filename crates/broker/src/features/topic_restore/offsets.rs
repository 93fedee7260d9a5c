//! Stores the committed offsets of a topic that is being restored, for the groups that this node coordinates.
//!
//! Invariant: offsets are stored after the records, so that a failed download leaves none behind.

use std::sync::Arc;

use floe_metadata::{RestoreStep, RunningRestore, offsets_partition_of};

use super::plan::Plan;
use super::{TopicRestores, final_error};
use crate::error::Error;

/// This many offsets fit into one entry, whatever their metadata.
const COMMAND_OFFSETS_MAX: usize = 512;

/// Runs until it is dropped.
pub(super) async fn run(restores: Arc<TopicRestores>) {
    loop {
        for restore in restores.next_check().await {
            if !restore.is_loaded() {
                continue;
            }

            for &index in &restore.pending_offsets {
                if restores.groups.coordinator_at(index).is_ok() {
                    let outcome = Box::pin(store(&restores, &restore, index)).await;
                    restores.report(&restore, outcome).await;
                }
            }
        }
    }
}

async fn store(
    restores: &TopicRestores,
    restore: &RunningRestore,
    index: u32,
) -> Result<RestoreStep, Error> {
    let plan = Plan::read(restores.store()?, &restore.plan)
        .await
        .map_err(final_error)?;

    for (group, offsets) in &plan.offsets {
        if offsets_partition_of(group) != index {
            continue;
        }
        for part in offsets.chunks(COMMAND_OFFSETS_MAX) {
            restores
                .groups
                .restore_offsets(group.clone(), part.to_vec())
                .await?;
        }
    }
    Ok(RestoreStep::OffsetsStored(index))
}
