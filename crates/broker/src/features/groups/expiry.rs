//! Expires the committed offsets of inactive groups, deletes the empty groups, and forgets deleted ones.
//!
//! Invariant: the state machine checks each deletion again when it applies the command, so a group that became
//! active in the meantime loses nothing.

use std::sync::Arc;

use floe_group::offsets;
use floe_model::{GroupName, Level};

use super::{Groups, deleted_topics, listing};
use crate::core::{Core, Moment};
use crate::features::groups::handle::Coordinator;

/// How many deleted groups an offsets partition may remember.
const DELETED_GROUPS_MAX: usize = 1000;

/// Periodically expires the offsets and groups that this node coordinates. Runs until it is dropped.
pub(crate) async fn run(groups: Arc<Groups>) {
    let core = &groups.core;
    let mut timer = core.expiry_timer();
    loop {
        let moment = timer.tick().await;
        for coordinator in groups.coordinators.all() {
            expire_offsets(core, &coordinator, moment).await;
            deleted_topics::forget_unneeded(&groups, &coordinator).await;
            delete_unused(core, &coordinator).await;
            forget_deleted(core, &coordinator).await;
        }
    }
}

/// Deletes the expired offsets of empty groups. An offset expires when its last commit is older than the retention time.
async fn expire_offsets(core: &Core, coordinator: &Coordinator, moment: Moment) {
    let Ok(epoch) = coordinator.replica.serving_epoch() else {
        return;
    };
    let kept_ms = i64::try_from(core.config.offsets_retention.as_millis()).unwrap_or(i64::MAX);
    let before_ms = moment.older_than_ms(kept_ms);
    let aged: Vec<GroupName> = coordinator.state.lock().aged(before_ms).cloned().collect();
    for group in aged {
        if is_redrive_position(core, &group).await {
            continue;
        }

        let command = offsets::Command::Expire { group, before_ms };
        // The state machine refuses the command if the group has members again.
        if let Err(failure) = coordinator.command(epoch, &command).await {
            tracing::debug!(index = coordinator.replica.index, %failure, "failed to expire committed offsets");
        }
        if coordinator.replica.serving_epoch() != Ok(epoch) {
            return;
        }
    }
}

/// Whether the group stores how far the dead letters of an existing queue have been redriven.
async fn is_redrive_position(core: &Core, group: &GroupName) -> bool {
    let queue = group.as_str().strip_suffix(GroupName::REDRIVE_SUFFIX);
    let Some(queue) = queue.and_then(|it| GroupName::new(it).ok()) else {
        return false;
    };
    if core.metadata.state().is_share_group(&queue) {
        return true;
    }

    // A node that is catching up may not know the queue yet.
    let confirmed = core.confirmed_metadata().await.ok();
    confirmed.is_none_or(|state| state.is_share_group(&queue))
}

/// Deletes groups that have neither members nor offsets. Otherwise applications that generate a group name at
/// every start would fill the metadata.
async fn delete_unused(core: &Core, coordinator: &Coordinator) {
    let Ok(epoch) = coordinator.replica.serving_epoch() else {
        return;
    };
    let unused: Vec<GroupName> = coordinator.state.lock().unused().cloned().collect();
    for group in unused {
        let command = |group, generation| offsets::Command::DeleteUnused { group, generation };
        // The deletion is refused if the group has members or offsets again.
        if let Err(failure) = listing::delete(core, coordinator, epoch, group, command).await {
            tracing::debug!(index = coordinator.replica.index, %failure, "failed to delete an unused consumer group");
        }
        if coordinator.replica.serving_epoch() != Ok(epoch) {
            return;
        }
    }
}

/// Forgets the generations of deleted groups once there are many. The metadata still keeps them from going back.
async fn forget_deleted(core: &Core, coordinator: &Coordinator) {
    let Ok(epoch) = coordinator.replica.serving_epoch() else {
        return;
    };
    let is_due = coordinator.state.lock().deleted_groups() > DELETED_GROUPS_MAX
        && core.metadata.state().level() >= Level::BUDGETS_AND_REPAIR;
    let command = offsets::Command::ForgetDeleted;
    if is_due && let Err(failure) = coordinator.command(epoch, &command).await {
        tracing::debug!(index = coordinator.replica.index, %failure, "failed to forget deleted consumer groups");
    }
}
