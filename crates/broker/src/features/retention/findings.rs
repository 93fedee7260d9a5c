//! Reports records whose timestamps lie in the future.

use floe_rpc::FindingReport;

use crate::core::Core;
use crate::report::message::Message;
use crate::report::wording::Names;

/// How far a record's timestamp may be ahead of the broker's clock, because client clocks are imprecise.
const AHEAD_MAX_MS: i64 = 3_600_000;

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
