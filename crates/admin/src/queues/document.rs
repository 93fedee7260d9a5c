//! The document that describes a queue.

use std::time::Duration;

use floe_client::{
    Client, Error, ErrorKind, QueueDescription, QueueProgress, Start, TopicPartition,
};
use floe_metadata::DEAD_LETTER_TOPIC;
use floe_model::PartitionIndex;
use futures::StreamExt as _;
use serde::Serialize;

use super::queue_settings;
use crate::gaps::{Gaps, NO_LEADER_ANSWERED, Subject};

/// The figures that need further requests are unknown if those take longer.
const DETAIL_TIMEOUT: Duration = Duration::from_secs(2);
/// The age of the oldest record is looked up in at most this many partitions with a lag.
const AGES_MAX: usize = 100;

/// A queue. A sum is `None` if a partition's leader has not answered.
#[derive(Clone, Debug, Serialize)]
pub struct QueueDocument {
    /// Its name.
    pub queue: String,
    /// The number of its consumers.
    pub members: u32,
    /// The topics that it reads.
    pub topics: Vec<String>,
    /// The sums over its partitions.
    #[serde(flatten)]
    pub counts: QueueCounts,
    /// How long each record counts as lag before its first delivery, or `None` if the client may not describe its settings.
    pub delay_ms: Option<u32>,
    /// Its dead-letter topic.
    pub dead_letter_topic: Option<String>,
    /// Whether it has one, or `None` if the client may not describe its settings.
    pub keeps_dead_letters: Option<bool>,
    /// The number of offsets in that topic, including the dead letters of other queues and redriven ones.
    pub dead_letters: Option<u64>,
    /// Those of them that no redrive of this queue has passed.
    pub pending_dead_letters: Option<u64>,
    /// Its settings.
    pub settings: Vec<QueueSettingRow>,
    /// Its partitions.
    pub partitions: Vec<QueuePartitionRow>,
    /// What could not be asked.
    #[serde(skip)]
    pub gaps: Gaps,
}

/// Numbers of unfinished records.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct QueueCounts {
    /// All of them.
    pub lag: Option<u64>,
    /// Those that consumers hold.
    pub locked: Option<u64>,
    /// Those that wait for a retry.
    pub waiting: Option<u64>,
    /// Those that were given up, and whose dead letters have not been written yet.
    pub dead: Option<u64>,
}

/// One setting of a queue.
#[derive(Clone, Debug, Serialize)]
pub struct QueueSettingRow {
    /// Its name.
    pub name: String,
    /// Its effective value.
    pub value: String,
    /// Whether it was not set.
    pub is_default: bool,
}

/// A queue's progress in one partition.
#[derive(Clone, Debug, Serialize)]
pub struct QueuePartitionRow {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: u32,
    /// The first offset that is not finished.
    pub start_offset: Option<i64>,
    /// Its unfinished records.
    #[serde(flatten)]
    pub counts: QueueCounts,
    /// The timestamp of the oldest unfinished record, if it was looked up.
    pub oldest_at_ms: Option<i64>,
}

impl QueueCounts {
    fn sum<'a>(all: &(impl Iterator<Item = &'a Option<QueueProgress>> + Clone)) -> Self {
        let sum =
            |count: fn(&QueueProgress) -> u64| all.clone().map(|it| it.as_ref().map(count)).sum();
        Self {
            lag: sum(|it| it.lag),
            locked: sum(|it| it.locked),
            waiting: sum(|it| it.waiting),
            dead: sum(|it| it.dead),
        }
    }
}

impl From<&QueueDescription> for QueueDocument {
    fn from(queue: &QueueDescription) -> Self {
        let mut partitions = Vec::new();
        for topic in &queue.topics {
            partitions.extend((0..).zip(&topic.partitions).map(|(partition, progress)| {
                QueuePartitionRow {
                    topic: topic.name.to_string(),
                    partition,
                    start_offset: progress.map(|it| it.start_offset.0),
                    counts: QueueCounts::sum(&std::iter::once(progress)),
                    oldest_at_ms: None,
                }
            }));
        }

        let mut gaps = Gaps::default();
        for row in partitions.iter().filter(|it| it.start_offset.is_none()) {
            let subject = Subject::Partition {
                topic: row.topic.clone(),
                partition: row.partition,
            };
            gaps.add(subject, NO_LEADER_ANSWERED);
        }

        let target = queue
            .settings
            .iter()
            .find(|it| it.name == DEAD_LETTER_TOPIC && !it.value.is_empty());
        let setting = |it: &floe_client::QueueSetting| QueueSettingRow {
            name: it.name.clone(),
            value: it.value.clone(),
            is_default: it.is_default,
        };
        Self {
            queue: queue.group.to_string(),
            members: queue.members,
            topics: queue.topics.iter().map(|it| it.name.to_string()).collect(),
            counts: QueueCounts::sum(&queue.topics.iter().flat_map(|it| &it.partitions)),
            delay_ms: (!queue.settings.is_empty()).then(|| queue_settings(queue).delay_ms),
            dead_letter_topic: target.map(|it| it.value.clone()),
            keeps_dead_letters: (!queue.settings.is_empty()).then_some(target.is_some()),
            dead_letters: None,
            pending_dead_letters: None,
            settings: queue.settings.iter().map(setting).collect(),
            partitions,
            gaps,
        }
    }
}

impl QueueDocument {
    /// Describes a queue, and counts its dead letters if the client may.
    ///
    /// # Errors
    /// Those of `Admin::describe_queue`.
    pub async fn load(admin: &floe_client::Admin, queue: &str) -> Result<Self, Error> {
        let mut document = Self::from(&admin.describe_queue(queue).await?);
        let Some(topic) = document.dead_letter_topic.clone() else {
            return Ok(document);
        };

        let admin = admin.clone().timeout(DETAIL_TIMEOUT);
        let counted = document.count_dead_letters(&admin, &topic).await;
        if counted
            .is_err_and(|it| matches!(it.kind(), ErrorKind::Unavailable | ErrorKind::TimedOut))
        {
            let reason = "its dead letters could not be counted";
            document.gaps.add(Subject::Queue(queue.to_owned()), reason);
        }
        Ok(document)
    }

    async fn count_dead_letters(
        &mut self,
        admin: &floe_client::Admin,
        topic: &str,
    ) -> Result<(), Error> {
        let mut sums = Vec::new();
        for at in [Start::Start, Start::End] {
            let offsets = admin.offsets(topic, at).await?;
            let offsets = offsets.values().map(|it| it.map(|offset| offset.0));
            sums.push(offsets.sum::<Option<i64>>());
        }
        if let [Some(start), Some(end)] = sums[..] {
            self.dead_letters = u64::try_from(end - start).ok();
        }

        self.pending_dead_letters = match self.dead_letters {
            Some(1..) => Some(
                admin
                    .pending_dead_letters(self.queue.as_str(), topic)
                    .await?,
            ),
            none => none,
        };
        Ok(())
    }

    /// Looks up the timestamps of the oldest unfinished records, which requires Read on their topics.
    pub async fn find_ages(&mut self, client: &Client) {
        let (reader, mut lookups) = (&client.pieces(), Vec::new());
        for row in self
            .partitions
            .iter_mut()
            .filter(|it| it.counts.lag > Some(0))
            .take(AGES_MAX)
        {
            lookups.push(async move {
                let (Ok(topic), Some(offset)) = (
                    floe_client::TopicName::new(row.topic.as_str()),
                    row.start_offset,
                ) else {
                    return;
                };
                let target = TopicPartition {
                    topic,
                    partition: PartitionIndex(row.partition),
                };
                let piece = reader
                    .read(&target, floe_client::Offset(offset), 1, DETAIL_TIMEOUT)
                    .await;
                row.oldest_at_ms = piece
                    .ok()
                    .and_then(|it| Some(it.messages.first()?.timestamp_ms));
            });
        }
        let all = futures::stream::iter(lookups).buffer_unordered(8).count();
        drop(tokio::time::timeout(DETAIL_TIMEOUT, all).await);
    }
}
