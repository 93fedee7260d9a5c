//! Creates the cluster on request (`floe cluster init`, ADR 64).
//!
//! Invariants:
//! - Only the seed with the lowest id creates the cluster, and it serves one request at a time.
//! - A request is never stored, so a restart never creates a cluster.
//! - A stopping node serves no request, because the request may be meant for its successor, whose disk may be empty.

use std::time::Duration;

use floe_model::{Level, NodeId};
use floe_raft::CallError;
use floe_rpc::{ClusterReply, ClusterRequest, InitOutcome};

use super::{Seeds, ask_possible_members, found, is_own, survey, wait_for_inbound_peer};
use crate::core::Core;
use crate::error::{Error, NodeFailure};
use crate::features::lifecycle::{Lifecycle, joining_peers};

/// How long a request waits for the first controller to record the new cluster and its feature level.
const FORMED_LIMIT: Duration = Duration::from_secs(15);
/// The timeout of a request that is passed on to the founder.
const FOUNDER_LIMIT: Duration = Duration::from_secs(25);

/// The outcome of every request if this node already belongs to a cluster.
///
/// # Errors
/// This node is stopping.
pub(crate) fn existing(lifecycle: &Lifecycle) -> Result<Option<InitOutcome>, Error> {
    if lifecycle.core.is_about_to_stop() {
        return Err(Error::ShuttingDown);
    }

    let member = lifecycle.core.config.node_id;
    Ok(joining_peers::founding(lifecycle).map(|_| InitOutcome::Exists { member }))
}

/// Creates the cluster, or asks the seed node that may do so.
pub(crate) async fn init(lifecycle: &Lifecycle) -> Result<InitOutcome, Error> {
    let core = &lifecycle.core;
    let founder = core.process.seeds.first().map(|(seed, _)| *seed);
    let Some(founder) = founder.filter(|_| !core.is_lowest_seed()) else {
        return init_locally(lifecycle).await;
    };
    let process = core.raft.process_at(founder);
    if process.is_some_and(|process| process.levels.newest < Level::BUDGETS_AND_REPAIR) {
        let reason = format!(
            "seed node {founder} runs an older release, which creates the cluster by itself"
        );
        return Err(Error::invalid_request(reason));
    }
    match core
        .raft
        .cluster_call(founder, ClusterRequest::InitCluster, FOUNDER_LIMIT)
        .await
    {
        // A founder of an older release responds before it has raised the feature level.
        Ok(ClusterReply::Init(created @ InitOutcome::Created { .. })) => {
            await_founded(core).await?;
            Ok(created)
        }
        Ok(ClusterReply::Init(outcome)) => Ok(outcome),
        Ok(_) => Err(Error::Internal),
        Err(CallError::Failed { failure, .. }) => Err(Error::FromPeer(failure)),
        Err(CallError::NoAnswer(_)) => Err(Error::Timeout),
        Err(CallError::NotAPeer(_) | CallError::Down(_) | CallError::Refused { .. }) => {
            Ok(unavailable(core, founder))
        }
    }
}

/// Serves a request on the seed node with the lowest id.
pub(crate) async fn init_locally(lifecycle: &Lifecycle) -> Result<InitOutcome, Error> {
    let core = &lifecycle.core;
    if !core.is_lowest_seed() {
        return Err(Error::invalid_request(
            "the nodes have different lists in cluster.seeds",
        ));
    }
    if let Some(exists) = existing(lifecycle)? {
        return Ok(exists);
    }
    tokio::join!(wait_for_inbound_peer(core), ask_possible_members(lifecycle));
    let turn = lifecycle.formation_turn.lock().await;
    if let Some(exists) = existing(lifecycle)? {
        return Ok(exists);
    }
    let refused = |failure: NodeFailure| Error::invalid_request(failure.to_string());
    let answers = match survey(lifecycle).await.map_err(refused)? {
        Seeds::InCluster { member, .. } | Seeds::KnownMember(member) => {
            return Ok(InitOutcome::Exists { member });
        }
        Seeds::Missing(seed) => return Ok(unavailable(core, seed)),
        Seeds::Empty(answers) => answers,
    };
    if let Some(member) = joining_seed(core) {
        return Ok(InitOutcome::Exists { member });
    }
    let cluster_id = found(lifecycle, &answers).await.map_err(refused)?;
    drop(turn);

    await_founded(core).await?;
    Ok(InitOutcome::Created { cluster_id })
}

async fn await_founded(core: &Core) -> Result<(), Error> {
    tokio::time::timeout(FORMED_LIMIT, core.metadata.founded())
        .await
        .map_err(|_| Error::Timeout)
}

/// A seed that has begun to join an existing cluster, but has no metadata replica yet. The id of this node's own
/// interrupted founding does not count.
fn joining_seed(core: &Core) -> Option<NodeId> {
    let others = core
        .other_seeds()
        .into_iter()
        .filter_map(|seed| core.raft.process_at(seed));
    let mut all = others.chain([core.identity_now()]);
    let joining = all.find(|seed| seed.cluster_id.is_some_and(|id| !is_own(core, id)));
    joining.map(|seed| seed.node_id)
}

fn unavailable(core: &Core, seed: NodeId) -> InitOutcome {
    let address = core.seed_peers().remove(&seed).map(|peer| peer.addr);
    InitOutcome::SeedUnavailable {
        seed,
        address: address.unwrap_or_default(),
        why: core.link_fault(seed),
    }
}
