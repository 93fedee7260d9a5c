//! Lists the records that only one cluster has, before a command forgets or deletes them.
//!
//! Invariant: a partition is left out only if it is known to have no such records.

use floe_admin::cluster::MirrorTopicRow;
use floe_client::{MirrorStatus, MirrorTopic, Offset, PartitionIndex, Start, TopicName};
use floe_process::failure::CommandError;
use serde::Serialize;

use super::{Mirror, counted, warn};

/// The offsets of one partition that only one cluster has, or may have.
#[derive(Serialize)]
pub(super) struct StrandedRange {
    topic: String,
    partition: usize,
    /// The first offset, unless it is unknown.
    start: Option<i64>,
    /// The offset after the last one, unless it is unknown.
    end: Option<i64>,
    /// Whether the other cluster is known to lack these offsets.
    is_certain: bool,
}

impl StrandedRange {
    fn text(&self) -> String {
        let partition = self.partition;
        let Some((start, end)) = self.start.zip(self.end) else {
            return format!("partition {partition}: unknown");
        };

        let doubt = if self.is_certain { "" } else { "possibly " };
        format!("partition {partition}: {doubt}{start}-{}", end - 1)
    }
}

/// The ranges that are known from a status.
pub(super) fn known(row: &MirrorTopicRow) -> Vec<StrandedRange> {
    let mut ranges = Vec::new();

    for partition in &row.partitions {
        if let Some(offsets) = &partition.stranded {
            ranges.push(StrandedRange {
                topic: row.topic.clone(),
                partition: partition.partition,
                start: Some(offsets.start),
                end: Some(offsets.end),
                is_certain: true,
            });
        }
    }
    ranges
}

/// Lists the ranges of one topic.
pub(super) fn listed(ranges: &[StrandedRange]) -> String {
    Vec::from_iter(ranges.iter().map(StrandedRange::text)).join(", ")
}

/// Counts the ranges, as in "30 offsets in 3 partitions".
pub(super) fn summary(ranges: &[StrandedRange]) -> String {
    let mut offsets = 0;
    let mut uncertain = 0;
    for range in ranges {
        match range.start.zip(range.end) {
            Some((start, end)) if range.is_certain => offsets += end.abs_diff(start),
            Some(_) | None => uncertain += 1,
        }
    }

    let mut parts = Vec::new();
    if uncertain < ranges.len() {
        parts.push(format!(
            "{} in {}",
            counted(offsets as usize, "offset"),
            counted(ranges.len() - uncertain, "partition")
        ));
    }
    if uncertain > 0 {
        let partitions = counted(uncertain, "partition");
        parts.push(format!("an unknown number of offsets in {partitions}"));
    }
    parts.join(", and ")
}

/// Warns of what the source has beyond the cutover offsets, and returns it.
pub(super) fn at_source(status: &MirrorStatus) -> Vec<StrandedRange> {
    let mut all = Vec::new();

    for topic in status.topics.iter().filter(|it| it.cutover.is_some()) {
        let row = MirrorTopicRow::new(topic, status.at_ms);
        let mut ranges = known(&row);
        for partition in row.partitions.iter().filter(|it| it.source_end.is_none()) {
            ranges.push(StrandedRange {
                topic: row.topic.clone(),
                partition: partition.partition,
                start: partition.end,
                end: None,
                is_certain: false,
            });
        }

        if !ranges.is_empty() {
            ranges.sort_by_key(|range| range.partition);
            warn(&format!(
                "the source's offsets of '{}' beyond the cutover: {}",
                topic.name,
                listed(&ranges)
            ));
        }
        all.extend(ranges);
    }
    all
}

/// Warns of the records in local topics that the source may lack, and returns them.
pub(super) async fn in_local_topics(
    mirror: &Mirror,
    names: &[TopicName],
) -> Result<Vec<StrandedRange>, CommandError> {
    let admin = mirror.connection.working_admin();
    let explain = |error: floe_client::Error| mirror.connection.explain(&error);
    let local = admin.topics().await.map_err(explain)?;
    let mirrors = admin.mirrors().await.map_err(explain)?;
    let status = mirrors.iter().find(|status| status.name == mirror.name);

    let mut all = Vec::new();
    for topic in local.iter().filter(|topic| names.contains(&topic.name)) {
        let mut mirrored = status.iter().flat_map(|status| &status.topics);
        let following = mirrored.find(|it| it.name == topic.name && it.cutover.is_none());

        let ranges = in_topic(mirror, &topic.name, topic.partitions.len(), following).await;
        if !ranges.is_empty() {
            warn(&format!(
                "replacing '{}' deletes offsets that the source lacks: {}",
                topic.name,
                listed(&ranges)
            ));
        }
        all.extend(ranges);
    }
    Ok(all)
}

/// `following` is the topic's status, if it follows this mirror.
async fn in_topic(
    mirror: &Mirror,
    name: &TopicName,
    partitions: usize,
    following: Option<&MirrorTopic>,
) -> Vec<StrandedRange> {
    let mut ranges = Vec::new();
    if let Some(topic) = following {
        ranges = known(&MirrorTopicRow::new(topic, 0));
    }

    let mut doubtful = Vec::from_iter(0..partitions);
    doubtful.retain(|index| {
        let is_listed = ranges.iter().any(|range| range.partition == *index);
        !is_listed && !following.is_some_and(|topic| is_copy(topic, *index))
    });
    if doubtful.is_empty() {
        return ranges;
    }

    // A topic without leaders must remain replaceable, so a failure only leaves the offsets unknown.
    let admin = mirror.connection.working_admin();
    let (starts, ends) = tokio::join!(
        Box::pin(admin.offsets(name.as_str(), Start::Start)),
        Box::pin(admin.offsets(name.as_str(), Start::End))
    );
    let starts = starts.unwrap_or_default();
    let ends = ends.unwrap_or_default();

    for partition in doubtful {
        let index = PartitionIndex(u32::try_from(partition).unwrap_or(u32::MAX));
        let start: Option<Offset> = starts.get(&index).copied().flatten();
        let end: Option<Offset> = ends.get(&index).copied().flatten();
        if start.is_none() || start != end {
            ranges.push(StrandedRange {
                topic: name.to_string(),
                partition,
                start: start.map(|offset| offset.0),
                end: end.map(|offset| offset.0),
                is_certain: false,
            });
        }
    }
    ranges.sort_by_key(|range| range.partition);
    ranges
}

/// Whether the partition's leader has found it to be a prefix of the source's.
fn is_copy(topic: &MirrorTopic, index: usize) -> bool {
    let progress = topic.partitions.get(index).and_then(Option::as_ref);
    progress.is_some_and(|it| {
        it.reached_at_ms.is_some() && !it.is_stopped && !it.has_ended && !it.needs_verification
    })
}
