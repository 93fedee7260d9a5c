//! Plans the purge or reset of a queue, and counts the jobs that it discards, for `floe queue` and the console.
//!
//! Invariants:
//! - A move stays within its partition's log.
//! - The end of a log is its last stable offset, so the jobs of an open transaction remain.
//! - The progress is read after the offsets, so a count misses no job that was produced in between.
//! - A count is never too low. It is too high only if jobs before the offset are finished or locked while later ones are not.

use std::collections::BTreeMap;

use floe_client::{
    Admin, Error, Offset, QueueDescription, QueueProgress, QueueTopic, TopicPartition,
};
use futures::{FutureExt as _, StreamExt as _};

use super::{DroppedJobs, QueueImpact, Removal};
use crate::offsets::{LogPosition, find_offsets};

/// The number of partitions that are purged at the same time.
const PURGED_AT_ONCE: usize = 16;

/// Where a queue is in one partition, and where it goes.
#[derive(Clone, Debug)]
pub struct QueueMove {
    /// The partition.
    pub target: TopicPartition,
    /// Where the queue is, or `None` if the leader has not answered.
    pub progress: Option<QueueProgress>,
    /// Where it goes.
    pub to: Offset,
    /// Says that the requested offset is outside the log, if it is.
    pub warning: Option<String>,
}

impl QueueMove {
    /// Resolves `to`, which must not be a relative time, in those partitions of `queue` that `admin` selects, and
    /// updates the progress in `queue`.
    ///
    /// # Errors
    /// `NotFound`, `Unavailable`, `TimedOut`.
    pub async fn plan(
        admin: &Admin,
        queue: &mut QueueDescription,
        to: LogPosition,
    ) -> Result<Vec<Self>, Error> {
        let mut moves = Vec::new();

        for topic in &queue.topics {
            let name = topic.name.as_str();
            let starts = find_offsets(admin, name, LogPosition::Start).await?;
            let wanted = find_offsets(admin, name, to).await?;
            let ends = find_offsets(admin, name, LogPosition::End).await?;

            for (partition, wanted) in wanted {
                let start = starts.get(&partition).copied().unwrap_or(wanted);
                let end = ends.get(&partition).copied().unwrap_or(wanted);
                let to = wanted.min(end).max(start);
                let warning = (to != wanted).then(|| {
                    format!(
                        "{name}/{partition} has offsets {start} to {end}; the new offset is {to} instead of {wanted}"
                    )
                });

                moves.push(Self {
                    target: TopicPartition {
                        topic: topic.name.clone(),
                        partition,
                    },
                    progress: None,
                    to,
                    warning,
                });
            }
        }

        let mut current = admin.describe_queue(queue.group.as_str()).await?.topics;
        current.retain(|it| queue.topics.iter().any(|own| own.topic_id == it.topic_id));
        queue.topics = current;

        for one in &mut moves {
            let topic = queue.topics.iter().find(|it| it.name == one.target.topic);
            let progress = topic.and_then(|it| it.partitions.get(one.target.partition.0 as usize));
            one.progress = progress.copied().flatten();
        }
        Ok(moves)
    }

    /// The records before the new offset that wait for a delivery, which a purge discards.
    #[must_use]
    pub fn backlog(&self) -> Option<u64> {
        let progress = self.progress?;
        let passed = u64::try_from(self.to.0 - progress.start_offset.0).unwrap_or(0);
        let waiting = progress.lag.saturating_sub(progress.locked + progress.dead);
        Some(passed.min(waiting))
    }

    /// Keeps each move from passing its partition's first unfinished record. Returns how many it has held back.
    ///
    /// # Errors
    /// Names the first partition in which that record is unknown.
    pub fn keep_unfinished(moves: &mut [Self]) -> Result<usize, String> {
        let mut held_back = 0;

        for one in moves {
            let Some(progress) = one.progress else {
                return Err(format!(
                    "the leader of {}/{} has not reported its unfinished jobs; nothing was changed",
                    one.target.topic, one.target.partition
                ));
            };

            if one.to > progress.start_offset {
                one.to = progress.start_offset;
                held_back += 1;
            }
        }
        Ok(held_back)
    }

    /// The unfinished jobs that the moves of `queue` pass in `topics`.
    #[must_use]
    pub fn skipped(queue: &str, topics: &[QueueTopic], moves: &[Self]) -> QueueImpact {
        let mut impact = QueueImpact::default();

        for topic in topics {
            let own = moves.iter().filter(|it| it.target.topic == topic.name);
            let offsets = BTreeMap::from_iter(own.map(|it| (it.target.partition, it.to)));
            let dropped = DroppedJobs::count(queue, topic, &Removal::Before(offsets));
            impact.dropped_jobs.extend(dropped);
        }
        impact
    }

    /// Carries the moves out as a purge. Returns the number of discarded jobs, or the failure, for each of them.
    pub async fn purge(admin: &Admin, queue: &str, moves: &[Self]) -> Vec<Result<u64, Error>> {
        let mut purges = Vec::new();
        for one in moves {
            let purge = admin.purge_queue(queue.to_owned(), &one.target, one.to);
            purges.push(purge.boxed());
        }

        let results = futures::stream::iter(purges).buffered(PURGED_AT_ONCE);
        results.collect().boxed().await
    }

    /// Carries the moves out as a reset.
    ///
    /// # Errors
    /// Those of [`Admin::reset_queue`].
    pub async fn reset(admin: &Admin, queue: &str, moves: &[Self]) -> Result<(), Error> {
        let offsets = Vec::from_iter(moves.iter().map(|it| (it.target.clone(), it.to)));
        admin.reset_queue(queue, &offsets).await
    }
}
