//! Applies reports from nodes: new leaders, committed memberships and completed deletions.

use floe_model::{NodeId, NodeUuid, RaftGroupId};

use super::{Change, Reach, damage};
use crate::{LeaderReport, MembershipReport, MetadataEffect, MetadataRefusal, State};

/// Stores each leader report that is newer than the known one. Reports for deleted groups are
/// ignored.
pub(super) fn leaders(
    state: &mut State,
    leaders: &[(RaftGroupId, LeaderReport)],
) -> (MetadataEffect, Reach) {
    let mut reach = Reach::Nothing;
    for &(raft_group, report) in leaders {
        let known = state.replica_set(raft_group);
        let newer = |set: &crate::ReplicaSet| set.leader.is_none_or(|led| report.epoch > led.epoch);
        // Check that the report is newer before calling `report_leader`, because mutable access copies the record,
        // which is shared with readers of the metadata.
        if known.is_some_and(newer) && state.report_leader(raft_group, report) {
            reach = Reach::Facts;
        }
    }
    (MetadataEffect::Done, reach)
}

pub(super) fn membership(
    state: &mut State,
    raft_group: RaftGroupId,
    membership: MembershipReport,
) -> Change {
    let set = state
        .replica_set(raft_group)
        .ok_or(MetadataRefusal::UnknownRaftGroup { raft_group })?;
    if !set.accepts(&membership) || state.recovery(raft_group).is_some() {
        return Err(MetadataRefusal::StaleReport { raft_group });
    }
    if set.membership.as_ref() == Some(&membership) {
        return Ok((MetadataEffect::Done, Reach::Nothing));
    }
    damage::replace_removed(state, raft_group, Some(&membership))?;
    state.retain_dead_replicas(raft_group, |replica| membership.contains(replica));
    state.update_replica_set(raft_group, |set| set.membership = Some(membership));
    Ok((MetadataEffect::Done, Reach::Layout))
}

pub(super) fn confirm_deleted(
    state: &mut State,
    node_id: NodeId,
    node_uuid: NodeUuid,
    raft_groups: &[RaftGroupId],
) -> Change {
    let is_current = |node: &crate::NodeRecord| node.registration.node_uuid == node_uuid;
    if !state.node(node_id).is_some_and(is_current) {
        return Err(MetadataRefusal::UnknownNode { node_id });
    }
    let mut reach = Reach::Nothing;
    for &raft_group in raft_groups {
        if state.confirm_deleted(node_id, raft_group) {
            reach = Reach::Layout;
        }
    }
    Ok((MetadataEffect::Done, reach))
}
