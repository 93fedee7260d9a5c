//! Creates a dead-letter topic that suits a queue's topics.

use floe_client::{Error, TopicInfo};
use floe_metadata::{DeadLetterNeeds, TopicConfig};
use floe_process::failure::CommandError;

use crate::connect::connection::Connection;

/// What a queue's topics require of its dead-letter topic.
#[derive(Clone, Copy)]
pub(crate) struct Needs(DeadLetterNeeds);

pub(super) fn default_name(queue: &str) -> String {
    format!("dlq.{queue}")
}

pub(super) fn is_compacted(topic: &TopicInfo) -> bool {
    let policy = topic.configs.get("cleanup.policy");
    policy.is_some_and(|it| it.contains("compact"))
}

impl Needs {
    /// Fails unless all topics exist.
    pub(crate) async fn of(
        connection: &Connection,
        topics: &[String],
    ) -> Result<Self, CommandError> {
        let admin = connection.working_admin();
        let mut configs = Vec::new();
        for topic in topics {
            match admin.describe_topic(topic).await {
                Ok(info) => configs.push(TopicConfig::described(info.configs)),
                Err(error) => return Err(connection.explain_topic(&error, topic).await),
            }
        }

        let mut has_bucket = false;
        if configs.iter().any(TopicConfig::requires_keys) {
            let status = admin.remote_status().await;
            has_bucket = status.is_ok_and(|it| it.bucket.is_some());
        }

        Ok(Self(DeadLetterNeeds::of(&configs, has_bucket)))
    }
}

/// Creates the dead-letter topic unless it exists.
pub(crate) async fn prepare(
    connection: &Connection,
    target: &str,
    Needs(needs): Needs,
) -> Result<(), Error> {
    let admin = connection.working_admin();
    if admin.describe_topic(target).await.is_ok() {
        return Ok(());
    }

    let mut request = admin
        .create_topic(target)
        .partitions(1)
        .config("cleanup.policy", "delete")
        .config("errors.deadletterqueue.group.enable", "true");
    if needs.is_backed_up {
        request = request.config("remote.storage.enable", "true");
    }
    if needs.record_bytes_max.is_some() {
        request = request.config("max.message.bytes", needs.letter_bytes_max().to_string());
    }

    request.if_not_exists().send().await.map(drop)
}
