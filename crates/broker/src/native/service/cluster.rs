//! Authorizes the native requests that describe or upgrade the cluster, move its replicas and leaders, or inject faults.

use floe_access::{Operation, Resource};
use floe_rpc::{
    BalancePlan, ChaosRequest, ChaosState, ClusterInfo, ClusterLevel, DrainRack, ElectLeaders,
    Failure, LastKnownNodes, MovePlan, NodeState, OrderMoves, RecoverCluster, RecoveryPlan,
    RollbackWindow, SetReplication, UpgradeCluster,
};

use crate::native::authorization::{ClientService, to_change_unless};

impl ClientService {
    pub(super) async fn cluster_info(&self) -> Result<ClusterInfo, Failure> {
        Ok(self.for_all().describe_cluster().await?)
    }

    pub(super) async fn raise_level(
        &self,
        request: UpgradeCluster,
    ) -> Result<ClusterLevel, Failure> {
        let operation = to_change_unless(request.is_question);
        let broker = self.with(operation, Resource::Cluster).await?;
        Ok(self.admin(broker).upgrade_cluster(request).await?)
    }

    pub(super) async fn window_for_rollback(&self) -> Result<RollbackWindow, Failure> {
        let broker = self.with(Operation::Describe, Resource::Cluster).await?;
        Ok(broker.rollback_window()?)
    }

    pub(super) async fn states_of_nodes(&self) -> Result<Vec<NodeState>, Failure> {
        let broker = self.with(Operation::Describe, Resource::Cluster).await?;
        Ok(broker.node_states().await?)
    }

    pub(super) async fn unconfirmed_states_of_nodes(&self) -> Result<LastKnownNodes, Failure> {
        let broker = self.with(Operation::Describe, Resource::Cluster).await?;

        let mut known = LastKnownNodes::default();
        known.nodes = broker.last_known_nodes().await?;
        Ok(known)
    }

    pub(super) async fn plan_moves(&self, request: OrderMoves) -> Result<MovePlan, Failure> {
        let operation = to_change_unless(request.is_question);
        let broker = self.with(operation, Resource::Cluster).await?;
        Ok(self.admin(broker).order_moves(request).await?)
    }

    pub(super) async fn reasons_for_balance(&self) -> Result<BalancePlan, Failure> {
        let broker = self.with(Operation::Describe, Resource::Cluster).await?;
        Ok(Box::pin(broker.explain_balance()).await?)
    }

    pub(super) async fn plan_rack_drain(&self, request: DrainRack) -> Result<MovePlan, Failure> {
        let operation = to_change_unless(request.is_question);
        let broker = self.with(operation, Resource::Cluster).await?;
        Ok(self.admin(broker).drain_rack(request).await?)
    }

    pub(super) async fn plan_recovery(
        &self,
        request: RecoverCluster,
    ) -> Result<RecoveryPlan, Failure> {
        let operation = to_change_unless(!request.accepts_loss);
        let broker = self.with(operation, Resource::Cluster).await?;
        Ok(self.admin(broker).recover_cluster(request).await?)
    }

    pub(super) async fn run_elections(&self, request: ElectLeaders) -> Result<u32, Failure> {
        let broker = self.with(Operation::Alter, Resource::Cluster).await?;
        Ok(self.admin(broker).elect_leaders(request).await?)
    }

    pub(super) async fn change_replication(&self, request: SetReplication) -> Result<u32, Failure> {
        let broker = self.with(Operation::Alter, Resource::Cluster).await?;
        Ok(self.admin(broker).set_replication(request).await?)
    }

    pub(super) async fn throttle_rate(&self) -> Result<Option<u64>, Failure> {
        let broker = self.with(Operation::Describe, Resource::Cluster).await?;
        Ok(broker.replication_throttle())
    }

    pub(super) fn inject_fault(&self, request: ChaosRequest) -> Result<ChaosState, Failure> {
        let broker = self.as_superuser("inject_fault")?;
        Ok(self.admin(broker).chaos(request)?)
    }
}
