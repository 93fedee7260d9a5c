//! Handles the requests between nodes that are not part of Raft, such as seed probes, forwarded metadata proposals
//! and health reports.

use std::sync::{Arc, OnceLock, Weak};

use floe_metadata::{Command, NodeRegistration};
use floe_model::{NodeId, RaftGroupId};
use floe_raft::{ClusterHandler, Voter};
use floe_rpc::{
    ClusterReply, ClusterRequest, Failure, Founder, FoundingRecord, Payload, PeerIdentity,
    SeedState,
};
use futures::future::BoxFuture;

use crate::core::Core;
use crate::core::cluster::{log_positions, node_facts};
use crate::error::Error;
use crate::features::cluster::inventory;
use crate::features::fetch::redirect;
use crate::features::lifecycle::formation::init;
use crate::features::lifecycle::restore::witness;
use crate::features::operations::upgrade;
use crate::features::transactions::peers;
use crate::metadata::METADATA_TIMEOUT;

/// Handles the requests from other nodes that are not Raft messages, which the Raft layer passes on. The requests are
/// refused while the node is starting and after it has stopped. The handler holds only a weak reference to the node,
/// because the node owns the Raft layer and thus the handler.
#[derive(Clone, Default)]
pub(crate) struct PeerRequestHandler {
    core: Arc<OnceLock<Weak<Core>>>,
}

impl PeerRequestHandler {
    pub(crate) fn open(&self, core: &Arc<Core>) {
        // Set once, by the only caller.
        drop(self.core.set(Arc::downgrade(core)));
    }
}

impl ClusterHandler for PeerRequestHandler {
    fn is_outside_cluster(&self, node: NodeId) -> bool {
        self.core.get().and_then(Weak::upgrade).is_some_and(|core| {
            let state = core.metadata.state();
            let own = state.node(core.config.node_id);
            own.is_some_and(|own| own.registration == core.lifecycle.registration)
                && state.node(node).is_none()
        })
    }

    #[expect(clippy::too_many_lines, reason = "a table: one arm per request")]
    fn handle(
        &self,
        from: PeerIdentity,
        request: ClusterRequest,
    ) -> BoxFuture<'static, Result<ClusterReply, Failure>> {
        let core = self.core.get().and_then(Weak::upgrade);
        Box::pin(async move {
            let core = core.ok_or(Error::NotController(None))?;
            match request {
                ClusterRequest::ProbeSeed {
                    cluster_name: _,
                    seeds,
                } => Ok(ClusterReply::Seed(seed_state(&core, &seeds))),
                ClusterRequest::ProposeMetadata { command } => {
                    Ok(propose(&core, &from, command).await?)
                }
                ClusterRequest::MetadataReadIndex => {
                    let index = core.controller.read_index_here().await?;
                    Ok(ClusterReply::ReadIndex { index })
                }
                ClusterRequest::TransferLeaders { moves } => {
                    let count = core.transfer_leaders(moves).await;
                    Ok(ClusterReply::Transferred { count })
                }
                ClusterRequest::MayStop { takes_turn } => {
                    let verdict = core.judge_stop(&from, takes_turn).await?;
                    Ok(ClusterReply::MayStop(verdict))
                }
                ClusterRequest::NodesBehind => {
                    let nodes = core.nodes_behind();
                    Ok(ClusterReply::NodesBehind { nodes })
                }
                ClusterRequest::DescribeMetadataGroup => {
                    let group = core.controller.describe_here()?;
                    Ok(ClusterReply::MetadataGroup(group))
                }
                ClusterRequest::ExchangeFacts { facts } => {
                    node_facts::note(&core, from.node_id, &facts);
                    let facts = node_facts::encoded(&core);
                    Ok(ClusterReply::Facts { facts })
                }
                ClusterRequest::KeepLeaders { groups } => {
                    core.leadership.chosen_groups.lock().extend(groups);
                    Ok(ClusterReply::Done)
                }
                ClusterRequest::Seal { level } => match upgrade::seal(&core, level).await {
                    Ok(()) => Ok(ClusterReply::Done),
                    Err(failure) => {
                        tracing::warn!(cluster_level = %level, %failure, "could not mark the data directory for the feature level");
                        Err(Error::InvalidRequest(None).into())
                    }
                },
                ClusterRequest::ListReplicas { from } => {
                    Ok(ClusterReply::Replicas(inventory::stored_here(&core, from)))
                }
                ClusterRequest::LogPositions { groups } => {
                    let positions = log_positions::led_here(&core, &groups);
                    Ok(ClusterReply::LogPositions(positions))
                }
                ClusterRequest::CleanerState { group } => {
                    Ok(ClusterReply::CleanerState(core.cleaner.state_of(group)))
                }
                ClusterRequest::Transactions { calls, is_relayed } => {
                    let replies = peers::serve_all(core, calls, is_relayed).await;
                    Ok(ClusterReply::Transactions(replies))
                }
                ClusterRequest::ReadLeases { groups } => {
                    let leases = redirect::grant_leases(&core, from.node_id, &groups);
                    Ok(ClusterReply::ReadLeases(leases))
                }
                ClusterRequest::CheckStarts { remembered } => {
                    let forgotten = witness::check(&core, &from, &remembered).await?;
                    Ok(ClusterReply::ForgottenStart(forgotten))
                }
                ClusterRequest::InitCluster => {
                    Ok(ClusterReply::Init(Box::pin(init::init_here(&core)).await?))
                }
            }
        })
    }
}

/// Proposes a metadata command that a peer sent. A peer that has not registered yet, or has a restored disk, may not
/// know which node is the controller, so this node forwards the commands of such a peer to the controller.
async fn propose(
    core: &Core,
    from: &PeerIdentity,
    command: Payload,
) -> Result<ClusterReply, Error> {
    let state = core.metadata.state();
    let known = state.node(from.node_id).map(|node| &node.registration);
    let known = known.filter(|known| known.node_uuid == from.node_uuid);
    let is_here = core.controller.is_here();
    if let Some(known) = known.filter(|_| !is_here) {
        note_address(core, known, &command);
    }
    let is_restored = || {
        matches!(
            floe_metadata::decode(&command.0),
            Ok((_, Command::ReportRestored { .. }))
        )
    };
    if is_here || (known.is_some() && !is_restored()) {
        let (index, outcome) = core.controller.propose_here(command.0).await?;
        return Ok(ClusterReply::Proposed {
            index,
            outcome: outcome.into(),
        });
    }
    let passed_on = core.controller.propose_bytes(&command.0);
    let timed_out = |_| Err(Error::Timeout);
    let (index, outcome) = tokio::time::timeout(METADATA_TIMEOUT, passed_on)
        .await
        .unwrap_or_else(timed_out)?;
    Ok(ClusterReply::Proposed {
        index,
        outcome: outcome.into(),
    })
}

/// Records a peer's new address from its registration command. The command cannot be committed without a
/// controller, and electing one may require this node to reach the peer at the new address.
fn note_address(core: &Core, known: &NodeRegistration, command: &Payload) {
    if let Ok((_, Command::RegisterNode { node, .. } | Command::ReportRestored { node, .. })) =
        floe_metadata::decode(&command.0)
        && core.lifecycle.relocations.note(known, node)
    {
        core.replicas.changed.notify_one();
    }
}

fn seed_state(core: &Core, asked_seeds: &[(floe_model::NodeId, String)]) -> SeedState {
    let command = Command::RegisterNode {
        node: core.lifecycle.registration.clone(),
        at_ms: core.env.clock.wall_ms(),
    };
    SeedState {
        cluster_name: core.config.cluster_name.clone(),
        seeds_agree: core.lifecycle.seeds == asked_seeds,
        node_uuid: core.lifecycle.identity.node_uuid,
        registration: floe_metadata::encode(&command).into(),
        founding: founding(core),
    }
}

/// Returns the record that describes how this node's cluster was created. The record is taken from memory, from the
/// metadata, or from the metadata replica on disk. It must be available even while this node is restarting, so that
/// another seed node does not create a second cluster.
pub(crate) fn founding(core: &Core) -> Option<FoundingRecord> {
    let told = core.lifecycle.founding.lock().clone();
    if told.is_some() {
        return told;
    }
    let cluster_id = core.journal.identity().cluster_id?;
    let state = core.metadata.state();
    let founders = match state.replica_set(RaftGroupId::METADATA) {
        Some(set) if !set.founding.is_empty() => set
            .founding
            .iter()
            .map(|replica| Founder {
                replica_id: replica.replica_id,
                node_id: replica.node_id,
                node_uuid: replica.node_uuid,
            })
            .collect(),
        Some(_) | None => {
            let voters = match core.controller.group() {
                Some(group) => group.voters(),
                None => core.raft.stored_spec(RaftGroupId::METADATA)?.founders,
            };
            let founder = |voter: Voter| Founder {
                replica_id: voter.replica_id,
                node_id: voter.node_id,
                node_uuid: voter.node_uuid,
            };
            voters.into_iter().map(founder).collect()
        }
    };
    Some(FoundingRecord {
        cluster_id,
        founders,
    })
}
