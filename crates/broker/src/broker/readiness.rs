//! Decides whether the node should receive traffic, and reports its status.
//!
//! A full disk is no reason to be unready. The disks of equal nodes fill together, and clients must still reach a node to
//! read records and to free space.

use floe_metadata::State;
use floe_model::Offset;
use floe_raft::RaftGroup;
use floe_rpc::StoreHealth;

use super::Broker;
use crate::core::Core;
use crate::features::lifecycle::seeds;
use crate::partition::Partition;
use crate::report::status::{NodeStatus, NotReadyReason, PartitionStatus};

impl Broker {
    /// The reasons why the node should not receive traffic. Empty if the node is ready.
    #[must_use]
    pub fn readiness(&self) -> Vec<NotReadyReason> {
        let core = self.core();
        let health = &self.features.health;
        let mut reasons = Vec::new();

        // Read this first, so that the state below is not from before the initial feature level.
        let is_founded = core.metadata.is_founded();
        // Compare the node's whole registration, because metadata that is still being replayed may contain the
        // registration from an earlier start of this node.
        let state = core.metadata.state();
        let recorded = state.node(core.config.node_id);
        if recorded.is_none_or(|node| node.registration != core.process.registration)
            || !is_founded
            || core.is_registering_listeners(&state)
        {
            reasons.push(NotReadyReason::NotJoined);
        } else {
            reasons.extend(lacks_controller(core));
        }
        reasons.extend(seeds::reasons(&self.features.lifecycle));
        match core.outdated_count(&state) {
            0 => {}
            remaining => reasons.push(NotReadyReason::Restored { remaining }),
        }
        let unopened = *self.features.replicas.unopened.borrow();
        match unopened.map(|count| count + health.being_healed(&state)) {
            Some(0) => {}
            Some(remaining) => reasons.push(NotReadyReason::OpeningReplicas { remaining }),
            None if reasons.is_empty() => reasons.push(NotReadyReason::NotJoined),
            None => {}
        }
        match health.being_rebuilt(&state) {
            0 => {}
            remaining => reasons.push(NotReadyReason::DamagedReplicas { remaining }),
        }
        let recovering = match *health.recovering_replicas.lock() {
            Some(replicas) => replicas,
            None if reasons.is_empty() => replica_count(core, &state),
            None => 0,
        };
        match recovering.max(health.not_voting_yet()) {
            0 => {}
            remaining => reasons.push(NotReadyReason::CatchingUp { remaining }),
        }
        // A node that can serve some of its partitions should still receive the traffic for those.
        if let Some(partitions) = health.count_if_all_unavailable(&state) {
            reasons.push(NotReadyReason::WithoutLeaders { partitions });
        }
        reasons.extend(self.features.security.token_readiness());
        if core.store_health() == StoreHealth::Failed {
            reasons.push(NotReadyReason::StoreFailed);
        }
        if core.is_disk_hanging() {
            reasons.push(NotReadyReason::DiskHangs);
        }
        if core.draining.is_cancelled() {
            reasons.push(NotReadyReason::Draining);
        }
        reasons
    }

    /// Whether the node is running without a fatal error, such as a failed store. This is the liveness check.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.core().failure.borrow().is_none()
    }

    /// The node's readiness, its controller and the state of its partition replicas.
    #[must_use]
    pub fn status(&self) -> NodeStatus {
        let partitions = self.core().partitions.all();
        NodeStatus {
            node_id: self.core().config.node_id,
            controller: self.core().live_controller(),
            partitions: partitions
                .iter()
                .map(|partition| status_of(self.core(), partition))
                .collect(),
            not_ready: self.readiness(),
        }
    }
}

fn lacks_controller(core: &Core) -> Option<NotReadyReason> {
    let voters = core.controller.group().as_ref().map(RaftGroup::voters);
    let voters = voters.unwrap_or_default();
    let alive = voters.iter().filter(|voter| core.is_alive(voter.node_id));
    let (voters, voters_alive) = (voters.len(), alive.count());
    let is_led = core.live_controller().is_some() && 2 * voters_alive > voters;
    (!is_led).then_some(NotReadyReason::NoController {
        voters,
        voters_alive,
    })
}

/// The number of this node's replicas, without that of the metadata.
fn replica_count(core: &Core, state: &State) -> usize {
    let node = core.config.node_id;
    let offsets = state.offsets_partitions();
    let offsets = offsets.filter(|one| one.replica_set.kept_on(node).is_some());

    // A new replica is assigned before it is open, and one that is moving away is open but no longer assigned.
    let assigned = state.load_of(node).replicas as usize;
    offsets.count() + assigned.max(core.partitions.count())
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
