//! Builds the API's JSON responses that describe the cluster and a single node.

use std::cmp::Reverse;

use floe_access::{Principal, UserName};
use floe_admin::cluster::{NodeRow, StatusDocument};
use floe_admin::health::{Summary, SummaryState, hidden_replicas, stopped_without};
use floe_admin::topics::live_leader;
use floe_client::{NodeId, PartitionInfo, PartitionKey, TopicInfo};
use floe_model::ordering::OrderBy as _;
use floe_web::Document;
use serde::Serialize;
use serde_json::json;

use super::Api;
use super::groups::{GroupView, rank};
use super::nodes::find_node;
use super::topics::{TopicView, rate};
use crate::error::ApiError;
use crate::snapshot::ClusterSnapshot;

/// The number of topics and groups on the overview page.
const FIRST_ROWS: usize = 10;
/// The maximum number of partitions listed as becoming unavailable if a node fails.
const STOPPED_NAMED: usize = 50;
/// The maximum number of topics listed on the page of a node.
const HOSTED_NAMED: usize = 200;

impl Api {
    pub(super) async fn cluster(&self, principal: &Principal) -> Result<Document, ApiError> {
        let snapshot = self.snapshot().await?;
        let nodes = snapshot
            .nodes
            .iter()
            .map(|node| NodeView::new(&snapshot, node));
        let mut behind: Vec<_> = snapshot.groups.iter().collect();
        behind.order_by_key(|group| rank(group));
        let mut busiest: Vec<_> = snapshot.topics.iter().collect();
        busiest.order_by(|a, b| rate(&snapshot, b).total_cmp(&rate(&snapshot, a)));
        let groups = behind.into_iter().take(FIRST_ROWS).map(GroupView::new);
        let topics = busiest.into_iter().take(FIRST_ROWS);
        let topics = topics.map(|topic| TopicView::new(&snapshot, topic));
        let mut status = StatusDocument::new(
            &snapshot.cluster,
            &snapshot.topics,
            &snapshot.nodes,
            &snapshot.diagnosis,
        );

        let mut summary = snapshot.summary.clone();
        if let Some(age) = snapshot.outdated(self.poller.env.clock.wall_ms()) {
            summary = Summary {
                state: SummaryState::Warning,
                text: format!(
                    "The health of the cluster is unknown: this node is waiting for others, and {age}."
                ),
            };
            status.summary.clone_from(&summary.text);
            status.healthy = false;
        }

        let mut diagnosis = snapshot.diagnosis.clone();
        if self.options.records
            && let Ok(client) = self.poller.client().await
        {
            Box::pin(diagnosis.name_blocked_keys(client)).await;
        }

        let mut gaps = snapshot.node_gaps();
        gaps.add_all(snapshot.coordinator_gaps());
        gaps.add_all(&snapshot.topic_gaps(&snapshot.topics));

        Ok(self.report(
            &snapshot,
            &gaps,
            json!({
                "user": principal.user.as_ref().map(UserName::as_str),
                "summary": summary,
                "status": status,
                "diagnosis": diagnosis,
                "backup_warning": snapshot.backup_warning,
                "nodes": nodes.collect::<Vec<_>>(),
                "groups": groups.collect::<Vec<_>>(),
                "groups_total": snapshot.groups.len(),
                "groups_missing": snapshot.groups_missing,
                "topics": topics.collect::<Vec<_>>(),
            }),
        ))
    }

    pub(super) async fn traffic(&self) -> Result<Document, ApiError> {
        let snapshot = self.snapshot().await?;
        let nodes = snapshot.nodes.iter().map(|node| NodeId(node.id));
        let charts = snapshot.traffic.as_ref().map(|all| all.charts(nodes));
        Ok(self.report(
            &snapshot,
            &snapshot.node_gaps(),
            json!({ "traffic": charts }),
        ))
    }

    pub(super) async fn node(&self, id: &str) -> Result<Document, ApiError> {
        let snapshot = self.snapshot().await?;
        let node = NodeView::new(&snapshot, find_node(&snapshot, id)?);
        let id = node.row.id;
        let traffic = snapshot.traffic.as_ref();
        let stopped = stopped_without(&snapshot.topics, NodeId(id)).take(STOPPED_NAMED);
        let stopped = stopped
            .map(|(topic, partition)| json!({ "topic": topic.name, "partition": partition.0 }));
        let hosted = snapshot.topics.iter();
        let hosted = hosted.filter_map(|topic| HostedTopic::new(&snapshot, topic, NodeId(id)));
        let mut hosted: Vec<_> = hosted.collect();
        let topics_total = hosted.len();
        hosted.order_by_key(|topic| Reverse(topic.size_bytes));
        hosted.truncate(HOSTED_NAMED);
        let document = json!({
            "node": node,
            "stopped": stopped.collect::<Vec<_>>(),
            "topics": hosted,
            "topics_total": topics_total,
            "traffic": traffic.map(|traffic| traffic.charts([NodeId(id)])),
        });
        Ok(self.report(&snapshot, &snapshot.gaps_of_node(NodeId(id)), document))
    }
}

/// The replicas of one topic on one node.
#[derive(Serialize)]
struct HostedTopic<'a> {
    name: &'a str,
    replicas: usize,
    leaders: usize,
    size_bytes: Option<u64>,
}

impl<'a> HostedTopic<'a> {
    /// Returns `None` if the node has no replica of the topic.
    fn new(snapshot: &ClusterSnapshot, topic: &'a TopicInfo, node: NodeId) -> Option<Self> {
        let hosted = topic.partitions.iter();
        let hosted: Vec<&PartitionInfo> = hosted
            .filter(|info| info.replicas.contains(&node))
            .collect();
        let sizes = hosted.iter().map(|info| {
            let key = PartitionKey {
                topic_id: topic.topic_id,
                partition: info.partition,
            };
            snapshot.sizes.replica_bytes(key, node)
        });
        let led = hosted.iter().filter(|info| live_leader(info) == Some(node));
        let row = Self {
            name: topic.name.as_str(),
            replicas: hosted.len(),
            leaders: led.count(),
            size_bytes: sizes.sum(),
        };
        (row.replicas > 0).then_some(row)
    }
}

/// A node, with its state as the controller sees it.
#[derive(Serialize)]
struct NodeView<'a> {
    #[serde(flatten)]
    row: &'a NodeRow,
    silent_ms: Option<u64>,
    build: Option<&'a str>,
    disk_size_bytes: Option<u64>,
    disk_free_bytes: Option<u64>,
    clock_offset_ms: Option<i64>,
    /// The number of partitions with a replica on this node that are unavailable now.
    without_leader: usize,
    /// The number of partitions that become unavailable if this node fails now.
    stopped_without: usize,
    /// The number of replicas of topics that the user may not describe. `stopped_without` does not cover them.
    hidden_replicas: usize,
}

impl<'a> NodeView<'a> {
    fn new(snapshot: &'a ClusterSnapshot, row: &'a NodeRow) -> Self {
        let state = snapshot.states.iter().find(|state| state.node.0 == row.id);
        let mut infos = snapshot.cluster.nodes.iter();
        let info = infos.find(|info| info.node.0 == row.id);
        let partitions = snapshot.topics.iter().flat_map(|topic| &topic.partitions);
        let hosted = partitions.filter(|info| info.replicas.contains(&NodeId(row.id)));
        Self {
            row,
            without_leader: hosted.filter(|info| live_leader(info).is_none()).count(),
            hidden_replicas: info.map_or(0, |info| hidden_replicas(&snapshot.topics, info)),
            silent_ms: state.map(|state| state.silent_ms),
            build: state.and_then(|state| state.build.as_deref()),
            disk_size_bytes: state.and_then(|state| state.disk_size_bytes),
            disk_free_bytes: state.and_then(|state| state.disk_free_bytes),
            clock_offset_ms: state.and_then(|state| state.clock_offset_ms),
            stopped_without: stopped_without(&snapshot.topics, NodeId(row.id)).count(),
        }
    }
}
