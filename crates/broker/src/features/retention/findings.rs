//! Reports records whose timestamps lie in the future, or so far in the past that retention deletes them on arrival.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::TopicId;
use floe_rpc::FindingReport;
use parking_lot::Mutex;

use crate::core::Core;
use crate::report::message::Message;
use crate::report::wording::Names;

/// How far a record's timestamp may be ahead of the broker's clock, because client clocks are imprecise.
const AHEAD_MAX_MS: i64 = 3_600_000;

/// How long the deletion of records that had expired on arrival is reported.
const EXPIRY_MEMORY: Duration = Duration::from_secs(3600);

/// When this node last deleted records of each topic that had expired on arrival. An entry lasts for [`EXPIRY_MEMORY`].
#[derive(Default)]
pub(super) struct EarlyExpiries(Mutex<BTreeMap<TopicId, Duration>>);

impl EarlyExpiries {
    pub(super) fn note(&self, topic_id: TopicId, now: Duration) {
        let mut all = self.0.lock();
        all.retain(|_, at| now < *at + EXPIRY_MEMORY);
        all.insert(topic_id, now);
    }

    pub(super) fn check(&self, core: &Core) -> Option<FindingReport> {
        let state = core.metadata.state();
        let now = core.env.clock.now();

        let mut topics = Names::default();
        for (topic_id, at) in &*self.0.lock() {
            if let Some(topic) = state.topic(topic_id).filter(|_| now < *at + EXPIRY_MEMORY) {
                topics.add(|| topic.name.to_string());
            }
        }
        (!topics.is_empty()).then(|| expired_on_arrival(&topics))
    }
}

fn expired_on_arrival(topics: &Names) -> FindingReport {
    Message::new(
        format!(
            "retention has deleted records of {} whose timestamps were already older than retention.ms on arrival",
            topics.as_topics()
        ),
        "check that the producers send milliseconds and not seconds, or let the topic set the timestamps",
    )
    .command(format!(
        "floe topic alter {} --set message.timestamp.type=LogAppendTime",
        topics.or("TOPIC")
    ))
    .warning("expired_on_arrival", None)
}

/// Finds topics that have records with timestamps too far in the future to be explained by clock skew. Only partitions
/// that this node leads are checked.
pub(super) fn check_dates(core: &Core) -> Option<FindingReport> {
    let limit_ms = core.clock.wall_ms().saturating_add(AHEAD_MAX_MS);
    let mut topics: Vec<_> = core
        .partitions
        .all()
        .into_iter()
        .filter(|partition| partition.role().serving_epoch().is_some())
        .filter(|partition| {
            let segments = partition.log().segments();
            segments.iter().any(|one| one.max_timestamp_ms > limit_ms)
        })
        .map(|partition| partition.topic.clone())
        .collect();
    topics.sort();
    topics.dedup();
    let mut names = Names::default();
    for topic in topics {
        names.add(|| topic.to_string());
    }
    (!names.is_empty()).then(|| dated_ahead(&names))
}

fn dated_ahead(topics: &Names) -> FindingReport {
    let have = topics.choose("has", "have");
    Message::new(
        format!(
            "{} {have} records with timestamps in the future",
            topics.as_topics()
        ),
        "correct the producers' clocks, or configure the topic to reject such records",
    )
    .command(format!(
        "floe topic alter {} --set message.timestamp.after.max.ms=3600000",
        topics.or("TOPIC")
    ))
    .warning("dated_ahead", None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_names_are_quoted_in_the_text_but_not_in_the_command() {
        let mut topics = Names::default();
        topics.add(|| "one".to_owned());
        let report = dated_ahead(&topics);
        assert!(report.what.starts_with("topic 'one' has records"));
        assert!(report.command.unwrap().starts_with("floe topic alter one "));
    }
}
