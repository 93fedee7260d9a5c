//! Finds consumer groups whose committed offset lies beyond the end of a partition's log.
//!
//! Such a group skips the records that are written next. Each coordinator checks its own groups.
//!
//! Invariants:
//! - An offset is reported only against a high watermark that the leader read after the offset was committed, so
//!   replication lag causes no false report.
//! - An offsets partition is checked again only if it changed, or if its last check was not clean.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::State;
use floe_model::{GroupName, LogId, NodeId, Offset, RaftGroupId};
use futures::future::join_all;

use super::Groups;
use crate::core::Core;
use crate::core::cluster::log_positions;
use crate::features::groups::handle::Coordinator;

/// The interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A committed offset that may be beyond the end of the partition's log. No local replica has reached the offset, so
/// the offset must be compared with the high watermark of the partition's leader.
struct UnprovenOffset {
    group: GroupName,
    raft_group: RaftGroupId,
    offset: Offset,
}

/// Runs until it is dropped.
pub(crate) async fn run(groups: Arc<Groups>) {
    let core = &groups.core;
    let mut clean_at: BTreeMap<u32, Option<LogId>> = BTreeMap::new();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let state = core.metadata.state();
        let mut checked = Vec::new();
        for coordinator in groups.coordinators.all() {
            let applied = coordinator.replica.raft.log().progress().applied;
            if coordinator.replica.serving_epoch().is_ok()
                && clean_at.get(&coordinator.replica.index) != Some(&applied)
            {
                checked.push((
                    coordinator.replica.index,
                    applied,
                    unproven(core, &state, &coordinator),
                ));
            }
        }
        let offsets = checked.iter().flat_map(|(_, _, offsets)| offsets);
        let raft_groups = offsets.map(|one| one.raft_group).collect();
        let ends = high_watermarks(core, &state, raft_groups).await;
        let mut beyond_end = BTreeSet::new();
        for (index, applied, offsets) in checked {
            let mut is_clean = true;
            for one in offsets {
                let end = ends.get(&one.raft_group);
                is_clean &= end.is_some_and(|&end| one.offset <= end);
                if end.is_some_and(|&end| one.offset > end) {
                    beyond_end.insert(one.group);
                }
            }
            if is_clean {
                clean_at.insert(index, applied);
            }
        }
        *groups.groups_beyond_end.lock() = beyond_end.into_iter().collect();
    }
}

fn unproven(core: &Core, state: &State, coordinator: &Coordinator) -> Vec<UnprovenOffset> {
    let stored = coordinator.state.lock();
    let mut offsets = Vec::new();
    for group in stored.groups() {
        for (id, committed) in stored.committed_by(group) {
            let local = core.partitions.get(id);
            let is_proven = local.is_some_and(|it| committed.offset <= it.log().high_watermark());
            if !is_proven && let Some(partition) = state.partition(id) {
                offsets.push(UnprovenOffset {
                    group: group.clone(),
                    raft_group: partition.replica_set.raft_group,
                    offset: committed.offset,
                });
            }
        }
    }
    offsets
}

/// The high watermarks of the partitions whose leaders answer.
async fn high_watermarks(
    core: &Core,
    state: &State,
    raft_groups: BTreeSet<RaftGroupId>,
) -> BTreeMap<RaftGroupId, Offset> {
    let mut by_leader: BTreeMap<NodeId, Vec<RaftGroupId>> = BTreeMap::new();
    for group in raft_groups {
        let set = state.replica_set(group);
        if let Some(leader) = set.and_then(|set| core.live_leader(set)) {
            by_leader.entry(leader).or_default().push(group);
        }
    }
    let asked = by_leader.iter();
    let asked = asked.map(|(&leader, groups)| log_positions::ask(core, leader, groups));
    let positions = join_all(asked).await.into_iter().flatten().flatten();
    positions
        .filter_map(|one| Some((one.group, one.high_watermark?)))
        .collect()
}
