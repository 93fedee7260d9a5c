//! Finds out which dead-letter topic suits a queue's topics.

use floe_admin::queues::{DeadLetterTopic, UndescribedTopic};
use floe_client::TopicInfo;
use floe_process::failure::CommandError;

use crate::connect::connection::Connection;

pub(super) fn is_compacted(topic: &TopicInfo) -> bool {
    let policy = topic.configs.get("cleanup.policy");
    policy.is_some_and(|it| it.contains("compact"))
}

/// Fails unless all topics exist.
pub(crate) async fn suiting(
    connection: &Connection,
    topics: &[String],
) -> Result<DeadLetterTopic, CommandError> {
    match DeadLetterTopic::suiting(&connection.working_admin(), topics).await {
        Ok(letters) => Ok(letters),
        Err(UndescribedTopic { topic, error }) => {
            Err(connection.explain_topic(&error, &topic).await)
        }
    }
}
