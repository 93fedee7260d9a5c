//! Prepares the groups that this node coordinates for a topic that is being restored: stores their committed offsets,
//! and expels the members that have positions of their own.
//!
//! Invariants:
//! - This happens after the records are stored, so that a failed download leaves no offset behind and disturbs no group.
//! - A stored offset is never replaced, so the kept offsets come before those of the backup, also in a repetition.
//! - When the topic is created, no Kafka consumer that subscribes to its name is a member of a group.

use std::sync::Arc;

use floe_group::offsets::OffsetCommit;
use floe_metadata::{RestoreStep, RunningRestore, offsets_partition_of};
use floe_model::GroupName;
use futures::future::join_all;

use super::plan::Plan;
use super::{TopicRestores, final_error};
use crate::error::Error;
use crate::features::groups::offsets::COMMAND_OFFSETS_MAX;

/// Runs until it is dropped.
pub(super) async fn run(restores: Arc<TopicRestores>) {
    loop {
        for restore in restores.next_check().await {
            if restore.is_loaded() {
                Box::pin(prepare_all(&restores, &restore)).await;
            }
        }
    }
}

/// The coordinators work at the same time, because each may wait for the members that it has expelled.
async fn prepare_all(restores: &TopicRestores, restore: &RunningRestore) {
    let mut indexes = restore.pending_offsets.clone();
    indexes.retain(|&index| restores.groups.coordinator_at(index).is_ok());
    if indexes.is_empty() {
        return;
    }

    let plan = match read_plan(restores, restore).await {
        Ok(plan) => plan,
        Err(error) => return restores.report(restore, Err(error)).await,
    };

    let plan = &plan;
    let prepared = indexes.into_iter().map(|index| async move {
        let outcome = Box::pin(prepare(restores, restore, plan, index)).await;
        restores.report(restore, outcome).await;
    });
    join_all(prepared).await;
}

async fn read_plan(restores: &TopicRestores, restore: &RunningRestore) -> Result<Plan, Error> {
    let plan = Plan::read(restores.store()?, &restore.plan).await;
    plan.map_err(final_error)
}

async fn prepare(
    restores: &TopicRestores,
    restore: &RunningRestore,
    plan: &Plan,
    index: u32,
) -> Result<RestoreStep, Error> {
    let groups = &restores.groups;

    if let Some(origin) = &plan.origin
        && origin.progress.uses_kept_offsets
    {
        for (group, kept) in groups.kept_offsets(index, origin.topic_id).await? {
            let offsets: Vec<_> = kept
                .iter()
                .filter_map(|(key, committed)| plan.commit_of(origin.topic_id, key, committed))
                .collect();
            if !restores.core.metadata.state().is_share_group(&group) {
                store(restores, &group, &offsets).await?;
            }
        }
    }

    for (group, offsets) in &plan.offsets {
        if offsets_partition_of(group) == index {
            store(restores, group, offsets).await?;
        }
    }

    groups.expel_readers(index, &restore.topic.name).await?;
    Ok(RestoreStep::OffsetsStored(index))
}

async fn store(
    restores: &TopicRestores,
    group: &GroupName,
    offsets: &[OffsetCommit],
) -> Result<(), Error> {
    let groups = &restores.groups;

    for part in offsets.chunks(COMMAND_OFFSETS_MAX) {
        groups.restore_offsets(group.clone(), part.to_vec()).await?;
    }
    Ok(())
}
