//! Obtains a node's replica of the metadata Raft group, by founding a new cluster or by joining an existing one.
//!
//! Invariants:
//! - Only the seed with the lowest node id founds a cluster. It does so only after every other seed has confirmed
//!   that it belongs to no cluster and has the same cluster name and seeds.
//! - A node that finds a seed with a cluster joins that cluster.
//! - The cluster id is durable on the founder before any other node learns it.

use std::sync::Arc;
use std::time::Duration;

use floe_journal::{LogKind, StoreError};
use floe_model::{ClusterId, ErrorCode, NodeId, RaftGroupId, ReplicaId};
use floe_raft::{CallError, RaftGroupSpec, Voter};
use floe_rpc::{ClusterReply, ClusterRequest, Founder, FoundingRecord, Payload, SeedState};
use futures::stream::{FuturesUnordered, StreamExt as _};

use crate::NodeFailure;
use crate::core::Core;
use crate::lifecycle::{cluster_check, seeds};

/// The maximum number of voters in the metadata quorum. If there are fewer seed nodes than this, the number of voters
/// is the largest odd number that the seeds can provide.
const VOTERS_MAX: usize = 5;
/// The interval between rounds of seed probes.
const POLL: Duration = Duration::from_millis(10);
/// The timeout of a request to one node.
const ANSWER: Duration = Duration::from_secs(1);
/// How long a node that is configured without other seed nodes waits to be contacted by an existing cluster. After this
/// time, the node creates a new cluster.
const CALL_LIMIT: Duration = Duration::from_secs(2);
/// How long the node that creates a new cluster waits for the other seed nodes to be ready to vote in the first
/// election.
const READY: Duration = Duration::from_secs(1);

/// Founds or joins the cluster, and returns this node's replica of the metadata group.
pub(crate) async fn form_or_join(core: &Core) -> Result<RaftGroupSpec, NodeFailure> {
    loop {
        if let Some(spec) = round(core).await? {
            return Ok(spec);
        }
        tokio::time::sleep(core.env.rng.jitter(POLL, POLL)).await;
    }
}

async fn round(core: &Core) -> Result<Option<RaftGroupSpec>, NodeFailure> {
    if core.other_seeds().is_empty() && !is_local(&core.lifecycle.registration.peer_addr) {
        wait_for_caller(core).await;
    }
    if core.other_seeds().is_empty() && !core.config.possible_members.is_empty() {
        ask_possible_members(core).await;
    }
    let others = core.other_seeds();
    let answers = probe(core, &others).await;
    if let Some(failure) = seeds::verdict(core) {
        return Err(failure);
    }
    if core.lifecycle.objections.is_disk_unmarked() {
        return Ok(None);
    }
    for (peer, answer) in &answers {
        if answer.cluster_name != core.config.cluster_name {
            return Err(NodeFailure::WrongClusterName {
                peer: *peer,
                ours: core.config.cluster_name.clone(),
                theirs: answer.cluster_name.clone(),
            });
        }
    }
    if let Some(founding) = agreed_founding(&answers)? {
        return match core.lifecycle.objections.is_id_taken(core.config.node_id) {
            // Joining would replace the disk of a running node that has the same node id.
            true => Ok(None),
            false => join(core, founding).await,
        };
    }
    if let Some((peer, _)) = answers.iter().find(|(_, answer)| !answer.seeds_agree) {
        return Err(NodeFailure::SeedsDiffer { peer: *peer });
    }
    if core.is_lowest_seed() && answers.len() == others.len() {
        return found(core, &answers).await.map(Some);
    }
    Ok(None)
}

/// Waits briefly for a member of an existing cluster to contact this node.
///
/// A node that is configured without other seed nodes may have belonged to a cluster before it lost its disk. The
/// members of that cluster try to reconnect at least once a second, so waiting lets the node rejoin instead of creating
/// a second cluster.
async fn wait_for_caller(core: &Core) {
    let mut caller = core.raft.caller();
    let called = caller.wait_for(Option::is_some);
    let called = tokio::time::timeout(CALL_LIMIT, called).await;
    if let Ok(Ok(caller)) = called
        && let Some(caller) = &*caller
        && !caller.peer_addr.is_empty()
    {
        tracing::info!(node = %caller.node_id, "contacted by a member of an existing cluster; joining that cluster");
        core.lifecycle
            .callers
            .lock()
            .insert(caller.node_id, caller.peer_addr.clone());
    }
    core.raft.set_peers(core.seed_peers());
}

/// Looks for an existing cluster whose members cannot contact this node, because DNS still has its previous address.
async fn ask_possible_members(core: &Core) {
    let unused = || ClusterId(core.env.rng.bytes16());
    let ours = core.journal.identity().cluster_id.unwrap_or_else(unused);
    for member in cluster_check::existing_members(&core.config, &core.env, ours).await {
        tracing::info!(node = %member.node_id, "found a member of an existing cluster; joining that cluster");
        let mut known = core.lifecycle.callers.lock();
        known.insert(member.node_id, member.peer_addr.clone());
    }
    core.raft.set_peers(core.seed_peers());
}

/// Stops this node if it has just created a single-node cluster and members of another cluster try to reach it. Such
/// attempts mean that the node belonged to the other cluster and lost its disk, so clients could mistake the new, empty
/// cluster for the real one. The node is stopped only while the new cluster has no data.
pub(crate) async fn watch_for_seekers(core: Arc<Core>) {
    if !core.other_seeds().is_empty() {
        return;
    }
    let ours = core.journal.identity().cluster_id;
    let (mut sought_by, mut caller) = (core.raft.sought_by(), core.raft.caller());
    while core.has_just_founded() {
        // A peer that connected before this node had a cluster id was accepted without a comparison of cluster ids, so
        // compare that peer's cluster id now.
        let called = caller
            .borrow_and_update()
            .as_ref()
            .and_then(|one| one.cluster_id);
        let called = called.filter(|theirs| Some(*theirs) != ours);
        let Some(theirs) = called.or(*sought_by.borrow_and_update()) else {
            let either = async {
                tokio::select! { _ = sought_by.changed() => {}, _ = caller.changed() => {} }
            };
            // A timeout is expected here.
            drop(tokio::time::timeout(CALL_LIMIT, either).await);
            continue;
        };
        let state = core.metadata.state();
        if state.nodes().count() <= 1 && state.topics().next().is_none() {
            core.fail(NodeFailure::SecondCluster { theirs });
        }
        return;
    }
}

/// Whether an address is a loopback address.
fn is_local(addr: &str) -> bool {
    let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
    matches!(host, "localhost" | "[::1]") || host.starts_with("127.")
}

/// The cluster that the seeds already belong to, if any. Fails if they belong to different clusters.
fn agreed_founding(answers: &[(NodeId, SeedState)]) -> Result<Option<FoundingRecord>, NodeFailure> {
    let known = answers
        .iter()
        .filter_map(|(peer, answer)| Some((*peer, answer.founding.as_ref()?)));
    let mut agreed: Option<(NodeId, &FoundingRecord)> = None;
    for (peer, founding) in known {
        match agreed {
            Some((other, of_other)) if of_other.cluster_id != founding.cluster_id => {
                return Err(NodeFailure::TwoClusters { peer, other });
            }
            Some(_) => {}
            None => agreed = Some((peer, founding)),
        }
    }
    Ok(agreed.map(|(_, founding)| founding.clone()))
}

/// Probes the given seeds, and returns the responses ordered by node id. Seeds that do not respond are omitted.
async fn probe(core: &Core, others: &[NodeId]) -> Vec<(NodeId, SeedState)> {
    let asked = others
        .iter()
        .map(|&peer| async move { Some((peer, seeds::ask(core, peer).await?)) });
    let mut answers: Vec<_> = asked
        .collect::<FuturesUnordered<_>>()
        .filter_map(std::future::ready)
        .collect()
        .await;
    answers.sort_by_key(|(peer, _)| *peer);
    answers
}

async fn found(core: &Core, answers: &[(NodeId, SeedState)]) -> Result<RaftGroupSpec, NodeFailure> {
    let mut disks = vec![(core.config.node_id, core.lifecycle.identity.node_uuid)];
    disks.extend(
        answers
            .iter()
            .map(|(peer, answer)| (*peer, answer.node_uuid)),
    );
    disks.sort_by_key(|(node_id, _)| *node_id);
    let voters = match disks.len().min(VOTERS_MAX) {
        even if even % 2 == 0 => even - 1,
        odd => odd,
    };
    let founder = |(place, (node_id, node_uuid)): (u64, _)| Founder {
        replica_id: ReplicaId(place + 1),
        node_id,
        node_uuid,
    };
    let founders: Vec<Founder> = (0..).zip(disks).take(voters).map(founder).collect();
    let fresh = || ClusterId(core.env.rng.bytes16());
    let cluster_id = core.journal.identity().cluster_id.unwrap_or_else(fresh);
    adopt(core, cluster_id).await?;
    tracing::info!(%cluster_id, voters, "creating a new cluster");
    let founding = FoundingRecord {
        cluster_id,
        founders,
    };
    *core.lifecycle.founding.lock() = Some(founding.clone());
    // Wait until the other seed nodes have learned of the new cluster, which they do the next time they probe this
    // node. An election that starts before they can vote wastes one election timeout, so this wait is limited to that
    // same time.
    drop(tokio::time::timeout(READY, others_ready(core, &founding)).await);
    Ok(spec(core, ReplicaId(1), &founding))
}

async fn others_ready(core: &Core, founding: &FoundingRecord) {
    let others: Vec<_> = founding
        .founders
        .iter()
        .map(|founder| founder.node_id)
        .collect();
    let others: Vec<_> = others
        .into_iter()
        .filter(|&id| id != core.config.node_id)
        .collect();
    loop {
        let answers = probe(core, &others).await;
        if answers
            .iter()
            .filter(|(_, answer)| answer.founding.is_some())
            .count()
            == others.len()
        {
            return;
        }
        tokio::time::sleep(POLL / 2).await;
    }
}

async fn join(core: &Core, founding: FoundingRecord) -> Result<Option<RaftGroupSpec>, NodeFailure> {
    adopt(core, founding.cluster_id).await?;
    let me = |founder: &&Founder| {
        founder.node_id == core.config.node_id
            && founder.node_uuid == core.lifecycle.identity.node_uuid
    };
    if let Some(founder) = founding.founders.iter().find(me) {
        return Ok(Some(spec(core, founder.replica_id, &founding)));
    }
    let Some(replica_id) = ask_for_replica(core).await? else {
        return Ok(None);
    };
    let founding = FoundingRecord {
        founders: Vec::new(),
        ..founding
    };
    Ok(Some(spec(core, replica_id, &founding)))
}

/// Registers this node through the seeds, and returns the id of its replica in the metadata group.
pub(crate) async fn ask_for_replica(core: &Core) -> Result<Option<ReplicaId>, NodeFailure> {
    let command = floe_metadata::Command::RegisterNode {
        node: core.lifecycle.registration.clone(),
        at_ms: core.env.clock.wall_ms(),
    };
    let command = Payload::from(floe_metadata::encode(&command));
    for peer in core.other_seeds() {
        let request = ClusterRequest::ProposeMetadata {
            command: command.clone(),
        };
        let outcome = match core.raft.cluster_call(peer, request, ANSWER).await {
            Ok(ClusterReply::Proposed { outcome, .. }) => outcome,
            Ok(_) => continue,
            Err(CallError::Failed { failure, .. }) if failure.code != ErrorCode::NotController => {
                tracing::warn!(%peer, code = %failure.code, "registration failed");
                continue;
            }
            Err(_) => continue,
        };
        match floe_metadata::decode_outcome(&outcome) {
            Ok(Ok(floe_metadata::MetadataEffect::NodeRegistered {
                metadata_replica, ..
            })) => {
                return Ok(Some(metadata_replica));
            }
            Ok(Err(floe_metadata::MetadataRefusal::NotFormed)) => {}
            Ok(Err(refusal)) => {
                return Err(seeds::rejected(core, refusal));
            }
            Ok(Ok(applied)) => tracing::error!(?applied, "unexpected result of a registration"),
            Err(error) => tracing::error!(%error, "could not decode the result of a registration"),
        }
    }
    Ok(None)
}

/// Durably records in the data directory that it belongs to this cluster.
async fn adopt(core: &Core, cluster_id: ClusterId) -> Result<(), NodeFailure> {
    match core
        .journal
        .set_cluster(cluster_id, &core.config.cluster_name)
        .await
    {
        Ok(()) => {
            core.raft.set_cluster_id(cluster_id);
            Ok(())
        }
        Err(StoreError::ForeignCluster { found }) => Err(NodeFailure::WrongCluster {
            ours: found,
            theirs: cluster_id,
        }),
        Err(source) => Err(NodeFailure::Store(source)),
    }
}

fn spec(core: &Core, replica_id: ReplicaId, founding: &FoundingRecord) -> RaftGroupSpec {
    let voter = |founder: &Founder| Voter {
        replica_id: founder.replica_id,
        node_id: founder.node_id,
        node_uuid: founder.node_uuid,
    };
    *core.lifecycle.founding.lock() = Some(founding.clone());
    RaftGroupSpec {
        group: RaftGroupId::METADATA,
        kind: LogKind::State,
        timers: true,
        replica_id,
        founders: founding.founders.iter().map(voter).collect(),
    }
}
