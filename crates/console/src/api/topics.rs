//! Builds the API's JSON responses that list the topics and describe a single topic.

use std::cmp::Reverse;
use std::time::Duration;

use floe_admin::gaps::{Gaps, NO_RESPONSE, Subject};
use floe_admin::offsets::{ask_ends, complete_start_offsets};
use floe_admin::topics::{PartitionRow, RemovalKind, TopicDocument, TopicRow};
use floe_client::{Admin, PartitionInfo, PartitionKey, TopicInfo};
use floe_model::ordering::OrderBy as _;
use floe_web::{Document, Request};
use serde::Serialize;
use serde_json::json;

use super::groups::GroupView;
use super::list::{ListPage, contains};
use super::{Api, alive};
use crate::error::ApiError;
use crate::snapshot::ClusterSnapshot;

/// The timeout for the details of a topic's page. The page shows a detail as unknown instead of waiting for a failed
/// node.
const DETAIL_TIMEOUT: Duration = Duration::from_secs(1);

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
            "rate" => found.order_by(|a, b| rate(&snapshot, b).total_cmp(&rate(&snapshot, a))),
            "partitions" => found.order_by_key(|topic| usize::MAX - topic.partitions.len()),
            "size" => found.sort_by_cached_key(|topic| Reverse(snapshot.sizes.topic_bytes(topic))),
            _ => {
                let error = "sort must be name, rate, size or partitions";
                return Err(ApiError::invalid(error));
            }
        }
        let page = ListPage::of(request, &found, |topic| topic.name.to_string())?;
        let rows = page
            .rows
            .iter()
            .map(|topic| TopicView::new(&snapshot, topic));
        let rows: Vec<_> = rows.collect();
        Ok(self.report(
            &snapshot,
            &snapshot.topic_gaps(page.rows.iter().copied()),
            json!({ "topics": rows, "total": found.len(), "next": page.next }),
        ))
    }

    pub(super) async fn topic(&self, name: &str) -> Result<Document, ApiError> {
        let admin = self.admin().await?;
        let mut info = admin.describe_topic(name).await?;
        let snapshot = self.snapshot().await?;
        let (admin, alive) = (admin.timeout(DETAIL_TIMEOUT), alive(&snapshot));
        complete_start_offsets(&admin, &alive, std::slice::from_mut(&mut info)).await;
        let (ends, (mut document, mut gaps), queues, dead_letter_queues, undo) = futures::join!(
            ask_ends(&admin, &alive, std::slice::from_ref(&info)),
            describe(&admin, &info),
            Box::pin(self.queues_of_topic(&admin, info.topic_id)),
            Box::pin(self.queues_with_dead_letters_in(&admin, &info.name)),
            Box::pin(self.undo_of(&admin, &info.name, RemovalKind::Deletion)),
        );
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
            if lag.is_some() || group.behind.unknown.is_none() {
                view.behind = group.behind.updated(lag, lag_ms);
            }
            Some(view)
        });
        let history = self.poller.memory.lock().rates(&info.topic_id);
        let records_per_s = snapshot.rates.get(&info.topic_id).copied();
        let groups: Vec<_> = groups.collect();
        let history = self.chart(history, records_per_s);
        let estimated = self.estimated_rates(&admin, &info, &ends, &history).await;

        gaps.add_missing_offsets(&info, &ends);
        gaps.add_all(snapshot.coordinator_gaps());
        if queues.is_none() || dead_letter_queues.is_none() {
            gaps.add(Subject::Queues, NO_RESPONSE);
        }

        Ok(self.report(
            &snapshot,
            &gaps,
            json!({
                "topic": document,
                "records": records(&document.partitions),
                "records_per_s": records_per_s,
                "history": history,
                "estimated_history": estimated,
                "groups": groups,
                "queues": queues,
                "dead_letter_queues": dead_letter_queues,
                "undo": undo,
            }),
        ))
    }
}

/// Builds a topic's document, with its sizes and its effective settings.
async fn describe(admin: &Admin, info: &TopicInfo) -> (TopicDocument, Gaps) {
    let sizes = admin.topic_sizes(Some(info.topic_id));
    let (sizes, settings) = futures::join!(sizes, admin.topic_settings(info));
    let sizes = sizes.unwrap_or_default();

    let mut gaps = Gaps::default();
    gaps.add_missing_sizes(info, &sizes);

    let document = TopicDocument::new(info)
        .with_sizes(info, &sizes)
        .with_settings(settings.ok().flatten().as_deref());
    (document, gaps)
}

pub(super) fn rate(snapshot: &ClusterSnapshot, topic: &TopicInfo) -> f64 {
    snapshot.rates.get(&topic.topic_id).copied().unwrap_or(-1.0)
}

/// The number of retained records, or `None` if a start or end offset is unknown.
fn records(partitions: &[PartitionRow]) -> Option<i64> {
    let kept = partitions
        .iter()
        .map(|row| Some((row.high_watermark? - row.log_start_offset?).max(0)));
    kept.sum()
}

/// A row of the topic list, including the record count and the produce rate.
#[derive(Serialize)]
pub(super) struct TopicView {
    #[serde(flatten)]
    row: TopicRow,
    records: Option<i64>,
    /// Whether `records` includes the records that compaction has removed.
    compacted: bool,
    records_per_s: Option<f64>,
}

impl TopicView {
    pub(super) fn new(snapshot: &ClusterSnapshot, topic: &TopicInfo) -> Self {
        let kept = |info: &PartitionInfo| {
            let end = snapshot.ends.get(&PartitionKey {
                topic_id: topic.topic_id,
                partition: info.partition,
            })?;
            Some((end - info.log_start_offset?.0).max(0))
        };
        let policy = topic.configs.get("cleanup.policy");
        Self {
            compacted: policy.is_some_and(|policy| policy.contains("compact")),
            row: TopicRow::new(topic).with_sizes(topic, &snapshot.sizes),
            records: topic.partitions.iter().map(kept).sum(),
            records_per_s: snapshot.rates.get(&topic.topic_id).copied(),
        }
    }
}
