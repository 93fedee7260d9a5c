//! Changes the Raft membership of the groups that this node leads until it matches the metadata.
//!
//! This is how a reassignment is executed. The leader adds each new replica as a learner, promotes it to a voter
//! once it has caught up, removes the old replicas, and reports the result to the controller. In the metadata
//! group, the chosen nodes are voters and all other nodes are learners. Each group advances at its own pace, so one
//! that waits for a slow node does not hold up the others.
//!
//! A removed replica is deleted as soon as the reassignment is reported as complete, so no later leader may add it
//! again. Two invariants ensure that:
//! - A leader acts only on metadata that is at least as new as what it has confirmed since it became the leader.
//! - A leader reports completion only after a majority has confirmed that it is still the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{
    Command, LayoutChanges, LayoutCursor, MembershipReport, Replica, ReplicaSet, State,
};
use floe_model::{LeaderEpoch, LogId, LogIndex, NodeId, RaftGroupId, ReplicaId};
use floe_raft::survivor::history_of;
use floe_raft::{ChangeError, Member, RaftGroup, Voter};
use futures::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use crate::core::Core;
use crate::metadata::METADATA_TIMEOUT;

/// How many Raft groups take a step at the same time. A group that waits for a learner does not count.
const CONCURRENT: usize = 32;
/// The shortest pause between two steps, which is about the time that an empty learner needs for one synced append.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// The longest pause, at which thousands of groups can wait for an unreachable node at little cost.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The timeout of one step of a Raft membership change. A step that takes longer is canceled and retried.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// How many of the newest entries a replica that has caught up may lack, because some are always in flight.
const CAUGHT_UP_ENTRIES: u64 = 100;
/// How long a confirmation of the metadata allows steps. A node without a controller must stop soon, because it would
/// not learn that a reassignment was canceled, or that the learner that it is about to promote was lost.
const CONFIRMATION_LIFETIME: Duration = Duration::from_secs(1);

/// Decides when the groups may take their steps.
struct Turns {
    permits: Semaphore,
    /// When the latest confirmation expires. All groups share it, so that waiting ones cost the controller little.
    confirmed_until: Mutex<Duration>,
}

impl Turns {
    /// Whether the local metadata is current enough for a step. A group's first step in an epoch needs a new confirmation.
    async fn confirm(&self, core: &Core, is_first_step: bool) -> bool {
        if !is_first_step && core.env.clock.now() < *self.confirmed_until.lock() {
            return true;
        }
        if core.confirmer.confirm(METADATA_TIMEOUT / 4).await.is_err() {
            return false;
        }

        *self.confirmed_until.lock() = core.env.clock.now() + CONFIRMATION_LIFETIME;
        true
    }
}

/// Reconfigures groups whenever the metadata changes or this node becomes a leader, until the future is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    let turns = Turns {
        permits: Semaphore::new(CONCURRENT),
        confirmed_until: Mutex::default(),
    };
    let mut cursor = LayoutCursor::default();
    // Both have one entry for each group that is being reconfigured.
    let mut wakeups: BTreeMap<RaftGroupId, Arc<Notify>> = BTreeMap::new();
    let mut running = FuturesUnordered::new();

    loop {
        // Collect the Raft groups that this node has begun to lead before reading the metadata, so that the metadata is
        // recent enough to contain all of those groups.
        let mut suspects = core.cluster.role_changes.take_newly_led();
        let state = core.metadata.state();
        match cursor.advance(&state) {
            LayoutChanges::Unknown => {
                let hosted = state.hosted_by(core.config.node_id);
                suspects.extend(hosted.map(|set| set.raft_group));
            }
            LayoutChanges::Only { groups, .. } => suspects.extend(groups),
        }
        core.count_examined(suspects.len());
        suspects.insert(RaftGroupId::METADATA);

        for group in suspects {
            if let Some(wakeup) = wakeups.get(&group) {
                wakeup.notify_one();
            } else if pending_epoch(&core, &state, group).is_some() {
                let wakeup = Arc::clone(wakeups.entry(group).or_default());
                running.push(reconfigure(&core, &turns, group, wakeup));
            }
        }

        let layout_version = state.layout_version();
        let new_layout = core
            .metadata
            .wait_for(|view| view.state.layout_version() != layout_version);
        tokio::select! {
            biased;
            Some(finished) = running.next() => {
                wakeups.remove(&finished);
            }
            _ = new_layout => {}
            () = core.cluster.role_changes.elected() => {}
        }
    }
}

/// The epoch in which this node leads `group`, if it does and the group's membership needs work.
///
/// A group needs work if a membership change is unfinished. A group also needs work if the membership that the metadata
/// requires differs from the actual membership, or from the membership last reported to the controller.
fn pending_epoch(core: &Core, state: &State, group: RaftGroupId) -> Option<LeaderEpoch> {
    let set = state.replica_set(group)?;
    // Until the cluster is formed, the metadata group has no target membership.
    let has_target = if group == RaftGroupId::METADATA {
        state.formation().is_some()
    } else {
        set.kept_on(core.config.node_id).is_some()
    };
    if !has_target {
        return None;
    }

    let raft = core.raft.group(group)?;
    let epoch = raft.role().serving_epoch()?;

    let wanted = TargetMembership::of(state, set);
    let is_done = has_voters(&raft, &wanted) && set.moving.is_none() && is_reported(&wanted, set);
    (!is_done).then_some(epoch)
}

/// Takes steps for as long as `group` needs work from this node, and then returns it. `wakeup` announces that the
/// group's target or leadership may have changed.
async fn reconfigure(
    core: &Core,
    turns: &Turns,
    group: RaftGroupId,
    wakeup: Arc<Notify>,
) -> RaftGroupId {
    let mut confirmed_in = None;
    let mut changed_at = core.env.clock.now();

    loop {
        let Some(epoch) = pending_epoch(core, &core.metadata.state(), group) else {
            return group;
        };

        // The semaphore is never closed.
        let turn = turns.permits.acquire().await;
        if turns.confirm(core, confirmed_in != Some(epoch)).await {
            confirmed_in = Some(epoch);

            // A step that hangs must give up its turn. The box saves memory while a group only waits.
            let limit = STEP_TIMEOUT + 4 * core.controller.disk_patience();
            drop(tokio::time::timeout(limit, Box::pin(step(core, group, epoch))).await);
        }
        drop(turn);

        // Watching a learner's progress would add work to every append. Instead, the pause grows with the time that has
        // passed, so that it lengthens a reassignment of any size by at most a quarter.
        let elapsed = core.env.clock.now().saturating_sub(changed_at);
        let pause = (elapsed / 4).clamp(PAUSE_MIN, PAUSE_MAX);
        if tokio::time::timeout(pause, wakeup.notified()).await.is_ok() {
            changed_at = core.env.clock.now();
        }
    }
}

/// The membership that the metadata requires for one Raft group.
struct TargetMembership {
    voters: BTreeSet<ReplicaId>,
    /// The voters and the learners.
    all: Vec<Voter>,
}

impl TargetMembership {
    /// Computes the required membership of a Raft group. Damaged replicas are excluded if the other voters form a
    /// majority. The controller assigns a replacement after a damaged replica has been removed.
    fn of(state: &State, set: &ReplicaSet) -> Self {
        let voter_count = if set.raft_group == RaftGroupId::METADATA {
            state.metadata_votes()
        } else {
            set.replicas.len()
        };
        let assigned_voters = set.replicas.iter().take(voter_count);

        let is_intact = |replica: &&Replica| !state.is_damaged(replica.replica_id);
        let intact_count = assigned_voters.clone().filter(is_intact).count();
        let has_intact_majority = 2 * intact_count > assigned_voters.len();
        let is_member = |replica: &&Replica| !has_intact_majority || is_intact(replica);

        let voters = assigned_voters
            .filter(is_member)
            .map(|replica| replica.replica_id);
        let all = set.replicas.iter().filter(is_member).map(|replica| Voter {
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
        let ids = self.all.iter().map(|replica| replica.replica_id);
        ids.filter(|id| !self.voters.contains(id)).collect()
    }

    fn contains(&self, id: ReplicaId) -> bool {
        self.all.iter().any(|replica| replica.replica_id == id)
    }
}

/// Whether the metadata already records the target membership. Before the first report, the founders are the voters.
fn is_reported(wanted: &TargetMembership, set: &ReplicaSet) -> bool {
    let Some(reported) = &set.membership else {
        let founders: BTreeSet<_> = set
            .founding
            .iter()
            .map(|founder| founder.replica_id)
            .collect();
        return founders == wanted.voters && wanted.learners().is_empty();
    };

    let voters: BTreeSet<_> = reported.voters.iter().copied().collect();
    let learners: BTreeSet<_> = reported.learners.iter().copied().collect();
    voters == wanted.voters && learners == wanted.learners()
}

/// Whether the group has exactly the target's voters, and is not in joint consensus.
fn has_voters(raft: &RaftGroup, wanted: &TargetMembership) -> bool {
    voter_ids(raft) == wanted.voters && !raft.is_joint()
}

fn voter_ids(raft: &RaftGroup) -> BTreeSet<ReplicaId> {
    raft.voters().iter().map(|voter| voter.replica_id).collect()
}

fn last_index(raft: &RaftGroup) -> LogIndex {
    raft.log()
        .last_log_id()
        .map_or(LogIndex(0), |last| last.index)
}

/// Whether the metadata Raft group has the voters that the metadata requires. Only the leader of that group can
/// determine this.
pub(crate) fn is_metadata_settled(core: &Core, state: &State) -> bool {
    let Some(raft) = core.controller.group() else {
        return false;
    };
    let Some(set) = state.replica_set(RaftGroupId::METADATA) else {
        return false;
    };

    has_voters(&raft, &TargetMembership::of(state, set))
}

/// Whether the replica on `node` should be a voter but has not been reported as one.
pub(crate) fn awaits_promotion(state: &State, set: &ReplicaSet, node: NodeId) -> bool {
    let Some(id) = set.replica_on(node).map(|replica| replica.replica_id) else {
        return false;
    };
    let is_voter = match &set.membership {
        Some(reported) => reported.voters.contains(&id),
        None => set.founding.iter().any(|founder| founder.replica_id == id),
    };

    // Do not count a replica that a reassignment is still moving to this node, so that the node stays ready during
    // the reassignment.
    !is_voter && !set.is_adding(node) && TargetMembership::of(state, set).voters.contains(&id)
}

/// The result of one reconfiguration step.
enum Progress {
    /// The membership matches the target.
    Reached,
    /// Leadership was transferred, and the new leader continues the change.
    LeadershipTransferred,
    /// A replica is not ready yet.
    Waiting,
}

/// Advances the reconfiguration of one group as far as is possible now. The caller must have confirmed the metadata
/// since this node became the leader in `epoch`.
async fn step(core: &Core, group: RaftGroupId, epoch: LeaderEpoch) {
    let state = core.metadata.state();
    // The leadership or the target may have changed while the group waited for its turn.
    if pending_epoch(core, &state, group) != Some(epoch) {
        return;
    }
    let Some(set) = state.replica_set(group) else {
        return;
    };
    let Some(raft) = core.raft.group(group) else {
        return;
    };

    let wanted = TargetMembership::of(&state, set);
    tracing::debug!(%group, %epoch, "changing the membership");
    let outcome = match change(core, &raft, epoch, &wanted).await {
        Ok(Progress::Reached) => {
            let reassignment = set.moving.as_ref().map(|moving| moving.number);
            report(core, &raft, epoch, reassignment).await
        }
        Ok(Progress::LeadershipTransferred) => Ok(()),
        Ok(Progress::Waiting) => promote_early(core, &raft, epoch, set, &wanted).await,
        Err(error) => Err(error),
    };

    match outcome {
        Ok(()) | Err(ChangeError::ShuttingDown | ChangeError::NotLeader { .. }) => {}
        Err(error) => tracing::info!(%group, %error, "could not change the membership; retrying"),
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
    if !is_recovered || wanted.all.iter().all(|replica| can_vote(core, replica)) {
        return Ok(());
    }

    let end = last_index(raft);
    let is_ready = |member: &Member| {
        let Voter {
            replica_id,
            node_id,
            ..
        } = member.replica;
        wanted.voters.contains(&replica_id)
            && !set.is_adding(node_id)
            && can_vote(core, &member.replica)
            && is_caught_up(member, end)
    };

    let mut voters = voter_ids(raft);
    let count_before = voters.len();
    if count_before < wanted.voters.len() {
        let ready = raft.members().into_iter().filter(is_ready);
        voters.extend(ready.map(|member| member.replica.replica_id));
    }

    // Joint consensus remains if an earlier promotion was interrupted.
    if voters.len() > count_before || (raft.is_joint() && count_before <= wanted.voters.len()) {
        raft.change_membership(epoch, voters.clone()).await?;
    }

    let reported = set.membership.as_ref();
    let are_voters_reported =
        reported.is_some_and(|reported| voters.iter().all(|id| reported.voters.contains(id)));
    if !are_voters_reported {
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
    add_missing_learners(raft, wanted).await?;

    let members = raft.members();
    let voters: BTreeSet<_> = members
        .iter()
        .filter(|member| member.votes)
        .map(|member| member.replica.replica_id)
        .collect();

    // A leader that is being removed stays a voter until it has transferred leadership to a remaining replica.
    let mut next_voters = wanted.voters.clone();
    let is_leader_leaving = next_voters.insert(raft.replica_id());

    // During joint consensus, `voters` is the union of the old and the new voters.
    if voters != next_voters || raft.is_joint() {
        if !can_change_voters(core, raft, &members, &next_voters) {
            return Ok(Progress::Waiting);
        }
        raft.change_membership(epoch, next_voters).await?;
    }

    if is_leader_leaving {
        return transfer_leadership(core, raft, wanted).await;
    }

    remove_unwanted_learners(raft, wanted).await?;
    Ok(Progress::Reached)
}

async fn add_missing_learners(
    raft: &RaftGroup,
    wanted: &TargetMembership,
) -> Result<(), ChangeError> {
    let members = raft.members();
    for replica in &wanted.all {
        if find_member(&members, replica.replica_id).is_none() {
            raft.add_learner(*replica).await?;
        }
    }
    Ok(())
}

fn find_member(members: &[Member], id: ReplicaId) -> Option<&Member> {
    members
        .iter()
        .find(|member| member.replica.replica_id == id)
}

/// Whether the new voters have caught up, and the change to `next_voters` can commit.
fn can_change_voters(
    core: &Core,
    raft: &RaftGroup,
    members: &[Member],
    next_voters: &BTreeSet<ReplicaId>,
) -> bool {
    let end = last_index(raft);
    let is_ready = |&id: &ReplicaId| {
        find_member(members, id).is_some_and(|member| member.votes || is_caught_up(member, end))
    };
    if !next_voters.iter().all(is_ready) {
        tracing::debug!(group = %raft.id(), ?members, %end, "a learner is not caught up yet");
        return false;
    }

    // A change that has begun must be completed.
    if raft.is_joint() {
        return true;
    }

    // Without a running majority of the new voters, the change would stop a group that may still have its old majority.
    let running = members
        .iter()
        .map(|member| member.replica)
        .filter(|replica| next_voters.contains(&replica.replica_id))
        .filter(|replica| can_vote(core, replica))
        .count();
    2 * running > next_voters.len()
}

/// Whether a majority may depend on `replica`. Its node may be running on another disk, or on one that is retired.
fn can_vote(core: &Core, replica: &Voter) -> bool {
    core.reaches_registered_disk(replica.node_id)
        && !core.metadata.state().is_retired(&replica.node_uuid)
}

async fn remove_unwanted_learners(
    raft: &RaftGroup,
    wanted: &TargetMembership,
) -> Result<(), ChangeError> {
    let unwanted: BTreeSet<_> = raft
        .members()
        .iter()
        .map(|member| member.replica.replica_id)
        .filter(|&id| !wanted.contains(id))
        .collect();

    if !unwanted.is_empty() {
        raft.remove_learners(unwanted).await?;
    }
    Ok(())
}

/// Transfers leadership to the first reachable replica among those that remain voters after the membership change.
/// The most suitable node is the first choice. One that does not replicate is skipped, because a failed transfer ends
/// in an election.
async fn transfer_leadership(
    core: &Core,
    raft: &RaftGroup,
    wanted: &TargetMembership,
) -> Result<Progress, ChangeError> {
    let is_successor = |replica: &&Voter| {
        wanted.voters.contains(&replica.replica_id) && core.is_connected(replica.node_id)
    };
    let mut successors: Vec<_> = wanted.all.iter().filter(is_successor).collect();
    successors.sort_by_cached_key(|replica| core.suitability_of(replica.node_id));

    for successor in successors {
        match raft.prepare_transfer(successor.node_id).await {
            Err(ChangeError::Timeout(_)) => continue,
            prepared => prepared?,
        }

        core.hooks.before_transfer(&[raft.id()]).await;
        raft.transfer_to(successor.node_id).await?;
        return Ok(Progress::LeadershipTransferred);
    }

    Ok(Progress::Waiting)
}

/// Whether a member has everything that was committed when it joined, and is close to the log end `end`.
///
/// Promotions, leadership transfers and permissions to stop use this rule. Readiness, reassignments and findings follow
/// from it, because they count only voters. The membership entry is the target because every leader knows it, and
/// because writes do not move it.
pub(crate) fn is_caught_up(member: &Member, end: LogIndex) -> bool {
    let is_close = |matching: LogId| matching.index.0 + CAUGHT_UP_ENTRIES >= end.0;
    member.has_membership && member.matching.is_some_and(is_close)
}

/// Reports the Raft group's current membership to the controller, and that `reassignment`, if any, is complete. If the
/// report is not recorded, the group still needs work, so its next step reports again.
async fn report(
    core: &Core,
    raft: &RaftGroup,
    epoch: LeaderEpoch,
    reassignment: Option<u64>,
) -> Result<(), ChangeError> {
    // A majority must confirm that this node is still the leader.
    let group = raft.id();
    if let Err(error) = raft.read_index().await {
        tracing::info!(%group, %error, "could not report the membership; retrying");
        return Ok(());
    }

    let members = raft.settled_members().await?;
    let voters = members.iter().filter(|member| member.votes);
    let learners = members.iter().filter(|member| !member.votes);
    let membership = MembershipReport {
        epoch,
        log_index: last_index(raft),
        voters: voters.map(|member| member.replica.replica_id).collect(),
        learners: learners.map(|member| member.replica.replica_id).collect(),
    };

    let command = match reassignment {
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
    if let Err(error) = core.controller.propose(&command, METADATA_TIMEOUT).await {
        tracing::info!(%group, %error, "could not report the membership; retrying");
    }
    Ok(())
}
