//! Lets a follower with a full disk delete expired segments before it has received the trim entry.
//!
//! That entry may wait behind records for which the follower has no space, so the follower asks its leader instead.
//!
//! Invariant: only applied entries below the leader's committed local start offset are deleted. The replica is then in the
//! same state as after installing a snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_model::{LeaderEpoch, Level, NodeId, Offset, RaftGroupId};
use floe_rpc::{ClusterReply, ClusterRequest};

use super::Retention;
use crate::core::Core;
use crate::core::cluster::log_positions::ANSWER;

/// How often a node with a full disk asks the leaders.
const INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of groups in one request, so that the response fits in a control message.
const GROUPS_MAX: usize = 4096;

impl Retention {
    /// Returns the epoch and local start offset of each partition in `groups` that this node leads.
    pub(crate) fn log_starts(
        &self,
        groups: &[RaftGroupId],
    ) -> Vec<(RaftGroupId, LeaderEpoch, Offset)> {
        let start = |&group: &RaftGroupId| {
            let partition = self.core.partitions.by_group(group)?;
            let epoch = partition.raft().role().serving_epoch()?;
            Some((group, epoch, partition.local_start_offset()))
        };
        groups.iter().take(GROUPS_MAX).filter_map(start).collect()
    }
}

/// Follows the leaders' log start offsets while the disk is full. Runs until the future is dropped.
pub(super) async fn run(core: Arc<Core>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if !core.has_full_disk(core.config.node_id) {
            continue;
        }
        for (leader, groups) in followed(&core).await {
            for groups in groups.chunks(GROUPS_MAX) {
                trim_like(&core, leader, groups.to_vec()).await;
            }
        }
    }
}

/// The partitions that have closed segments here, by leader. Leaders that do not know the request are left out.
async fn followed(core: &Core) -> BTreeMap<NodeId, Vec<RaftGroupId>> {
    let mut by_leader = BTreeMap::<NodeId, Vec<RaftGroupId>>::new();
    let visits = core.partitions.for_each(|partition| {
        if let Some(leader) = partition.raft().role().other_leader()
            && partition.log().segment_count() > 1
        {
            by_leader.entry(leader).or_default().push(partition.group());
        }
    });
    visits.await;

    by_leader.retain(|leader, _| {
        let process = core.raft.process_at(*leader);
        process.is_some_and(|it| it.levels.newest >= Level::WRITE_ONCE)
    });
    by_leader
}

async fn trim_like(core: &Core, leader: NodeId, groups: Vec<RaftGroupId>) {
    let request = ClusterRequest::LogStarts { groups };
    let reply = core.raft.cluster_call(leader, request, ANSWER).await;
    let Ok(ClusterReply::LogStarts(starts)) = reply else {
        return;
    };
    for (group, epoch, start) in starts {
        let Some(partition) = core.partitions.by_group(group) else {
            continue;
        };
        let log = partition.log();
        // Compacted segments follow the replica's own log start offset, so trimming could leave a gap behind them.
        let may_trim = partition.raft().role().epoch == epoch && !log.has_compacted_segments();
        if !may_trim || start <= partition.local_start_offset().max(log.first_offset()) {
            continue;
        }
        // Only synced segments can be deleted.
        log.request_checkpoint();
        if let Err(error) = partition.raft().trim(start).await {
            tracing::debug!(%group, %error, "failed to delete expired segments");
        }
    }
}
