//! The methods of [`Broker`] that `features/operations/` implements.

use std::time::Duration;

use floe_model::{NodeId, PartitionIndex, TopicName};
use floe_rpc::{
    BalancePlan, ClusterLevel, DrainRack, MovePlan, NodeState, OrderMoves, RollbackWindow,
    StopVerdict, UpgradeCluster,
};

use crate::broker::Broker;
use crate::error::Error;
use crate::features::operations::reassignment::PartitionMove;

impl Broker {
    /// The state of every node, as `floe node list` shows it.
    pub fn node_states(&self) -> impl Future<Output = Result<Vec<NodeState>, Error>> {
        self.features.operations.node_states(self.listener)
    }

    /// The same from this node's own metadata, which may be outdated.
    pub(crate) fn last_known_nodes(&self) -> impl Future<Output = Result<Vec<NodeState>, Error>> {
        self.features.operations.last_known_nodes(self.listener)
    }

    /// Starts a node drain, a node removal or a cluster rebalance, and returns the planned reassignments.
    pub fn order_moves(
        &self,
        request: OrderMoves,
    ) -> impl Future<Output = Result<MovePlan, Error>> {
        self.features.operations.order_moves(request)
    }

    /// What a balance would do, and why. It changes nothing.
    pub fn explain_balance(&self) -> impl Future<Output = Result<BalancePlan, Error>> {
        self.features.operations.explain_balance()
    }

    /// Gives up a rack by draining all its nodes, and returns the planned reassignments.
    pub fn drain_rack(&self, request: DrainRack) -> impl Future<Output = Result<MovePlan, Error>> {
        self.features.operations.drain_rack(request)
    }

    /// Removes an unreachable node that hosts no replicas and is not a voter in the metadata quorum (Kafka's
    /// `UnregisterBroker`).
    pub fn unregister_node(&self, node_id: NodeId) -> impl Future<Output = Result<(), Error>> {
        self.features.operations.unregister_node(node_id)
    }

    /// Reassigns a partition to `nodes`, preferred leader first, or cancels its reassignment if `nodes` is `None`.
    pub fn move_replicas(
        &self,
        topic: &TopicName,
        partition: PartitionIndex,
        nodes: Option<Vec<NodeId>>,
        limit: Duration,
    ) -> impl Future<Output = Result<bool, Error>> {
        self.features
            .operations
            .move_replicas(topic, partition, nodes, limit)
    }

    /// The reassignments in progress, according to metadata that the controller has confirmed.
    pub fn moves(&self) -> impl Future<Output = Result<Vec<PartitionMove>, Error>> {
        self.features.operations.moves()
    }

    /// Asks the controller whether this node can stop now without making a partition unavailable.
    pub fn may_stop(&self, takes_turn: bool) -> impl Future<Output = Result<StopVerdict, Error>> {
        self.features.operations.may_stop(takes_turn)
    }

    /// Until when the nodes can be rolled back to their previous release.
    ///
    /// # Errors
    /// The node belongs to no cluster yet, or is stopping.
    pub fn rollback_window(&self) -> Result<RollbackWindow, Error> {
        self.features.operations.rollback_window()
    }

    /// Raises the cluster's feature level to the highest level that this node supports, and returns the resulting
    /// level.
    pub fn upgrade_cluster(
        &self,
        request: UpgradeCluster,
    ) -> impl Future<Output = Result<ClusterLevel, Error>> {
        self.features.operations.upgrade_cluster(request)
    }
}
