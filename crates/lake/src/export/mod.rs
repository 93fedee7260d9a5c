//! The exporter, which gives each selected topic a round whenever it is due.
//!
//! Invariants:
//! - One round runs at a time, so the memory does not depend on the number of tables.
//! - A table that fails or stops does not affect the others.
//! - The exporter may be dropped at any point. A second one only wastes work.

pub(crate) mod continuity;
pub(crate) mod endpoint;
pub(crate) mod health;
mod round;

use std::collections::BTreeMap;
use std::time::Duration;

use floe_model::TopicName;
use futures::future::BoxFuture;

use self::health::Health;
use self::round::{Progress, Round};
use crate::source::place_of;
use crate::table::catalog::Table;
use crate::table::maintenance::Maintenance;
use crate::{
    Destination, LakeError, RecordDecoder, Source, TopicState, matches_pattern, table_name,
};

/// The tables that one exporter serves.
pub const TABLES_MAX: usize = 100;
/// The share of the memory for open files. Their buffers grow by doubling, and reading and decoding need the rest.
const BUFFER_DIVISOR: u64 = 8;
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
/// The longest pause after a failure, and between two searches for new topics.
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How often in a row a table may fail in a single run.
const ONCE_FAILURES_MAX: u32 = 4;

/// What an exporter copies, and how.
#[derive(Clone, Debug)]
pub struct ExportSettings {
    /// The names of the topics, in which `*` stands for any characters.
    pub patterns: Vec<String>,
    /// For some topics, the subject whose latest schema describes the values that name none.
    pub plain_subjects: BTreeMap<String, String>,
    /// The consumer group to which the positions are copied.
    pub group: String,
    /// The time between the commits of a table that has no backlog.
    pub interval: Duration,
    /// The age from which the days of a table without a catalog are dropped.
    pub retention: Option<Duration>,
    /// The memory of the exporter.
    pub memory_bytes: u64,
}

/// What a single run has done for one table.
#[derive(Debug)]
pub struct Exported {
    /// The topic.
    pub topic: TopicName,
    /// The rows that this run has added.
    pub added_rows: u64,
    /// Why the table has not reached the topic's end.
    pub error: Option<LakeError>,
}

/// When a topic is visited next. Nothing here matters for correctness.
#[derive(Default)]
struct Schedule {
    due: Duration,
    /// The failed rounds since the last one that succeeded.
    failures: u32,
    /// The offsets that the group has.
    published: Vec<i64>,
}

/// Keeps topics as tables.
pub struct Exporter {
    source: Box<dyn Source>,
    decoder: Box<dyn RecordDecoder>,
    destination: Destination,
    settings: ExportSettings,
    health: Health,
}

impl Exporter {
    /// Creates an exporter that reports to `health`.
    #[must_use]
    pub fn new(
        source: Box<dyn Source>,
        decoder: Box<dyn RecordDecoder>,
        destination: Destination,
        settings: ExportSettings,
        health: Health,
    ) -> Self {
        Self {
            source,
            decoder,
            destination,
            settings,
            health,
        }
    }

    /// Checks that the topics and the group may be read. Outages are left to the rounds, which wait for their end.
    ///
    /// # Errors
    /// An ACL is missing.
    pub fn check_access(&mut self) -> BoxFuture<'_, Result<(), LakeError>> {
        Box::pin(async move {
            let only_denial = |outcome: Result<(), LakeError>| match outcome {
                Err(error) if error.is_denial() => Err(error),
                Ok(()) | Err(_) => Ok(()),
            };

            let topics = self.topics().await?;
            for topic in &topics {
                // An offset that no partition has is authorized like any other, and returns no records.
                let place = place_of(topic, 0);
                only_denial(self.source.read(&place, i64::MAX, 1).await.map(drop))?;
            }
            match topics.first() {
                Some(topic) => {
                    only_denial(self.source.publish(&self.settings.group, topic, &[]).await)
                }
                None => Ok(()),
            }
        })
    }

    /// Copies each topic at least up to the end that it has when its turn comes.
    ///
    /// # Errors
    /// The topics cannot be listed.
    pub fn run_once(&mut self) -> BoxFuture<'_, Result<Vec<Exported>, LakeError>> {
        Box::pin(async move {
            let mut results = Vec::new();
            for topic in self.topics().await? {
                let mut added_rows = 0;
                let error = self.catch_up(&topic, &mut added_rows).await.err();
                results.push(Exported {
                    topic,
                    added_rows,
                    error,
                });
            }
            Ok(results)
        })
    }

    /// Follows the topics, including those that are created later. It returns only if another cluster has taken the
    /// addresses, for which the client and the decoder must be replaced.
    pub fn follow(&mut self) -> BoxFuture<'_, LakeError> {
        Box::pin(async move {
            let clock = self.destination.env.clock.clone();
            let mut schedules = BTreeMap::new();

            loop {
                if let Err(error) = self.visit_due(&mut schedules).await {
                    return error;
                }

                let now = clock.now();
                let waits = schedules.values().map(|it| it.due.saturating_sub(now));
                let longest = self.settings.interval.min(PAUSE_MAX);
                tokio::time::sleep(waits.fold(longest, Duration::min)).await;
            }
        })
    }

    async fn topics(&mut self) -> Result<Vec<TopicName>, LakeError> {
        let mut topics = self.source.topics().await?;
        let patterns = &self.settings.patterns;

        topics.retain(|topic| {
            patterns
                .iter()
                .any(|it| matches_pattern(it, topic.as_str()))
        });
        Ok(topics)
    }

    async fn catch_up(&mut self, topic: &TopicName, added_rows: &mut u64) -> Result<(), LakeError> {
        let mut schedule = Schedule::default();
        let mut target: Option<TopicState> = None;

        loop {
            match self.visit(topic, &mut schedule).await {
                Ok(progress) => {
                    *added_rows += progress.committed_rows.unwrap_or(0);
                    let same = target.filter(|it| progress.state.continues(it));
                    let ends = same.unwrap_or(progress.state);

                    let is_current = progress.table.position.lag(&ends) == 0;
                    self.maintain(topic, progress.table).await?;
                    if is_current {
                        return Ok(());
                    }
                    target = Some(ends);
                }
                Err(error) if error.is_transient() && schedule.failures < ONCE_FAILURES_MAX => {
                    tokio::time::sleep(retry_pause(schedule.failures)).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn visit_due(
        &mut self,
        schedules: &mut BTreeMap<TopicName, Schedule>,
    ) -> Result<(), LakeError> {
        match self.topics().await {
            Ok(topics) => self.update_schedules(&topics, schedules),
            Err(error) if error.is_other_cluster() => return Err(error),
            Err(error) => {
                tracing::warn!(%error, "cannot list the topics");
                self.health.note_search(false);
            }
        }

        for (topic, schedule) in schedules {
            if schedule.due > self.destination.env.clock.now() {
                continue;
            }

            let outcome = match self.visit(topic, schedule).await {
                Ok(progress) => self.maintain(topic, progress.table).await,
                Err(error) => Err(error),
            };
            // Other errors have been reported, and the next visit tries again.
            if outcome.as_ref().is_err_and(LakeError::is_other_cluster) {
                return outcome;
            }
        }
        Ok(())
    }

    fn update_schedules(
        &self,
        topics: &[TopicName],
        schedules: &mut BTreeMap<TopicName, Schedule>,
    ) {
        schedules.retain(|topic, _| topics.contains(topic));
        for topic in topics {
            if schedules.len() < TABLES_MAX {
                schedules.entry(topic.clone()).or_default();
            }
        }
        self.health.set_topics(schedules.keys());

        let excess = topics.len().saturating_sub(schedules.len());
        if excess > 0 {
            tracing::warn!(
                "{excess} topics are not copied, because an exporter serves at most {TABLES_MAX}"
            );
        }

        let mut is_complete = excess == 0;
        for name in self.settings.patterns.iter().filter(|it| !it.contains('*')) {
            if !topics.iter().any(|it| it.as_str() == name) {
                tracing::warn!(topic = name, "the topic does not exist, or may not be read");
                is_complete = false;
            }
        }
        self.health.note_search(is_complete);
    }

    /// Runs a round, reports it, and schedules the next one.
    async fn visit(
        &mut self,
        topic: &TopicName,
        schedule: &mut Schedule,
    ) -> Result<Progress, LakeError> {
        let clock = self.destination.env.clock.clone();
        let began = clock.now();
        let table = table_name(topic.as_str());

        let progress = match self.run_round(topic).await {
            Ok(progress) => progress,
            Err(error) => {
                tracing::warn!(table, %error, "the table does not advance");
                self.health.note_failure(topic, &error);
                schedule.failures += 1;
                schedule.due =
                    clock.now() + retry_pause(schedule.failures).min(self.settings.interval);
                return Err(error);
            }
        };

        if let Some(rows) = progress.committed_rows {
            tracing::info!(table, rows, "committed");
        }
        self.health.note_progress(topic, &progress, clock.wall_ms());
        schedule.failures = 0;
        schedule.due = began;
        if progress.table.position.lag(&progress.state) == 0 {
            schedule.due += self.settings.interval;
        }

        self.publish(topic, &progress, schedule).await;
        Ok(progress)
    }

    async fn run_round(&mut self, topic: &TopicName) -> Result<Progress, LakeError> {
        let plain_subject = self.settings.plain_subjects.get(topic.as_str());
        let round = Round {
            source: &*self.source,
            decoder: &mut *self.decoder,
            destination: &self.destination,
            topic,
            plain_subject: plain_subject.map(String::as_str),
            buffer_bytes: self.settings.buffer_bytes(),
        };
        Box::pin(round.run()).await
    }

    async fn maintain(&mut self, topic: &TopicName, table: Table) -> Result<(), LakeError> {
        let maintenance = Maintenance {
            destination: &self.destination,
            retention: self.settings.retention,
            buffer_bytes: self.settings.buffer_bytes(),
        };

        let outcome = Box::pin(maintenance.run(table)).await;
        if let Err(error) = &outcome {
            tracing::warn!(table = table_name(topic.as_str()), %error, "cannot maintain the table");
            self.health.note_failure(topic, error);
        }
        outcome
    }

    /// Copies the position to the group, which only informs alerts on lag.
    async fn publish(&mut self, topic: &TopicName, progress: &Progress, schedule: &mut Schedule) {
        let partitions = progress.table.position.partitions.iter();
        let offsets = Vec::from_iter(partitions.map(|it| it.next_offset));
        if offsets == schedule.published {
            return;
        }

        let group = &self.settings.group;
        match self.source.publish(group, topic, &offsets).await {
            Ok(()) => schedule.published = offsets,
            Err(error) => {
                tracing::warn!(group, %topic, %error, "cannot copy the position to the group")
            }
        }
    }
}

impl ExportSettings {
    fn buffer_bytes(&self) -> usize {
        usize::try_from(self.memory_bytes / BUFFER_DIVISOR).unwrap_or(usize::MAX)
    }
}

fn retry_pause(failures: u32) -> Duration {
    let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
    RETRY_PAUSE_MIN.saturating_mul(factor).min(PAUSE_MAX)
}
