//! Requests the commit indexes and high watermarks of Raft groups from their leaders, and serves that request.
//!
//! A follower cannot learn these from replication alone, because the leader of an idle partition sends no appends.

use std::time::Duration;

use floe_model::{Level, NodeId, RaftGroupId};
use floe_raft::RoleState;
use floe_rpc::{ClusterReply, ClusterRequest, LogPosition};

use crate::core::Core;

/// How long a peer may take to answer.
pub(crate) const ANSWER: Duration = Duration::from_secs(2);
/// The maximum number of groups in one request, so that the response fits in a control message.
const GROUPS_MAX: usize = 8192;

/// Returns the commit index and high watermark of each Raft group in `groups` that this node leads.
pub(crate) fn of_local_leaders(core: &Core, groups: &[RaftGroupId]) -> Vec<LogPosition> {
    let position = |&group: &RaftGroupId| {
        let raft = core.raft.group(group)?;
        let (role, partition) = (raft.role(), core.partitions.by_group(group));
        let is_gap_due = partition.is_some_and(|one| one.is_gap_due(role.epoch));
        let progress = raft.log().progress();
        let RoleState::Leader { ready } = role.state else {
            return None;
        };
        Some(LogPosition {
            group,
            // A new leader does not know its commit index yet, but it will commit its whole log.
            commit: if ready {
                progress.applied
            } else {
                progress.last
            },
            high_watermark: (ready && !is_gap_due).then_some(progress.high_watermark),
        })
    };
    let groups = groups.iter().take(GROUPS_MAX);
    groups.filter_map(position).collect()
}

/// Whether the node's build knows the request.
pub(crate) fn is_supported_by(core: &Core, node: NodeId) -> bool {
    let process = || core.raft.process_at(node);
    node == core.config.node_id
        || process().is_some_and(|it| it.levels.newest >= Level::PASSWORD_CHANGES)
}

/// Asks `node` for the commit index and high watermark of each given Raft group that it leads. Returns `None` if the
/// node does not respond.
pub(crate) async fn ask(
    core: &Core,
    node: NodeId,
    groups: &[RaftGroupId],
) -> Option<Vec<LogPosition>> {
    if !is_supported_by(core, node) {
        return None;
    }
    let mut positions = Vec::new();
    for groups in groups.chunks(GROUPS_MAX) {
        let groups = groups.to_vec();
        let request = ClusterRequest::LogPositions { groups };
        match core.raft.cluster_call(node, request, ANSWER).await {
            Ok(ClusterReply::LogPositions(part)) => positions.extend(part),
            Ok(_) | Err(_) => return None,
        }
    }
    Some(positions)
}
