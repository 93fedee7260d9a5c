//! The JSON documents of mirrors.

use std::ops::Range;

use floe_client::{Admin, MirrorPhase, MirrorProgress, MirrorStatus, MirrorTopic, Offset};
use serde::Serialize;

use crate::gaps::{Gaps, NO_LEADER_ANSWERED, Subject};

/// How many partitions the detail of a topic names, so that it fits into a table. It counts the others.
const PARTITIONS_SHOWN: usize = 3;

/// A mirror and its topics.
#[derive(Clone, Debug, Serialize)]
pub struct MirrorDocument {
    /// Its name.
    pub mirror: String,
    /// The patterns of its topics.
    pub topic_patterns: Vec<String>,
    /// The patterns of its consumer groups.
    pub group_patterns: Vec<String>,
    /// The limit on what each node copies.
    pub rate_bytes_per_s: Option<u64>,
    /// The age of the copied group offsets.
    pub offsets_age_ms: Option<i64>,
    /// How many of the source's ACLs this cluster lacks.
    pub missing_acls: Option<u32>,
    /// Why topics, settings or offsets cannot be copied.
    pub problems: Vec<String>,
    /// What it is not set up to copy.
    pub not_copied: Vec<String>,
    /// Its topics.
    pub topics: Vec<MirrorTopicRow>,
}

/// A topic of a mirror.
#[derive(Clone, Debug, Serialize)]
pub struct MirrorTopicRow {
    /// Its name.
    pub topic: String,
    /// `copying`, `following`, `waiting`, `stopped`, `promoting`, `promoted` or `failed-over`.
    pub state: &'static str,
    /// The offsets of the source that are not copied, if that is known for all partitions.
    pub lag: Option<u64>,
    /// The time since it last had all records of the source.
    pub behind_ms: Option<i64>,
    /// The time since the source responded for the partition that has waited longest.
    pub unreached_ms: Option<i64>,
    /// What deserves attention.
    pub detail: Option<String>,
    /// Its partitions.
    pub partitions: Vec<MirrorPartitionRow>,
}

/// A partition of a mirrored topic.
#[derive(Clone, Debug, Serialize)]
pub struct MirrorPartitionRow {
    /// Its index.
    pub partition: usize,
    /// The offset after the last copied one.
    pub end: Option<i64>,
    /// The source's last known high watermark.
    pub source_end: Option<i64>,
    /// The offsets that only one cluster is known to have: the source after a cutover, and this one in a failback.
    pub stranded: Option<Range<i64>>,
    /// Why nothing is copied at the moment.
    pub fault: Option<String>,
}

impl MirrorPartitionRow {
    fn new(topic: &MirrorTopic, partition: usize, source_end: Option<Offset>) -> Self {
        let progress = topic.partitions.get(partition).and_then(Option::as_ref);
        let end = match &topic.cutover {
            Some(all) => Some(all.get(partition).copied().unwrap_or_default()),
            None if partition >= topic.partitions.len() => Some(Offset::ZERO),
            None => progress.map(|it| it.end),
        };

        let mut row = Self {
            partition,
            end: end.map(|it| it.0),
            source_end: source_end.map(|it| it.0),
            stranded: None,
            fault: None,
        };
        if topic.cutover.is_some() {
            row.stranded = row.uncopied().filter(|it| !it.is_empty());
        } else if let Some(progress) = progress {
            row.stranded = stranded_here(progress);
            row.fault.clone_from(&progress.fault);
        }
        row
    }

    /// The offsets that only the source has. The range is empty if there are none.
    #[must_use]
    pub fn uncopied(&self) -> Option<Range<i64>> {
        Some(
            self.end?
                ..self
                    .source_end
                    .max(self.end)
                    .filter(|_| self.source_end.is_some())?,
        )
    }
}

impl MirrorDocument {
    /// Summarizes a status, and asks the cluster what the mirror leaves out.
    pub async fn complete(admin: &Admin, status: MirrorStatus) -> Self {
        let not_copied = Box::pin(admin.mirror_omissions(&status.name))
            .await
            .unwrap_or_else(|error| vec![format!("what is not copied is unknown: {error}")]);

        Self {
            mirror: status.name.to_string(),
            topics: status
                .topics
                .iter()
                .map(|it| MirrorTopicRow::new(it, status.at_ms))
                .collect(),
            topic_patterns: status.topic_patterns,
            group_patterns: status.group_patterns,
            rate_bytes_per_s: status.rate,
            offsets_age_ms: status
                .offsets_read_at_ms
                .map(|it| (status.at_ms - it).max(0)),
            missing_acls: status.missing_acls,
            problems: status.problems,
            not_copied,
        }
    }

    /// The partitions whose leaders have not reported how much they have copied.
    #[must_use]
    pub fn gaps(&self) -> Gaps {
        let mut gaps = Gaps::default();
        for topic in &self.topics {
            for (partition, _) in (0..)
                .zip(&topic.partitions)
                .filter(|(_, it)| it.end.is_none())
            {
                let topic = topic.topic.clone();
                gaps.add(Subject::Partition { topic, partition }, NO_LEADER_ANSWERED);
            }
        }
        gaps
    }
}

impl MirrorTopicRow {
    /// Summarizes a topic as of `now_ms`.
    #[must_use]
    pub fn new(topic: &MirrorTopic, now_ms: i64) -> Self {
        let ends = topic.source_ends.iter().enumerate();
        let partitions: Vec<_> = ends
            .map(|(partition, end)| MirrorPartitionRow::new(topic, partition, *end))
            .collect();
        let age = |of: fn(&MirrorProgress) -> Option<i64>| {
            Some((now_ms - topic.partitions.iter().map(|it| of(it.as_ref()?)).min()??).max(0))
        };
        let any = |has: fn(&MirrorProgress) -> bool| topic.partitions.iter().flatten().any(has);
        let state = match topic.phase {
            MirrorPhase::Promoted if topic.cutover.is_some() => "promoted",
            MirrorPhase::FailedOver if topic.cutover.is_some() => "failed-over",
            MirrorPhase::Mirroring if any(|it| it.is_stopped || it.has_ended) => "stopped",
            MirrorPhase::Mirroring
                if any(|it| it.fault.is_some()) || topic.partitions.contains(&None) =>
            {
                "waiting"
            }
            MirrorPhase::Mirroring if any(|it| !it.has_caught_up) => "copying",
            MirrorPhase::Mirroring => "following",
            _ => "promoting",
        };
        Self {
            topic: topic.name.to_string(),
            state,
            lag: partitions
                .iter()
                .map(|it| it.uncopied().map(|it| it.end.abs_diff(it.start)))
                .sum(),
            behind_ms: age(|it| it.complete_at_ms).filter(|_| topic.cutover.is_none()),
            unreached_ms: age(|it| it.reached_at_ms),
            detail: detail(topic, &partitions),
            partitions,
        }
    }

    /// The offsets that only the source has, for people. It names up to `count` partitions.
    #[must_use]
    pub fn uncopied_text(partitions: &[MirrorPartitionRow], count: usize) -> Option<String> {
        let of_one = |it: &MirrorPartitionRow| {
            Some((it.partition, it.uncopied().filter(|it| !it.is_empty())?))
        };
        let mut parts: Vec<_> = partitions
            .iter()
            .filter_map(of_one)
            .map(|(index, it)| format!("partition {index}: {}-{}", it.start, it.end - 1))
            .collect();
        if parts.len() > count {
            let more = parts.split_off(count).len();
            parts.push(format!("and {more} more"));
        }
        (!parts.is_empty()).then(|| parts.join(", "))
    }
}

/// The offsets at which a failback has stopped, because the source lacks them.
fn stranded_here(progress: &MirrorProgress) -> Option<Range<i64>> {
    if !progress.is_stopped || progress.reached_at_ms.is_some() {
        return None;
    }

    let range = progress.source_end?.0..progress.end.0;
    (!range.is_empty()).then_some(range)
}

/// Says why partitions have stopped, if any has. It counts those that it does not name, and those that may yet stop.
fn stops(topic: &MirrorTopic) -> Option<String> {
    let mut parts = Vec::new();
    let mut unknown = 0;

    for (index, progress) in topic.partitions.iter().enumerate() {
        match progress {
            Some(progress) if progress.is_stopped => {
                let fault = progress.fault.as_deref().unwrap_or_default();
                parts.push(format!("partition {index}: {fault}"));
            }
            Some(progress) if progress.has_caught_up || progress.reached_at_ms.is_some() => {}
            Some(_) | None => unknown += 1,
        }
    }
    if parts.is_empty() {
        return None;
    }

    if parts.len() > PARTITIONS_SHOWN {
        let more = parts.split_off(PARTITIONS_SHOWN).len();
        parts.push(format!("and {more} more"));
    }
    if unknown > 0 {
        parts.push(format!("{unknown} not compared with the source yet"));
    }
    Some(parts.join("; "))
}

/// The most important thing to say about a topic.
fn detail(topic: &MirrorTopic, partitions: &[MirrorPartitionRow]) -> Option<String> {
    if topic.cutover.is_some() {
        return MirrorTopicRow::uncopied_text(partitions, PARTITIONS_SHOWN)
            .map(|it| format!("stranded at the source: {it}"));
    }
    let first = |of: &dyn Fn(&MirrorProgress) -> Option<String>| {
        let mut all = topic.partitions.iter().enumerate();
        all.find_map(|(index, it)| Some(format!("partition {index}: {}", of(it.as_ref()?)?)))
    };
    let is_mirroring = topic.phase == MirrorPhase::Mirroring;
    stops(topic)
        .or_else(|| {
            first(&|it| {
                (it.has_ended && is_mirroring)
                    .then(|| "a recovery has lost its promotion; fail the topic over".to_owned())
            })
        })
        .or_else(|| first(&|it| it.fault.clone()))
        .or_else(|| {
            Some(format!(
                "partition {}: its leader has not responded",
                topic.partitions.iter().position(Option::is_none)?
            ))
        })
        .or_else(|| {
            first(&|it| {
                it.needs_verification
                    .then(|| "it may differ from the source; verify it".to_owned())
            })
        })
        .or_else(|| {
            first(&|it| {
                it.open_transaction
                    .map(|at| format!("the transaction at offset {at} is open at the source"))
            })
        })
        .or_else(|| {
            topic
                .failed_promotion
                .as_ref()
                .map(|why| format!("an earlier promotion failed: {why}"))
        })
        .or_else(|| {
            first(&|it| {
                it.skipped.as_ref().map(|it| {
                    format!(
                        "the source deleted the offsets {}-{} before they were copied",
                        it.start,
                        it.end.0 - 1
                    )
                })
            })
        })
}
