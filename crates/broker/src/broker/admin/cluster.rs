//! Audited changes of leaders, replica assignments, nodes and the feature level.

use std::time::Duration;

use floe_access::Resource;
use floe_metadata::MoveRate;
use floe_model::{NodeId, PartitionIndex, TopicName};
use floe_rpc::{
    ChaosRequest, ChaosState, ClusterLevel, DrainRack, ElectLeaders, MoveOrder, MovePlan,
    NodeOrder, OrderMoves, RecoverCluster, RecoveryPlan, SetReplication, UpgradeCluster,
};

use super::Admin;
use crate::error::Error;
use crate::features::security::audit::AuditedChange;

impl Admin<'_> {
    pub(crate) async fn elect_leaders(self, request: ElectLeaders) -> Result<u32, Error> {
        let topic = request.topic.as_ref();
        let resource = topic.map_or(Resource::Cluster, |topic| Resource::Topic(topic.as_str()));
        let change = self
            .audit("elect_leaders", resource)
            .with_some("partition", request.partition.map(|index| index.0))
            .with_some("leader", request.to.map(|node| node.0));
        change.record(self.broker.elect_leaders(request).await)
    }

    /// Transfers a partition to its preferred leader. Returns the leader afterwards, or `None` if nothing was needed.
    pub async fn prefer_leader(
        self,
        topic: &TopicName,
        partition: PartitionIndex,
    ) -> Result<Option<NodeId>, Error> {
        let change = self
            .audit("elect_leaders", Resource::Topic(topic.as_str()))
            .with("partition", partition.0);
        let elected = self.broker.prefer_leader(topic, partition).await;
        change.unless(matches!(elected, Ok(None))).record(elected)
    }

    pub(crate) async fn set_replication(self, request: SetReplication) -> Result<u32, Error> {
        let change = self
            .audit("reassign_replicas", Resource::Topic(request.topic.as_str()))
            .with("replication_factor", request.replication);
        change.record(self.broker.set_replication(request).await)
    }

    /// Reassigns a partition to `nodes`, or cancels its reassignment. Returns `false` if there was nothing to cancel.
    pub async fn move_replicas(
        self,
        topic: &TopicName,
        partition: PartitionIndex,
        nodes: Option<Vec<NodeId>>,
        limit: Duration,
    ) -> Result<bool, Error> {
        let change = self
            .audit("reassign_replicas", Resource::Topic(topic.as_str()))
            .with("partition", partition.0);
        let change = match &nodes {
            Some(nodes) => change.with("replicas", Vec::from_iter(nodes.iter().map(|node| node.0))),
            None => change.with("cancel", true),
        };
        change.record(
            self.broker
                .move_replicas(topic, partition, nodes, limit)
                .await,
        )
    }

    /// Changes the replication throttles of one node, or their default. `settings` describes `edit` for the audit log.
    pub async fn edit_copy_rate(
        self,
        node: Option<NodeId>,
        settings: &[(&str, Option<u64>)],
        edit: impl FnOnce(&mut MoveRate) + Send,
    ) -> Result<(), Error> {
        let mut change = self.audit_throttle(node);
        for (name, bytes) in settings {
            change = change.with(name, bytes);
        }
        change.record(self.broker.edit_copy_rate(node, edit).await)
    }

    /// Removes the replication throttles of one node, or their default.
    pub async fn reset_copy_rate(self, node: Option<NodeId>) -> Result<(), Error> {
        let change = self.audit_throttle(node).with("reset", true);
        let reset = |rate: &mut MoveRate| *rate = MoveRate::default();
        change.record(self.broker.edit_copy_rate(node, reset).await)
    }

    fn audit_throttle(self, node: Option<NodeId>) -> AuditedChange {
        let resource = node.map_or_else(|| "the cluster".to_owned(), |node| format!("node {node}"));
        self.audit("set_throttle", resource)
    }

    pub(crate) async fn order_moves(self, request: OrderMoves) -> Result<MovePlan, Error> {
        let change = match request.what {
            MoveOrder::Node { node, order } => {
                let action = match order {
                    NodeOrder::Stay => "keep_node",
                    NodeOrder::Drain => "drain_node",
                    NodeOrder::Remove => "remove_node",
                };
                self.audit(action, format!("node {node}"))
            }
            MoveOrder::Balance { is_on } => self
                .audit("balance_cluster", Resource::Cluster)
                .with("on", is_on),
        };
        let change = change.unless(request.is_question);
        record_plan(change, self.broker.order_moves(request).await)
    }

    pub(crate) async fn drain_rack(self, request: DrainRack) -> Result<MovePlan, Error> {
        let change = self.audit("drain_rack", format!("rack {}", request.rack));
        let change = change.unless(request.is_question);
        record_plan(change, self.broker.drain_rack(request).await)
    }

    pub(crate) async fn recover_cluster(
        self,
        request: RecoverCluster,
    ) -> Result<RecoveryPlan, Error> {
        let ids = |nodes: &[NodeId]| Vec::from_iter(nodes.iter().map(|node| node.0));
        let mut change = self
            .audit("recover_cluster", Resource::Cluster)
            .with("named_nodes", ids(&request.lost_nodes))
            .with("without_bucket", request.without_bucket)
            .unless(!request.accepts_loss);

        let outcome = Box::pin(self.broker.recover_cluster(request)).await;
        if let Ok(plan) = &outcome {
            change = change
                .with("lost_nodes", ids(&plan.lost_nodes))
                .with("blocked", plan.blocked_total)
                .with(
                    "recovered",
                    plan.groups_total - plan.blocked_total - plan.running_total,
                );
        }
        change.record(outcome)
    }

    /// Removes an unreachable node that has no replicas.
    pub async fn unregister_node(self, node: NodeId) -> Result<(), Error> {
        let change = self.audit("remove_node", format!("node {node}"));
        change.record(self.broker.unregister_node(node).await)
    }

    pub(crate) async fn upgrade_cluster(
        self,
        request: UpgradeCluster,
    ) -> Result<ClusterLevel, Error> {
        let without: Vec<_> = request.without.iter().map(|node| node.0).collect();
        let change = self
            .audit("upgrade_cluster", Resource::Cluster)
            .with("without_nodes", without)
            .unless(request.is_question);
        change.record(self.broker.upgrade_cluster(request).await)
    }

    /// The client polls, so only the request that gets the outcome is audited.
    pub(crate) async fn write_backup(
        self,
        id: floe_model::RequestId,
    ) -> Result<Option<floe_rpc::BackupSummary>, Error> {
        let outcome = self.broker.write_backup(id).await;

        let is_waiting = matches!(outcome, Ok(None));
        self.audit("write_backup", Resource::Cluster)
            .unless(is_waiting)
            .record(outcome)
    }

    pub(crate) async fn take_over_bucket(self) -> Result<(), Error> {
        let change = self.audit("take_over_bucket", Resource::Cluster);
        change.record(self.broker.take_over_bucket().await)
    }

    pub(crate) fn chaos(self, request: ChaosRequest) -> Result<ChaosState, Error> {
        let node = format!("node {}", self.broker.node_id());
        let change = match &request {
            ChaosRequest::Describe => return self.broker.chaos(request),
            ChaosRequest::Heal => self.audit("heal_faults", node),
            ChaosRequest::Inject { fault, length_ms } => self
                .audit("inject_fault", node)
                .with("fault", fault)
                .with("length_ms", length_ms),
        };
        change.record(self.broker.chaos(request))
    }
}

/// Audits a request for moves. A plan that was not started counts as a failure.
fn record_plan(change: AuditedChange, result: Result<MovePlan, Error>) -> Result<MovePlan, Error> {
    match result {
        Ok(plan) if !plan.is_ordered => {
            change.failed(format!("{} replicas cannot be moved", plan.stuck_total));
            Ok(plan)
        }
        result => change.record(result),
    }
}
