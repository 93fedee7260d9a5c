//! The Raft layer of one node: its peers, its groups, and the tasks for liveness and elections.

mod appending;
mod beats;
mod compacted;
pub(crate) mod core;
mod corruption;
pub(crate) mod demand;
mod divergence;
mod elections;
pub(crate) mod healing;
#[cfg(test)]
pub(crate) mod lone_node;
pub(crate) mod lost_membership;
mod opening;
mod peer_listener;
mod progress;
pub(crate) mod rejoin;
mod retries;
mod service;
pub(crate) mod snapshot_inbox;
mod start_checks;
mod stopping;
mod takeover;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_env::{Env, Listener};
use floe_journal::{Journal, StoreError};
use floe_model::{ClusterId, LeaderEpoch, Level, NodeId, NodeUuid, RaftGroupId};
use floe_rpc::{
    Channel, ClusterReply, ClusterRequest, Failure, LinkError, LinkState, PeerIdentity, PeerTarget,
};
use futures::future::BoxFuture;
use tokio::sync::watch;

use self::core::NodeCore;
use crate::binding::layout;
use crate::group::CAPACITY_POLL;
use crate::links::Links;
use crate::{
    CallError, NodeHealth, OpenRaftGroupError, PeerAddr, RaftConfig, RaftGroup, RaftGroupSpec,
    SlowDisks, StartError, StateMachine, disk,
};

/// Handles the requests from other nodes that are not Raft messages, such as forwarded metadata
/// commands.
pub trait ClusterHandler: Send + Sync + 'static {
    /// Handles a request of the node `from`.
    fn handle(
        &self,
        from: PeerIdentity,
        request: ClusterRequest,
    ) -> BoxFuture<'static, Result<ClusterReply, Failure>>;

    /// Whether metadata that is newer than the start of this process shows that a peer is not in the cluster.
    fn is_outside_cluster(&self, _node: NodeId) -> bool {
        false
    }

    /// Whether the local metadata shows that a disk has left the cluster for good.
    fn is_retired(&self, _disk: &NodeUuid) -> bool {
        false
    }

    /// Whether the local metadata shows that the peer runs on a new disk, and that its old one may still return.
    fn awaits_admission(&self, _peer: &PeerIdentity) -> bool {
        false
    }
}

/// A handle to the Raft layer of a node. Clones refer to the same node.
#[derive(Clone)]
pub struct RaftNode {
    core: Arc<NodeCore>,
}

/// Counts for the metrics page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RaftMetrics {
    /// Replicas that run on this node.
    pub replicas: usize,
    /// Groups that this node leads and claims.
    pub leading: usize,
    /// The number of peers that are suspected of having failed.
    pub suspected: usize,
    /// Bytes of proposals that wait for an answer.
    pub proposal_bytes: usize,
    /// The requests of peers that failed a checksum since the node started.
    pub corrupt_messages: u64,
    /// The entries that this node has proposed to partitions as direct commits since it started.
    pub direct_entries: u64,
    /// Those that it has proposed to partitions through openraft.
    pub queued_entries: u64,
    /// The replicas that have stopped since then because openraft missed a report of direct appends or commits.
    pub missed_reports: u64,
}

impl RaftNode {
    /// Starts serving peers on `listener`. Peers and groups are added afterwards.
    ///
    /// # Errors
    /// The timeouts in `config` are inconsistent.
    pub fn start(
        config: RaftConfig,
        env: Env,
        journal: Journal,
        identity: PeerIdentity,
        listener: Box<dyn Listener>,
        cluster: Arc<dyn ClusterHandler>,
    ) -> Result<Self, StartError> {
        let defaults = floe_rpc::LinkLimits::default();
        // The window grows with the memory for the appends that fill it.
        let growth = (config.link_append_bytes / defaults.append_bytes).max(1);
        let limits = floe_rpc::LinkLimits {
            append_bytes: config.link_append_bytes,
            connection_fill_bytes: config.connection_fill_bytes,
            full_calls: growth * defaults.full_calls,
            ..defaults
        };
        let links = Links::new(
            env.clone(),
            identity,
            limits,
            config.extra_connections_max(),
        );
        let core = Arc::new(NodeCore::new(config, env, journal, links, cluster)?);

        core.spawn(peer_listener::accept_peers(core.clone(), listener));
        core.spawn(beats::run_ticks(core.clone()));
        core.spawn(elections::elect_leaders(core.clone()));
        core.spawn(progress::watch_progress(core.clone()));
        core.spawn_until_stop(rejoin::rejoin_all(core.clone()));
        core.spawn_until_stop(demand::forward_requests(core.clone()));
        let wake_queue = core.wake_queue.clone();
        core.spawn_until_stop(async move { wake_queue.run().await });

        Ok(Self { core })
    }

    /// Replaces the set of peers, ignoring this node's own id. Links to unchanged peers stay
    /// connected.
    pub fn set_peers(&self, peers: BTreeMap<NodeId, PeerAddr>) {
        let me = self.core.config.node_id;
        let targets = peers.into_iter().filter(|(node, _)| *node != me);
        let targets = targets.map(|(node_id, peer)| {
            let PeerAddr {
                addr,
                other_addr,
                node_uuid,
            } = peer;
            let target = PeerTarget {
                node_id,
                addr,
                other_addr,
                node_uuid,
            };
            (node_id, target)
        });
        let changes = self.core.links.set(targets.collect());

        let now = self.core.now();
        for (node, link) in changes.stopped {
            if self.core.links.get(node).is_none() {
                let effects = self.core.liveness.lock().remove_peer(node, now);
                self.core.carry_out(&effects);
            }
            self.core.spawn(link.shutdown());
        }

        for (node, link) in changes.started {
            self.core.liveness.lock().add_peer(node, now);
            self.core
                .spawn(beats::beat_to(self.core.clone(), node, link));
        }
    }

    /// Sets the cluster id that this node presents in later handshakes.
    pub fn set_cluster_id(&self, cluster_id: ClusterId) {
        self.core
            .links
            .change_me(|me| me.cluster_id = Some(cluster_id));
    }

    /// Records that the local disk may hold data of feature level `level`, and disconnects peers that do not support
    /// that level.
    pub fn set_level(&self, level: Level) {
        self.core
            .links
            .change_me(|me| me.levels.sealed = me.levels.sealed.max(level));
        self.core.connections.end_below(level);
    }

    /// Sets or removes the operator's rate limit for copying records to lagging replicas. The limit does not apply to a
    /// replica that the leader needs in order to commit.
    pub fn set_recovery_limit(&self, bytes_per_s: Option<u64>) {
        self.core.recovery.throttle.set_ceiling(bytes_per_s);
    }

    /// Whether an operator has limited the rate of recovery.
    #[must_use]
    pub fn has_recovery_limit(&self) -> bool {
        self.core.recovery.throttle.has_ceiling()
    }

    /// How the lagging replicas of this node's leaders have fared against the producers.
    #[must_use]
    pub fn lag_progress(&self) -> crate::LagProgress {
        self.core.recovery.catch_up.progress()
    }

    /// The highest feature level that a peer has reported in a refused handshake.
    #[must_use]
    pub fn level_met(&self) -> watch::Receiver<Level> {
        self.core.links.level_met()
    }

    /// The id of the most recent other cluster whose nodes tried to connect to this node and were refused.
    #[must_use]
    pub fn sought_by(&self) -> watch::Receiver<Option<ClusterId>> {
        self.core.links.sought_by()
    }

    /// The last peer that connected to this node and belongs to a formed cluster.
    #[must_use]
    pub fn last_inbound_peer(&self) -> watch::Receiver<Option<PeerIdentity>> {
        self.core.links.last_inbound_peer()
    }

    /// The identity of the process that is connected at the address of `node`, if the link is up.
    #[must_use]
    pub fn process_at(&self, node: NodeId) -> Option<PeerIdentity> {
        self.core.links.process_at(node)
    }

    /// The network's round-trip time to a peer, if it is known.
    #[must_use]
    pub fn round_trip_to(&self, node: NodeId) -> Option<Duration> {
        self.core.links.get(node)?.round_trip()
    }

    /// The id of the disk that a peer presented in its latest handshake.
    #[must_use]
    pub fn disk_of(&self, node: NodeId) -> Option<NodeUuid> {
        self.core.liveness.lock().disk_of(node)
    }

    /// A lower bound on the total time, in seconds, during which a proposal was waiting for
    /// capacity.
    #[must_use]
    pub fn back_pressure_s(&self) -> f64 {
        self.core.capacity_polls.load(Ordering::Relaxed) as f64 * CAPACITY_POLL.as_secs_f64()
    }

    /// The address at which each peer is dialed.
    #[must_use]
    pub fn peer_addresses(&self) -> BTreeMap<NodeId, String> {
        self.core.links.addresses()
    }

    /// The state of the link to `node`; `None` if it is not a peer.
    #[must_use]
    pub fn link_state(&self, node: NodeId) -> Option<LinkState> {
        let state = self.core.links.get(node)?.state();
        Some(state.borrow().clone())
    }

    /// Opens a replica, or returns it if it is already open. The state machine is restored up to the last applied
    /// entry. If the replica is one of the Raft group's initial members, its log starts with the initial membership.
    ///
    /// # Errors
    /// See [`OpenRaftGroupError`]. No task is left running after an error.
    pub fn open_group(
        &self,
        spec: RaftGroupSpec,
        machine: Box<dyn StateMachine>,
    ) -> BoxFuture<'_, Result<RaftGroup, OpenRaftGroupError>> {
        Box::pin(async move {
            let replica = self.core.open_group(spec, machine).await?;
            Ok(RaftGroup::new(self.core.clone(), replica))
        })
    }

    /// Opens a replica that replaces a damaged or deleted replica of the same group on this disk.
    ///
    /// The earlier replica is stopped, its files are set aside, and the new replica starts with an empty log. The
    /// metadata must currently assign the new replica to this node. If the new replica's log already exists, this
    /// function acts like [`open_group`](Self::open_group).
    ///
    /// # Errors
    /// See [`OpenRaftGroupError`]. Retry if the store has not yet recorded the end of the earlier
    /// replica.
    pub fn open_successor(
        &self,
        spec: RaftGroupSpec,
        machine: Box<dyn StateMachine>,
    ) -> BoxFuture<'_, Result<RaftGroup, OpenRaftGroupError>> {
        Box::pin(async move {
            let replica = self.core.open_successor(spec, machine).await?;
            Ok(RaftGroup::new(self.core.clone(), replica))
        })
    }

    /// All open groups.
    #[must_use]
    pub fn groups(&self) -> Vec<RaftGroup> {
        let replicas = self.core.replicas().into_iter();
        replicas
            .map(|replica| RaftGroup::new(self.core.clone(), replica))
            .collect()
    }

    /// The repaired replicas that do not vote yet, because they wait for the answers of other members.
    #[must_use]
    pub fn held_groups(&self) -> Vec<RaftGroupId> {
        let repaired: Vec<_> = self.core.repaired.lock().keys().copied().collect();
        let is_held = |group: &RaftGroupId| {
            self.core
                .replica(*group)
                .is_none_or(|one| one.signals.restraint.is_held())
        };
        repaired.into_iter().filter(is_held).collect()
    }

    /// Whether the local replica of `group` was repaired, and may still lack entries that it had acknowledged.
    #[must_use]
    pub fn is_rejoining(&self, group: RaftGroupId) -> bool {
        self.core.repaired.lock().contains_key(&group)
    }

    /// An open group.
    #[must_use]
    pub fn group(&self, group: RaftGroupId) -> Option<RaftGroup> {
        let replica = self.core.replica(group)?;
        Some(RaftGroup::new(self.core.clone(), replica))
    }

    /// The parameters with which the local replica of a group was first opened. A node needs them
    /// to open the metadata group before it can read any metadata.
    #[must_use]
    pub fn stored_spec(&self, group: RaftGroupId) -> Option<RaftGroupSpec> {
        let log = self.core.journal.group(group)?;
        let meta = layout::decode_meta(&log.meta()).ok()?;
        Some(RaftGroupSpec {
            group,
            kind: log.kind(),
            timers: meta.timers,
            replica_id: meta.replica_id,
            founders: meta.founders,
            base_term: floe_model::Term(0),
        })
    }

    /// Stops the replica of a group; its log stays on disk.
    pub fn close_group(&self, group: RaftGroupId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.core.close_group(group).await;
        })
    }

    /// Stops the replica of a group and permanently deletes its log.
    ///
    /// # Errors
    /// The journal could not record the deletion.
    pub fn delete_group(&self, group: RaftGroupId) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move { self.core.delete_group(group).await })
    }

    /// Waits for groups whose role, leader, epoch or readiness has changed since the last call.
    /// Only one task may call this.
    pub async fn changed(&self) -> Vec<RaftGroupId> {
        loop {
            let changed = self.core.take_changed();
            if !changed.is_empty() {
                return changed;
            }
            self.core.changed_wake.notified().await;
        }
    }

    /// Whether `node` is suspected of having failed. Returns `true` for a node that is not a peer.
    #[must_use]
    pub fn suspects(&self, node: NodeId) -> bool {
        self.core.liveness.lock().suspects(node)
    }

    /// Whether `node` is a peer that has recently answered this node, so that the link works in both directions.
    #[must_use]
    pub fn reaches(&self, node: NodeId) -> bool {
        let healths = self.core.healths.borrow();
        healths.get(&node).is_some_and(|health| health.reached)
    }

    /// Names the peers that are running although this node cannot reach them, which only other nodes can tell.
    pub fn set_cut_off_peers(&self, peers: BTreeSet<NodeId>) {
        let now = self.core.now();
        let effects = self.core.liveness.lock().set_cut_off_peers(peers, now);
        self.core.carry_out(&effects);
    }

    /// Names the slow disks of the cluster, so that elections avoid them and timeouts allow for them.
    pub fn set_slow_disks(&self, disks: SlowDisks) {
        self.core.links.set_slow_disks(|node| {
            let latency = disks.latencies.get(&node).copied();
            latency.is_some_and(disk::is_very_slow_write)
        });

        let now = self.core.now();
        if self.core.liveness.lock().set_slow_disks(disks, now) {
            self.core.queue_wake.notify_one();
        }
    }

    /// The peers whose disks are, or a moment ago were, too slow to replace a local disk that hangs.
    #[must_use]
    pub fn stalled_peers(&self) -> BTreeSet<NodeId> {
        self.core.liveness.lock().stalled_peers()
    }

    /// How much longer than usual a commit of `group` may take because of slow disks. It is zero without a local replica.
    #[must_use]
    pub fn disk_patience(&self, group: RaftGroupId) -> Duration {
        self.core.liveness.lock().disk_patience(group)
    }

    /// The node that claims to lead `group` in the highest epoch, among this node and the peers that it hears. The
    /// group need not have a replica here. A peer's claim and its withdrawal arrive with that peer's next beat.
    #[must_use]
    pub fn claimant(&self, group: RaftGroupId) -> Option<(NodeId, LeaderEpoch)> {
        self.core.liveness.lock().claimant(group)
    }

    /// A receiver that is notified when the health of a peer changes.
    #[must_use]
    pub fn watch_nodes(&self) -> watch::Receiver<BTreeMap<NodeId, NodeHealth>> {
        self.core.healths.subscribe()
    }

    /// Sends a cluster request to a node. A request to this node itself is handled without the
    /// network.
    ///
    /// # Errors
    /// See [`CallError`].
    pub fn cluster_call(
        &self,
        to: NodeId,
        request: ClusterRequest,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<ClusterReply, CallError>> {
        Box::pin(async move {
            let failed = |failure| CallError::Failed { node: to, failure };
            if to == self.core.config.node_id {
                let handled = self.core.cluster.handle(self.core.links.me(), request);
                let handled = tokio::time::timeout(timeout, handled).await;
                return handled
                    .map_err(|_| CallError::NoAnswer(to))?
                    .map_err(failed);
            }

            let link = self.core.links.get(to).ok_or(CallError::NotAPeer(to))?;
            let channel = channel_for(&request);
            let method =
                |api: floe_rpc::PeerCalls, ctx| async move { api.cluster(ctx, request).await };
            let reply = match channel {
                Channel::Control => link.control(timeout, method).await,
                Channel::Data | Channel::ExtraData(_) => link.data(timeout, method).await,
                Channel::Bulk => link.bulk(timeout, method).await,
            };

            match reply {
                Ok(reply) => reply.map_err(failed),
                Err(LinkError::Down | LinkError::Full | LinkError::TooLarge) => {
                    Err(CallError::Down(to))
                }
                Err(LinkError::Refused(refusal)) => Err(CallError::Refused { node: to, refusal }),
                Err(LinkError::Timeout | LinkError::Closed | LinkError::Failed) => {
                    Err(CallError::NoAnswer(to))
                }
            }
        })
    }

    /// Counts for the metrics page.
    #[must_use]
    pub fn metrics(&self) -> RaftMetrics {
        let (leading, healths) = {
            let liveness = self.core.liveness.lock();
            (liveness.leading(), liveness.healths())
        };
        let free = self.core.budget.available_permits();
        let corrupt_messages = self.core.corrupt_messages.lock().count();
        RaftMetrics {
            corrupt_messages,
            direct_entries: self.core.proposed.direct.load(Ordering::Relaxed),
            queued_entries: self.core.proposed.queued.load(Ordering::Relaxed),
            missed_reports: self.core.missed_reports.load(Ordering::Relaxed),
            replicas: self.core.replica_count(),
            leading,
            suspected: healths.values().filter(|health| health.suspected).count(),
            proposal_bytes: self.core.config.node_proposal_bytes.saturating_sub(free),
        }
    }
}

/// The connection that carries a cluster request and its reply.
fn channel_for(request: &ClusterRequest) -> Channel {
    // The outcome of a command can be somewhat larger than the command, and must fit a frame too.
    const SMALL_COMMAND_BYTES_MAX: usize = floe_model::limits::CONTROL_FRAME_BYTES_MAX / 4;

    match request {
        ClusterRequest::ProposeMetadata { command }
            if command.0.len() > SMALL_COMMAND_BYTES_MAX =>
        {
            Channel::Data
        }
        ClusterRequest::DeadLetters { .. } => Channel::Bulk,
        _ => Channel::Control,
    }
}
