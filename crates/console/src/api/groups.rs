//! Builds the API's JSON responses that list the consumer groups and describe a single group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_admin::gaps::{Gaps, NO_RESPONSE, Subject};
use floe_admin::groups::{GroupDocument, GroupRow, oldest_unread, phase_name};
use floe_admin::health::{AdviceKind, AdviceRow, ClientAdvice, STUCK_AFTER};
use floe_admin::offsets::ask_ends;
use floe_client::{Admin, GroupDescription};
use floe_model::ordering::OrderBy as _;
use floe_web::{Document, Request};
use serde::Serialize;
use serde_json::json;

use super::list::{ListPage, contains};
use super::{Api, alive};
use crate::error::ApiError;
use crate::lag::GroupLag;
use crate::query::number;
use crate::records::shown;
use crate::snapshot::{ClusterSnapshot, GroupSnapshot};

/// The page of a group shows at most this many rows of advice, and this many blocking records.
const ADVICE_MAX: usize = 50;
const BLOCKING_MAX: usize = 5;
const BLOCKING_TIMEOUT: Duration = Duration::from_secs(2);

impl Api {
    pub(super) async fn groups(&self, request: &Request) -> Result<Document, ApiError> {
        let snapshot = self.snapshot().await?;
        let search = request.parameter("search").unwrap_or_default();
        let found = snapshot.groups.iter();
        let mut found: Vec<_> = found
            .filter(|group| contains(group.group.as_str(), &search))
            .collect();
        let sort = request.parameter("sort").unwrap_or_default();
        match sort.as_str() {
            "" | "lag" => found.order_by_key(|group| rank(group)),
            "name" => {}
            _ => return Err(ApiError::invalid("sort must be lag or name")),
        }
        let page = ListPage::of(request, &found, |group| group.group.to_string())?;
        let rows: Vec<_> = page
            .rows
            .iter()
            .map(|group| GroupView::new(group))
            .collect();
        Ok(self.report(
            &snapshot,
            &snapshot.group_gaps(),
            json!({
                "groups": rows,
                "total": found.len(),
                "next": page.next,
                "groups_missing": snapshot.groups_missing,
            }),
        ))
    }

    pub(super) async fn group(&self, request: &Request, name: &str) -> Result<Document, ApiError> {
        let stuck_after = number(request, "stuck_after_ms")?
            .map_or(STUCK_AFTER, |ms| Duration::from_millis(ms as u64));
        let admin = self.admin().await?;
        let snapshot = self.snapshot().await?;
        let seen = snapshot
            .groups
            .iter()
            .find(|group| group.group.as_str() == name);
        let admin = admin.timeout(Duration::from_secs(2));
        let group: GroupDescription = match (admin.describe_group(name).await, seen) {
            (Ok(group), _) => group,
            (Err(error), Some(seen)) if error.is_retriable() => {
                // The group exists but its coordinator is unavailable. Show the group with an unknown lag.
                let mut view = GroupView::new(seen);
                view.behind = GroupLag::unknown(format!("its coordinator is unreachable: {error}"));
                let document = json!({ "group": null, "behind": view, "history": [] });

                let mut gaps = Gaps::default();
                gaps.add(Subject::Group(name.to_owned()), NO_RESPONSE);
                return Ok(self.report(&snapshot, &gaps, document));
            }
            (Err(error), _) => return Err(ApiError::from(error)),
        };
        let now_ms = self.poller.env.clock.wall_ms();
        let (document, gaps) = measure(&admin, &snapshot, &group, now_ms).await;
        let hosts = Box::pin(member_hosts(&admin, &snapshot, &group)).await;
        let behind = seen.map(|seen| {
            let mut view = GroupView::new(seen);
            view.behind = seen.behind.updated(document.lag, document.lag_ms);
            view.row.phase = document.phase;
            view.row.members = u32::try_from(document.members.len()).unwrap_or(u32::MAX);
            view
        });
        let history: Vec<_> = {
            let memory = self.poller.memory.lock();
            let past = memory.groups.get(&group.group).into_iter();
            let points = past.flat_map(|past| &past.points.history);
            points.map(|(at, point)| (*at, point.lag as f64)).collect()
        };
        let history = self.chart(history, document.lag.map(|lag| lag as f64));
        let (nodes, topics) = (&snapshot.cluster.nodes, &snapshot.topics);
        let asked = ClientAdvice::ask_group(&admin, nodes, topics, &group, stuck_after);
        let mut advice = Box::pin(asked).await.advice;
        let blocking = self.blocking_records(&advice).await;
        advice.truncate(ADVICE_MAX);
        Ok(self.report(
            &snapshot,
            &gaps,
            json!({
                "group": document,
                "behind": behind,
                "member_hosts": hosts,
                "history": history,
                "advice": advice,
                "blocking_records": blocking,
            }),
        ))
    }

    /// Reads the records at which consumers are stuck. The reads use the viewer's credentials, so a record that the
    /// viewer may not read is left out.
    async fn blocking_records(&self, advice: &[AdviceRow]) -> Vec<serde_json::Value> {
        let mut reads = Vec::new();
        for row in advice {
            if self.options.records
                && row.finding == AdviceKind::ConsumerStuck
                && reads.len() < BLOCKING_MAX
                && let ([topic], Some(partition), Some(offset)) =
                    (&row.topics[..], row.partition, row.offset)
            {
                let read = self.read_one(topic, partition, offset);
                reads.push(tokio::time::timeout(BLOCKING_TIMEOUT, read));
            }
        }
        let found = futures::future::join_all(reads).await;
        let messages = found.iter().flatten().flatten();
        messages.map(|it| shown(it, &Default::default())).collect()
    }
}

/// The members' addresses by member id, or `None` if the coordinator does not report them.
async fn member_hosts(
    admin: &Admin,
    snapshot: &ClusterSnapshot,
    group: &GroupDescription,
) -> Option<BTreeMap<String, String>> {
    let mut nodes = snapshot.cluster.nodes.iter();
    let coordinator = nodes.find(|node| node.node == group.coordinator)?;
    let hosts = admin.member_hosts(&coordinator.client_addr, group.group.as_str());
    hosts.await.ok()
}

/// Measures the lag of a group that has just been described.
///
/// The end offsets are requested from the leaders after the committed offsets were read. Those of the snapshot or of a
/// follower are older, and can be lower than the committed offsets. They are used only if a leader does not respond.
async fn measure(
    admin: &Admin,
    snapshot: &ClusterSnapshot,
    group: &GroupDescription,
    now_ms: i64,
) -> (GroupDocument, Gaps) {
    let assigned = group.members.iter().flat_map(|member| &member.partitions);
    let committed = group.offsets.iter().map(|stored| &stored.key);
    let read: BTreeSet<_> = assigned.chain(committed).map(|key| key.topic_id).collect();
    let topics = snapshot.topics.iter();
    let topics = topics.filter(|topic| read.contains(&topic.topic_id));
    let mut topics: Vec<_> = topics.cloned().collect();
    for partition in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        partition.high_watermark = None;
    }
    let mut ends = ask_ends(admin, &alive(snapshot), &topics).await;
    let gaps = GroupDocument::new(group, &topics, &ends).gaps(&topics);

    for stored in &group.offsets {
        let older = snapshot.ends.get(&stored.key).copied();
        if let Some(end) = older.filter(|&end| end >= stored.offset.0) {
            ends.entry(stored.key).or_insert(end);
        }
    }
    let mut document = GroupDocument::new(group, &topics, &ends);
    document.mark_offsets_beyond_end();
    let nodes = &snapshot.cluster.nodes;
    oldest_unread(admin, nodes, &topics, &mut document, now_ms).await;
    (document, gaps)
}

/// The sort key of a group: highest time lag first, then unknown lag, then no lag, and unused groups last.
pub(super) fn rank(group: &GroupSnapshot) -> (u8, i64, i64) {
    let GroupLag { lag, lag_ms, .. } = &group.behind;
    let (lag, lag_ms) = (lag.unwrap_or(0), lag_ms.unwrap_or(0));
    let class = match group.behind.lag {
        _ if group.is_unused => 3,
        None => 1,
        Some(0) => 2,
        Some(_) => 0,
    };
    (class, -lag_ms, -lag)
}

/// A row of the group list, including the lag.
#[derive(Serialize)]
pub(super) struct GroupView {
    #[serde(flatten)]
    row: GroupRow,
    #[serde(flatten)]
    pub(super) behind: GroupLag,
    unused: bool,
}

impl GroupView {
    pub(super) fn new(group: &GroupSnapshot) -> Self {
        Self {
            row: GroupRow {
                group: group.group.to_string(),
                phase: phase_name(group.phase),
                members: group.members,
            },
            behind: group.behind.clone(),
            unused: group.is_unused,
        }
    }
}
