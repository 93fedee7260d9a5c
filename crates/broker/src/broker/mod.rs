//! [`Broker`], the handle to a running node, with the checks that requests of all kinds share.
//!
//! This file decides whether the node is ready and serving, and finds the local replica of a partition. The
//! other folders of the crate add the methods for their own requests.

pub(crate) mod admin;
mod chaos;
pub(crate) mod hosted;
pub(crate) mod inspection;
pub(crate) mod lookup;

use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{Command, MetadataEffect, State};
use floe_model::{LeaderEpoch, NodeId, Offset, RequestId};
use floe_raft::RaftGroup;
use floe_rpc::{PartitionKey, StoreHealth};
use tokio::sync::OwnedSemaphorePermit;

use crate::config::listeners::ListenerId;
use crate::core::{Core, ResponseKind};
use crate::error::{Error, not_leader};
use crate::features::lifecycle::seeds;
use crate::features::replicas::reconfiguration;
use crate::metadata::{METADATA_TIMEOUT, ProposalError};
use crate::partition::Partition;
use crate::report::status::{NodeStatus, NotReadyReason, PartitionStatus};

/// A handle to a running node. Clones are cheap and refer to the same node. Once the node is stopping,
/// requests fail with `ShuttingDown`.
#[derive(Clone)]
pub struct Broker {
    pub(crate) core: Arc<Core>,
    /// The listener whose addresses this handle reports to native clients.
    pub(crate) listener: ListenerId,
}

/// Where a partition is, according to this node's own metadata.
pub(crate) enum Location {
    /// This node has a replica, which may or may not be the leader.
    Here(Arc<Partition>),
    /// The partition exists, but this node has no open replica of it.
    Elsewhere(Error),
    /// The partition is missing from this node's metadata, which may be stale.
    Unknown,
}

impl Broker {
    pub(crate) fn new(core: Arc<Core>) -> Self {
        Self::for_listener(core, ListenerId::Default)
    }

    /// A handle for the native clients of one listener.
    pub(crate) fn for_listener(core: Arc<Core>, listener: ListenerId) -> Self {
        Self { core, listener }
    }

    /// The reasons why the node should not receive traffic. Empty if the node is ready.
    #[must_use]
    pub fn readiness(&self) -> Vec<NotReadyReason> {
        let core = &self.core;
        let mut reasons = Vec::new();
        // Compare the node's whole registration, because metadata that is still being replayed may contain the
        // registration from an earlier start of this node.
        let state = core.metadata.state();
        let recorded = state.node(core.config.node_id);
        if recorded.is_none_or(|node| node.registration != core.lifecycle.registration)
            || core.is_registering_listeners(&state)
        {
            reasons.push(NotReadyReason::NotJoined);
        } else {
            reasons.extend(core.lacks_controller());
        }
        reasons.extend(seeds::reasons(core));
        match core.outdated_count(&state) {
            0 => {}
            remaining => reasons.push(NotReadyReason::Restored { remaining }),
        }
        match *core.replicas.unopened.borrow() {
            Some(0) => {}
            Some(remaining) => reasons.push(NotReadyReason::OpeningReplicas { remaining }),
            None if reasons.is_empty() => reasons.push(NotReadyReason::NotJoined),
            None => {}
        }
        match core.journal.damaged_groups().len() {
            0 => {}
            remaining => reasons.push(NotReadyReason::DamagedReplicas { remaining }),
        }
        let recovering = match *core.health.recovering_replicas.lock() {
            Some(replicas) => replicas,
            None if reasons.is_empty() => state.hosted_by(core.config.node_id).count(),
            None => 0,
        };
        match recovering.max(reconfiguration::not_voting_yet(&state, core.config.node_id)) {
            0 => {}
            remaining => reasons.push(NotReadyReason::CatchingUp { remaining }),
        }
        reasons.extend(core.lacks_leaders(&state));
        reasons.extend(core.token_readiness());
        match core.store_health() {
            StoreHealth::Healthy => {}
            // A full disk refuses writes only for the partitions that this node leads.
            StoreHealth::Full if core.led_partitions() == 0 => {}
            StoreHealth::Full => reasons.push(NotReadyReason::DiskFull),
            StoreHealth::Failed => reasons.push(NotReadyReason::StoreFailed),
        }
        if core.is_disk_hanging() {
            reasons.push(NotReadyReason::DiskHangs);
        }
        if core.draining.is_cancelled() {
            reasons.push(NotReadyReason::Draining);
        }
        reasons
    }

    /// The counters that the Kafka gateway of this node updates.
    #[must_use]
    pub fn gateway_metrics(&self) -> &crate::GatewayMetrics {
        &self.core.metrics.gateway
    }

    /// Resolves when fetches stay blocked because unsent responses have used up the fetch memory budget.
    pub async fn fetch_budget_exhausted(&self) {
        self.core.fetch_budget.exhausted().await;
    }

    /// Resolves when large responses of this kind stay blocked because unsent ones have used up their budget.
    pub async fn response_budget_exhausted(&self, kind: ResponseKind) {
        self.core.response_budgets.of(kind).exhausted().await;
    }

    /// Reserves memory for a large response, if it is free now.
    #[must_use]
    pub fn try_reserve_response(
        &self,
        kind: ResponseKind,
        bytes: usize,
    ) -> Option<OwnedSemaphorePermit> {
        self.core.response_budgets.of(kind).take(None, bytes)
    }

    /// Waits until there is memory for a large response, and reserves it.
    pub async fn reserve_response(&self, kind: ResponseKind, bytes: usize) -> OwnedSemaphorePermit {
        self.core.response_budgets.of(kind).wait(bytes).await
    }

    /// All metrics of the node, in the OpenMetrics text format.
    #[must_use]
    pub fn metrics_text(&self) -> String {
        crate::features::health::metrics::render(&self.core)
    }

    /// Whether the node is running without a fatal error, such as a failed store. This is the liveness check.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.core.failure.borrow().is_none()
    }

    /// The node's readiness, its controller and the state of its partition replicas.
    #[must_use]
    pub fn status(&self) -> NodeStatus {
        let partitions = self.core.partitions.all();
        NodeStatus {
            node_id: self.core.config.node_id,
            controller: self.core.live_controller(),
            partitions: partitions
                .iter()
                .map(|partition| status_of(&self.core, partition))
                .collect(),
            not_ready: self.readiness(),
        }
    }

    /// Fails if the node is stopping or has failed.
    pub(crate) fn check_serving(&self) -> Result<(), Error> {
        if self.core.draining.is_cancelled() {
            return Err(Error::ShuttingDown);
        }
        if self.core.failure.borrow().is_some() {
            return Err(Error::StorageFailed);
        }
        Ok(())
    }

    /// Whether clients must get their metadata from another node. This is the case when this node's disk hangs and a
    /// healthy peer is reachable. A node whose disk hangs cannot follow the metadata log, so it would report outdated
    /// leaders until the disk recovers.
    #[must_use]
    pub fn is_metadata_frozen(&self) -> bool {
        let core = &self.core;
        let can_answer = |node: NodeId| {
            let known = core.cluster.peer_facts.get(node);
            core.is_alive(node) && known.is_some_and(|known| known.facts.is_fit)
        };
        core.is_disk_hanging() && core.peers().into_iter().any(can_answer)
    }

    /// Like [`Self::check_serving`], for a request that any node can answer from its metadata. The error makes
    /// the client try another node.
    pub(crate) fn check_serving_metadata(&self) -> Result<(), Error> {
        self.check_serving()?;
        match self.is_metadata_frozen() {
            true => Err(Error::StorageFailed),
            false => Ok(()),
        }
    }

    /// Checks that the node is serving, and returns metadata that includes every change that the controller
    /// acknowledged before this call. Admin operations call this method first.
    pub(crate) async fn confirmed_metadata(&self) -> Result<Arc<State>, Error> {
        self.check_serving_metadata()?;
        self.core.confirmer.confirm(METADATA_TIMEOUT / 4).await
    }

    /// Proposes a metadata command under a new request id, so that it takes effect at most once. Without
    /// the id, a delayed retry could undo a later change.
    pub(crate) async fn propose_once(
        &self,
        command: &Command,
        timeout: Duration,
    ) -> Result<MetadataEffect, ProposalError> {
        let id = RequestId(self.core.env.rng.bytes16());
        let controller = &self.core.controller;
        controller.propose_request(id, command, timeout).await
    }

    pub(crate) fn locate(&self, key: PartitionKey) -> Location {
        if let Some(partition) = self.core.partitions.get(&key) {
            return Location::Here(partition);
        }
        match self.core.metadata.state().partition(&key) {
            Some(partition) => {
                let leader = partition.replica_set.leader;
                let hint = leader.filter(|leader| leader.node_id != self.core.config.node_id);
                let epoch = hint.map_or(LeaderEpoch(0), |hint| hint.epoch);
                Location::Elsewhere(not_leader(hint.map(|hint| hint.node_id), epoch))
            }
            None => Location::Unknown,
        }
    }

    /// Finds the local replica of a partition. If the partition is missing from the local metadata, this method
    /// confirms with the controller that the metadata is current before it reports the partition as unknown.
    pub(crate) async fn resolve(&self, key: PartitionKey) -> Result<Arc<Partition>, Error> {
        match self.locate(key) {
            Location::Here(partition) => return Ok(partition),
            Location::Elsewhere(failure) => return Err(failure),
            Location::Unknown => {}
        }
        if self
            .core
            .confirmer
            .confirm(METADATA_TIMEOUT / 4)
            .await
            .is_err()
        {
            return Err(Error::NotLeader(None));
        }
        match self.locate(key) {
            Location::Here(partition) => Ok(partition),
            Location::Elsewhere(failure) => Err(failure),
            Location::Unknown => Err(Error::UnknownTopicOrPartition),
        }
    }

    /// Returns the local replica of a partition and its leader epoch, if this node leads the partition and is ready to
    /// serve.
    pub(crate) async fn led(
        &self,
        key: PartitionKey,
    ) -> Result<(Arc<Partition>, LeaderEpoch), Error> {
        let partition = self.resolve(key).await?;
        let epoch = partition.serving_epoch()?;
        Ok((partition, epoch))
    }

    /// Like [`Broker::led`], but also confirms the leadership with a majority of the replicas. If the client
    /// sent a leader epoch in `current`, it must match the leader's.
    pub(crate) async fn led_for_certain(
        &self,
        key: PartitionKey,
        current: Option<LeaderEpoch>,
    ) -> Result<(Arc<Partition>, LeaderEpoch), Error> {
        let (partition, epoch) = self.led(key).await?;
        match current {
            Some(current) if current < epoch => return Err(Error::FencedEpoch),
            Some(current) if current > epoch => return Err(Error::UnknownEpoch),
            Some(_) | None => {}
        }
        if !partition.leads_for_certain(epoch).await {
            return Err(Error::NotLeader(None));
        }
        Ok((partition, epoch))
    }
}

impl Core {
    fn lacks_controller(&self) -> Option<NotReadyReason> {
        let voters = self.controller.group().as_ref().map(RaftGroup::voters);
        let voters = voters.unwrap_or_default();
        let alive = voters.iter().filter(|voter| self.is_alive(voter.node_id));
        let (voters, voters_alive) = (voters.len(), alive.count());
        let is_led = self.live_controller().is_some() && 2 * voters_alive > voters;
        (!is_led).then_some(NotReadyReason::NoController {
            voters,
            voters_alive,
        })
    }

    /// Returns a reason for this node to report itself as not ready if all of the partitions that it hosts lack a
    /// leader. A node that can serve at least some partitions should still receive traffic for those partitions.
    fn lacks_leaders(&self, state: &State) -> Option<NotReadyReason> {
        let partitions = self.partitions.all();
        let sets = partitions.iter().map(|partition| partition.group());
        let sets: Vec<_> = sets.filter_map(|group| state.replica_set(group)).collect();
        let is_led = sets.iter().any(|set| self.live_leader(set).is_some());
        let partitions = sets.len();
        (partitions > 0 && !is_led).then_some(NotReadyReason::WithoutLeaders { partitions })
    }
}

fn status_of(core: &Core, partition: &Partition) -> PartitionStatus {
    let state = core.metadata.state();
    let set = state.replica_set(partition.group());
    let availability = set.map(|set| core.availability(&state, set));
    let high_watermark: Offset = partition.log().high_watermark();
    PartitionStatus {
        topic: partition.topic.clone(),
        partition: partition.key.partition,
        raft_group: partition.group(),
        leader: availability.and_then(|it| it.leader),
        leader_epoch: availability.map_or(partition.role().epoch, |it| it.epoch),
        log_start_offset: partition.log_start_offset(),
        high_watermark,
        size_bytes: partition.log().size_bytes(),
    }
}
