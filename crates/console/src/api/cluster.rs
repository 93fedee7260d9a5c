//! The documents about the cluster and about one of its nodes.

use floe_client::NodeId;
use floe_web::{Document, StatusCode};
use serde::Serialize;
use serde_json::json;

use super::Api;
use super::groups::{GroupView, rank};
use super::topics::{TopicView, rate};
use crate::documents::{NodeRow, StatusDocument, stopped_without};
use crate::look::Look;
use crate::refusal::Refusal;

/// The number of topics and groups on the overview page.
const FIRST_ROWS: usize = 10;
/// The maximum number of partitions listed as becoming unavailable if a node fails.
const STOPPED_NAMED: usize = 50;

impl Api {
    pub(super) async fn cluster(&self) -> Result<Document, Refusal> {
        let look = self.look().await?;
        let nodes = look.nodes.iter().map(|node| NodeView::new(&look, node));
        let mut behind: Vec<_> = look.groups.iter().collect();
        behind.sort_by_key(|group| rank(group));
        let mut busiest: Vec<_> = look.topics.iter().collect();
        busiest.sort_by(|a, b| rate(&look, b).total_cmp(&rate(&look, a)));
        let groups = behind.into_iter().take(FIRST_ROWS).map(GroupView::new);
        let topics = busiest.into_iter().take(FIRST_ROWS);
        let topics = topics.map(|topic| TopicView::new(&look, topic));
        let status = StatusDocument::new(&look.cluster, &look.topics, &look.nodes, &look.diagnosis);
        Ok(self.document(
            &look,
            json!({
                "summary": look.summary,
                "status": status,
                "diagnosis": look.diagnosis,
                "nodes": nodes.collect::<Vec<_>>(),
                "groups": groups.collect::<Vec<_>>(),
                "groups_total": look.groups.len(),
                "groups_missing": look.groups_missing,
                "topics": topics.collect::<Vec<_>>(),
            }),
        ))
    }

    pub(super) async fn node(&self, id: &str) -> Result<Document, Refusal> {
        let id: u32 = id
            .parse()
            .map_err(|_| Refusal::invalid("the node id must be a number"))?;
        let look = self.look().await?;
        let node = look.nodes.iter().find(|node| node.id == id);
        let missing = || {
            let error = format!("no such node: {id}");
            Refusal::new(StatusCode::NOT_FOUND, "not_found", error).next("floe cluster nodes")
        };
        let node = NodeView::new(&look, node.ok_or_else(missing)?);
        let stopped = stopped_without(&look.topics, NodeId(id)).take(STOPPED_NAMED);
        let stopped = stopped
            .map(|(topic, partition)| json!({ "topic": topic.name, "partition": partition.0 }));
        let document = json!({ "node": node, "stopped": stopped.collect::<Vec<_>>() });
        Ok(self.document(&look, document))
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
    /// The number of partitions that become unavailable if this node fails now.
    stopped_without: usize,
}

impl<'a> NodeView<'a> {
    fn new(look: &'a Look, row: &'a NodeRow) -> Self {
        let state = look.states.iter().find(|state| state.node.0 == row.id);
        Self {
            row,
            silent_ms: state.map(|state| state.silent_ms),
            build: state.and_then(|state| state.build.as_deref()),
            disk_size_bytes: state.and_then(|state| state.disk_size_bytes),
            disk_free_bytes: state.and_then(|state| state.disk_free_bytes),
            clock_offset_ms: state.and_then(|state| state.clock_offset_ms),
            stopped_without: stopped_without(&look.topics, NodeId(row.id)).count(),
        }
    }
}
