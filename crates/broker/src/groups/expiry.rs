//! Lets go of what groups leave behind: old offsets that nobody uses, then the groups themselves.
//!
//! The coordinator decides by the time that retention goes by; the offsets log judges once more when it applies, so
//! that nothing goes that was used meanwhile.

use std::sync::Arc;

use floe_group::offsets;
use floe_model::GroupName;

use crate::core::{Coordinator, Core, Moment};
use crate::groups;

/// Periodically expires the offsets and groups that this node coordinates. Runs until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    let mut timer = core.expiry_timer();
    loop {
        let moment = timer.tick().await;
        for coordinator in core.coordinators.all() {
            expire_offsets(&core, &coordinator, moment).await;
            delete_unused(&core, &coordinator).await;
        }
    }
}

/// Drops old offsets of groups without members, as their coordinator.
async fn expire_offsets(core: &Core, coordinator: &Coordinator, moment: Moment) {
    let Ok(epoch) = coordinator.replica.serving_epoch() else {
        return;
    };
    let kept_ms = i64::try_from(core.config.offsets_retention.as_millis()).unwrap_or(i64::MAX);
    let before_ms = moment.older_than_ms(kept_ms);
    let aged: Vec<GroupName> = coordinator.state.lock().aged(before_ms).cloned().collect();
    for group in aged {
        let command = offsets::Command::Expire { group, before_ms };
        // A group that has members again refuses, and keeps them.
        if let Err(failure) = coordinator.command(epoch, &command).await {
            tracing::debug!(index = coordinator.replica.index, %failure, "old offsets are kept for now");
        }
        if coordinator.replica.serving_epoch() != Ok(epoch) {
            return;
        }
    }
}

/// Deletes groups that have neither members nor offsets, as their coordinator. Programs that make up
/// a group name at every start would fill the metadata with them.
async fn delete_unused(core: &Core, coordinator: &Coordinator) {
    let Ok(epoch) = coordinator.replica.serving_epoch() else {
        return;
    };
    let unused: Vec<GroupName> = coordinator.state.lock().unused().cloned().collect();
    for group in unused {
        let command = |group, generation| offsets::Command::DeleteUnused { group, generation };
        // One that has members or offsets again refuses, and stays.
        if let Err(failure) = groups::delete(core, coordinator, epoch, group, command).await {
            tracing::debug!(index = coordinator.replica.index, %failure, "an unused group is kept for now");
        }
        if coordinator.replica.serving_epoch() != Ok(epoch) {
            return;
        }
    }
}
