//! Reads and changes the cluster-wide defaults of topic settings, and previews what a change would delete.

use std::time::Duration;

use floe_model::ordering::OrderBy as _;
use floe_rpc::{PartitionKey, StricterCleanup, TopicDefault, TopicDefaultEdits};
use futures::StreamExt as _;

use super::Admin;
use crate::routing::Call;
use crate::{Error, Start};

/// How many topics a preview examines concurrently, and how long it may take for all of them.
const TOPICS_AT_ONCE: usize = 16;
const EXAMINATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The topics that would remove records sooner, returned by [`Admin::preview_topic_defaults`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicDefaultsPreview {
    /// The topics, sorted by name.
    pub topics: Vec<AffectedTopic>,
    /// The number of further topics, which the client may not describe or which exceed the length of the list.
    pub unlisted: u64,
}

/// A topic that would remove records sooner.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AffectedTopic {
    /// The topic and its new limits.
    pub cleanup: StricterCleanup,
    /// Whether the topic already holds records that the new limits allow to be removed. For compaction, any record
    /// counts. It is `None` if the topic could not be examined in time, or if its size in the bucket decides.
    pub loses_records: Option<bool>,
}

impl Admin {
    /// Returns the values that apply to topics without their own, sorted by name.
    ///
    /// # Errors
    /// `Incompatible` if the node runs an older release; `Unavailable`, `TimedOut`.
    pub async fn topic_defaults(&self) -> Result<Vec<TopicDefault>, Error> {
        let ask = |call: Call| async move { call.api.topic_defaults(call.context).await };
        self.ask_first_node(ask).await
    }

    /// Changes defaults atomically, and returns all defaults. The change also applies to existing topics, so it can
    /// delete records: see [`Admin::preview_topic_defaults`]. It requires feature level 11.
    ///
    /// # Errors
    /// `InvalidInput`; `Incompatible` if the node runs an older release; `Unavailable`, `TimedOut`.
    pub async fn alter_topic_defaults(
        &self,
        edits: &TopicDefaultEdits,
    ) -> Result<Vec<TopicDefault>, Error> {
        let ask = |call: Call| {
            let edits = edits.clone();
            async move { call.api.alter_topic_defaults(call.context, edits).await }
        };
        self.ask_first_node(ask).await
    }

    /// Validates a change of the defaults, and returns the topics that would lose records. Nothing is changed.
    ///
    /// # Errors
    /// As for [`Admin::alter_topic_defaults`].
    pub async fn preview_topic_defaults(
        &self,
        edits: &TopicDefaultEdits,
    ) -> Result<TopicDefaultsPreview, Error> {
        let ask = |call: Call| {
            let edits = edits.clone();
            async move { call.api.preview_topic_defaults(call.context, edits).await }
        };
        let found = self.ask_first_node(ask).await?;
        let clock = &self.client.core.env.clock;
        let deadline = clock.now() + self.timeout.min(EXAMINATION_TIMEOUT);
        let examine = |cleanup| self.examine(cleanup, deadline.saturating_sub(clock.now()));
        let examined = futures::stream::iter(found.topics).map(examine);
        let mut topics: Vec<_> = examined.buffer_unordered(TOPICS_AT_ONCE).collect().await;
        topics.order_by(|one, other| one.cleanup.topic.cmp(&other.cleanup.topic));
        Ok(TopicDefaultsPreview {
            topics,
            unlisted: found.unlisted,
        })
    }

    /// Finds out within `limit` whether the stricter limits affect existing records.
    pub(super) async fn examine(&self, cleanup: StricterCleanup, limit: Duration) -> AffectedTopic {
        let mut loses_records = None;
        if !limit.is_zero() {
            let examining = Box::pin(self.exceeds(&cleanup));
            loses_records = tokio::time::timeout(limit, examining).await.ok().flatten();
        }

        AffectedTopic {
            cleanup,
            loses_records,
        }
    }

    /// Whether the topic has records beyond its new limits, or `None` if that is not known.
    async fn exceeds(&self, cleanup: &StricterCleanup) -> Option<bool> {
        // The whole topic counts, even if this handle selects partitions.
        let (admin, topic) = (self.client.admin(), cleanup.topic.as_str());
        let starts = admin.offsets(topic, Start::Start).await.ok()?;
        let ends = admin.offsets(topic, Start::End).await.ok()?;
        if starts == ends || cleanup.compacts_sooner {
            return Some(starts != ends);
        }
        if let Some(age_ms) = cleanup.retention_ms {
            let oldest_ms = self
                .client
                .core
                .env
                .clock
                .wall_ms()
                .saturating_sub_unsigned(age_ms);
            let kept = admin
                .offsets(topic, Start::Timestamp(oldest_ms.max(0)))
                .await
                .ok()?;
            for (partition, first_kept) in kept {
                if first_kept.or(*ends.get(&partition)?) > *starts.get(&partition)? {
                    return Some(true);
                }
            }
        }
        if let Some(limit_bytes) = cleanup.retention_bytes {
            let described = admin.describe_topic(topic).await.ok()?;
            let topic_id = described.topic_id;
            let sizes = admin.topic_sizes(Some(topic_id)).await.ok()?;
            for partition in starts.into_keys() {
                if sizes.partition_bytes(PartitionKey {
                    topic_id,
                    partition,
                })? > limit_bytes
                {
                    return Some(true);
                }
            }
            // The replicas' sizes lack the records that only the bucket has.
            let settings = admin
                .topic_settings(&described)
                .await
                .ok()?
                .unwrap_or_default();
            if settings
                .iter()
                .any(|it| it.name == "remote.storage.enable" && it.value == "true")
            {
                return None;
            }
        }
        Some(false)
    }
}
