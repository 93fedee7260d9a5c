//! Probes the other seeds, and evaluates their reasons for refusing this node: a different cluster id, a different
//! cluster name, or a conflicting disk.
//!
//! A single seed that refuses this node may itself be misconfigured. The node stops only if a majority of the seeds
//! refuses it. Until then, its readiness check reports the refusals.

use std::time::Duration;

use floe_model::NodeId;
use floe_raft::CallError;
use floe_rpc::{ClusterReply, ClusterRequest, Refusal, SeedState};
use futures::stream::{FuturesUnordered, StreamExt as _};

use super::Lifecycle;
use crate::config::Bootstrap;
use crate::core::Core;
use crate::error::NodeFailure;
use crate::features::lifecycle::objections::Objection;
use crate::features::lifecycle::restore::state::Evidence;
use crate::report::status::NotReadyReason;

/// The timeout of a probe.
const ANSWER: Duration = Duration::from_secs(1);
/// How long this node tolerates reports that another process is running with its node id. Such reports are expected
/// just after a restart, because peers consider the old process to be running until its connections time out.
const REPLACED_LIMIT: Duration = Duration::from_secs(3);
/// Missing seeds are logged only after this delay, because nodes that start together need a moment to connect.
const MISSING_LOGGED_AFTER: Duration = Duration::from_secs(2);

/// A seed that does not answer.
pub(crate) struct MissingSeed {
    /// When the first probe failed.
    pub(crate) since: Duration,
    /// The cause that was logged last.
    pub(crate) logged: Option<String>,
}

/// A seed node whose response this node needs in order to create or join a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AwaitedSeed {
    pub(crate) seed: NodeId,
    pub(crate) address: String,
    pub(crate) why: String,
}

/// Probes a seed for its identity and cluster. Returns `None` if the seed is unreachable or refuses this node.
pub(crate) async fn ask(lifecycle: &Lifecycle, seed: NodeId) -> Option<SeedState> {
    let core = &lifecycle.core;
    let request = ClusterRequest::ProbeSeed {
        cluster_name: core.config.cluster_name.clone(),
        seeds: core.process.seeds.clone(),
    };
    let answer = core.raft.cluster_call(seed, request, ANSWER).await;
    let (state, refusal) = match answer {
        Ok(ClusterReply::Seed(state)) => (Some(state), None),
        Ok(_) => (None, None),
        Err(CallError::Refused { refusal, .. }) => (None, Some(refusal)),
        Err(error) => {
            tracing::debug!(%seed, %error, "seed did not respond");
            (None, None)
        }
    };
    lifecycle
        .objections
        .note(seed, refusal, core.env.clock.now());
    note_answer(lifecycle, seed, state.is_some());
    state
}

/// Records whether a seed node responded to a probe. While the creation of the cluster is waiting for that seed, each
/// new reason for the missing response is logged once.
fn note_answer(lifecycle: &Lifecycle, seed: NodeId, has_answered: bool) {
    let core = &lifecycle.core;
    let missing_seeds = &lifecycle.missing_seeds;
    if has_answered {
        missing_seeds.lock().remove(&seed);
        return;
    }
    let now = core.env.clock.now();
    let awaited = awaited(lifecycle).into_iter().find(|one| one.seed == seed);
    let mut missing_seeds = missing_seeds.lock();
    let missing = missing_seeds.entry(seed).or_insert(MissingSeed {
        since: now,
        logged: None,
    });
    if let Some(AwaitedSeed { address, why, .. }) = awaited
        && now.saturating_sub(missing.since) >= MISSING_LOGGED_AFTER
        && missing.logged.as_ref() != Some(&why)
    {
        tracing::warn!(%seed, %address, %why, "waiting for a seed: creating a new cluster needs every seed");
        missing.logged = Some(why);
    }
}

/// The seed nodes that this node is still waiting for before it can create or join a cluster.
pub(crate) fn awaited(lifecycle: &Lifecycle) -> Vec<AwaitedSeed> {
    let core = &lifecycle.core;
    // The first controller of a new cluster needs one more response from every seed node before it can write the
    // creation of the cluster to the metadata log.
    let is_founding = core.controller.is_local() && core.metadata.state().formation().is_none();
    if core.journal.identity().cluster_id.is_some() && !is_founding {
        return Vec::new();
    }
    let missing: Vec<NodeId> = lifecycle.missing_seeds.lock().keys().copied().collect();
    let describe = |(seed, address): &(NodeId, String), why| AwaitedSeed {
        seed: *seed,
        address: address.clone(),
        why,
    };
    let has_waited =
        core.env.clock.now().saturating_sub(core.process.started_at) >= MISSING_LOGGED_AFTER;
    if missing.is_empty() && has_waited && !core.is_lowest_seed() && !awaits_init(lifecycle) {
        let why = "it founds the cluster once it reaches every other seed; see its log";
        let founder = core.process.seeds.first();
        return Vec::from_iter(founder.map(|founder| describe(founder, why.to_owned())));
    }
    let seeds = core
        .process
        .seeds
        .iter()
        .filter(|(seed, _)| missing.contains(seed));
    seeds
        .map(|seed| describe(seed, core.link_fault(seed.0)))
        .collect()
}

/// Whether this node has found no cluster, and creates one only on request.
pub(crate) fn awaits_init(lifecycle: &Lifecycle) -> bool {
    let core = &lifecycle.core;
    core.config.bootstrap == Bootstrap::Manual
        && core
            .journal
            .group(floe_model::RaftGroupId::METADATA)
            .is_none()
        && lifecycle.founding.lock().is_none()
        && core.process.discovered_members.lock().is_empty()
        && core
            .journal
            .identity()
            .cluster_id
            .is_none_or(|id| super::formation::is_own(core, id))
}

/// Probes the other seeds until it is clear whether a majority refuses this node.
pub(crate) async fn check(lifecycle: &Lifecycle) -> Option<NodeFailure> {
    let core = &lifecycle.core;
    let others = core.other_seeds().into_iter();
    let mut asked: FuturesUnordered<_> = others.map(|seed| ask(lifecycle, seed)).collect();
    while asked.next().await.is_some() {
        let failure = verdict(lifecycle);
        let may_refuse = lifecycle.objections.count() + asked.len();
        if failure.is_some() || 2 * may_refuse <= core.process.seeds.len() {
            return failure;
        }
    }
    None
}

/// Returns the error with which this node must stop, if a majority of the seed nodes refused this node in their latest
/// responses.
pub(crate) fn verdict(lifecycle: &Lifecycle) -> Option<NodeFailure> {
    let core = &lifecycle.core;
    let now = core.env.clock.now();
    let by_seed = lifecycle.objections.all();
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
    let is_most = 2 * failures.len() > core.process.seeds.len();
    failures.pop().filter(|_| is_most)
}

/// The reasons why this node is not ready that concern seed nodes: seeds that refuse this node, and seeds that do not
/// respond.
pub(crate) fn reasons(lifecycle: &Lifecycle) -> Vec<NotReadyReason> {
    let by_seed = lifecycle.objections.all();
    let reason = |(seed, Objection { refusal, .. }): (NodeId, Objection)| {
        let why = failure(&lifecycle.core, seed, &refusal)
            .map_or_else(|| refusal.to_string(), |failure| failure.to_string());
        NotReadyReason::Refused { seed, why }
    };
    let waiting =
        |AwaitedSeed { seed, address, why }| NotReadyReason::WaitingForSeed { seed, address, why };
    let mut awaited = awaited(lifecycle);
    awaited.retain(|one| !by_seed.contains_key(&one.seed));
    let groups = *lifecycle.groups_needing_old_disk.lock();
    let refusals = by_seed.into_iter().map(reason);
    let init = awaits_init(lifecycle).then_some(NotReadyReason::WaitingForInit);
    refusals
        .chain(awaited.into_iter().map(waiting))
        .chain(init)
        .chain(groups.map(|groups| NotReadyReason::WaitingForOldDisk { groups }))
        .collect()
}

/// Converts a refused handshake between this node and `seed` into the error with which this node should stop. Returns
/// `None` if the refusal does not indicate a fault of this node. The refusal may have come from either of the two
/// nodes.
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
        } if *of == node_id => Some(match core.journal.group(floe_model::RaftGroupId::METADATA) {
            Some(_) => NodeFailure::DiskReplaced {
                node_id,
                ours: core.process.identity.node_uuid,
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
        // Feature level conflicts are handled in `operations::upgrade`.
        | Refusal::OldBuild { .. }
        | Refusal::Unsealed { .. }
        | Refusal::WrongNode { .. }
        | Refusal::WrongListener
        | Refusal::NotReady
        | Refusal::LoginRequired
        | Refusal::LoginFailed
        | Refusal::TokenRejected { .. }
        | Refusal::KeysUnavailable
        | Refusal::Malformed
        | Refusal::TlsRequired
        | Refusal::Untrusted { .. }
        | Refusal::Http => None,
    }
}

/// Fails unless the refusal of this node's registration shows a restored disk, from which the node recovers.
pub(crate) fn handle_refusal(
    lifecycle: &Lifecycle,
    refusal: floe_metadata::MetadataRefusal,
) -> Result<(), NodeFailure> {
    let core = &lifecycle.core;
    let floe_metadata::MetadataRefusal::StaleIncarnation { known, .. } = refusal else {
        return Err(rejected(core, refusal));
    };
    if !core.journal.starts().remembers(known) {
        lifecycle.note_restored(Evidence::Registration(known));
    }
    Ok(())
}

/// Converts the controller's refusal of this node's registration into a node failure.
pub(crate) fn rejected(core: &Core, refusal: floe_metadata::MetadataRefusal) -> NodeFailure {
    let (node_id, node_uuid) = (core.config.node_id, core.process.identity.node_uuid);
    match refusal {
        floe_metadata::MetadataRefusal::DiskReplaced {
            current, since_ms, ..
        } => NodeFailure::DiskReplaced {
            node_id,
            ours: node_uuid,
            theirs: current,
            since_ms: Some(since_ms),
        },
        // The metadata lists this node's disk as retired and names no replacement disk, which means that the node was
        // removed from the cluster.
        floe_metadata::MetadataRefusal::RetiredDisk { .. } => {
            NodeFailure::Removed { node_id, node_uuid }
        }
        floe_metadata::MetadataRefusal::DiskGivenUp { .. } => {
            NodeFailure::GivenUp { node_id, node_uuid }
        }
        refusal => NodeFailure::Rejected {
            node_id,
            node_uuid,
            refusal,
        },
    }
}
