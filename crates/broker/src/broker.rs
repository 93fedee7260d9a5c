//! The services of a node, as a cheap handle for everybody in the process.

use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{Command, MetadataEffect, State};
use floe_model::{LeaderEpoch, Offset, RequestId};
use floe_raft::RaftGroup;
use floe_rpc::{PartitionKey, StoreHealth};

use crate::core::{Core, METADATA_TIMEOUT};
use crate::error::{Error, not_leader};
use crate::lifecycle::seeds;
use crate::metadata::ProposalError;
use crate::partition::Partition;
use crate::replicas::reconfiguration;
use crate::{NodeStatus, NotReadyReason, PartitionStatus};

/// A node's services. Clones share the node. Calls after the node stopped answer `ShuttingDown`.
#[derive(Clone)]
pub struct Broker {
    pub(crate) core: Arc<Core>,
}

/// A partition as this node finds it without asking anybody.
pub(crate) enum Location {
    /// A replica is here; it may lead or not.
    Here(Arc<Partition>),
    /// It exists and this node cannot serve it.
    Elsewhere(Error),
    /// This node's metadata, which may be behind, does not have it.
    Unknown,
}

impl Broker {
    pub(crate) fn new(core: Arc<Core>) -> Self {
        Self { core }
    }

    /// Why the node should get no traffic; empty when it should.
    #[must_use]
    pub fn readiness(&self) -> Vec<NotReadyReason> {
        let core = &self.core;
        let mut reasons = Vec::new();
        // This start of this disk: metadata that is read again may still name a former one.
        let state = core.metadata.state();
        let recorded = state.node(core.config.node_id);
        if recorded.is_none_or(|node| node.registration != core.lifecycle.registration) {
            reasons.push(NotReadyReason::NotJoined);
        } else {
            reasons.extend(core.lacks_controller());
        }
        reasons.extend(seeds::reasons(core));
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
        match core.store_health() {
            StoreHealth::Healthy => {}
            // Where nothing is led nothing is refused.
            StoreHealth::Full if core.led_partitions() == 0 => {}
            StoreHealth::Full => reasons.push(NotReadyReason::DiskFull),
            StoreHealth::Failed => reasons.push(NotReadyReason::StoreFailed),
        }
        if core.draining.is_cancelled() {
            reasons.push(NotReadyReason::Draining);
        }
        reasons
    }

    /// Where the Kafka gateway of this node counts.
    #[must_use]
    pub fn gateway_metrics(&self) -> &crate::GatewayMetrics {
        &self.core.metrics.gateway
    }

    /// Resolves when a reader waits for memory that answers to other readers hold.
    pub async fn fetch_budget_exhausted(&self) {
        self.core.fetch_budget.exhausted().await;
    }

    /// All metrics of the node, OpenMetrics text.
    #[must_use]
    pub fn metrics_text(&self) -> String {
        crate::health::metrics::render(&self.core)
    }

    /// Whether the node's store works and the node has not failed. That the answer comes shows
    /// that the event loop turns.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.core.failure.borrow().is_none()
    }

    /// The node at a glance.
    #[must_use]
    pub fn status(&self) -> NodeStatus {
        let partitions = self.core.partitions.all();
        NodeStatus {
            node_id: self.core.config.node_id,
            controller: self.core.live_controller(),
            partitions: partitions
                .iter()
                .map(|partition| status_of(partition))
                .collect(),
            not_ready: self.readiness(),
        }
    }

    /// Refuses work that begins after the node started to stop or failed.
    pub(crate) fn check_serving(&self) -> Result<(), Error> {
        if self.core.draining.is_cancelled() {
            return Err(Error::ShuttingDown);
        }
        if self.core.failure.borrow().is_some() {
            return Err(Error::StorageFailed);
        }
        Ok(())
    }

    /// The start of an admin operation: checks that the node is serving, and returns metadata that
    /// includes every change acknowledged before this call.
    pub(crate) async fn confirmed_metadata(&self) -> Result<Arc<State>, Error> {
        self.check_serving()?;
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

    /// Like [`Broker::locate`], but believes that a partition does not exist only when the
    /// controller confirms how new the metadata here is.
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

    /// The partition and its leader epoch, if this node may serve it now.
    pub(crate) async fn led(
        &self,
        key: PartitionKey,
    ) -> Result<(Arc<Partition>, LeaderEpoch), Error> {
        let partition = self.resolve(key).await?;
        let epoch = partition.serving_epoch()?;
        Ok((partition, epoch))
    }

    /// Like [`Broker::led`], once a majority confirms that this node leads. `current` is the epoch
    /// that the caller believes the leader to be in, if it knows one.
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
    /// Whether less than a majority of the metadata's voters is alive as far as this node can tell.
    pub(crate) fn is_cut_off(&self) -> bool {
        let voters = self.controller.group().map(RaftGroup::voters);
        let voters = voters.unwrap_or_default();
        let alive = voters.iter().filter(|voter| self.is_alive(voter.node_id));
        2 * alive.count() <= voters.len()
    }

    fn lacks_controller(&self) -> Option<NotReadyReason> {
        let voters = self.controller.group().map(RaftGroup::voters);
        let voters = voters.unwrap_or_default();
        let alive = voters.iter().filter(|voter| self.is_alive(voter.node_id));
        let (voters, voters_alive) = (voters.len(), alive.count());
        let is_led = self.live_controller().is_some() && 2 * voters_alive > voters;
        (!is_led).then_some(NotReadyReason::NoController {
            voters,
            voters_alive,
        })
    }

    /// A node that can serve some of its partitions should get traffic for them.
    fn lacks_leaders(&self, state: &State) -> Option<NotReadyReason> {
        let partitions = self.partitions.all();
        let sets = partitions.iter().map(|partition| partition.group());
        let sets: Vec<_> = sets.filter_map(|group| state.replica_set(group)).collect();
        let is_led = sets.iter().any(|set| self.live_leader(set).is_some());
        let partitions = sets.len();
        (partitions > 0 && !is_led).then_some(NotReadyReason::WithoutLeaders { partitions })
    }
}

fn status_of(partition: &Partition) -> PartitionStatus {
    let role = partition.role();
    let high_watermark: Offset = partition.log().high_watermark();
    PartitionStatus {
        topic: partition.topic.clone(),
        partition: partition.key.partition,
        raft_group: partition.group(),
        leader: role.leader,
        leader_epoch: role.epoch,
        log_start_offset: partition.log_start_offset(),
        high_watermark,
        size_bytes: partition.log().size_bytes(),
    }
}
