//! Lets the controller end a restore that waits for unreachable nodes, so that its name does not stay reserved.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{RestoreStep, RunningRestore};

use super::TopicRestores;
use crate::core::Core;

/// A restore outlasts the restart of a node that it depends on.
const STALL_MAX: Duration = Duration::from_secs(60);

/// Runs until it is dropped.
pub(super) async fn run(restores: Arc<TopicRestores>) {
    let core = &*restores.core;
    let mut stalled_since = BTreeMap::new();

    loop {
        let mut stalled = restores.next_check().await;
        stalled.retain(|restore| core.controller.is_local() && !can_complete(core, restore));
        stalled_since.retain(|id, _| stalled.iter().any(|restore| restore.topic.topic_id == *id));

        for restore in stalled {
            let now = core.env.clock.now();
            let since = *stalled_since.entry(restore.topic.topic_id).or_insert(now);
            if now >= since + STALL_MAX {
                let reason = "too many nodes are unreachable".to_owned();
                tracing::warn!(topic = %restore.topic.name, reason, "could not restore a topic");
                restores
                    .report(&restore, Ok(RestoreStep::Fail(reason)))
                    .await;
            }
        }
    }
}

fn can_complete(core: &Core, restore: &RunningRestore) -> bool {
    let state = core.metadata.state();
    let has_coordinator = |&index: &u32| {
        let partition = state.offsets_partition(index);
        partition.is_some_and(|partition| core.live_leader(&partition.replica_set).is_some())
    };

    restore.pending_offsets.iter().all(has_coordinator)
        && restore.has_majorities(|replica| {
            core.is_alive(replica.node_id) && !state.is_retired(&replica.node_uuid)
        })
}
