//! Changes the Raft membership of the groups that this node leads until it matches the metadata.
//!
//! This is how a reassignment is executed. The leader adds each new replica as a learner, promotes it to a voter
//! once it has caught up, removes the old replicas, and reports the result to the controller. In the metadata
//! group, the chosen nodes are voters and all other nodes are learners.
//!
//! A removed replica is deleted as soon as the reassignment is reported as complete, so no later leader may add it
//! again. Two invariants ensure that:
//! - A leader acts only on metadata that it has confirmed since it became the leader.
//! - A leader reports completion only after a majority has confirmed that it is still the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{
    Command, LayoutChanges, LayoutCursor, MembershipReport, Replica, ReplicaSet, State,
};
use floe_model::{LeaderEpoch, LogIndex, NodeId, RaftGroupId, ReplicaId};
use floe_raft::survivor::history_of;
use floe_raft::{ChangeError, Member, RaftGroup, Voter};
use futures::stream::{self, StreamExt as _};

use crate::core::Core;
use crate::metadata::METADATA_TIMEOUT;

/// How many Raft groups are reconfigured concurrently.
const CONCURRENT: usize = 32;
/// The initial and the maximum interval between checks while a change is pending. The interval grows while a node
/// is unreachable.
const PROGRESS: Duration = Duration::from_millis(100);
const PROGRESS_MAX: Duration = Duration::from_secs(2);
/// How long this node waits after becoming the leader of a Raft group before it checks the group's membership. Many
/// groups change leaders together when a node fails or returns, and the delay lets one check cover them all.
const ELECTION_BATCH_DELAY: Duration = Duration::from_millis(50);
/// The timeout of one step of a Raft membership change. A step that takes longer is canceled and retried.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// How many entries a learner may still lack when it is promoted to a voter.
const CAUGHT_UP_ENTRIES: u64 = 100;

/// Runs until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    let mut metadata = core.metadata.clone();
    let mut cursor = LayoutCursor::default();
    // The Raft groups whose membership may differ from the membership that the metadata requires.
    let mut suspects = BTreeSet::new();
    let mut pause = PROGRESS;
    loop {
        // Collect the Raft groups that this node has begun to lead before reading the metadata, so that the metadata is
        // recent enough to contain all of those groups.
        suspects.extend(core.cluster.role_changes.take_newly_led());
        let state = metadata.seen();
        match cursor.advance(&state) {
            LayoutChanges::Unknown => {
                let hosted = state.hosted_by(core.config.node_id);
                suspects.extend(hosted.map(|set| set.raft_group));
            }
            LayoutChanges::Only { groups, .. } => suspects.extend(groups),
        }
        core.count_examined(suspects.len());
        let open = pending_groups(&core, &state, &suspects);
        suspects = open.iter().map(|&(group, _)| group).collect();
        let done = reconfigure_all(&core, open).await;
        let layout_version = state.layout_version();
        let changed = async {
            let layout = metadata.wait_for(|view| view.state.layout_version() != layout_version);
            tokio::select! {
                _ = layout => {}
                () = core.cluster.role_changes.led() => tokio::time::sleep(ELECTION_BATCH_DELAY).await,
            }
        };
        if done {
            changed.await;
            pause = PROGRESS;
            continue;
        }
        // A timeout is expected here.
        let waited = tokio::time::timeout(pause, changed).await;
        pause = match waited {
            Ok(()) => PROGRESS,
            Err(_) => (pause * 2).min(PROGRESS_MAX),
        };
    }
}

/// Returns the Raft groups that this node leads and whose membership needs work, each with its leader epoch.
///
/// A group needs work if a membership change is unfinished. A group also needs work if the membership that the metadata
/// requires differs from the actual membership, or from the membership last reported to the controller.
fn pending_groups(
    core: &Core,
    state: &State,
    suspects: &BTreeSet<RaftGroupId>,
) -> Vec<(RaftGroupId, LeaderEpoch)> {
    // Until the cluster is formed, the metadata group has no target membership.
    let metadata = state
        .formation()
        .and_then(|_| state.replica_set(RaftGroupId::METADATA));
    let partitions = suspects.iter().filter(|&&id| id != RaftGroupId::METADATA);
    let sets = partitions.filter_map(|&group| state.replica_set(group));
    let hosted = sets.filter(|set| set.kept_on(core.config.node_id).is_some());
    let sets = hosted.chain(metadata);
    let open = |set: &ReplicaSet| {
        let group = core.raft.group(set.raft_group)?;
        let epoch = group.role().serving_epoch()?;
        let wanted = TargetMembership::of(state, set);
        let votes = group.voters().into_iter().map(|one| one.replica_id);
        let is_done = set.moving.is_none()
            && is_reported(&wanted, set)
            && !group.is_joint()
            && votes.collect::<BTreeSet<_>>() == wanted.voters;
        (!is_done).then_some((set.raft_group, epoch))
    };
    sets.filter_map(open).collect()
}

/// Advances the reconfiguration of each group, and returns whether all of them are complete.
async fn reconfigure_all(core: &Core, open: Vec<(RaftGroupId, LeaderEpoch)>) -> bool {
    if open.is_empty() {
        return true;
    }
    let Ok(state) = core.confirmer.confirm(METADATA_TIMEOUT / 4).await else {
        return false;
    };
    let state = &state;
    stream::iter(open)
        .map(|(group, epoch)| async move {
            let step = step(core, state, group, epoch);
            // A step that hangs must not delay the other groups.
            tokio::time::timeout(STEP_TIMEOUT + 4 * core.controller.disk_patience(), step)
                .await
                .unwrap_or(false)
        })
        .buffer_unordered(CONCURRENT)
        // Unlike `all`, `fold` does not stop at the first unfinished group.
        .fold(true, async |all, done| all && done)
        .await
}

/// The membership that the metadata requires for one Raft group.
struct TargetMembership {
    voters: BTreeSet<ReplicaId>,
    all: Vec<Voter>,
}

impl TargetMembership {
    /// Computes the required membership of a Raft group. Damaged replicas are excluded if the other voters form a
    /// majority. The controller assigns a replacement after a damaged replica has been removed.
    fn of(state: &State, set: &ReplicaSet) -> Self {
        let voting = if set.raft_group == RaftGroupId::METADATA {
            state.metadata_votes()
        } else {
            set.replicas.len()
        };
        let whole = |replica: &&Replica| !state.is_damaged(replica.replica_id);
        let placed = set.replicas.iter().take(voting);
        let goes_on = 2 * placed.clone().filter(whole).count() > placed.len();
        let counts = |replica: &&Replica| !goes_on || whole(replica);
        let voters = placed.filter(counts).map(|replica| replica.replica_id);
        let all = set.replicas.iter().filter(counts).map(|replica| Voter {
            replica_id: replica.replica_id,
            node_id: replica.node_id,
            node_uuid: replica.node_uuid,
        });
        Self {
            voters: voters.collect(),
            all: all.collect(),
        }
    }

    fn learners(&self) -> BTreeSet<ReplicaId> {
        let ids = self.all.iter().map(|one| one.replica_id);
        ids.filter(|id| !self.voters.contains(id)).collect()
    }
}

fn is_reported(wanted: &TargetMembership, set: &ReplicaSet) -> bool {
    let (voters, learners): (BTreeSet<_>, BTreeSet<_>) = match &set.membership {
        Some(reported) => (
            reported.voters.iter().copied().collect(),
            reported.learners.iter().copied().collect(),
        ),
        None => (
            set.founding.iter().map(|one| one.replica_id).collect(),
            BTreeSet::new(),
        ),
    };
    voters == wanted.voters && learners == wanted.learners()
}

/// Whether the metadata Raft group has the voters and learners that the metadata requires. Only the leader of that
/// group can determine this.
pub(crate) fn is_metadata_settled(core: &Core, state: &State) -> bool {
    let group = core.controller.group();
    let Some((raft, set)) = group.zip(state.replica_set(RaftGroupId::METADATA)) else {
        return false;
    };
    let votes = raft.voters().into_iter().map(|one| one.replica_id);
    !raft.is_joint() && votes.collect::<BTreeSet<_>>() == TargetMembership::of(state, set).voters
}

/// The number of Raft groups in which the replica on `node` should be a voter but has not been reported as one.
pub(crate) fn not_voting_yet(state: &State, node: NodeId) -> usize {
    let sets = state
        .hosted_by(node)
        .chain(state.replica_set(RaftGroupId::METADATA));
    let is_short = |set: &&ReplicaSet| {
        let Some(mine) = set.replica_on(node).map(|replica| replica.replica_id) else {
            return false;
        };
        let votes = match &set.membership {
            Some(reported) => reported.voters.contains(&mine),
            None => set.founding.iter().any(|one| one.replica_id == mine),
        };
        // Do not count a replica that a reassignment is still moving to this node, so that the node stays ready during
        // the reassignment.
        !votes && !set.is_adding(node) && TargetMembership::of(state, set).voters.contains(&mine)
    };
    sets.filter(is_short).count()
}

/// The result of one reconfiguration step.
enum Progress {
    /// The membership matches the target.
    Reached,
    /// Leadership was transferred, and the new leader continues the change.
    HandedOver,
    /// A replica is not ready yet.
    Waiting,
}

/// Advances the reconfiguration of one group, and returns whether this node has nothing left to do for it.
async fn step(core: &Core, state: &State, group: RaftGroupId, epoch: LeaderEpoch) -> bool {
    let Some((set, raft)) = state.replica_set(group).zip(core.raft.group(group)) else {
        return true;
    };
    // This node is no longer the leader, so the next leader continues the change.
    if raft.role().serving_epoch() != Some(epoch) {
        return true;
    }
    let wanted = TargetMembership::of(state, set);
    tracing::debug!(%group, %epoch, "changing the membership");
    let outcome = match change(core, &raft, epoch, &wanted).await {
        Ok(Progress::Reached) => {
            let number = set.moving.as_ref().map(|moving| moving.number);
            report(core, &raft, epoch, number).await
        }
        Ok(Progress::HandedOver) => Ok(true),
        Ok(Progress::Waiting) => promote_early(core, &raft, epoch, set, &wanted)
            .await
            .map(|()| false),
        Err(error) => Err(error),
    };
    match outcome {
        Ok(is_done) => is_done,
        Err(ChangeError::ShuttingDown) => true,
        // Raft also returns `NotLeader` while this node's leadership is merely in doubt. If this node still leads in
        // the same epoch, no role change will trigger another check, so the step must be retried.
        Err(ChangeError::NotLeader { .. }) => raft.role().serving_epoch() != Some(epoch),
        Err(error) => {
            tracing::info!(%group, %error, "could not change the membership; retrying");
            false
        }
    }
}

/// Promotes the learners that have caught up while a group has too few voters and waits for an unreachable node.
///
/// After a disaster recovery, each group has one voter. Its writes would otherwise depend on that disk, and the joining
/// nodes would stay unready, until the last node has returned.
async fn promote_early(
    core: &Core,
    raft: &RaftGroup,
    epoch: LeaderEpoch,
    set: &ReplicaSet,
    wanted: &TargetMembership,
) -> Result<(), ChangeError> {
    let is_recovered = history_of(epoch.term()) > history_of(raft.base_term());
    if !is_recovered || wanted.all.iter().all(|it| core.is_alive(it.node_id)) {
        return Ok(());
    }

    let end = raft
        .log()
        .last_log_id()
        .map_or(LogIndex(0), |last| last.index);
    let is_ready = |member: &Member| {
        let Voter {
            replica_id,
            node_id,
            ..
        } = member.replica;
        wanted.voters.contains(&replica_id)
            && !set.is_adding(node_id)
            && core.is_alive(node_id)
            && is_caught_up(member, end)
    };

    let mut voters: BTreeSet<_> = raft.voters().iter().map(|it| it.replica_id).collect();
    let count = voters.len();
    if count < wanted.voters.len() {
        voters.extend(
            raft.members()
                .into_iter()
                .filter(is_ready)
                .map(|it| it.replica.replica_id),
        );
    }
    if voters.len() > count || (raft.is_joint() && count <= wanted.voters.len()) {
        raft.change_membership(epoch, voters.clone()).await?;
    }

    if set
        .membership
        .as_ref()
        .is_none_or(|it| voters.iter().any(|id| !it.voters.contains(id)))
    {
        report(core, raft, epoch, None).await?;
    }
    Ok(())
}

/// Takes one step towards the target membership.
async fn change(
    core: &Core,
    raft: &RaftGroup,
    epoch: LeaderEpoch,
    wanted: &TargetMembership,
) -> Result<Progress, ChangeError> {
    let members = raft.members();
    let is_member = |id: ReplicaId| members.iter().any(|one| one.replica.replica_id == id);
    for replica in wanted.all.iter().filter(|one| !is_member(one.replica_id)) {
        raft.add_learner(*replica).await?;
    }
    let members = raft.members();
    let voters: BTreeSet<_> = members
        .iter()
        .filter(|one| one.votes)
        .map(|one| one.replica.replica_id)
        .collect();
    let mut next = wanted.voters.clone();
    // A leader that is being removed stays a voter until it has transferred leadership to a remaining replica.
    let leaves = next.insert(raft.replica_id());
    // During joint consensus, `voters` is the union of the old and the new voters.
    if voters != next || raft.is_joint() {
        let end = raft
            .log()
            .last_log_id()
            .map_or(LogIndex(0), |last| last.index);
        let ready = |id: &ReplicaId| {
            let member = members.iter().find(|one| one.replica.replica_id == *id);
            voters.contains(id) || member.is_some_and(|one| is_caught_up(one, end))
        };
        if !next.iter().all(ready) {
            tracing::debug!(group = %raft.id(), ?members, %end, "a learner is not caught up yet");
            return Ok(Progress::Waiting);
        }
        // Such a change could not commit, and would stop a group that may still have its old majority.
        let running = members.iter().map(|one| one.replica).filter(|one| {
            next.contains(&one.replica_id)
                && (one.node_id == core.config.node_id || core.is_alive(one.node_id))
        });
        if !raft.is_joint() && 2 * running.count() <= next.len() {
            return Ok(Progress::Waiting);
        }
        raft.change_membership(epoch, next).await?;
    }
    if leaves {
        return hand_over(core, raft, wanted).await;
    }
    let is_wanted = |id: ReplicaId| wanted.all.iter().any(|one| one.replica_id == id);
    let members = raft.members();
    let gone: BTreeSet<_> = members
        .iter()
        .map(|one| one.replica.replica_id)
        .filter(|&id| !is_wanted(id))
        .collect();
    if !gone.is_empty() {
        raft.remove_learners(gone).await?;
    }
    Ok(Progress::Reached)
}

/// Transfers leadership to the first reachable replica among those that remain voters after the membership change.
/// A replica on a slow disk is the last choice. One that does not replicate is skipped, because a failed transfer ends
/// in an election.
async fn hand_over(
    core: &Core,
    raft: &RaftGroup,
    wanted: &TargetMembership,
) -> Result<Progress, ChangeError> {
    let is_successor =
        |one: &&Voter| wanted.voters.contains(&one.replica_id) && core.is_connected(one.node_id);
    let mut successors: Vec<_> = wanted.all.iter().filter(is_successor).collect();
    successors.sort_by_cached_key(|one| core.has_slow_disk(one.node_id));
    for successor in successors {
        match raft.prepare_transfer(successor.node_id).await {
            Err(ChangeError::Timeout(_)) => continue,
            prepared => prepared?,
        }
        core.hooks.before_transfer(&[raft.id()]).await;
        raft.transfer_to(successor.node_id).await?;
        return Ok(Progress::HandedOver);
    }
    Ok(Progress::Waiting)
}

/// Whether a member is within `CAUGHT_UP_ENTRIES` of the log end `end`.
pub(crate) fn is_caught_up(member: &Member, end: LogIndex) -> bool {
    member
        .matching
        .is_some_and(|at| at.index.0 + CAUGHT_UP_ENTRIES >= end.0)
}

/// Reports the Raft group's current membership to the controller. If `moved` identifies a reassignment, also reports
/// that reassignment as complete.
async fn report(
    core: &Core,
    raft: &RaftGroup,
    epoch: LeaderEpoch,
    moved: Option<u64>,
) -> Result<bool, ChangeError> {
    let group = raft.id();
    if let Err(error) = raft.read_index().await {
        tracing::info!(%group, %error, "could not report the membership; retrying");
        return Ok(false);
    }
    let members = raft.settled_members().await?;
    let ids = |votes: bool| {
        let some = members.iter().filter(move |one| one.votes == votes);
        some.map(|one| one.replica.replica_id).collect()
    };
    let membership = MembershipReport {
        epoch,
        log_index: raft
            .log()
            .last_log_id()
            .map_or(LogIndex(0), |last| last.index),
        voters: ids(true),
        learners: ids(false),
    };
    let command = match moved {
        Some(number) => Command::ReportMoved {
            raft_group: group,
            number,
            membership,
        },
        None => Command::ReportMembership {
            raft_group: group,
            membership,
        },
    };
    match core.controller.propose(&command, METADATA_TIMEOUT).await {
        Ok(_) => Ok(true),
        Err(error) => {
            tracing::info!(%group, %error, "could not report the membership; retrying");
            Ok(false)
        }
    }
}
