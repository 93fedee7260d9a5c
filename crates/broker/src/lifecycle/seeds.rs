//! What the other seeds hold against this node: its cluster, its name, its disk.
//!
//! A seed that refuses this node may itself be misconfigured. If most seeds refuse it, this node is at fault
//! and stops; until then its readiness reports their objections.

use std::time::Duration;

use floe_model::NodeId;
use floe_raft::CallError;
use floe_rpc::{ClusterReply, ClusterRequest, Refusal, SeedState};
use futures::stream::{FuturesUnordered, StreamExt as _};

use crate::core::{Core, MissingSeed, Objection};
use crate::{NodeFailure, NotReadyReason};

/// How long one seed may take to answer.
const ANSWER: Duration = Duration::from_secs(1);
/// A process that just ended is believed to run until its connections are given up.
const REPLACED_LIMIT: Duration = Duration::from_secs(3);
/// Nodes that are started together need this long to find each other; the log is quiet until then.
const MISSING_LOGGED_AFTER: Duration = Duration::from_secs(2);

/// A seed that this node needs in order to found or join a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AwaitedSeed {
    pub(crate) seed: NodeId,
    pub(crate) address: String,
    pub(crate) why: String,
}

/// Asks a seed what it is and what it knows; nothing when it is silent or refuses.
pub(crate) async fn ask(core: &Core, seed: NodeId) -> Option<SeedState> {
    let request = ClusterRequest::ProbeSeed {
        cluster_name: core.config.cluster_name.clone(),
        seeds: core.lifecycle.seeds.clone(),
    };
    let answer = core.raft.cluster_call(seed, request, ANSWER).await;
    let (state, refusal) = match answer {
        Ok(ClusterReply::Seed(state)) => (Some(state), None),
        Ok(_) => (None, None),
        Err(CallError::Refused { refusal, .. }) => (None, Some(refusal)),
        Err(error) => {
            tracing::debug!(%seed, %error, "seed did not answer");
            (None, None)
        }
    };
    core.lifecycle
        .objections
        .note(seed, refusal, core.env.clock.now());
    note_answer(core, seed, state.is_some());
    state
}

/// Remembers whether a seed answered, and logs each new cause for which the founding waits for it.
fn note_answer(core: &Core, seed: NodeId, has_answered: bool) {
    let missing_seeds = &core.health.missing_seeds;
    if has_answered {
        missing_seeds.lock().remove(&seed);
        return;
    }
    let now = core.env.clock.now();
    let awaited = awaited(core).into_iter().find(|one| one.seed == seed);
    let mut missing_seeds = missing_seeds.lock();
    let missing = missing_seeds.entry(seed).or_insert(MissingSeed {
        since: now,
        logged: None,
    });
    if let Some(AwaitedSeed { address, why, .. }) = awaited
        && now.saturating_sub(missing.since) >= MISSING_LOGGED_AFTER
        && missing.logged.as_ref() != Some(&why)
    {
        tracing::warn!(%seed, %address, %why, "waiting for a seed: founding a cluster needs every seed");
        missing.logged = Some(why);
    }
}

/// The seeds that keep this node from founding or joining a cluster.
pub(crate) fn awaited(core: &Core) -> Vec<AwaitedSeed> {
    // The first controller needs every seed once more, to record the founding.
    let is_founding = core.controller.is_here() && core.metadata.state().formation().is_none();
    if core.journal.identity().cluster_id.is_some() && !is_founding {
        return Vec::new();
    }
    let missing: Vec<NodeId> = core.health.missing_seeds.lock().keys().copied().collect();
    let describe = |(seed, address): &(NodeId, String), why| AwaitedSeed {
        seed: *seed,
        address: address.clone(),
        why,
    };
    let has_waited = core
        .env
        .clock
        .now()
        .saturating_sub(core.lifecycle.started_at)
        >= MISSING_LOGGED_AFTER;
    if missing.is_empty() && has_waited && !core.is_lowest_seed() {
        let why = "it founds the cluster once it reaches every other seed; see its log";
        let founder = core.lifecycle.seeds.first();
        return Vec::from_iter(founder.map(|founder| describe(founder, why.to_owned())));
    }
    let seeds = core
        .lifecycle
        .seeds
        .iter()
        .filter(|(seed, _)| missing.contains(seed));
    seeds
        .map(|seed| describe(seed, core.link_fault(seed.0)))
        .collect()
}

/// Asks the other seeds until it is clear whether this node must stop.
pub(crate) async fn check(core: &Core) -> Option<NodeFailure> {
    let others = core.other_seeds().into_iter();
    let mut asked: FuturesUnordered<_> = others.map(|seed| ask(core, seed)).collect();
    while asked.next().await.is_some() {
        let failure = verdict(core);
        let may_refuse = core.lifecycle.objections.count() + asked.len();
        if failure.is_some() || 2 * may_refuse <= core.lifecycle.seeds.len() {
            return failure;
        }
    }
    None
}

/// Why this node must stop, by what the seeds said last.
pub(crate) fn verdict(core: &Core) -> Option<NodeFailure> {
    let now = core.env.clock.now();
    let by_seed = core.lifecycle.objections.all();
    let lasts = |objection: &Objection| match objection.refusal {
        Refusal::ForeignDisk { .. } | Refusal::DiskInUse { .. } => {
            now.saturating_sub(objection.since) >= REPLACED_LIMIT
        }
        _ => true,
    };
    let lasting = by_seed.iter().filter(|(_, objection)| lasts(objection));
    let mut failures: Vec<_> = lasting
        .filter_map(|(seed, objection)| failure(core, *seed, &objection.refusal))
        .collect();
    let is_most = 2 * failures.len() > core.lifecycle.seeds.len();
    failures.pop().filter(|_| is_most)
}

/// Refusals and missing seeds, as reasons not to be ready.
pub(crate) fn reasons(core: &Core) -> Vec<NotReadyReason> {
    let by_seed = core.lifecycle.objections.all();
    let reason = |(seed, Objection { refusal, .. }): (NodeId, Objection)| {
        let why = failure(core, seed, &refusal)
            .map_or_else(|| refusal.to_string(), |failure| failure.to_string());
        NotReadyReason::Refused { seed, why }
    };
    let waiting =
        |AwaitedSeed { seed, address, why }| NotReadyReason::WaitingForSeed { seed, address, why };
    let mut awaited = awaited(core);
    awaited.retain(|one| !by_seed.contains_key(&one.seed));
    let refusals = by_seed.into_iter().map(reason);
    refusals.chain(awaited.into_iter().map(waiting)).collect()
}

/// What a refusal says of this node, if it is at fault. Either side may have been the one that
/// refused.
fn failure(core: &Core, seed: NodeId, refusal: &Refusal) -> Option<NodeFailure> {
    let node_id = core.config.node_id;
    match refusal {
        Refusal::WrongCluster { ours, theirs } => {
            let disk = core.journal.identity().cluster_id?;
            Some(NodeFailure::WrongCluster {
                ours: disk,
                theirs: if *ours == disk { *theirs } else { *ours },
            })
        }
        Refusal::WrongClusterName { ours, theirs } => {
            let configured = &core.config.cluster_name;
            let theirs = if ours == configured { theirs } else { ours };
            Some(NodeFailure::WrongClusterName {
                peer: seed,
                ours: configured.clone(),
                theirs: theirs.clone(),
            })
        }
        Refusal::ForeignDisk {
            node_id: of,
            expected,
            ..
        } if *of == node_id => Some(match core.lifecycle.identity.cluster_id {
            Some(_) => NodeFailure::DiskReplaced {
                node_id,
                ours: core.lifecycle.identity.node_uuid,
                theirs: *expected,
                since_ms: None,
            },
            None => NodeFailure::NodeIdTaken {
                node_id,
                theirs: *expected,
            },
        }),
        Refusal::DiskInUse { node_id: of } if *of == node_id => {
            Some(NodeFailure::DiskInUse { node_id })
        }
        Refusal::ForeignDisk { .. }
        | Refusal::DiskInUse { .. }
        | Refusal::UnsupportedVersion { .. }
        // The level is followed elsewhere.
        | Refusal::OldBuild { .. }
        | Refusal::Unsealed { .. }
        | Refusal::WrongNode { .. }
        | Refusal::WrongListener
        | Refusal::NotReady
        | Refusal::LoginRequired
        | Refusal::LoginFailed
        | Refusal::Malformed
        | Refusal::TlsRequired
        | Refusal::Untrusted { .. }
        | Refusal::Http => None,
    }
}

/// What it means that the controller refuses this node.
pub(crate) fn rejected(core: &Core, refusal: floe_metadata::Refusal) -> NodeFailure {
    let (node_id, node_uuid) = (core.config.node_id, core.lifecycle.identity.node_uuid);
    match refusal {
        floe_metadata::Refusal::DiskReplaced {
            current, since_ms, ..
        } => NodeFailure::DiskReplaced {
            node_id,
            ours: node_uuid,
            theirs: current,
            since_ms: Some(since_ms),
        },
        // The disk was retired without a replacement, so its node was removed.
        floe_metadata::Refusal::RetiredDisk { .. } => NodeFailure::Removed { node_id, node_uuid },
        refusal => NodeFailure::Rejected {
            node_id,
            node_uuid,
            refusal,
        },
    }
}
