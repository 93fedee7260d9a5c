//! The finding about tables that have a key in several partitions. No single node can detect this.
//!
//! Invariant: the check reads a sample within a time limit, with the permissions of the caller.

use std::time::Duration;

use floe_client::{Client, Message, Severity, TopicInfo};
use floe_model::ordering::OrderBy as _;
use futures::stream::{self, StreamExt as _};

use super::diagnosis::{Diagnosis, FindingRow};

/// The time limit for all tables together.
const CHECK_LIMIT: Duration = Duration::from_secs(3);
/// How long a request to one partition is retried.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const CONCURRENT_TOPICS: usize = 8;
/// How many bytes of the example key are shown.
const KEY_BYTES_SHOWN: usize = 60;

impl Diagnosis {
    /// Adds a warning for each topic with a key index in which a value is hidden by a record of another partition.
    pub async fn add_duplicate_keys(&mut self, client: &Client) {
        // Unavailable nodes and partitions have findings of their own.
        let mut topics = client
            .admin()
            .timeout(READ_TIMEOUT)
            .topics()
            .await
            .unwrap_or_default();
        topics.retain(|topic| {
            let setting = topic.configs.get("key.index.enable");
            topic.partitions.len() > 1
                && setting.is_some_and(|value| value.eq_ignore_ascii_case("true"))
        });
        let checks = stream::iter(topics).map(|topic| check(client, topic));
        let checks = checks
            .buffer_unordered(CONCURRENT_TOPICS)
            .filter_map(std::future::ready);
        let mut rows: Vec<_> = checks
            .take_until(tokio::time::sleep(CHECK_LIMIT))
            .collect()
            .await;
        rows.order_by(|one, other| one.what.cmp(&other.what));
        self.warnings += rows.len();
        self.findings.extend(rows);
    }
}

async fn check(client: &Client, topic: TopicInfo) -> Option<FindingRow> {
    let table = client.table(topic.name.as_str()).await.ok()?;
    let hidden = table
        .committed()
        .timeout(READ_TIMEOUT)
        .find_hidden_value()
        .await;
    hidden.ok()?.as_ref().map(finding)
}

/// The beginning of a record's key, with everything but printable ASCII escaped.
pub(super) fn shown_key(message: &Message) -> String {
    let key = message.key.as_deref().unwrap_or_default();
    key[..key.len().min(KEY_BYTES_SHOWN)]
        .escape_ascii()
        .to_string()
}

fn finding(hidden: &Message) -> FindingRow {
    let key = shown_key(hidden);
    FindingRow {
        severity: Severity::Warning,
        finding: "keys_in_several_partitions".to_owned(),
        node: None,
        what: format!(
            "topic '{}' has keys in several partitions, so a deleted key can return when its tombstone expires; \
             for example, '{key}' has an outdated value in partition {}",
            hidden.topic, hidden.partition
        ),
        advice: "give all producers the same partitioner (for librdkafka, partitioner=murmur2_random), and copy the \
                 current values to a new topic with that partitioner".to_owned(),
        command: None,
        told_by: Vec::new(),
    }
}
