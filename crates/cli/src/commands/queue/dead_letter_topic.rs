//! Creates a dead-letter topic that suits a queue's topics, or warns about an existing one that does not.

use floe_client::{Error, TopicInfo};
use floe_model::limits::{BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX};
use floe_process::failure::CommandError;
use floe_process::stderr::say;

use crate::connect::connection::Connection;

const REMOTE_STORAGE: &str = "remote.storage.enable";
const MAX_MESSAGE_BYTES: &str = "max.message.bytes";
/// Room for the headers that a dead letter adds to its record.
const HEADERS_BYTES: usize = 4 << 10;

/// What a queue's topics require of its dead-letter topic.
#[derive(Clone, Copy)]
pub(crate) struct Needs {
    /// A restored queue has passed its failed jobs, so a backup that has the jobs needs their dead letters too.
    is_backed_up: bool,
    /// `None` if the queue has no topic yet.
    record_bytes_max: Option<usize>,
}

pub(super) fn default_name(queue: &str) -> String {
    format!("dlq.{queue}")
}

fn is_tiered(topic: &TopicInfo) -> bool {
    let value = topic.configs.get(REMOTE_STORAGE);
    value.is_some_and(|it| it.eq_ignore_ascii_case("true"))
}

pub(super) fn is_compacted(topic: &TopicInfo) -> bool {
    let policy = topic.configs.get("cleanup.policy");
    policy.is_some_and(|it| it.contains("compact"))
}

fn message_bytes_max(topic: &TopicInfo) -> usize {
    let value = topic.configs.get(MAX_MESSAGE_BYTES);
    value
        .and_then(|it| it.parse().ok())
        .unwrap_or(BATCH_BYTES_DEFAULT)
}

/// A compressed record can exceed a low limit of its topic, and dead letters are not compressed.
fn letter_bytes_max(record_bytes_max: usize) -> usize {
    (record_bytes_max + HEADERS_BYTES).clamp(BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX)
}

impl Needs {
    /// Fails unless all topics exist.
    pub(crate) async fn of(
        connection: &Connection,
        topics: &[String],
    ) -> Result<Self, CommandError> {
        let admin = connection.working_admin();
        let mut found = Vec::new();
        for topic in topics {
            match admin.describe_topic(topic).await {
                Ok(info) => found.push(info),
                Err(error) => return Err(connection.explain_topic(&error, topic).await),
            }
        }

        let mut is_backed_up = found.iter().any(is_tiered);
        if !is_backed_up && found.iter().any(is_compacted) {
            is_backed_up = admin
                .remote_status()
                .await
                .is_ok_and(|it| it.bucket.is_some());
        }

        Ok(Self {
            is_backed_up,
            record_bytes_max: found.iter().map(message_bytes_max).max(),
        })
    }

    pub(super) fn warn_unless_met_by(self, target: &TopicInfo, connection: &Connection) {
        let name = &target.name;
        let here = connection.here();

        if self.is_backed_up && !is_tiered(target) {
            say(format_args!(
                "a restore would lose the dead letters; tier them:  floe topic alter {name} --set {REMOTE_STORAGE}=true{here}"
            ));
        }

        if let Some(bytes) = self.record_bytes_max
            && bytes > message_bytes_max(target)
        {
            say(format_args!(
                "the dead letters of large records would lack their values; raise the limit:  \
                 floe topic alter {name} --set {MAX_MESSAGE_BYTES}={}{here}",
                letter_bytes_max(bytes)
            ));
        }
    }
}

/// Creates the dead-letter topic unless it exists.
pub(crate) async fn prepare(
    connection: &Connection,
    target: &str,
    needs: Needs,
) -> Result<(), Error> {
    let admin = connection.working_admin();
    if let Ok(existing) = admin.describe_topic(target).await {
        needs.warn_unless_met_by(&existing, connection);
        return Ok(());
    }

    let mut request = admin
        .create_topic(target)
        .partitions(1)
        .config("cleanup.policy", "delete")
        .config("errors.deadletterqueue.group.enable", "true");
    if needs.is_backed_up {
        request = request.config(REMOTE_STORAGE, "true");
    }
    if let Some(bytes) = needs.record_bytes_max {
        request = request.config(MAX_MESSAGE_BYTES, letter_bytes_max(bytes).to_string());
    }

    request.if_not_exists().send().await.map(drop)
}
