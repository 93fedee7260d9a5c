//! Says what a change does to queues: which unfinished jobs it drops, and which conflicts with their topics it causes.
//!
//! Invariants:
//! - Nothing here fails, so the queues never block a change. Those that the user may not describe are left out.
//! - A count is never too low at the time of the request. A partition reports only its first unfinished offset and its lag,
//!   so the count for a part of its log is an upper bound.

use std::collections::BTreeMap;

use floe_client::{
    Admin, AffectedTopic, AlterTopicPreview, Error, ErrorKind, Offset, PartitionIndex,
    QueueDescription, QueueProgress, QueueTopic, TopicDefaultsPreview, TopicName,
};
use futures::FutureExt as _;
use serde::Serialize;

use super::all::describe_all;
use super::check::{PlannedTopics, QueueChecker, QueueProblemRow, SettingEdits, queue_settings};
use crate::gaps::{Gaps, NO_LEADER_ANSWERED, Subject};
use crate::offsets::{LogPosition, find_group_offsets};

/// The records of a topic that a change removes, or makes a queue skip.
#[derive(Clone, Debug)]
pub enum Removal {
    /// All of them.
    All,
    /// Those before these offsets.
    Before(BTreeMap<PartitionIndex, Offset>),
    /// Those that are more than this many milliseconds old.
    OlderThan(u64),
    /// Any of them, because sizes or keys decide.
    Any,
    /// Those that a queue has given up, and whose dead letters it has not written yet.
    AwaitingLetters,
}

/// A change of topics.
#[derive(Clone, Debug, Default)]
pub struct TopicsChange {
    planned: PlannedTopics,
    removals: BTreeMap<TopicName, Removal>,
}

/// The jobs that one queue loses in one topic.
#[derive(Clone, Debug, Serialize)]
pub struct DroppedJobs {
    /// The queue.
    pub queue: String,
    /// The topic.
    pub topic: String,
    /// Their number, or `None` if a leader has not answered.
    pub jobs: Option<u64>,
    /// Whether there may be fewer.
    pub is_upper_bound: bool,
    /// Whether they are dead letters that have not been redriven, instead of unfinished records.
    pub are_dead_letters: bool,
    #[serde(skip)]
    by_partition: Vec<Option<u64>>,
}

/// What a change does to the queues that the user may describe.
#[derive(Clone, Debug, Default, Serialize)]
pub struct QueueImpact {
    /// The jobs that it drops.
    pub dropped_jobs: Vec<DroppedJobs>,
    /// The conflicts that it causes.
    pub queue_problems: Vec<QueueProblemRow>,
    /// Why these lists may be incomplete.
    pub queues_unchecked: Option<String>,
}

/// A document with the fields of a [`QueueImpact`].
#[derive(Serialize)]
struct WithImpact<'a, T> {
    #[serde(flatten)]
    document: T,
    #[serde(flatten)]
    impact: &'a QueueImpact,
}

impl Removal {
    /// What stricter limits allow to be removed now, if anything.
    fn of(affected: &AffectedTopic) -> Option<Self> {
        let cleanup = &affected.cleanup;
        if affected.loses_records == Some(false) {
            return None;
        }
        if cleanup.retention_bytes.is_some() || cleanup.compacts_sooner {
            return Some(Self::Any);
        }

        cleanup.retention_ms.map(Self::OlderThan)
    }

    /// The most unfinished records that it takes from one partition.
    fn jobs(&self, partition: PartitionIndex, progress: Option<QueueProgress>) -> Option<u64> {
        let offsets = match self {
            Self::Before(offsets) => offsets,
            Self::AwaitingLetters => return Some(progress?.dead),
            Self::All | Self::OlderThan(_) | Self::Any => return Some(progress?.lag),
        };
        let Some(before) = offsets.get(&partition) else {
            return Some(0);
        };

        let progress = progress?;
        let passed = u64::try_from(before.0 - progress.start_offset.0).unwrap_or(0);
        Some(passed.min(progress.lag))
    }
}

impl TopicsChange {
    /// The deletion of a topic.
    #[must_use]
    pub fn deletion(topic: &TopicName) -> Self {
        let mut change = Self::default();
        change.planned.deleted.insert(topic.clone());
        change.removals.insert(topic.clone(), Removal::All);
        change
    }

    /// The deletion of the records before these offsets.
    #[must_use]
    pub fn trim(topic: &TopicName, before: BTreeMap<PartitionIndex, Offset>) -> Self {
        let mut change = Self::default();
        change
            .removals
            .insert(topic.clone(), Removal::Before(before));
        change
    }

    /// New settings of a topic, for which the cluster has returned `preview`.
    #[must_use]
    pub fn alteration(topic: &TopicName, edits: SettingEdits, preview: &AlterTopicPreview) -> Self {
        let mut removal = preview.affected.as_ref().and_then(Removal::of);
        if preview.discards_remote_records {
            removal = Some(Removal::Any);
        }

        let mut change = Self::default();
        change.planned.edits.insert(topic.clone(), edits);
        change
            .removals
            .extend(removal.map(|it| (topic.clone(), it)));
        change
    }

    /// New cluster-wide defaults, for which the cluster has returned `preview`.
    #[must_use]
    pub fn defaults(edits: SettingEdits, preview: &TopicDefaultsPreview) -> Self {
        let mut change = Self::default();
        change.planned.defaults = edits;

        for affected in &preview.topics {
            if let Some(removal) = Removal::of(affected) {
                change
                    .removals
                    .insert(affected.cleanup.topic.clone(), removal);
            }
        }
        change
    }

    /// Whether it changes the settings or the existence of a topic that `queue` uses.
    fn reconfigures(&self, queue: &QueueDescription) -> bool {
        let planned = &self.planned;
        let is_changed =
            |name: &TopicName| planned.edits.contains_key(name) || planned.deleted.contains(name);

        !planned.defaults.is_empty() || used_topics(queue).iter().any(is_changed)
    }

    /// Replaces ages with offsets in the topics of a queue. Each topic is asked once, and only if a queue uses it.
    async fn resolve_ages(
        &mut self,
        admin: &Admin,
        queue: &QueueDescription,
        now_ms: i64,
    ) -> Result<(), Error> {
        for topic in used_topics(queue) {
            let Some(&Removal::OlderThan(age_ms)) = self.removals.get(&topic) else {
                continue;
            };

            let time = LogPosition::Time(now_ms.saturating_sub_unsigned(age_ms).max(0));
            let offsets = Box::pin(find_group_offsets(admin, topic.as_str(), time)).await?;
            self.removals.insert(topic, Removal::Before(offsets));
        }
        Ok(())
    }
}

impl DroppedJobs {
    /// Counts the unfinished records that `removal` takes from a queue. Returns `None` if there are certainly none.
    #[must_use]
    pub fn count(queue: &str, topic: &QueueTopic, removal: &Removal) -> Option<Self> {
        let mut by_partition = Vec::new();
        for (index, progress) in (0..).zip(&topic.partitions) {
            by_partition.push(removal.jobs(PartitionIndex(index), *progress));
        }

        let jobs: Option<u64> = by_partition.iter().copied().sum();
        (jobs != Some(0)).then(|| Self {
            queue: queue.to_owned(),
            topic: topic.name.to_string(),
            jobs,
            is_upper_bound: !matches!(removal, Removal::All | Removal::AwaitingLetters),
            are_dead_letters: false,
            by_partition,
        })
    }

    /// Says what is lost. `modal_verb` is "will" or "would".
    #[must_use]
    pub fn describe(&self, modal_verb: &str) -> String {
        let number = match self.jobs {
            None => "an unknown number of".to_owned(),
            Some(count) if self.is_upper_bound => format!("up to {count}"),
            Some(count) => count.to_string(),
        };
        let kind = if self.are_dead_letters {
            "pending dead letter"
        } else {
            "unfinished job"
        };
        let plural = if self.jobs == Some(1) { "" } else { "s" };

        format!(
            "queue '{}' {modal_verb} lose {number} {kind}{plural} of topic '{}'",
            self.queue.escape_debug(),
            self.topic
        )
    }
}

impl QueueImpact {
    /// Examines a change that has not been made. Each request has the timeout of `admin`, and the first failure ends them.
    pub async fn of(admin: &Admin, change: TopicsChange, now_ms: i64) -> Self {
        let mut impact = Self::default();
        if let Err(error) = impact.examine(admin, change, now_ms).boxed().await {
            impact.queues_unchecked = Some(error.to_string());
        }
        impact
    }

    /// What a queue loses if it is deleted.
    #[must_use]
    pub fn of_queue_deletion(queue: &QueueDescription) -> Self {
        let count = |topic| DroppedJobs::count(queue.group.as_str(), topic, &Removal::All);
        Self {
            dropped_jobs: queue.topics.iter().filter_map(count).collect(),
            ..Self::default()
        }
    }

    /// The most unfinished records that the queues lose in one partition together, if that is known.
    #[must_use]
    pub fn jobs_in(&self, topic: &str, partition: u32) -> Option<u64> {
        if self.queues_unchecked.is_some() {
            return None;
        }

        let of_topic = self.dropped_jobs.iter().filter(|it| it.topic == topic);
        of_topic
            .filter_map(|it| it.by_partition.get(partition as usize).copied())
            .sum()
    }

    /// Adds its fields to those of another document.
    pub fn beside<T: Serialize>(&self, document: T) -> impl Serialize {
        self.beside_partial(document, Gaps::default())
    }

    /// Like [`Self::beside`], for a document that has gaps of its own.
    pub fn beside_partial<T: Serialize>(&self, document: T, mut gaps: Gaps) -> impl Serialize {
        if let Some(why) = &self.queues_unchecked {
            gaps.add(Subject::Queues, why);
        }
        for dropped in &self.dropped_jobs {
            let counts = (0..).zip(&dropped.by_partition);
            for (partition, _) in counts.filter(|(_, jobs)| jobs.is_none()) {
                let topic = dropped.topic.clone();
                gaps.add(Subject::Partition { topic, partition }, NO_LEADER_ANSWERED);
            }
        }

        gaps.mark(WithImpact {
            document,
            impact: self,
        })
    }

    async fn examine(
        &mut self,
        admin: &Admin,
        mut change: TopicsChange,
        now_ms: i64,
    ) -> Result<(), Error> {
        let mut queues = Vec::new();
        let outcome = describe_all(admin, &mut queues).await;

        let mut checker = QueueChecker::new(admin.clone());
        for queue in &queues {
            change.resolve_ages(admin, queue, now_ms).await?;
            self.count_jobs(queue, &change);
            self.count_letters(admin, queue, &change).await?;
            if change.reconfigures(queue) {
                self.find_new_problems(&mut checker, queue, &change).await;
            }
        }
        outcome.and(checker.failure().cloned().map_or(Ok(()), Err))
    }

    fn count_jobs(&mut self, queue: &QueueDescription, change: &TopicsChange) {
        for topic in &queue.topics {
            if let Some(removal) = change.removals.get(&topic.name) {
                let dropped = DroppedJobs::count(queue.group.as_str(), topic, removal);
                self.dropped_jobs.extend(dropped);
            }
        }
    }

    async fn count_letters(
        &mut self,
        admin: &Admin,
        queue: &QueueDescription,
        change: &TopicsChange,
    ) -> Result<(), Error> {
        let Some(topic) = queue_settings(queue).dead_letter_topic else {
            return Ok(());
        };
        let Some(removal) = change.removals.get(&topic) else {
            return Ok(());
        };

        // The end is read first, because a letter that arrives in between must not count as remaining only.
        let remaining = match remaining_letters(admin, &topic, removal).await {
            Ok(count) => count,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(error),
        };

        let name = queue.group.as_str();
        let letters = match admin.pending_dead_letters(name, topic.as_str()).await {
            Ok(count) => Some(count.saturating_sub(remaining)),
            Err(error) if error.access().is_some() => None,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(error),
        };

        if letters != Some(0) {
            self.dropped_jobs.push(DroppedJobs {
                queue: name.to_owned(),
                topic: topic.to_string(),
                jobs: letters,
                // Other queues can share the topic.
                is_upper_bound: true,
                are_dead_letters: true,
                by_partition: Vec::new(),
            });
        }
        Ok(())
    }

    async fn find_new_problems(
        &mut self,
        checker: &mut QueueChecker,
        queue: &QueueDescription,
        change: &TopicsChange,
    ) {
        let before = checker
            .check_described(queue, &PlannedTopics::default())
            .await;
        let after = checker.check_described(queue, &change.planned).await;

        for problem in after {
            if !before.contains(&problem) {
                let row = QueueProblemRow::new(queue.group.as_str(), &problem);
                self.queue_problems.push(row);
            }
        }
    }
}

/// The number of the newest letters that `removal` certainly leaves in a dead-letter topic.
async fn remaining_letters(
    admin: &Admin,
    topic: &TopicName,
    removal: &Removal,
) -> Result<u64, Error> {
    let Removal::Before(offsets) = removal else {
        return Ok(0);
    };
    let ends = find_group_offsets(admin, topic.as_str(), LogPosition::End).await?;

    // The pending letters are the newest ones, but their spread over several partitions is unknown.
    if ends.len() == 1
        && let Some(end) = ends.get(&PartitionIndex(0))
        && let Some(before) = offsets.get(&PartitionIndex(0))
    {
        return Ok(u64::try_from(end.0 - before.0).unwrap_or(0));
    }
    Ok(0)
}

/// The topics that a queue reads, and its dead-letter topic.
fn used_topics(queue: &QueueDescription) -> Vec<TopicName> {
    let read = queue.topics.iter().map(|it| it.name.clone());
    read.chain(queue_settings(queue).dead_letter_topic)
        .collect()
}

#[cfg(test)]
mod tests {
    use floe_client::{LeaderEpoch, TopicId};

    use super::*;

    #[test]
    fn a_count_is_bounded_by_the_lag_and_by_the_removed_offsets() {
        let progress = QueueProgress {
            leader_epoch: LeaderEpoch(1),
            start_offset: Offset(10),
            lag: 5,
            locked: 0,
            waiting: 0,
            dead: 0,
        };
        let topic = QueueTopic {
            name: TopicName::new("emails").unwrap(),
            topic_id: TopicId([1; 16]),
            partitions: vec![Some(progress), None],
        };
        let before = |partition, offset| {
            let removal = Removal::Before([(PartitionIndex(partition), Offset(offset))].into());
            DroppedJobs::count("mailer", &topic, &removal).map(|it| it.jobs)
        };

        assert_eq!(before(0, 3), None);
        assert_eq!(before(0, 10), None);
        assert_eq!(before(0, 12), Some(Some(2)));
        assert_eq!(before(0, 99), Some(Some(5)));
        assert_eq!(before(1, 1), Some(None));
    }
}
