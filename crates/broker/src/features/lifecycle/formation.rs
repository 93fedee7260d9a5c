//! Obtains a node's replica of the metadata Raft group, by founding a new cluster or by joining an existing one.
//!
//! Invariants:
//! - Only the seed with the lowest node id founds a cluster. It does so only after every other seed has confirmed
//!   that it belongs to no cluster and has the same cluster name and seeds.
//! - With `Bootstrap::Manual`, it does so only on request.
//! - A node that finds a member of a cluster, or is contacted by one, joins that cluster and founds none.
//! - The cluster id is durable on the founder before any other node learns it.

pub(crate) mod init;
pub(super) mod initial_level;

use std::sync::Arc;
use std::time::Duration;

use floe_journal::{LogKind, StoreError};
use floe_model::ordering::OrderBy as _;
use floe_model::{ClusterId, ErrorCode, NodeId, RaftGroupId, ReplicaId};
use floe_raft::{CallError, RaftGroupSpec, Voter};
use floe_rpc::{ClusterReply, ClusterRequest, Founder, FoundingRecord, Payload, SeedState};
use futures::stream::{FuturesUnordered, StreamExt as _};

use super::Lifecycle;
use crate::config::Bootstrap;
use crate::core::Core;
use crate::error::NodeFailure;
use crate::features::lifecycle::restore::state::Evidence;
use crate::features::lifecycle::{cluster_check, replacement, seeds};

/// The maximum number of voters in the metadata quorum. If there are fewer seed nodes than this, the number of voters
/// is the largest odd number that the seeds can provide.
const VOTERS_MAX: usize = 5;
/// The interval between rounds of seed probes.
const POLL: Duration = Duration::from_millis(10);
/// The timeout of a request to one node.
const ANSWER: Duration = Duration::from_secs(1);
/// Replaces `ANSWER` for the registration of a new disk, for which a seed may have to survey the replicas.
const NEW_DISK_ANSWER: Duration = Duration::from_secs(3);
/// The interval between rounds of seed probes while the node waits for `floe cluster init`, which can take days.
const MANUAL_POLL: Duration = Duration::from_millis(100);
/// The interval at which such a node asks the possible members for their cluster.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(2);
/// How long after its start a node waits to be contacted by an existing cluster, before it may create a new one.
pub(super) const INBOUND_LIMIT: Duration = Duration::from_secs(2);
/// How long the node that creates a new cluster waits for the other seed nodes to be ready to vote in the first
/// election.
const READY: Duration = Duration::from_secs(1);
/// How long a new single-node cluster watches for members of another cluster that try to reach it.
const SEEKERS_LIMIT: Duration = Duration::from_secs(60);

/// What the other seeds, and the members that this node knows of, have reported.
enum Seeds {
    /// `member` belongs to this cluster.
    InCluster {
        member: NodeId,
        founding: FoundingRecord,
    },
    /// The given node belongs to a cluster, which cannot be joined yet.
    KnownMember(NodeId),
    /// This seed has not responded, and no other belongs to a cluster.
    Missing(NodeId),
    /// Every seed has responded, and none belongs to a cluster.
    Empty(Vec<(NodeId, SeedState)>),
}

/// Founds or joins the cluster, and returns this node's replica of the metadata group. Returns `None` if the disk was
/// restored, because the node then needs a new replica.
pub(crate) async fn form_or_join(
    lifecycle: &Lifecycle,
) -> Result<Option<RaftGroupSpec>, NodeFailure> {
    let core = &lifecycle.core;
    if core.config.bootstrap != Bootstrap::Manual {
        wait_for_inbound_peer(core).await;
        return rounds(lifecycle, POLL).await;
    }
    if seeds::awaits_init(lifecycle) {
        tracing::info!(
            "this node belongs to no cluster; it joins one that it finds, or waits for floe cluster init"
        );
    }
    let members = async {
        loop {
            ask_possible_members(lifecycle).await;
            tokio::time::sleep(MEMBERS_INTERVAL).await;
        }
    };
    tokio::select! {
        joined = rounds(lifecycle, MANUAL_POLL) => joined,
        never = members => never,
    }
}

async fn rounds(
    lifecycle: &Lifecycle,
    pause: Duration,
) -> Result<Option<RaftGroupSpec>, NodeFailure> {
    let core = &lifecycle.core;
    loop {
        let is_restored = core.journal.starts().outdated_below().is_some();
        if is_restored && core.journal.identity().cluster_id.is_some() {
            return Ok(None);
        }
        if let Some(spec) = round(lifecycle).await? {
            return Ok(Some(spec));
        }
        tokio::time::sleep(core.env.rng.jitter(pause, pause)).await;
    }
}

async fn round(lifecycle: &Lifecycle) -> Result<Option<RaftGroupSpec>, NodeFailure> {
    let core = &lifecycle.core;
    let is_automatic = core.config.bootstrap != Bootstrap::Manual;
    if is_automatic {
        ask_possible_members(lifecycle).await;
    }
    let _turn = lifecycle.formation_turn.lock().await;
    if lifecycle.founding.lock().is_none() {
        match survey(lifecycle).await? {
            Seeds::InCluster { founding, .. } => return join(lifecycle, founding).await,
            Seeds::Empty(answers) if is_automatic && may_found(core) => {
                found(lifecycle, &answers).await?;
            }
            Seeds::Empty(_) | Seeds::KnownMember(_) | Seeds::Missing(_) => {}
        }
    }
    let Some(founding) = lifecycle.founding.lock().clone() else {
        return Ok(None);
    };
    // Wait until the other seed nodes have learned of the new cluster, which they do the next time they probe this
    // node. An election that starts before they can vote wastes one election timeout, so this wait is limited to that
    // same time.
    drop(tokio::time::timeout(READY, others_ready(lifecycle, &founding)).await);
    Ok(Some(spec(lifecycle, ReplicaId(1), &founding)))
}

/// An only seed that has begun to join a cluster must not found a second one with the same id after a restart.
fn may_found(core: &Core) -> bool {
    let is_joining = core
        .journal
        .identity()
        .cluster_id
        .is_some_and(|id| !is_own(core, id));
    core.is_lowest_seed() && !(is_joining && core.process.seeds.len() == 1)
}

/// A new cluster id. Its first half comes from the id of this disk, so that the node recognizes it after a restart.
fn new_cluster_id(core: &Core) -> ClusterId {
    let mut id = core.env.rng.bytes16();
    id[..8].copy_from_slice(&core.process.identity.node_uuid.0[..8]);
    ClusterId(id)
}

/// Whether this node generated the cluster id.
pub(crate) fn is_own(core: &Core, cluster_id: ClusterId) -> bool {
    cluster_id.0[..8] == core.process.identity.node_uuid.0[..8]
}

async fn survey(lifecycle: &Lifecycle) -> Result<Seeds, NodeFailure> {
    let core = &lifecycle.core;
    let others = core.other_seeds();
    let answers = probe(lifecycle, &others).await;
    if let Some(failure) = seeds::verdict(lifecycle) {
        return Err(failure);
    }
    let missing = others
        .iter()
        .copied()
        .find(|seed| answers.iter().all(|(peer, _)| peer != seed));
    if let Some(seed) = missing.filter(|_| lifecycle.objections.is_disk_unmarked()) {
        return Ok(Seeds::Missing(seed));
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
    if let Some((member, founding)) = agreed_founding(&answers)? {
        return Ok(
            match lifecycle.objections.is_id_taken(core.config.node_id) {
                // Joining would replace the disk of a running node that has the same node id.
                true => Seeds::KnownMember(member),
                false => Seeds::InCluster { member, founding },
            },
        );
    }
    note_inbound_peer(core);
    if let Some(&member) = core.process.discovered_members.lock().keys().next() {
        return Ok(Seeds::KnownMember(member));
    }
    if let Some((peer, _)) = answers.iter().find(|(_, answer)| !answer.seeds_agree) {
        return Err(NodeFailure::SeedsDiffer { peer: *peer });
    }
    Ok(missing.map_or(Seeds::Empty(answers), Seeds::Missing))
}

/// Whether members that this node does not know may exist. A development cluster does not wait for them.
pub(super) fn expects_inbound_peers(core: &Core) -> bool {
    match core.config.bootstrap {
        Bootstrap::AtOnce => {
            core.other_seeds().is_empty() && !is_local(&core.process.registration.peer_addr)
        }
        Bootstrap::UnlessContacted | Bootstrap::Manual => true,
    }
}

/// Waits briefly for a member of an existing cluster to contact this node.
///
/// The seeds may have belonged to a cluster before they lost their disks. The members of that cluster try to reconnect
/// at least once a second, so waiting lets the seeds rejoin instead of creating a second cluster.
async fn wait_for_inbound_peer(core: &Core) {
    if expects_inbound_peers(core) && core.is_lowest_seed() {
        let running_for = core.env.clock.now().saturating_sub(core.process.started_at);
        let mut inbound = core.raft.last_inbound_peer();
        let mut wait = async |limit| {
            // A timeout is expected here.
            drop(tokio::time::timeout(limit, inbound.wait_for(Option::is_some)).await);
        };
        wait(INBOUND_LIMIT.saturating_sub(running_for)).await;
        // A member's first attempt is refused until this node has recorded the cluster's feature level.
        if *core.raft.level_met().borrow() > floe_model::Level::FIRST {
            wait(2 * INBOUND_LIMIT).await;
        }
    }
}

/// Treats the member of a cluster that contacted this node last like a seed.
fn note_inbound_peer(core: &Core) {
    let inbound = core.raft.last_inbound_peer().borrow().clone();
    let Some(inbound) = inbound.filter(|inbound| !inbound.peer_addr.is_empty()) else {
        return;
    };
    if inbound.cluster_id.is_some_and(|id| !is_own(core, id)) {
        note_member(core, inbound.node_id, &inbound.peer_addr);
    }
}

fn note_member(core: &Core, node: NodeId, peer_addr: &str) {
    if core.process.seeds.iter().any(|(seed, _)| *seed == node) {
        return;
    }
    let before = core
        .process
        .discovered_members
        .lock()
        .insert(node, peer_addr.to_owned());
    if before.as_deref() != Some(peer_addr) {
        tracing::info!(%node, "found a member of an existing cluster; joining that cluster");
        core.raft.set_peers(core.seed_peers());
    }
}

/// Looks for an existing cluster whose members cannot contact this node, because DNS still has its previous address.
async fn ask_possible_members(lifecycle: &Lifecycle) {
    let core = &lifecycle.core;
    if !core.other_seeds().is_empty() || core.config.possible_members.is_empty() {
        return;
    }
    // The members refuse a client that expects another cluster, and so reveal that they have one.
    let unused = || ClusterId(core.env.rng.bytes16());
    let own = core
        .journal
        .identity()
        .cluster_id
        .filter(|&id| is_own(core, id));
    let members =
        cluster_check::existing_members(&core.config, &core.env, own.unwrap_or_else(unused)).await;
    // A cluster that this node has founded meanwhile is no other cluster.
    if lifecycle.founding.lock().is_none() {
        for member in members {
            note_member(core, member.node_id, &member.peer_addr);
        }
    }
}

/// Stops this node if it has just created a single-node cluster and members of another cluster try to reach it. Such
/// attempts mean that the node belonged to the other cluster and lost its disk, so clients could mistake the new, empty
/// cluster for the real one. The node is stopped only while the new cluster has no data.
pub(crate) async fn watch_for_seekers(core: Arc<Core>) {
    if !core.other_seeds().is_empty() {
        return;
    }
    let ours = core.journal.identity().cluster_id;
    let (mut sought_by, mut inbound) = (core.raft.sought_by(), core.raft.last_inbound_peer());
    let until = core.env.clock.now() + SEEKERS_LIMIT;
    while core.env.clock.now() < until {
        // A peer that connected before this node had a cluster id was accepted without a comparison of cluster ids, so
        // compare that peer's cluster id now.
        let called = inbound
            .borrow_and_update()
            .as_ref()
            .and_then(|one| one.cluster_id);
        let called = called.filter(|theirs| Some(*theirs) != ours);
        let Some(theirs) = called.or(*sought_by.borrow_and_update()) else {
            let either = async {
                tokio::select! { _ = sought_by.changed() => {}, _ = inbound.changed() => {} }
            };
            // A timeout is expected here.
            drop(tokio::time::timeout(INBOUND_LIMIT, either).await);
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

/// The cluster that the seeds already belong to, if any, with one of its members. Fails if they belong to different clusters.
fn agreed_founding(
    answers: &[(NodeId, SeedState)],
) -> Result<Option<(NodeId, FoundingRecord)>, NodeFailure> {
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
    Ok(agreed.map(|(member, founding)| (member, founding.clone())))
}

/// Probes the given seeds, and returns the responses ordered by node id. Seeds that do not respond are omitted.
async fn probe(lifecycle: &Lifecycle, others: &[NodeId]) -> Vec<(NodeId, SeedState)> {
    let asked = others
        .iter()
        .map(|&peer| async move { Some((peer, seeds::ask(lifecycle, peer).await?)) });
    let mut answers: Vec<_> = asked
        .collect::<FuturesUnordered<_>>()
        .filter_map(std::future::ready)
        .collect()
        .await;
    answers.order_by_key(|(peer, _)| *peer);
    answers
}

/// Creates the cluster id and the record from which the other seeds learn of the new cluster.
async fn found(
    lifecycle: &Lifecycle,
    answers: &[(NodeId, SeedState)],
) -> Result<ClusterId, NodeFailure> {
    let core = &lifecycle.core;
    let mut disks = vec![(core.config.node_id, core.process.identity.node_uuid)];
    disks.extend(
        answers
            .iter()
            .map(|(peer, answer)| (*peer, answer.node_uuid)),
    );
    disks.order_by_key(|(node_id, _)| *node_id);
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
    let fresh = || new_cluster_id(core);
    let cluster_id = core.journal.identity().cluster_id.unwrap_or_else(fresh);
    adopt(core, cluster_id).await?;
    tracing::info!(%cluster_id, voters, "creating a new cluster");
    let founding = FoundingRecord {
        cluster_id,
        founders,
    };
    *lifecycle.founding.lock() = Some(founding);
    Ok(cluster_id)
}

async fn others_ready(lifecycle: &Lifecycle, founding: &FoundingRecord) {
    let others: Vec<_> = founding
        .founders
        .iter()
        .map(|founder| founder.node_id)
        .collect();
    let others: Vec<_> = others
        .into_iter()
        .filter(|&id| id != lifecycle.core.config.node_id)
        .collect();
    loop {
        let answers = probe(lifecycle, &others).await;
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

async fn join(
    lifecycle: &Lifecycle,
    founding: FoundingRecord,
) -> Result<Option<RaftGroupSpec>, NodeFailure> {
    let core = &lifecycle.core;
    adopt(core, founding.cluster_id).await?;
    let me = |founder: &&Founder| {
        founder.node_id == core.config.node_id
            && founder.node_uuid == core.process.identity.node_uuid
    };
    if let Some(founder) = founding.founders.iter().find(me) {
        return Ok(Some(spec(lifecycle, founder.replica_id, &founding)));
    }
    let Some(replica_id) = ask_for_replica(lifecycle).await? else {
        return Ok(None);
    };
    let founding = FoundingRecord {
        founders: Vec::new(),
        ..founding
    };
    Ok(Some(spec(lifecycle, replica_id, &founding)))
}

/// Registers this node through the seeds, and returns the id of its replica in the metadata group.
pub(crate) async fn ask_for_replica(
    lifecycle: &Lifecycle,
) -> Result<Option<ReplicaId>, NodeFailure> {
    let core = &lifecycle.core;
    let command = floe_metadata::Command::RegisterNode {
        node: core.process.registration.clone(),
        at_ms: core.env.clock.wall_ms(),
    };
    let command = Payload::from(floe_metadata::encode(&command));
    let mut waiting_groups = None;
    for peer in core.other_seeds() {
        // The registration overwrites the start that the cluster knows, so that must be checked first.
        if core.raft.is_held() || core.raft.must_check_start(peer) {
            continue;
        }
        let request = ClusterRequest::ProposeMetadata {
            command: command.clone(),
        };
        let timeout = registration_timeout(core, peer);
        let outcome = match core.raft.cluster_call(peer, request, timeout).await {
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
                let stored = core
                    .raft
                    .stored_spec(RaftGroupId::METADATA)
                    .map(|spec| spec.replica_id);
                if stored.is_some_and(|stored| stored < metadata_replica) && !core.raft.is_held() {
                    lifecycle.note_restored(Evidence::MetadataReplica);
                }
                return Ok(Some(metadata_replica));
            }
            // This is the controller's answer. Seeds that have not joined either would each take the whole timeout.
            Ok(Err(floe_metadata::MetadataRefusal::NotFormed)) => return Ok(None),
            // Another seed may reach the replicas that this one does not.
            Ok(Err(floe_metadata::MetadataRefusal::OldDiskNeeded { groups })) => {
                waiting_groups = Some(groups);
            }
            Ok(Err(refusal)) => seeds::handle_refusal(lifecycle, refusal)?,
            Ok(Ok(applied)) => tracing::error!(?applied, "unexpected result of a registration"),
            Err(error) => tracing::error!(%error, "could not decode the result of a registration"),
        }
    }

    // A member gets this refusal only from a seed that has missed its admission.
    if let Some(groups) = waiting_groups.filter(|_| is_new_disk(core)) {
        replacement::wait_for_consent(lifecycle, groups).await;
    }
    Ok(None)
}

fn is_new_disk(core: &Core) -> bool {
    core.journal.group(RaftGroupId::METADATA).is_none()
}

fn registration_timeout(core: &Core, seed: NodeId) -> Duration {
    let process = core.raft.process_at(seed);
    if is_new_disk(core) && process.is_some_and(|it| it.cluster_id.is_some()) {
        NEW_DISK_ANSWER
    } else {
        ANSWER
    }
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

fn spec(lifecycle: &Lifecycle, replica_id: ReplicaId, founding: &FoundingRecord) -> RaftGroupSpec {
    let voter = |founder: &Founder| Voter {
        replica_id: founder.replica_id,
        node_id: founder.node_id,
        node_uuid: founder.node_uuid,
    };
    *lifecycle.founding.lock() = Some(founding.clone());
    RaftGroupSpec {
        group: RaftGroupId::METADATA,
        kind: LogKind::State,
        timers: true,
        replica_id,
        founders: founding.founders.iter().map(voter).collect(),
        base_term: floe_model::Term(0),
    }
}
