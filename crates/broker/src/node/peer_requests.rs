//! Handles the requests between nodes that are not part of Raft, such as seed probes, forwarded metadata proposals
//! and health reports.

use std::sync::{Arc, OnceLock, Weak};

use floe_model::{NodeId, NodeUuid};
use floe_raft::ClusterHandler;
use floe_rpc::{ClusterReply, ClusterRequest, Failure, PeerIdentity};
use futures::future::BoxFuture;

use crate::core::cluster::{log_positions, node_facts};
use crate::error::Error;
use crate::features::Features;
use crate::features::cluster::inventory;
use crate::features::fetch::redirect;
use crate::features::lifecycle::formation::init;
use crate::features::lifecycle::joining_peers::{propose, seed_state};
use crate::features::lifecycle::restore::witness;
use crate::features::operations::upgrade;
use crate::features::recovery::survey;
use crate::features::transactions::peers;

/// Handles the requests from other nodes that are not Raft messages, which the Raft layer passes on. The requests are
/// refused while the node is starting and after it has stopped. The handler holds only a weak reference to the node,
/// because the node owns the Raft layer and thus the handler.
#[derive(Clone, Default)]
pub(crate) struct PeerRequestHandler {
    features: Arc<OnceLock<Weak<Features>>>,
}

impl PeerRequestHandler {
    pub(crate) fn open(&self, features: &Arc<Features>) {
        // Set once, by the only caller.
        drop(self.features.set(Arc::downgrade(features)));
    }
}

impl ClusterHandler for PeerRequestHandler {
    fn is_outside_cluster(&self, node: NodeId) -> bool {
        self.features
            .get()
            .and_then(Weak::upgrade)
            .is_some_and(|features| {
                let core = &features.core;
                let state = core.metadata.state();
                let own = state.node(core.config.node_id);
                own.is_some_and(|own| own.registration == core.process.registration)
                    && state.node(node).is_none()
            })
    }

    fn is_retired(&self, disk: &NodeUuid) -> bool {
        let features = self.features.get().and_then(Weak::upgrade);
        features.is_some_and(|features| features.core.metadata.state().is_retired(disk))
    }

    fn awaits_admission(&self, peer: &PeerIdentity) -> bool {
        let Some(features) = self.features.get().and_then(Weak::upgrade) else {
            return false;
        };

        let state = features.core.metadata.state();
        let registered = state.node(peer.node_id).map(|it| it.registration.node_uuid);
        registered.is_some_and(|disk| disk != peer.node_uuid && !state.is_retired(&disk))
    }

    #[expect(clippy::too_many_lines, reason = "a table: one arm per request")]
    fn handle(
        &self,
        from: PeerIdentity,
        request: ClusterRequest,
    ) -> BoxFuture<'static, Result<ClusterReply, Failure>> {
        let features = self.features.get().and_then(Weak::upgrade);
        Box::pin(async move {
            let features = features.ok_or(Error::NotController(None))?;
            let core = &features.core;
            match request {
                ClusterRequest::ProbeSeed {
                    cluster_name: _,
                    seeds,
                } => Ok(ClusterReply::Seed(seed_state(&features.lifecycle, &seeds))),
                ClusterRequest::ProposeMetadata { command } => {
                    Ok(propose(&features.lifecycle, &from, command).await?)
                }
                ClusterRequest::MetadataReadIndex => {
                    let index = core.controller.read_index_locally().await?;
                    Ok(ClusterReply::ReadIndex { index })
                }
                ClusterRequest::TransferLeaders { moves } => {
                    let count = features.leadership.transfer_leaders(moves).await;
                    Ok(ClusterReply::Transferred { count })
                }
                ClusterRequest::MayStop { takes_turn } => {
                    let verdict = features.operations.judge_stop(&from, takes_turn).await?;
                    Ok(ClusterReply::MayStop(verdict))
                }
                ClusterRequest::NodesBehind => {
                    let nodes = features.operations.nodes_behind();
                    Ok(ClusterReply::NodesBehind { nodes })
                }
                ClusterRequest::DescribeMetadataGroup => {
                    let group = core.controller.describe_locally()?;
                    Ok(ClusterReply::MetadataGroup(group))
                }
                ClusterRequest::ExchangeFacts { facts } => {
                    node_facts::note(core, from.node_id, &facts);
                    let facts = node_facts::encoded(core);
                    Ok(ClusterReply::Facts { facts })
                }
                ClusterRequest::KeepLeaders { groups } => {
                    features.leadership.chosen_groups.lock().extend(groups);
                    Ok(ClusterReply::Done)
                }
                ClusterRequest::Seal { level } => match upgrade::seal(core, level).await {
                    Ok(()) => Ok(ClusterReply::Done),
                    Err(failure) => {
                        tracing::warn!(cluster_level = %level, %failure, "could not mark the data directory for the feature level");
                        Err(Error::InvalidRequest(None).into())
                    }
                },
                ClusterRequest::ListReplicas { from } => Ok(ClusterReply::Replicas(
                    inventory::local_inventory(core, from),
                )),
                ClusterRequest::ListTraffic { from } => {
                    Ok(inventory::local_traffic(core, from).await)
                }
                ClusterRequest::LogPositions { groups } => {
                    let positions = log_positions::of_local_leaders(core, &groups);
                    Ok(ClusterReply::LogPositions(positions))
                }
                ClusterRequest::CleanerState { group } => Ok(ClusterReply::CleanerState(
                    features.compaction.cleaner.state_of(group),
                )),
                ClusterRequest::Transactions { calls, is_relayed } => {
                    let replies = peers::serve_all(&features.transactions, calls, is_relayed).await;
                    Ok(ClusterReply::Transactions(replies))
                }
                ClusterRequest::ReadLeases { groups } => {
                    let leases = redirect::grant_leases(&features.fetching, from.node_id, &groups);
                    Ok(ClusterReply::ReadLeases(leases))
                }
                ClusterRequest::CheckStarts { remembered } => {
                    let forgotten = witness::check(&features.lifecycle, &from, &remembered).await?;
                    Ok(ClusterReply::ForgottenStart(forgotten))
                }
                ClusterRequest::LogStarts { groups } => Ok(ClusterReply::LogStarts(
                    features.retention.log_starts(&groups),
                )),
                ClusterRequest::ReportForBackup(request) => Ok(ClusterReply::BackupReport(
                    features.backups.serve_encoded(&request).await?,
                )),
                ClusterRequest::ShareProgress(shares) => Ok(ClusterReply::ShareProgress(
                    features.queues.serve_progress(&shares),
                )),
                ClusterRequest::DeadLetters { key, batch } => {
                    Box::pin(features.queues.append_dead_letters(key, batch.0)).await?;
                    Ok(ClusterReply::Done)
                }
                ClusterRequest::Mirror(call) => Ok(ClusterReply::Mirror(
                    Box::pin(features.mirroring.serve(call)).await?,
                )),
                ClusterRequest::ShareHeartbeat(beat) => Ok(ClusterReply::ShareHeartbeat(
                    Box::pin(features.queues.serve_relayed(&beat)).await?,
                )),
                ClusterRequest::RedrivePosition { group, key } => {
                    let position = Box::pin(features.groups.redrive_position(&group, key)).await?;
                    Ok(ClusterReply::RedrivePosition(position))
                }
                ClusterRequest::ListFormerReaders {
                    index,
                    topic_id,
                    after,
                } => Ok(ClusterReply::FormerReaders(
                    Box::pin(features.groups.former_readers(index, topic_id, after)).await?,
                )),
                ClusterRequest::SurveyReplicas { groups } => {
                    Ok(ClusterReply::Survey(survey::answer(core, &groups)))
                }
                ClusterRequest::InitCluster => Ok(ClusterReply::Init(
                    Box::pin(init::init_locally(&features.lifecycle)).await?,
                )),
            }
        })
    }
}
