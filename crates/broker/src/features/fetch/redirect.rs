//! The leader's part of fetching from followers (KIP-392): it selects a consumer's replica and grants read leases.
//!
//! Invariants:
//! - Only a serving leader redirects consumers and grants leases, and only to followers that vote.
//! - An offset outside the committed log is never redirected, because only the leader may report it as out of range.

use floe_model::{Level, LogIndex, NodeId, Offset, RaftGroupId};
use floe_raft::Member;
use floe_rpc::{PartitionKey, ReadLease};

use super::Fetching;
use crate::core::Core;
use crate::features::fetch::read_leases::{LeaderProgress, READ_LEASE};
use crate::partition::Partition;

/// The maximum number of partitions in one request for leases, so that the response fits in a control message.
pub(super) const GROUPS_MAX: usize = 8192;

impl Fetching {
    /// Selects the follower from which a consumer should fetch a partition, starting at `offset`. `nearby` lists the
    /// nodes in the consumer's rack. Returns `None` if this node should respond to the fetch itself.
    pub(crate) fn preferred_read_replica(
        &self,
        key: PartitionKey,
        offset: Offset,
        nearby: &[NodeId],
    ) -> Option<NodeId> {
        let core = &*self.core;
        if nearby.contains(&core.config.node_id) {
            return None;
        }
        let partition = core.partitions.get(&key)?;
        let (leader, high_watermark) = progress(core, &partition)?;
        if !(partition.log_start_offset()..=high_watermark).contains(&offset) {
            return None;
        }
        let mut followers = partition.raft().members();
        followers.retain(|member| {
            let node = member.replica.node_id;
            let is_nearby = member.votes && nearby.contains(&node);
            is_nearby && can_serve(core, node) && supports_leases(core, node)
        });
        // Spread the partitions over the followers in the rack.
        let first = (key.partition.0 as usize).checked_rem(followers.len())?;
        followers.rotate_left(first);
        let mut granted = self.read_leases.granted.lock();
        let selected = followers
            .iter()
            .find(|member| granted.redirect(leader, member.replica.node_id, matching(member)))?;
        self.metrics.fetch_redirects.inc();
        Some(selected.replica.node_id)
    }
}

/// Grants the node `follower` a lease for each of `groups` that this node leads, if that node's replica is in sync.
pub(crate) fn grant_leases(
    fetching: &Fetching,
    follower: NodeId,
    groups: &[RaftGroupId],
) -> Vec<ReadLease> {
    let core = &fetching.core;
    let grant = |&group: &RaftGroupId| {
        let partition = core.partitions.by_group(group)?;
        let (leader, high_watermark) = progress(core, &partition)?;
        let members = partition.raft().members();
        let member = members
            .iter()
            .find(|member| member.votes && member.replica.node_id == follower)?;
        let granted = &fetching.read_leases.granted;
        if !granted.lock().grant(leader, follower, matching(member)) {
            return None;
        }
        partition.raft().expect_readers(follower, READ_LEASE);
        Some(ReadLease {
            group,
            epoch: leader.epoch,
            high_watermark,
        })
    };
    groups.iter().take(GROUPS_MAX).filter_map(grant).collect()
}

/// Whether `node` is alive, is not stopping, and has a working disk. It may be full, or the node may be drained.
fn can_serve(core: &Core, node: NodeId) -> bool {
    let known = core.cluster.peer_facts.get(node);
    core.is_alive(node) && known.is_none_or(|it| it.facts.is_fit || it.facts.is_fallback_controller)
}

/// Whether the build that runs on `node` knows read leases.
pub(super) fn supports_leases(core: &Core, node: NodeId) -> bool {
    let knows = |level: Level| level >= Level::LISTENERS;
    let process = core.raft.process_at(node);
    knows(core.config.level_newest) && process.is_some_and(|it| knows(it.levels.newest))
}

/// The progress and the high watermark of a partition, if this replica is its serving leader.
fn progress(core: &Core, partition: &Partition) -> Option<(LeaderProgress, Offset)> {
    let epoch = partition.role().serving_epoch()?;
    let log = partition.log().progress();
    let leader = LeaderProgress {
        group: partition.group(),
        epoch,
        committed: log.applied.map(|id| id.index),
        now: core.env.clock.now(),
    };
    Some((leader, log.high_watermark))
}

fn matching(member: &Member) -> Option<LogIndex> {
    member.matching.map(|id| id.index)
}
