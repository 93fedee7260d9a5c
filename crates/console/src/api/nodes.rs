//! Builds the API's JSON responses that list the partitions and the effective settings of a node.
//!
//! Invariant: the settings are read with the viewer's own client, so the node authorizes every request for them.

use floe_admin::cluster::NodeRow;
use floe_admin::topics::PartitionRow;
use floe_client::{NodeId, PartitionInfo, PartitionKey, TopicInfo};
use floe_web::{Document, Request, StatusCode};
use serde_json::json;

use super::Api;
use super::list::{ListPage, contains};
use crate::error::ApiError;
use crate::snapshot::ClusterSnapshot;

impl Api {
    pub(super) async fn node_partitions(
        &self,
        request: &Request,
        id: &str,
    ) -> Result<Document, ApiError> {
        let snapshot = self.snapshot().await?;
        let node = NodeId(find_node(&snapshot, id)?.id);
        let search = request.parameter("search").unwrap_or_default();
        let mut found: Vec<(&TopicInfo, &PartitionInfo)> = Vec::new();
        for topic in &snapshot.topics {
            if contains(topic.name.as_str(), &search) {
                let hosted = topic.partitions.iter();
                let hosted = hosted.filter(|info| info.replicas.contains(&node));
                found.extend(hosted.map(|info| (topic, info)));
            }
        }
        let page = ListPage::of(request, &found, |(topic, info)| {
            format!("{}/{}", topic.name, info.partition.0)
        })?;
        let rows = page.rows.iter().map(|(topic, info)| {
            let key = PartitionKey {
                topic_id: topic.topic_id,
                partition: info.partition,
            };
            PartitionRow {
                high_watermark: snapshot.ends.get(&key).copied(),
                size_bytes: snapshot.sizes.replica_bytes(key, node),
                ..PartitionRow::new(topic.name.as_str(), info)
            }
        });
        let rows: Vec<_> = rows.collect();
        let list = json!({ "partitions": rows, "total": found.len(), "next": page.next });

        let mut gaps = snapshot.gaps_of_node(node);
        for (topic, info) in &page.rows {
            gaps.add_unless_reported(topic, info, &snapshot.ends);
        }
        Ok(self.report(&snapshot, &gaps, list))
    }

    pub(super) async fn node_settings(&self, id: &str) -> Result<Document, ApiError> {
        let snapshot = self.snapshot().await?;
        let node = find_node(&snapshot, id)?;
        if !node.alive {
            let error = format!(
                "node {} is unreachable, so its settings cannot be read",
                node.id
            );
            let refusal = ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", error);
            return Err(refusal.next("floe cluster nodes"));
        }
        let settings = self.admin().await?.node_settings(&node.client_addr).await?;
        Ok(self.document(&snapshot, json!({ "settings": settings })))
    }
}

/// Returns the node whose id is in a request's path.
pub(super) fn find_node<'a>(
    snapshot: &'a ClusterSnapshot,
    id: &str,
) -> Result<&'a NodeRow, ApiError> {
    let id: u32 = id
        .parse()
        .map_err(|_| ApiError::invalid("the node id must be a number"))?;
    let missing = || {
        let error = format!("no such node: {id}");
        ApiError::new(StatusCode::NOT_FOUND, "not_found", error).next("floe cluster nodes")
    };
    let mut nodes = snapshot.nodes.iter();
    nodes.find(|node| node.id == id).ok_or_else(missing)
}
