//! Compares a queue with its topics, and finds the settings that lose or block its jobs.
//!
//! A queue and its topics are changed separately and by different users, so no single command can refuse every conflict.
//! The commands, the console and `floe doctor` all report what [`QueueSetup::check`] finds.
//!
//! Invariant: the check is a pure function of settings. It says nothing about a topic whose settings it was not given.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_model::limits::{BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX};
use floe_model::units::show_ms;
use floe_model::{Backoff, GroupName, TopicName};

use crate::{ShareSettings, State, TopicConfig};

#[cfg(test)]
mod tests;

/// Room for the headers that a dead letter adds to its record.
const HEADERS_BYTES: usize = 4 << 10;

/// What the check knows about a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TopicFacts {
    /// It does not exist.
    Missing,
    /// It accepts producers.
    Writable(TopicConfig),
    /// It follows a mirror, and is read-only.
    Mirrored(TopicConfig),
}

/// A queue and its topics, as they are or as a change would leave them.
#[derive(Clone, Debug, Default)]
pub struct QueueSetup {
    /// The settings of the queue.
    pub settings: ShareSettings,
    /// The topics that it reads.
    pub topics: BTreeSet<TopicName>,
    /// What is known about those topics and its dead-letter topic.
    pub facts: BTreeMap<TopicName, TopicFacts>,
    /// Whether the cluster has a bucket, whose backups include the compacted topics.
    pub has_bucket: bool,
}

/// What the topics of a queue require of its dead-letter topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadLetterNeeds {
    /// A restored queue has passed its failed jobs, so a backup that has the jobs needs their dead letters too.
    pub is_backed_up: bool,
    /// The largest `max.message.bytes` of the topics, or `None` if none is known.
    pub record_bytes_max: Option<usize>,
}

/// A conflict between a queue and one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueProblem {
    /// One of the queue's topics, or its dead-letter topic.
    pub topic: TopicName,
    /// What is wrong.
    pub conflict: QueueConflict,
}

/// The ways in which settings lose or block jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueConflict {
    /// Retention deletes a job before its first delivery.
    DelayExceedsRetention {
        /// The queue's delivery delay.
        delay_ms: u64,
        /// The topic's retention.
        retention_ms: u64,
    },
    /// Retention deletes a failing job before its last delivery, so it gets no dead letter either.
    RetriesExceedRetention {
        /// The delivery delay and all backoffs together.
        wait_ms: u64,
        /// The topic's retention.
        retention_ms: u64,
    },
    /// Compaction can remove a job that waits, once its key has a newer record.
    Compacted,
    /// The queue reads its own dead-letter topic, whose records get no dead letters.
    ReadsOwnDeadLetters,
    /// The dead-letter topic does not exist.
    DeadLetterTopicMissing,
    /// The settings of the dead-letter topic forbid dead letters.
    DeadLetterTopicUnsuitable {
        /// The reason, as it follows "because".
        reason: &'static str,
    },
    /// The dead-letter topic follows a mirror, while a topic of the queue does not.
    DeadLetterTopicReadOnly,
    /// The dead-letter topic does not accept the largest records of the queue.
    DeadLetterTopicTooSmall {
        /// A `max.message.bytes` that would.
        needed_bytes: usize,
    },
    /// Backups include the jobs, but not their dead letters.
    DeadLettersNotBackedUp,
}

impl TopicFacts {
    fn config(&self) -> Option<&TopicConfig> {
        match self {
            Self::Missing => None,
            Self::Writable(config) | Self::Mirrored(config) => Some(config),
        }
    }
}

impl DeadLetterNeeds {
    /// What topics with these settings require.
    pub fn of<'a>(topics: impl IntoIterator<Item = &'a TopicConfig>, has_bucket: bool) -> Self {
        let mut needs = Self {
            is_backed_up: false,
            record_bytes_max: None,
        };

        for config in topics {
            needs.is_backed_up |= config.is_tiered() || (has_bucket && config.requires_keys());
            needs.record_bytes_max = needs.record_bytes_max.max(Some(config.max_message_bytes()));
        }
        needs
    }

    /// The `max.message.bytes` for the dead-letter topic. A compressed record can exceed a low limit of its topic, and dead
    /// letters are not compressed.
    #[must_use]
    pub fn letter_bytes_max(self) -> usize {
        let bytes = self.record_bytes_max.unwrap_or(0) + HEADERS_BYTES;
        bytes.clamp(BATCH_BYTES_DEFAULT, BATCH_BYTES_MAX)
    }
}

impl QueueSetup {
    /// Returns the problems of the topics by name, and then those of the dead-letter topic.
    #[must_use]
    pub fn check(&self) -> Vec<QueueProblem> {
        let mut problems = Vec::new();
        let mut add = |topic: &TopicName, conflicts: Vec<QueueConflict>| {
            problems.extend(conflicts.into_iter().map(|conflict| QueueProblem {
                topic: topic.clone(),
                conflict,
            }));
        };

        for topic in &self.topics {
            if let Some(config) = self.facts.get(topic).and_then(TopicFacts::config) {
                add(topic, self.check_topic(config));
            }
        }

        if let Some(topic) = &self.settings.dead_letter_topic {
            if self.topics.contains(topic) {
                add(topic, vec![QueueConflict::ReadsOwnDeadLetters]);
            }
            if let Some(facts) = self.facts.get(topic) {
                add(topic, self.check_dead_letter_topic(facts));
            }
        }
        problems
    }

    fn topic_facts(&self) -> impl Iterator<Item = &TopicFacts> {
        self.topics.iter().filter_map(|name| self.facts.get(name))
    }

    fn check_topic(&self, config: &TopicConfig) -> Vec<QueueConflict> {
        let delay_ms = u64::from(self.settings.delay_ms);
        let wait_ms = delay_ms + backoffs_ms(&self.settings);
        let mut conflicts = Vec::new();

        if let Some(retention_ms) = config.retention_ms() {
            if delay_ms > 0 && delay_ms >= retention_ms {
                conflicts.push(QueueConflict::DelayExceedsRetention {
                    delay_ms,
                    retention_ms,
                });
            } else if wait_ms > 0 && wait_ms >= retention_ms {
                conflicts.push(QueueConflict::RetriesExceedRetention {
                    wait_ms,
                    retention_ms,
                });
            }
        }

        if config.requires_keys() && config.compaction().lag_min_ms.unsigned_abs() <= wait_ms {
            conflicts.push(QueueConflict::Compacted);
        }
        conflicts
    }

    fn check_dead_letter_topic(&self, facts: &TopicFacts) -> Vec<QueueConflict> {
        let Some(config) = facts.config() else {
            return vec![QueueConflict::DeadLetterTopicMissing];
        };
        if let Err(reason) = config.check_dead_letters() {
            return vec![QueueConflict::DeadLetterTopicUnsuitable { reason }];
        }

        // On a standby all of them are read-only, and are promoted together.
        let is_writable = |it: &TopicFacts| matches!(it, TopicFacts::Writable(_));
        if !is_writable(facts) && self.topic_facts().any(is_writable) {
            return vec![QueueConflict::DeadLetterTopicReadOnly];
        }

        let configs = self.topic_facts().filter_map(TopicFacts::config);
        let needs = DeadLetterNeeds::of(configs, self.has_bucket);
        let copied_bytes = needs
            .record_bytes_max
            .filter(|_| self.settings.copies_records);

        let mut conflicts = Vec::new();
        if config.max_message_bytes() < copied_bytes.unwrap_or(0).max(HEADERS_BYTES) {
            conflicts.push(QueueConflict::DeadLetterTopicTooSmall {
                needed_bytes: needs.letter_bytes_max(),
            });
        }
        if needs.is_backed_up && !config.is_tiered() {
            conflicts.push(QueueConflict::DeadLettersNotBackedUp);
        }
        conflicts
    }
}

/// The pauses between all deliveries of a job that always fails.
fn backoffs_ms(settings: &ShareSettings) -> u64 {
    let backoff = Backoff::new(
        Duration::from_millis(settings.backoff_ms.into()),
        Duration::from_millis(settings.backoff_max_ms.into()),
    );

    let pauses = 0..u32::from(settings.deliveries_max.saturating_sub(1));
    let total: Duration = pauses.map(|earlier| backoff.delay_after(earlier)).sum();
    u64::try_from(total.as_millis()).unwrap_or(u64::MAX)
}

impl QueueConflict {
    /// The name in JSON documents, which scripts rely on.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::DelayExceedsRetention { .. } => "delay_exceeds_retention",
            Self::RetriesExceedRetention { .. } => "retries_exceed_retention",
            Self::Compacted => "compacted",
            Self::ReadsOwnDeadLetters => "reads_own_dead_letters",
            Self::DeadLetterTopicMissing => "dead_letter_topic_missing",
            Self::DeadLetterTopicUnsuitable { .. } => "dead_letter_topic_unsuitable",
            Self::DeadLetterTopicReadOnly => "dead_letter_topic_read_only",
            Self::DeadLetterTopicTooSmall { .. } => "dead_letter_topic_too_small",
            Self::DeadLettersNotBackedUp => "dead_letters_not_backed_up",
        }
    }

    /// Whether an application can rely on it. Commands mention it, but `floe doctor` does not.
    #[must_use]
    pub fn may_be_intended(self) -> bool {
        matches!(self, Self::Compacted | Self::ReadsOwnDeadLetters)
    }

    /// Whether no dead letter can be written, which stops the queue once enough jobs have failed.
    #[must_use]
    pub fn blocks_dead_letters(self) -> bool {
        matches!(
            self,
            Self::DeadLetterTopicMissing
                | Self::DeadLetterTopicUnsuitable { .. }
                | Self::DeadLetterTopicReadOnly
        )
    }
}

impl QueueProblem {
    /// Says what happens to the jobs of `queue`.
    #[must_use]
    pub fn describe(&self, queue: &str) -> String {
        let topic = &self.topic;
        let queue = queue.escape_debug();
        let blocked = format!("queue '{queue}' cannot write dead letters to topic '{topic}'");

        match self.conflict {
            QueueConflict::DelayExceedsRetention {
                delay_ms,
                retention_ms,
            } => format!(
                "queue '{queue}' loses jobs before their first delivery, because its delay is {} and the retention of topic '{topic}' is {}",
                show_ms(delay_ms),
                show_ms(retention_ms)
            ),
            QueueConflict::RetriesExceedRetention {
                wait_ms,
                retention_ms,
            } => format!(
                "queue '{queue}' can lose failing jobs, because their last delivery comes after {} and the retention of topic '{topic}' is {}",
                show_ms(wait_ms),
                show_ms(retention_ms)
            ),
            QueueConflict::Compacted => format!(
                "queue '{queue}' can skip a job whose key has a newer record, because topic '{topic}' is compacted"
            ),
            QueueConflict::ReadsOwnDeadLetters => format!(
                "queue '{queue}' reads its own dead-letter topic '{topic}', and discards the records of that topic that it gives up"
            ),
            QueueConflict::DeadLetterTopicMissing => {
                format!("{blocked}, because it does not exist")
            }
            QueueConflict::DeadLetterTopicUnsuitable { reason } => {
                format!("{blocked}, because {reason}")
            }
            QueueConflict::DeadLetterTopicReadOnly => {
                format!("{blocked}, because it follows a mirror and is read-only")
            }
            QueueConflict::DeadLetterTopicTooSmall { .. } => format!(
                "the dead letters of large records of queue '{queue}' would lack their values, because they do not fit into topic '{topic}'"
            ),
            QueueConflict::DeadLettersNotBackedUp => format!(
                "a restore would lose the dead letters of queue '{queue}', because backups do not include topic '{topic}'"
            ),
        }
    }

    /// Says how to resolve the conflict.
    #[must_use]
    pub fn advice(&self) -> &'static str {
        match self.conflict {
            QueueConflict::DelayExceedsRetention { .. } => {
                "extend the retention, or shorten the delay"
            }
            QueueConflict::RetriesExceedRetention { .. } => {
                "extend the retention, or lower the backoff or the delivery limit"
            }
            QueueConflict::Compacted => {
                "if every job must run, set min.compaction.lag.ms above the longest wait"
            }
            QueueConflict::ReadsOwnDeadLetters => "to keep them, name another dead-letter topic",
            QueueConflict::DeadLetterTopicMissing => "create it",
            QueueConflict::DeadLetterTopicUnsuitable { .. } => {
                "correct the topic, or name another dead-letter topic"
            }
            QueueConflict::DeadLetterTopicReadOnly => {
                "promote the topic, or name another dead-letter topic"
            }
            QueueConflict::DeadLetterTopicTooSmall { .. } => "raise the limit",
            QueueConflict::DeadLettersNotBackedUp => "tier them",
        }
    }

    /// The command that follows the advice, unless that requires a choice.
    #[must_use]
    pub fn command(&self) -> Option<String> {
        let topic = &self.topic;

        match self.conflict {
            QueueConflict::DeadLetterTopicMissing => Some(format!(
                "floe topic create {topic} --set cleanup.policy=delete --set errors.deadletterqueue.group.enable=true"
            )),
            QueueConflict::DeadLetterTopicTooSmall { needed_bytes } => Some(format!(
                "floe topic alter {topic} --set max.message.bytes={needed_bytes}"
            )),
            QueueConflict::DeadLettersNotBackedUp => Some(format!(
                "floe topic alter {topic} --set remote.storage.enable=true"
            )),
            QueueConflict::DelayExceedsRetention { .. }
            | QueueConflict::RetriesExceedRetention { .. }
            | QueueConflict::Compacted
            | QueueConflict::ReadsOwnDeadLetters
            | QueueConflict::DeadLetterTopicUnsuitable { .. }
            | QueueConflict::DeadLetterTopicReadOnly => None,
        }
    }
}

impl State {
    /// A queue and its topics as they are now.
    #[must_use]
    pub fn queue_setup(&self, queue: &GroupName, has_bucket: bool) -> QueueSetup {
        let settings = self.shares().settings(queue).clone();
        let read = self.shares().topics_of(queue);
        let topics: BTreeSet<_> = read
            .filter_map(|id| Some(self.topic(&id)?.name.clone()))
            .collect();

        let names = topics.iter().chain(&settings.dead_letter_topic);
        let facts = names
            .map(|name| (name.clone(), self.topic_facts(name)))
            .collect();

        QueueSetup {
            settings,
            topics,
            facts,
            has_bucket,
        }
    }

    fn topic_facts(&self, name: &TopicName) -> TopicFacts {
        let Some(topic) = self.topic_named(name) else {
            return TopicFacts::Missing;
        };

        match self.mirrors().topic(&topic.topic_id) {
            Some(record) if !record.is_promoted() => TopicFacts::Mirrored(topic.config.clone()),
            Some(_) | None => TopicFacts::Writable(topic.config.clone()),
        }
    }
}
