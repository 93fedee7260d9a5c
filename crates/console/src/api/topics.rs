//! Builds the API's JSON responses that list the topics and describe a single topic.

use floe_client::{PartitionInfo, PartitionKey, TopicInfo};
use floe_web::{Document, Request};
use serde::Serialize;
use serde_json::json;

use super::groups::GroupView;
use super::list::{Page, contains};
use super::{Api, alive};
use crate::documents::{PartitionRow, TopicDocument, TopicRow};
use crate::error::ApiError;
use crate::snapshot::{ClusterSnapshot, ask_ends};

impl Api {
    pub(super) async fn topics(&self, request: &Request) -> Result<Document, ApiError> {
        let snapshot = self.snapshot().await?;
        let search = request.parameter("search").unwrap_or_default();
        let found = snapshot.topics.iter();
        let mut found: Vec<_> = found
            .filter(|topic| contains(topic.name.as_str(), &search))
            .collect();
        let sort = request.parameter("sort").unwrap_or_default();
        match sort.as_str() {
            "" | "name" => {}
            "rate" => found.sort_by(|a, b| rate(&snapshot, b).total_cmp(&rate(&snapshot, a))),
            "partitions" => found.sort_by_key(|topic| usize::MAX - topic.partitions.len()),
            _ => return Err(ApiError::invalid("sort must be name, rate or partitions")),
        }
        let page = Page::of(request, &found, |topic| topic.name.to_string())?;
        let rows = page
            .rows
            .iter()
            .map(|topic| TopicView::new(&snapshot, topic));
        let rows: Vec<_> = rows.collect();
        Ok(self.document(
            &snapshot,
            json!({ "topics": rows, "total": found.len(), "next": page.next }),
        ))
    }

    pub(super) async fn topic(&self, name: &str) -> Result<Document, ApiError> {
        let admin = self.admin().await?;
        let info = admin.describe_topic(name).await?;
        let snapshot = self.snapshot().await?;
        let ends = ask_ends(&admin, &alive(&snapshot), std::slice::from_ref(&info)).await;
        let mut document = TopicDocument::new(&info);
        for row in &mut document.partitions {
            let partition = floe_client::PartitionIndex(row.partition);
            let topic_id = info.topic_id;
            let end = ends.get(&PartitionKey {
                topic_id,
                partition,
            });
            row.high_watermark = end.copied().or(row.high_watermark);
        }
        let groups = snapshot.groups.iter().filter_map(|group| {
            let (lag, lag_ms) = *group.topics.get(&info.topic_id)?;
            let mut view = GroupView::new(group);
            (view.behind.lag, view.behind.lag_ms) = (lag, lag_ms);
            Some(view)
        });
        let history = self.poller.memory.lock().rates(&info.topic_id);
        Ok(self.document(
            &snapshot,
            json!({
                "topic": document,
                "records": records(&document.partitions),
                "records_per_s": snapshot.rates.get(&info.topic_id),
                "history": self.chart(history.into_iter()),
                "groups": groups.collect::<Vec<_>>(),
            }),
        ))
    }
}

pub(super) fn rate(snapshot: &ClusterSnapshot, topic: &TopicInfo) -> f64 {
    snapshot.rates.get(&topic.topic_id).copied().unwrap_or(-1.0)
}

/// The number of retained records, or `None` if an end offset is unknown.
fn records(partitions: &[PartitionRow]) -> Option<i64> {
    let kept = partitions
        .iter()
        .map(|row| Some(row.high_watermark? - row.log_start_offset.unwrap_or(0)));
    kept.sum()
}

/// A row of the topic list, including the record count and the produce rate.
#[derive(Serialize)]
pub(super) struct TopicView {
    #[serde(flatten)]
    row: TopicRow,
    records: Option<i64>,
    records_per_s: Option<f64>,
}

impl TopicView {
    pub(super) fn new(snapshot: &ClusterSnapshot, topic: &TopicInfo) -> Self {
        let kept = |info: &PartitionInfo| {
            let end = snapshot.ends.get(&PartitionKey {
                topic_id: topic.topic_id,
                partition: info.partition,
            })?;
            Some(end - info.log_start_offset.map_or(0, |start| start.0))
        };
        Self {
            row: TopicRow::new(topic),
            records: topic.partitions.iter().map(kept).sum(),
            records_per_s: snapshot.rates.get(&topic.topic_id).copied(),
        }
    }
}
