//! Makes a started node a member of its cluster: opens its metadata replica, records the founding of a new cluster,
//! and registers the node with the controller.

use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{Command, MetadataRefusal, NodeRegistration};
use floe_model::{Incarnation, NodeId, RaftGroupId};
use floe_raft::OpenRaftGroupError;

use super::Lifecycle;
use crate::core::Core;
use crate::error::{Error, NodeFailure};
use crate::features::cluster::listeners;
use crate::features::healing;
use crate::features::lifecycle::formation::{ask_for_replica, initial_level, watch_for_seekers};
use crate::features::lifecycle::restore::witness;
use crate::features::lifecycle::{
    foreign_callers, other_cluster, removal, replacement, restore, seeds,
};
use crate::features::replicas::reconciler;
use crate::metadata::{METADATA_TIMEOUT, MetadataMachine, MetadataPublisher, ProposalError};

/// The interval between attempts to write the creation of a new cluster to the metadata log.
const RETRY: Duration = Duration::from_millis(10);
/// The interval between attempts to register.
const REGISTER_RETRY: Duration = Duration::from_millis(100);
/// A shorter timeout for registering with the controller. It applies while this node may be connected to the wrong
/// cluster, so that the node detects such a mistake quickly.
const REGISTER_FIRST: Duration = Duration::from_secs(2);

/// Joins the cluster, then starts the background tasks that follow its metadata.
pub(crate) async fn run(lifecycle: Arc<Lifecycle>, publisher: MetadataPublisher) {
    let core = &lifecycle.core;
    core.spawn_until_stop(restore::run(Arc::clone(&lifecycle), publisher.clone()));

    let (joined, wrong_cluster) =
        tokio::join!(join(&lifecycle, publisher), foreign_disk(&lifecycle));
    if let Some(failure) = joined.err().or(wrong_cluster) {
        core.fail(failure);
        return;
    }

    reconciler::follow_peers(&lifecycle.replicas);
    witness::note_loaded(&lifecycle).await;

    core.spawn_until_stop(complete_founding(Arc::clone(&lifecycle)));
    for feature in core.hooks.features() {
        feature.on_joined();
    }
    core.spawn_until_stop(removal::watch(Arc::clone(&lifecycle)));
    core.spawn_until_stop(foreign_callers::watch(Arc::clone(&lifecycle)));

    if let Err(failure) = register(&lifecycle).await {
        core.fail(failure);
        return;
    }

    core.spawn_until_stop(other_cluster::watch(Arc::clone(&lifecycle)));
    listeners::register(core).await;
    restore::trim_starts(core).await;
}

/// Checks whether the seed nodes belong to a different cluster than this node's data directory does. The check must run
/// before the metadata in the directory is used, because that metadata would make the node connect to the peers of the
/// directory's cluster instead of to the seeds.
async fn foreign_disk(lifecycle: &Lifecycle) -> Option<NodeFailure> {
    // A directory without a cluster id may join any cluster.
    lifecycle.core.process.identity.cluster_id?;
    seeds::check(lifecycle).await
}

/// Opens the local metadata replica. A node that has none first forms or joins a cluster.
async fn join(lifecycle: &Lifecycle, publisher: MetadataPublisher) -> Result<(), NodeFailure> {
    let core = &lifecycle.core;
    let spec = match core.raft.stored_spec(RaftGroupId::METADATA) {
        Some(spec) => Some(spec),
        None => replacement::join_unless_copy(lifecycle).await?,
    };
    let Some(spec) = spec else {
        return Ok(());
    };

    // An outdated replica is loaded for the addresses of the peers, but only until its successor is known.
    let starts = core.journal.starts();
    if !starts.is_all_outdated() && starts.is_outdated(spec.replica_id) {
        return Ok(());
    }

    let opened = loop {
        if !starts.is_all_outdated() {
            healing::wait_for_metadata(core).await;
        }

        let machine = Box::new(MetadataMachine::new(publisher.clone()));
        core.metadata.set_replaying(true);
        let opened = core.raft.open_group(spec.clone(), machine).await;
        core.metadata.set_replaying(false);

        // The replay reads the log again, and can meet damage that the check before it did not.
        let log = core.journal.group(RaftGroupId::METADATA);
        let is_being_healed = log.is_some_and(|log| log.awaits_healing());
        if opened.is_ok() || !is_being_healed || starts.is_all_outdated() {
            break opened;
        }
    };

    match opened {
        Ok(group) => {
            core.controller.set_group(Some(group));
            Ok(())
        }
        Err(_) if starts.is_all_outdated() => Ok(()),
        Err(OpenRaftGroupError::ShuttingDown) => Ok(()),
        Err(OpenRaftGroupError::Damaged { .. }) => Err(NodeFailure::MetadataLost),
        Err(error) => Err(NodeFailure::Metadata(Arc::new(error))),
    }
}

/// If this node is the first controller of a new cluster, writes the creation of the cluster to the metadata log.
/// Writing that entry requires a response from every seed node. Then waits for the initial feature level.
async fn complete_founding(lifecycle: Arc<Lifecycle>) {
    let core = &lifecycle.core;
    loop {
        if core.metadata.state().formation().is_some() {
            initial_level::reach(core).await;
            core.metadata.set_founded();
            return;
        }

        if core.controller.is_local()
            && let Some(command) = founding_command(&lifecycle).await
            && initial_level::mark_founders(core).await
        {
            propose_founding(core, &command).await;
            continue;
        }
        if core.controller.is_local() {
            tokio::time::sleep(RETRY).await;
            continue;
        }

        // Wait until another node has written the creation of the cluster to the metadata log, or until this node
        // becomes the controller. That may have happened since the check above, so the wait has a timeout.
        let formed = core
            .metadata
            .wait_for(|view| view.state.formation().is_some());
        tokio::select! {
            _ = formed => {}
            _ = tokio::time::timeout(RETRY, core.controller.role_changed()) => {}
        }
    }
}

async fn propose_founding(core: &Arc<Core>, command: &Command) {
    match core.controller.propose(command, METADATA_TIMEOUT).await {
        Ok(_) => {
            core.spawn_until_stop(watch_for_seekers(Arc::clone(core)));
        }
        Err(ProposalError::Refused(MetadataRefusal::AlreadyFormed)) => {}
        Err(error) => tracing::warn!(%error, "could not record the creation of the new cluster"),
    }
}

/// Builds the command that creates the cluster from the registrations of all seeds. Returns `None` if one is missing.
async fn founding_command(lifecycle: &Lifecycle) -> Option<Command> {
    let core = &lifecycle.core;
    let mut seeds = vec![core.process.registration.clone()];
    for (seed, _) in &core.process.seeds {
        if *seed != core.config.node_id {
            seeds.push(ask_registration(lifecycle, *seed).await?);
        }
    }

    // The entry that records the creation of the cluster must name the disks that hold the initial metadata replicas.
    // If a seed node has had its disk replaced in the meantime, the metadata is updated when that node registers.
    let voters = core.controller.group()?.voters();
    for seed in &mut seeds {
        let voter = voters.iter().find(|voter| voter.node_id == seed.node_id);
        if let Some(voter) = voter
            && voter.node_uuid != seed.node_uuid
        {
            seed.node_uuid = voter.node_uuid;
            seed.incarnation = Incarnation(0);
        }
    }

    Some(Command::Form {
        cluster_id: core.journal.identity().cluster_id?,
        name: core.config.cluster_name.clone(),
        seeds,
        at_ms: core.env.clock.wall_ms(),
    })
}

async fn ask_registration(lifecycle: &Lifecycle, peer: NodeId) -> Option<NodeRegistration> {
    let state = seeds::ask(lifecycle, peer).await?;
    match floe_metadata::decode(&state.registration) {
        Ok((_, Command::RegisterNode { node, .. })) => Some(node),
        Ok(_) => None,
        Err(error) => {
            tracing::warn!(%peer, %error, "could not decode the registration of a seed");
            None
        }
    }
}

/// Registers this process and its disk with the controller, unless the metadata already has this registration.
async fn register(lifecycle: &Lifecycle) -> Result<(), NodeFailure> {
    let core = &lifecycle.core;
    core.metadata
        .wait_for(|view| view.state.formation().is_some())
        .await;

    let mut timeout = REGISTER_FIRST;
    loop {
        restore::until_released(core).await;
        let state = core.metadata.state();
        let recorded = state.node(core.config.node_id);
        if recorded.is_some_and(|node| node.registration == core.process.registration) {
            lifecycle.objections.forget();
            return Ok(());
        }

        match propose_registration(core, timeout).await {
            Ok(()) => {
                lifecycle.objections.forget();
                return Ok(());
            }
            Err(ProposalError::Refused(refusal)) => seeds::handle_refusal(lifecycle, refusal)?,
            Err(ProposalError::NoOutcome(Error::NotController(_))) => {}
            Err(ProposalError::NoOutcome(failure)) => {
                tracing::warn!(%failure, "could not register with the controller; retrying");
            }
        }

        if let Some(failure) = seeds::check(lifecycle).await {
            return Err(failure);
        }

        // Also try to register through the seed nodes. If the cluster has replaced this node's disk with another, the
        // local metadata is no longer updated and may name no controller.
        ask_for_replica(lifecycle).await?;

        timeout = if reaches_nobody(core) || lifecycle.objections.count() > 0 {
            REGISTER_FIRST
        } else {
            METADATA_TIMEOUT
        };
        tokio::time::sleep(REGISTER_RETRY).await;
    }
}

/// Makes one attempt to register. While the disk may have been restored from a snapshot, this fails without proposing.
async fn propose_registration(core: &Arc<Core>, timeout: Duration) -> Result<(), ProposalError> {
    let command = Command::RegisterNode {
        node: core.process.registration.clone(),
        at_ms: core.env.clock.wall_ms(),
    };

    // The registration overwrites the start that the controller knows, so the controller must check that first.
    let controller = core.controller.leader();
    let must_wait = controller.is_some_and(|node| core.raft.must_check_start(node))
        || Box::pin(restore::is_evident_from_metadata(core)).await;
    if must_wait {
        return Err(Error::NotController(None).into());
    }

    core.controller.propose(&command, timeout).await?;
    Ok(())
}

fn reaches_nobody(core: &Core) -> bool {
    let peers = core.raft.watch_nodes();
    !peers.borrow().values().any(|peer| peer.reached)
}
