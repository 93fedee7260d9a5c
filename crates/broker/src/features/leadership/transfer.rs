//! Preferred leader election: transfers leadership to the first replica in a group's list whose node is fit to
//! lead.
//!
//! Each leader decides for itself, so this works without a controller. A node that cannot write transfers all of
//! its leaderships immediately, and so does a node with a slow or hanging disk if a faster majority exists.
//! A draining node transfers a few at a time, as does a node that returns leaderships to a restarted peer. If no fit
//! node can take over, any node that is more [suitable](Suitability) does. A leader that an operator chose stays until
//! it becomes unfit or a preferred leader election is requested.
//!
//! Invariant: leadership is transferred only to a replica that this node is connected to and that has nearly caught up,
//! because the group accepts no writes during the transfer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{DesiredNodeState, ReplicaSet, State};
use floe_model::{NodeId, RaftGroupId};
use floe_raft::{RaftGroup, disk};
use futures::future::join;

use super::Leadership;
use super::deferral::Deferral;
use super::successor::{self, Candidate};
use crate::core::cluster::fitness::{Fitness, fitness};
use crate::core::cluster::node_facts;
use crate::core::cluster::suitability::Suitability;
use crate::core::{Core, Slices};
use crate::features::replicas::reconfiguration::is_caught_up;

/// The interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between transfers that are not urgent. Each transfer blocks writes to its group for a few
/// milliseconds.
const MOVE_PAUSE: Duration = Duration::from_millis(50);
/// The maximum total time of the pauses between leadership transfers. If many Raft groups are transferred, each pause
/// is shortened to stay within this time.
const ALL_MOVED_WITHIN: Duration = Duration::from_secs(3);
/// How many leaderships a node that is being drained transfers in each periodic check. There is no need to go faster,
/// because moving the node's replicas takes longer anyway.
const DRAINED_PER_CHECK: usize = 20;

/// Runs until the node begins to shut down.
pub(crate) async fn run(leadership: Arc<Leadership>) {
    let core = &leadership.core;
    let mut before = Fitness::Fit;
    let mut deferral = Deferral::new(core.config.controller.leaders_return_after);
    loop {
        let draining = tokio::time::timeout(CHECK_INTERVAL, core.draining.cancelled());
        if draining.await.is_ok() {
            // The shutdown transfers the leaderships itself, and the peers must not hand them back.
            node_facts::broadcast(core).await;
            return;
        }

        let now = fitness(core);
        if std::mem::replace(&mut before, now) != now {
            // Tell the peers first whether this node is able to lead. Otherwise they would transfer leadership back to
            // this node, based on its outdated status.
            node_facts::broadcast(core).await;
        }
        let is_shared_stall = now == Fitness::DiskHangs && !core.raft.stalled_peers().is_empty();
        if now != Fitness::Fit && !is_shared_stall {
            leadership.chosen_groups.lock().clear();
        }
        let mut moves = moves(&leadership, now).await;
        let pending: BTreeSet<_> = moves.iter().map(|&(group, _)| group).collect();
        leadership.failures.retain(|group| pending.contains(&group));
        sample_disks(core, &mut deferral, !moves.is_empty());
        moves.retain(|&one| !is_deferred(core, &deferral, now, one));
        if moves.is_empty() {
            continue;
        }
        let count = moves.len();
        let moved = match now {
            Fitness::DiskSlow | Fitness::DiskFull | Fitness::DiskHangs | Fitness::Unfit => {
                leadership.transfer_leaders(moves).await
            }
            Fitness::Fit | Fitness::Leaving => {
                one_by_one(&leadership, &mut deferral, now, moves).await
            }
        };
        tracing::info!(count, moved, fitness = ?now, "transferred leadership");
    }
}

fn sample_disks(core: &Core, deferral: &mut Deferral, has_moves: bool) {
    let nodes = core.peers().into_iter().chain([core.config.node_id]);
    let speeds = nodes.map(|node| (node, core.disk_speed(node)));
    deferral.sample(speeds, has_moves, core.env.clock.now());
}

/// Whether a transfer only serves the balance, and should wait for a saturated disk.
fn is_deferred(
    core: &Core,
    deferral: &Deferral,
    fitness: Fitness,
    (group, target): (RaftGroupId, NodeId),
) -> bool {
    let is_optional = fitness == Fitness::Fit && group != RaftGroupId::METADATA;
    is_optional && (deferral.waits_for(core.config.node_id) || deferral.waits_for(target))
}

/// Transfers the leadership of the Raft groups one at a time, so that only one group blocks its producers at any
/// moment. Stops early if this node's ability to lead changes from the value in `begun`.
async fn one_by_one(
    leadership: &Leadership,
    deferral: &mut Deferral,
    begun: Fitness,
    moves: Vec<(RaftGroupId, NodeId)>,
) -> u32 {
    let core = &leadership.core;
    let count = u32::try_from(moves.len()).unwrap_or(u32::MAX);
    let pause = MOVE_PAUSE.min(ALL_MOVED_WITHIN / count);
    let mut moved = 0;
    for (group, _) in moves {
        // Choose the new leader again: the node chosen earlier may have fallen behind, or an operator may have elected
        // a leader in the meantime.
        let node = target_leader(leadership, &core.metadata.state(), group, begun);
        sample_disks(core, deferral, true);
        let node = node.filter(|&node| !is_deferred(core, deferral, begun, (group, node)));
        let still_due = Vec::from_iter(node.map(|node| (group, node)));
        let transfer = leadership.transfer_leaders(still_due);
        moved += join(transfer, tokio::time::sleep(pause)).await.0;
        if fitness(core) != begun {
            break;
        }
    }
    moved
}

/// The groups that this node should stop leading, each with its new leader.
async fn moves(leadership: &Leadership, fitness: Fitness) -> Vec<(RaftGroupId, NodeId)> {
    let state = leadership.core.metadata.state();
    let mut groups = movable_groups(&leadership.core, &state, fitness);
    groups.remove(&RaftGroupId::METADATA);

    let mut moves = Vec::new();
    let mut slices = Slices::default();
    for group in groups.into_iter().chain([RaftGroupId::METADATA]) {
        slices.visit(1).await;
        if let Some(target) = target_leader(leadership, &state, group, fitness) {
            moves.push((group, target));
        }
        if fitness == Fitness::Leaving && moves.len() == DRAINED_PER_CHECK {
            break;
        }
    }
    moves
}

/// The groups that this node may have to give up if it leads them.
fn movable_groups(core: &Core, state: &State, fitness: Fitness) -> BTreeSet<RaftGroupId> {
    match fitness {
        // A healthy node gives up leadership only of the Raft groups whose preferred leader is another node.
        Fitness::Fit => {
            let offsets = state.offsets_partitions();
            let offsets = offsets.map(|one| one.replica_set.raft_group);
            let groups = offsets.chain(state.led_elsewhere());
            groups
                .chain(core.cluster.role_changes.unconfirmed())
                .collect()
        }
        Fitness::Leaving
        | Fitness::DiskSlow
        | Fitness::DiskFull
        | Fitness::DiskHangs
        | Fitness::Unfit => {
            let hosted = state.hosted_by(core.config.node_id);
            hosted.map(|set| set.raft_group).collect()
        }
    }
}

/// The node that should lead a group instead of this one, if any.
fn target_leader(
    leadership: &Leadership,
    state: &State,
    group: RaftGroupId,
    fitness: Fitness,
) -> Option<NodeId> {
    let core = &leadership.core;
    if group == RaftGroupId::METADATA {
        return next_controller(leadership, state, fitness);
    }
    let raft = core.raft.group(group)?;
    raft.role().serving_epoch()?;
    let set = state.replica_set(group)?;
    if fitness == Fitness::Fit {
        return first_before_this(leadership, set, &raft);
    }

    let is_drained = state.desired_state(core.config.node_id) != DesiredNodeState::Stay;
    let would_help = match fitness {
        Fitness::DiskHangs => raft.can_others_take_over(),
        Fitness::DiskSlow => is_drained || has_fast_majority(core, &raft),
        Fitness::Fit | Fitness::Leaving | Fitness::DiskFull | Fitness::Unfit => true,
    };
    if !would_help {
        return None;
    }

    let candidates = candidates(leadership, set, &raft, |node| core.suitability_of(node));
    successor::choose(core.own_suitability(fitness), candidates)
}

/// The other replicas that could take over at once, in the order of the replica list.
fn candidates<Rank>(
    leadership: &Leadership,
    set: &ReplicaSet,
    raft: &RaftGroup,
    rank_of: impl Fn(NodeId) -> Rank,
) -> impl Iterator<Item = Candidate<Rank>> {
    let core = &leadership.core;
    let nodes = set.replicas.iter().map(|one| one.node_id);
    let ready =
        nodes.filter(move |&node| node != core.config.node_id && is_ready(core, raft, node));

    ready.map(move |node| Candidate {
        node,
        rank: rank_of(node),
        has_slow_writes: core.has_slow_writes(node),
        failed_transfers: leadership.failures.count(raft.id(), node),
    })
}

/// Whether the other voters can elect a leader and commit without a slow disk. Otherwise a transfer would interrupt the
/// group for several slow writes, and would not make it faster. A lagging voter counts, because it catches up much
/// sooner from a leader with a fast disk.
fn has_fast_majority(core: &Core, raft: &RaftGroup) -> bool {
    let is_fast = |node| {
        node != core.config.node_id
            && core.suitability_of(node) <= Suitability::Fallback
            && core.is_connected(node)
            && !core.has_slow_writes(node)
    };
    let voters = raft.voters();
    2 * voters.iter().filter(|voter| is_fast(voter.node_id)).count() > voters.len()
}

/// Returns the first node in the Raft group's replica list that comes before this node, is able to lead the group, and
/// has been running long enough since its last restart.
fn first_before_this(
    leadership: &Leadership,
    set: &ReplicaSet,
    raft: &RaftGroup,
) -> Option<NodeId> {
    let core = &leadership.core;
    let me = core.config.node_id;
    let is_chosen = leadership.chosen_groups.lock().contains(&set.raft_group);
    let is_too_slow = |node| disk::has_very_slow_writes(&core.disk_speed(node));
    if set.preferred_leader() == Some(me) || is_chosen || is_too_slow(me) {
        return None;
    }
    let nodes = set.replicas.iter().map(|one| one.node_id);
    let mut before = nodes.take_while(|&node| node != me);
    before.find(|&node| {
        core.suitability_of(node) == Suitability::Fit
            && has_settled(core, node)
            && !is_too_slow(node)
            && is_ready(core, raft, node)
    })
}

/// The metadata voter that should be the controller instead of this node, if any.
///
/// Connectivity comes first, because a node that is cut off from the controller can neither serve new clients nor
/// coordinate consumer groups. That node also cannot win an election while the others still reach the controller.
/// The role moves only to a voter that ranks strictly better, so it does not move back and forth.
fn next_controller(leadership: &Leadership, state: &State, fitness: Fitness) -> Option<NodeId> {
    let core = &leadership.core;
    let controller = &core.controller;
    let raft = &controller.group().filter(|_| controller.is_local())?;
    let links = core.broken_links();
    let is_broken = |one: NodeId, other: NodeId| links.contains(&(one.min(other), one.max(other)));
    let broken_at = |node| {
        let ends_here = |&&(one, other): &&(NodeId, NodeId)| one == node || other == node;
        links.iter().filter(ends_here).count()
    };
    let me = core.config.node_id;

    // A rank is the number of broken links, and then the suitability.
    let own = match fitness {
        Fitness::DiskHangs if !raft.can_others_take_over() => return None,
        Fitness::DiskHangs | Fitness::Unfit => (usize::MAX, Suitability::Unable),
        Fitness::DiskSlow if has_fast_majority(core, raft) => {
            (broken_at(me), Suitability::SlowDisk)
        }
        Fitness::Fit | Fitness::DiskSlow => (broken_at(me), Suitability::Fit),
        Fitness::Leaving | Fitness::DiskFull => (broken_at(me), Suitability::Fallback),
    };

    let rank_of = |node| {
        // Nodes report a broken link at different moments, and older versions report none. A peer that this node cannot
        // reach therefore also counts against `node`, unless that has reported a connection to it.
        let connected = core.health.report_of(node).connected;
        let is_unproven = |&peer: &NodeId| {
            is_broken(me, peer)
                && peer != node
                && !is_broken(node, peer)
                && !connected.contains(&peer)
        };
        let broken = broken_at(node) + core.peers().into_iter().filter(is_unproven).count();

        // A full disk does not delay changes of the metadata, but a slow one does, however many links work.
        match core.suitability_of(node) {
            Suitability::Fit => (broken, Suitability::Fit),
            Suitability::Unable => (usize::MAX, Suitability::Unable),
            _ if core.has_slow_disk(node) => (usize::MAX, Suitability::SlowDisk),
            _ => (broken, Suitability::Fallback),
        }
    };

    let set = state.replica_set(RaftGroupId::METADATA)?;
    successor::choose(own, candidates(leadership, set, raft, rank_of))
}

fn has_settled(core: &Core, node: NodeId) -> bool {
    let known = core.cluster.peer_facts.get(node);
    let probation = core.config.controller.leaders_return_after;
    known.is_some_and(|known| known.has_settled(probation, core.env.clock.now()))
}

/// Whether a transfer to `node` would be quick.
fn is_ready(core: &Core, raft: &RaftGroup, node: NodeId) -> bool {
    core.is_connected(node) && has_caught_up(raft, node)
}

/// Whether `node` is a voter of the Raft group and has nearly all of its log.
fn has_caught_up(raft: &RaftGroup, node: NodeId) -> bool {
    let end = raft.log().last_log_id().map(|last| last.index);
    let members = raft.members();
    let mut voters = members.iter().filter(|one| one.votes);
    voters.any(|one| one.replica.node_id == node && is_caught_up(one, end.unwrap_or_default()))
}
