//! Says what else the backups have of a topic's name: other topics, and earlier records.

use floe_client::{BackedUpTopic, EarlierRecords, TopicRestoreDetails};
use floe_process::stderr::say;
use serde_json::{Value, json};

use super::restore::time_of;

pub(super) fn say_alternatives(name: &str, details: &TopicRestoreDetails) {
    if let Some(ancestor) = details.ancestor {
        say(format_args!(
            "that backup is of the cluster {ancestor}, from which this one was restored"
        ));
    }

    if details.history.len() > 1 {
        say(format_args!(
            "the backups have {} topics named '{name}', and --topic-id selects one:",
            details.history.len()
        ));
        for topic in &details.history {
            say(describe(topic, details));
        }
    }

    if let Some(earlier) = &details.earlier_records {
        say(format_args!(
            "an older backup has {} earlier records; to use that one, pass --at {}",
            earlier.records,
            time_of(earlier.backup_at_ms)
        ));
    }
}

fn describe(topic: &BackedUpTopic, details: &TopicRestoreDetails) -> String {
    let is_replaced = details.replaced.as_ref().map(|it| it.topic_id) == Some(topic.topic_id);
    let status = if details.source_id == Some(topic.topic_id) {
        "chosen"
    } else if is_replaced {
        "replaced"
    } else if topic.exists {
        "exists"
    } else {
        "deleted"
    };

    format!(
        "  {} ({status}): created {}, {} records in the backup of {}",
        topic.topic_id,
        time_of(topic.created_at_ms),
        topic.records,
        time_of(topic.backup_at_ms)
    )
}

pub(super) fn history_document(topic: &BackedUpTopic) -> Value {
    json!({
        "topic_id": topic.topic_id.to_string(),
        "created_at_ms": topic.created_at_ms,
        "backup_at_ms": topic.backup_at_ms,
        "records": topic.records,
        "exists": topic.exists,
    })
}

pub(super) fn earlier_document(earlier: &EarlierRecords) -> Value {
    json!({
        "backup_at_ms": earlier.backup_at_ms,
        "records": earlier.records,
    })
}
