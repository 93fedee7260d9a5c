//! Authorizes the native requests for a node's statistics and findings, and for its observations of clients.

use floe_access::{Operation, Resource};
use floe_model::GroupName;
use floe_rpc::{
    ClientReport, Failure, NodeFindings, NodeStats, RackTolerance, TrafficSample, UnreadQuery,
    UnreadRecord,
};

use crate::native::authorization::ClientService;

impl ClientService {
    pub(super) async fn stats_of_node(&self) -> Result<NodeStats, Failure> {
        let broker = self.with(Operation::Describe, Resource::Cluster).await?;
        Ok(broker.node_stats().await?)
    }

    pub(super) async fn traffic_of_node(&self) -> Result<Vec<TrafficSample>, Failure> {
        let broker = self.with(Operation::Describe, Resource::Cluster).await?;
        Ok(broker.features.health.traffic())
    }

    pub(super) async fn findings_of_node(&self) -> Result<NodeFindings, Failure> {
        let broker = self.with(Operation::Describe, Resource::Cluster).await?;
        Ok(Box::pin(broker.scan_findings()).await?)
    }

    pub(super) async fn tolerance_of_racks(&self) -> Result<Vec<RackTolerance>, Failure> {
        let broker = self.with(Operation::Describe, Resource::Cluster).await?;
        Ok(broker.rack_tolerance().await?)
    }

    pub(super) async fn visible_client_report(
        &self,
        group: Option<GroupName>,
    ) -> Result<ClientReport, Failure> {
        let resource = group
            .as_ref()
            .map_or(Resource::Cluster, |group| Resource::Group(group.as_str()));
        let broker = self.with(Operation::Describe, resource).await?;
        let sees = |resource: Resource<'_>| self.sees(Operation::Describe, resource);
        Ok(Box::pin(broker.client_report(group, &sees)).await?)
    }

    pub(super) async fn first_unread_records(
        &self,
        queries: Vec<UnreadQuery>,
    ) -> Result<Vec<Option<UnreadRecord>>, Failure> {
        let topics: Vec<_> = queries.iter().map(|query| query.key.topic_id).collect();
        let broker = self.with_topics(Operation::Describe, topics).await?;
        Ok(Box::pin(broker.unread_records(queries)).await?)
    }
}
