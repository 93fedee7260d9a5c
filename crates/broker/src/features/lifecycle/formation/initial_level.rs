//! Gives a new cluster its feature level before it serves clients (ADR 29).
//!
//! The level is the highest that all founders support, or the first if one of them has `cluster.upgrade = "manual"`.
//! The creation of the cluster and its level are separate log entries, which founders of older releases can read.
//!
//! Invariants:
//! - The first controller marks every founder's data directory for the level before it records the cluster. After a
//!   crash between the two entries, any majority therefore knows that the level must still be raised.
//! - The level of a cluster that has ever had a topic is not raised here, so an upgrade can be rolled back.

use std::time::Duration;

use floe_metadata::State;
use floe_model::{Level, NodeId};

use crate::core::Core;
use crate::core::cluster::node_facts;
use crate::features::operations::upgrade;

/// How long a node leaves the work to the controller, which may run an older release or wait for a failed founder.
const CONTROLLER_TURN: Duration = Duration::from_secs(2);
/// The timeout of the check that the local metadata is current.
const CONFIRM_LIMIT: Duration = Duration::from_secs(1);
/// The interval between attempts to raise the level.
const RETRY: Duration = Duration::from_millis(50);

/// Marks the data directories of all founders for the initial level. Returns false if a founder did not respond.
pub(crate) async fn mark_founders(core: &Core) -> bool {
    let founders: Vec<NodeId> = core.process.seeds.iter().map(|(seed, _)| *seed).collect();
    let Some(level) = agreed_level(core, &founders).await else {
        return false;
    };

    // The first release does not know the request.
    level == Level::FIRST || upgrade::seal_nodes(core, founders, level).await.is_ok()
}

/// Returns when the cluster has its initial level. The local metadata must contain the creation of the cluster.
pub(crate) async fn reach(core: &Core) {
    let Some(level) = pending_level(core, &core.metadata.state()).await else {
        return;
    };

    let reached = core
        .metadata
        .wait_for(|view| view.state.level() >= level || view.state.had_topics());
    tokio::select! {
        biased;
        _ = reached => {}
        () = keep_raising(core, level) => {}
    }
}

/// The initial level, if the cluster may still lack it.
async fn pending_level(core: &Core, state: &State) -> Option<Level> {
    let marked = core.journal.level();
    let founders = &state.formation()?.seeds;
    let identity = &core.process.identity;
    let is_founding_process =
        identity.cluster_id.is_none() && founders.contains(&(identity.node_id, identity.node_uuid));

    // A first controller of an older release marks no directory in advance, and raises the level in steps.
    if is_founding_process && marked < core.config.level_newest {
        let founders: Vec<NodeId> = founders.iter().map(|(node, _)| *node).collect();
        let agreed = agreed_level(core, &founders).await.unwrap_or(marked);
        return Some(agreed.max(marked));
    }

    (is_founding_process || state.level() == Level::FIRST).then_some(marked)
}

/// Runs until it is dropped.
async fn keep_raising(core: &Core, level: Level) {
    if !core.controller.is_local() {
        tokio::time::sleep(CONTROLLER_TURN).await;
    }

    loop {
        // A node that joins an existing cluster also passes through its first entries.
        if let Ok(view) = core.controller.confirm(CONFIRM_LIMIT).await
            && !view.state.had_topics()
        {
            // All founders support the level, so one that has failed since can return.
            let nodes = view.state.nodes().map(|node| node.registration.node_id);
            let failed = nodes.filter(|&node| !core.is_alive(node)).collect();

            if let Err(obstacles) = upgrade::raise(core, level, &failed).await {
                tracing::debug!(%obstacles, "the new cluster cannot get its feature level yet");
            }
        }

        tokio::time::sleep(RETRY).await;
    }
}

/// The highest level that all founders allow, or `None` if one of them has not reported it.
async fn agreed_level(core: &Core, founders: &[NodeId]) -> Option<Level> {
    let supported = upgrade::supported_by_all(core, founders.iter().copied())?;
    if supported == Level::FIRST || core.config.is_upgrade_manual {
        return Some(Level::FIRST);
    }

    node_facts::broadcast(core).await;
    for &peer in founders.iter().filter(|&&node| node != core.config.node_id) {
        if core.cluster.peer_facts.get(peer)?.facts.is_upgrade_manual {
            return Some(Level::FIRST);
        }
    }

    Some(supported)
}
