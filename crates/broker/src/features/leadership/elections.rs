//! Transfers the leadership of partitions at an operator's request.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_metadata::Topic;
use floe_model::{Level, NodeId, RaftGroupId};
use floe_rpc::{ClusterReply, ClusterRequest, ElectLeaders};

use super::Leadership;
use crate::error::Error;

/// The timeout for one node to transfer its leaderships.
const TRANSFER: Duration = Duration::from_secs(5);

impl Leadership {
    /// Transfers leadership to the preferred replicas or to a given node. Returns the number of transfers.
    ///
    /// # Errors
    /// The topic or partition does not exist.
    pub(crate) async fn elect_leaders(&self, request: ElectLeaders) -> Result<u32, Error> {
        self.core.check_serving_metadata()?;
        let state = self.core.metadata.state();
        let topics: Vec<&Topic> = match &request.topic {
            Some(name) => vec![
                state
                    .topic_named(name)
                    .ok_or(Error::UnknownTopicOrPartition)?,
            ],
            None => state.topics().collect(),
        };
        let mut moves: BTreeMap<NodeId, Vec<(RaftGroupId, NodeId)>> = BTreeMap::new();
        let mut chosen = Vec::new();
        let partitions = topics.iter().flat_map(|topic| &topic.partitions);
        for partition in partitions {
            if request
                .partition
                .is_some_and(|wanted| wanted != partition.index)
            {
                continue;
            }
            let set = &partition.replica_set;
            // Skip the partition if the intended leader is unreachable, because the partition would be unavailable
            // while it waited for the transfer. A node with a slow disk would only give the leadership up again.
            let target = request.to.or_else(|| set.preferred_leader());
            let target = target
                .filter(|&target| self.core.is_alive(target) && !self.core.has_slow_disk(target));
            let Some((target, leader)) = target.zip(self.core.leader_of(&state, set.raft_group))
            else {
                continue;
            };
            if request.to.is_some() && set.replica_on(target).is_some() {
                chosen.push(set.raft_group);
            }
            if target != leader.0 && set.replica_on(target).is_some() {
                moves
                    .entry(leader.0)
                    .or_default()
                    .push((set.raft_group, target));
            }
        }
        if let Some(to) = request.to {
            self.keep_on(to, chosen).await;
        }
        let mut moved = 0;
        for (node, moves) in moves {
            moved += self.transfer_on(node, moves).await;
        }
        Ok(moved)
    }

    /// Tells `node` that an operator chose it to lead these Raft groups. Otherwise `node` would transfer the
    /// leaderships back to the preferred leaders.
    async fn keep_on(&self, node: NodeId, groups: Vec<RaftGroupId>) {
        let process = self.core.raft.process_at(node);
        if node == self.core.config.node_id {
            self.chosen_groups.lock().extend(groups);
        } else if process.is_some_and(|process| process.levels.newest >= Level::REASSIGNMENT) {
            let request = ClusterRequest::KeepLeaders { groups };
            if let Err(error) = self.core.raft.cluster_call(node, request, TRANSFER).await {
                tracing::warn!(%node, %error, "could not pin the chosen leader; leadership may return to the preferred replicas");
            }
        }
    }

    async fn transfer_on(&self, node: NodeId, moves: Vec<(RaftGroupId, NodeId)>) -> u32 {
        if node == self.core.config.node_id {
            return self.transfer_leaders(moves).await;
        }
        let request = ClusterRequest::TransferLeaders { moves };
        let timeout = TRANSFER + 2 * self.core.controller.disk_patience();
        match self.core.raft.cluster_call(node, request, timeout).await {
            Ok(ClusterReply::Transferred { count }) => count,
            Ok(_) => 0,
            Err(error) => {
                tracing::warn!(%node, %error, "leadership transfer failed");
                0
            }
        }
    }
}
