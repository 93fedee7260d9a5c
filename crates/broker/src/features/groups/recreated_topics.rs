//! Replaces a committed position in a deleted topic with the start of the topic that now has its name (ADR 68).
//!
//! Kafka clients commit by name, and would skip the new topic's first records when they resume.
//!
//! Invariants:
//! - An offset is replaced only if its epoch or the member's assignment belongs to the deleted topic, or if it lies
//!   beyond the end of the log.
//! - A restored topic keeps the group's stored offset instead, because it has records that the group has processed.
//! - Other nodes are asked only until the group has a position in the new partition.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_group::offsets::CommittedOffset;
use floe_metadata::State;
use floe_model::ordering::CollectMap as _;
use floe_model::{GroupName, LeaderEpoch, NodeId, Offset, RaftGroupId, Term, TopicIdPartition};
use floe_rpc::{ClusterReply, ClusterRequest};
use futures::stream::{FuturesUnordered, StreamExt as _};

use super::Groups;
use super::offsets::Claimant;
use super::request::CoordinatorRequest;
use crate::core::Core;
use crate::error::{Error, RetryCause};
use crate::features::groups::handle::Coordinator;
use crate::metadata::terms::is_of_namesake;

/// How long a replica's node may take to report the ends of its logs.
const RESPONSE_LIMIT: Duration = Duration::from_secs(2);

/// The high watermarks of the partitions that a node leads. A leader that is not ready has none.
type LogEnds = BTreeMap<RaftGroupId, Option<Offset>>;

impl Groups {
    /// Corrects the offsets of a commit outside a transaction. If a member may have skipped records, this commits
    /// offset 0 and makes the group rejoin.
    pub(super) async fn correct_positions(
        &self,
        coordinator: &Coordinator,
        epoch: LeaderEpoch,
        group: &GroupName,
        claimant: &Claimant,
        offsets: &mut [(TopicIdPartition, CommittedOffset)],
    ) -> Result<(), Error> {
        let Claimant::Member(claim) = claimant else {
            return rewind_old_positions(&self.core, coordinator, group, true, offsets).await;
        };
        let suspects = self.suspect_positions(group, claim.generation, offsets);
        // A member whose position lies beyond the end learns that from its next fetch, and need not rejoin.
        rewind_old_positions(&self.core, coordinator, group, false, offsets).await?;
        let mut starts = Vec::new();
        for (key, committed) in offsets {
            if committed.offset > Offset::ZERO && suspects.contains(key) {
                rewind(committed);
                starts.push((*key, committed.clone()));
            }
        }
        if starts.is_empty() {
            return Ok(());
        }
        let member = Claimant::Member(claim.clone());
        Box::pin(self.store_corrected(coordinator, epoch, group.clone(), member, starts)).await?;
        tracing::info!(%group, "a consumer group reads a re-created topic from its start");
        let (group, generation) = (group.clone(), claim.generation);
        let rejoin = CoordinatorRequest::Rejoin { group, generation };
        coordinator
            .mailbox
            .try_send(rejoin)
            .map_err(|_| Error::Retry(RetryCause::CoordinatorQueueFull))
    }
}

/// Rewinds the offsets that belong to a deleted topic. If `may_be_tool`, the committer may be copying the offsets and
/// epochs of another cluster, so an offset must have an old epoch and also lie beyond the end.
pub(crate) async fn rewind_old_positions(
    core: &Core,
    coordinator: &Coordinator,
    group: &GroupName,
    may_be_tool: bool,
    offsets: &mut [(TopicIdPartition, CommittedOffset)],
) -> Result<(), Error> {
    let state = core.metadata.state();
    keep_restored_offsets(&state, coordinator, group, offsets);

    let mut doubtful = Vec::new();
    let mut wanted: BTreeMap<NodeId, BTreeSet<RaftGroupId>> = BTreeMap::new();
    for (key, committed) in offsets {
        let base = state.base_term(&key.topic_id);
        if base == Term(0) || state.restores().is_restored(&key.topic_id) {
            continue;
        }
        // No leader has epoch 0, which some clients send instead of none.
        let epoch = committed.leader_epoch.filter(|epoch| epoch.0 > 0);
        match (epoch.map(|epoch| epoch.term() <= base), may_be_tool) {
            (Some(false), _) | (None, true) => {}
            (Some(true), false) => rewind(committed),
            (Some(true), true) | (None, false) => {
                if !is_plausible(core, coordinator, group, key, committed.offset)
                    && let Some(partition) = state.partition(key)
                {
                    let set = &partition.replica_set;
                    for replica in &set.replicas {
                        wanted
                            .entry(replica.node_id)
                            .or_default()
                            .insert(set.raft_group);
                    }
                    doubtful.push((committed, set));
                }
            }
        }
    }
    let mut asked = FuturesUnordered::new();
    for (node, groups) in wanted {
        asked.push(log_ends(core, node, groups));
    }
    // A deposed leader reports an outdated end, so every node gets its time to respond before an offset is replaced.
    let mut answers = BTreeMap::new();
    while !doubtful.is_empty()
        && let Some(answer) = asked.next().await
    {
        let Some((node, ends)) = answer else {
            continue;
        };
        doubtful.retain(|(committed, set)| {
            ends.get(&set.raft_group).copied().flatten() < Some(committed.offset)
        });
        answers.insert(node, ends);
    }
    for (committed, set) in doubtful {
        let answered = || {
            set.replicas
                .iter()
                .filter_map(|one| answers.get(&one.node_id))
        };
        let ends = || answered().filter_map(|ends| ends.get(&set.raft_group));
        let has_majority = answered().count() > set.replicas.len() / 2;
        // Otherwise the reported end may be that of a deposed leader.
        let leader = core.leader_of(&core.metadata.state(), set.raft_group);
        let has_leader = leader.is_some_and(|(node, _)| answers.contains_key(&node));
        if !has_majority || !has_leader || ends().next().is_none() || ends().any(Option::is_none) {
            return Err(Error::Retry(RetryCause::PartitionUnchecked));
        }
        rewind(committed);
    }
    Ok(())
}

/// Ignores the positions that belong to a topic which had the name of a restored topic in the meantime.
fn keep_restored_offsets(
    state: &State,
    coordinator: &Coordinator,
    group: &GroupName,
    offsets: &mut [(TopicIdPartition, CommittedOffset)],
) {
    for (key, committed) in offsets {
        let epoch = committed.leader_epoch;
        if !epoch.is_some_and(|epoch| is_of_namesake(state, key, epoch)) {
            continue;
        }

        match coordinator.state.lock().committed(group, key) {
            Some(stored) => committed.clone_from(stored),
            None => rewind(committed),
        }
    }
}

fn rewind(committed: &mut CommittedOffset) {
    committed.offset = committed.offset.min(Offset::ZERO);
    committed.leader_epoch = None;
}

/// Whether the local replica has reached the offset, or the group already has a position in the partition.
fn is_plausible(
    core: &Core,
    coordinator: &Coordinator,
    group: &GroupName,
    key: &TopicIdPartition,
    offset: Offset,
) -> bool {
    let local = core.partitions.get(key);
    let end = local.map_or(Offset::ZERO, |it| it.log().high_watermark());
    let state = coordinator.state.lock();
    let stored = state.committed(group, key);
    offset <= end || stored.is_some_and(|it| it.offset > Offset::ZERO)
}

async fn log_ends(
    core: &Core,
    node: NodeId,
    groups: BTreeSet<RaftGroupId>,
) -> Option<(NodeId, LogEnds)> {
    let groups = groups.into_iter().collect();
    let request = ClusterRequest::LogPositions { groups };
    let reply = core.raft.cluster_call(node, request, RESPONSE_LIMIT).await;
    let Ok(ClusterReply::LogPositions(positions)) = reply else {
        return None;
    };
    let ends = positions.iter().map(|one| (one.group, one.high_watermark));
    Some((node, ends.collect_map()))
}
