//! Says which clients must be restarted after a topic's restore, because they refuse a topic whose id has changed.
//!
//! Invariant: the command is silent about them only if the cluster has confirmed that they know the topic's id.

use floe_client::{TopicName, TopicRestoreDetails, UndoOutlook};
use floe_process::stderr::say;

use super::preview::WARNING_TIMEOUT;
use crate::connect::connection::Connection;

const REMEDY: &str =
    "restart the franz-go clients that use it, and add it again to any mirror of this cluster";

/// What the cluster says about the topic that has the name now.
pub(super) async fn outlook(connection: &Connection, topic: &TopicName) -> Option<UndoOutlook> {
    let admin = connection.client.admin().timeout(WARNING_TIMEOUT);
    Box::pin(admin.undo_outlook(Some(topic), &std::collections::BTreeMap::new()))
        .await
        .ok()
}

pub(super) fn say_restarts(details: &TopicRestoreDetails, keeps_kafka_id: bool) {
    // The history is sorted newest first.
    let newest_id = details.history.first().map(|topic| topic.topic_id);
    let had_namesake = details.replaced.is_some() || newest_id != details.source_id;

    if !keeps_kafka_id {
        say(format_args!(
            "warning: Kafka clients see a new id for the topic, so {REMEDY}"
        ));
    } else if had_namesake {
        say(format_args!(
            "warning: the topic has its former id for Kafka clients, but some may have seen another topic of this name, so {REMEDY}"
        ));
    }
}
