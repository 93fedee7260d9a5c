//! Advice about producers and consumers, for `floe doctor` and the page of a group (ADR 71).
//!
//! Coordinators report the groups' positions, and the partitions' leaders then say what lies unread at them.

mod rows;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_client::{
    Admin, BackupMethod, ClientReport, ErrorKind, GroupDescription, NodeInfo, ObservedPosition,
    Start, TopicId, TopicInfo, UnreadQuery,
};
use floe_model::ordering::CollectMap as _;
use futures::StreamExt as _;
use futures::future::join_all;
use serde::Serialize;

pub use self::rows::{AdviceKind, AdviceRow};

/// By default, a consumer is stuck if it has not passed a record for this long.
pub const STUCK_AFTER: Duration = Duration::from_secs(60);
/// The timeout for one request to a node.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// How many topics have their log start offsets looked up concurrently.
const TOPICS_AT_ONCE: usize = 16;
/// The text shows this many rows of each kind.
const SHOWN_MAX: usize = 10;

/// What the cluster's clients could do better. None of it is a fault of the cluster.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ClientAdvice {
    /// The most urgent kind first.
    pub advice: Vec<AdviceRow>,
    /// The running nodes whose clients were not all examined.
    pub clients_unchecked: BTreeSet<u32>,
}

impl ClientAdvice {
    /// Examines the clients of all running nodes.
    pub async fn ask(admin: &Admin, nodes: &[NodeInfo], stuck_after: Duration) -> Self {
        let admin = &admin.clone().timeout(NODE_TIMEOUT);
        let running: Vec<_> = nodes.iter().filter(|node| node.alive).collect();
        let asked = running
            .iter()
            .map(|node| admin.client_report(&node.client_addr, None));
        let (reports, topics) = futures::join!(join_all(asked), Box::pin(admin.topics()));
        let (mut found, mut all) = (Self::default(), ClientReport::default());
        for (node, report) in running.iter().zip(reports) {
            if topics.is_err() || !report.as_ref().is_ok_and(|report| !report.is_partial) {
                found.clients_unchecked.insert(node.node.0);
            }
            let report = report.unwrap_or_default();
            all.producers.extend(report.producers);
            all.groups.extend(report.groups);
        }
        found
            .add(admin, nodes, &topics.unwrap_or_default(), &all, stuck_after)
            .await;
        found
    }

    /// Adds the topics that backups do not cover. A cluster without a bucket reports no topics.
    pub async fn add_topics_without_backup(&mut self, admin: &Admin) {
        let admin = admin.clone().timeout(NODE_TIMEOUT);

        let uncovered = match Box::pin(admin.undo_outlook(None, &BTreeMap::new())).await {
            Ok(outlook) => outlook.uncovered,
            Err(error) if error.kind() == ErrorKind::Incompatible => {
                let status = Box::pin(admin.remote_status()).await.unwrap_or_default();
                let unsaved = status
                    .topics
                    .into_iter()
                    .filter(|it| it.method == BackupMethod::None);
                unsaved.map(|topic| topic.name).collect()
            }
            Err(_) => Vec::new(),
        };
        self.advice
            .extend(uncovered.iter().map(rows::not_backed_up));
    }

    /// Adds the listeners that accept passwords without TLS, if the user may read the nodes' settings.
    pub async fn add_plain_listeners(&mut self, admin: &Admin, nodes: &[NodeInfo]) {
        let admin = &admin.clone().timeout(NODE_TIMEOUT);
        let running = Vec::from_iter(nodes.iter().filter(|node| node.alive));
        let asked = running
            .iter()
            .map(|node| admin.node_settings(&node.client_addr));

        let mut nodes_by_setting = BTreeMap::<String, Vec<u32>>::new();
        for (node, settings) in running.iter().zip(join_all(asked).await) {
            for setting in settings.unwrap_or_default() {
                if setting.name.ends_with("plain_without_tls") && setting.value == "true" {
                    nodes_by_setting
                        .entry(setting.name)
                        .or_default()
                        .push(node.node.0);
                }
            }
        }

        let listeners = nodes_by_setting.iter();
        self.advice
            .extend(listeners.map(|(setting, nodes)| rows::plain_without_tls(setting, nodes)));
    }

    /// Examines one group.
    pub async fn ask_group(
        admin: &Admin,
        nodes: &[NodeInfo],
        topics: &[TopicInfo],
        group: &GroupDescription,
        stuck_after: Duration,
    ) -> Self {
        let mut found = Self::default();
        if let Some(node) = nodes.iter().find(|node| node.node == group.coordinator)
            && let Ok(report) = admin
                .client_report(&node.client_addr, Some(&group.group))
                .await
        {
            found.add(admin, nodes, topics, &report, stuck_after).await;
        }
        found
    }

    async fn add(
        &mut self,
        admin: &Admin,
        nodes: &[NodeInfo],
        topics: &[TopicInfo],
        report: &ClientReport,
        stuck_after: Duration,
    ) {
        self.advice
            .extend(report.producers.iter().map(rows::weak_acks));
        self.advice
            .extend(report.groups.iter().filter_map(rows::rebalancing));
        let is_long = |ms| Duration::from_millis(ms) >= stuck_after;
        let is_idle = |one: &ObservedPosition| one.client_id.is_some() && is_long(one.unmoved_ms);
        let topics = topics.iter().map(|one| (one.topic_id, one)).collect_map();
        let mut asked = Vec::new();
        for node in nodes.iter().filter(|node| node.alive) {
            let (mut places, mut queries) = (Vec::new(), Vec::new());
            for group in &report.groups {
                for position in &group.positions {
                    let ObservedPosition { key, offset, .. } = *position;
                    if let Some(topic) = topics.get(&key.topic_id)
                        && let Some(partition) = topic.partitions.get(key.partition.0 as usize)
                        && partition.leader == Some(node.node)
                    {
                        places.push((&group.group, &topic.name, position));
                        queries.push(UnreadQuery {
                            key,
                            offset,
                            only_expiring: !is_idle(position),
                        });
                    }
                }
            }
            if !queries.is_empty() {
                asked.push(async move {
                    let records = admin.unread_records(&node.client_addr, &queries).await;
                    (node, places, records)
                });
            }
        }

        let deleted = Box::pin(deleted_unread(admin, &topics, report));
        let (answers, deleted) = futures::join!(join_all(asked), deleted);
        self.advice.extend(deleted);
        for (node, places, records) in answers {
            let Ok(records) = records else {
                self.clients_unchecked.insert(node.node.0);
                continue;
            };
            for ((group, topic, position), record) in places.into_iter().zip(records) {
                let Some(record) = record else { continue };
                if record.is_expiring {
                    self.advice
                        .push(rows::expiring(group, topic, position, &record));
                }
                if is_idle(position) && is_long(record.age_ms) && !record.is_held_back {
                    self.advice
                        .push(rows::stuck(group, topic, position, &record));
                }
            }
        }
        // Every leader of a topic reports its producers.
        self.advice.sort();
        self.advice.dedup();
    }

    /// Formats the advice as text, with the remedy after the rows of each kind.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for rows in self.advice.chunk_by(|a, b| a.finding == b.finding) {
            let shown = rows.iter().take(SHOWN_MAX);
            lines.extend(shown.map(|row| format!("advice   {}", row.what)));
            if let more @ 1.. = rows.len().saturating_sub(SHOWN_MAX) {
                lines.push(format!("advice   and {more} more, which -o json lists"));
            }
            lines.push(format!("{:7}  {}", "", rows[0].advice));
        }
        lines
    }
}

/// Finds the committed offsets below the start of their logs. It omits the topics whose leaders do not respond in time.
async fn deleted_unread(
    admin: &Admin,
    topics: &BTreeMap<TopicId, &TopicInfo>,
    report: &ClientReport,
) -> Vec<AdviceRow> {
    let mut lagging = BTreeMap::new();
    for position in report.groups.iter().flat_map(|group| &group.positions) {
        if let Some(topic) = topics.get(&position.key.topic_id) {
            lagging.insert(topic.topic_id, &topic.name);
        }
    }

    let mut lookups = Vec::new();
    for (&topic_id, name) in &lagging {
        lookups.push(async move {
            let starts = admin.offsets(name.as_str(), Start::Start).await;
            (topic_id, starts.unwrap_or_default())
        });
    }
    let starts: BTreeMap<_, _> = futures::stream::iter(lookups)
        .buffer_unordered(TOPICS_AT_ONCE)
        .take_until(tokio::time::sleep(NODE_TIMEOUT))
        .collect()
        .await;

    let mut found = Vec::new();
    for group in &report.groups {
        for position in &group.positions {
            let key = position.key;
            if let Some(of_topic) = starts.get(&key.topic_id)
                && let Some(&Some(start)) = of_topic.get(&key.partition)
                && position.offset < start
            {
                let topic = lagging[&key.topic_id];
                found.push(rows::deleted(&group.group, topic, position, start));
            }
        }
    }
    found
}
