//! Keeps `floe consume --until-end` from omitting keys of a compacted topic.
//!
//! While the command reads, compaction can remove a record whose successor lies beyond the end offset. It can
//! also remove a tombstone whose older value was already printed, which the command can only warn about.
//!
//! Invariant: a partition is finished only if it had no gaps, or if compaction had not passed its end after it was read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_client::{Admin, ErrorKind, Offset, TopicPartition};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;

use super::plan::{Offsets, Plan};
use super::source::Source;
use crate::connect::errors::status_of;

/// How often the end offsets move before the command gives up.
const EXTENSIONS_MAX: u32 = 20;

/// The partitions that are not known to be complete.
pub(super) struct CompactionCheck {
    admin: Admin,
    /// The end offset of each partition, and how many offsets below it have not yielded a record.
    unchecked: BTreeMap<TopicPartition, (Offset, i64)>,
    extensions: u32,
    with_gaps: BTreeSet<TopicPartition>,
    began: Duration,
}

impl CompactionCheck {
    pub(super) fn new(admin: Admin, plan: &Plan, began: Duration) -> Self {
        let unchecked = plan.stops.iter().map(|(place, &end)| {
            let begin = plan.begins.get(place).copied().unwrap_or_default();
            (place.clone(), (end, end - begin))
        });
        Self {
            admin,
            unchecked: unchecked.collect(),
            extensions: 0,
            with_gaps: BTreeSet::new(),
            began,
        }
    }

    /// Notes that a record below the end offset was read.
    pub(super) fn count(&mut self, place: &TopicPartition) {
        if let Some((_, missing)) = self.unchecked.get_mut(place) {
            *missing -= 1;
        }
    }

    /// Returns new end offsets for the partitions in which compaction has overtaken the command. Call it after all
    /// partitions have been read to their ends.
    pub(super) async fn extend(&mut self, source: &Source) -> Result<Offsets, CommandError> {
        let (mut unchecked, mut ends) = (std::mem::take(&mut self.unchecked), Offsets::new());
        for place in source.consumer.assignment() {
            let Some((end, 1..)) = unchecked.remove(&place) else {
                continue;
            };
            self.with_gaps.insert(place.clone());
            match self.admin.end_after_compaction(&place, end).await {
                Ok(None) => {}
                Ok(Some(later)) => {
                    self.unchecked.insert(place.clone(), (later, later - end));
                    ends.insert(place, later);
                }
                Err(error) if error.kind() == ErrorKind::Incompatible => {
                    if source.plan.compacted.contains(&place.topic) {
                        say(format_args!(
                            "warning: keys that were updated during the read may be missing, and deleted keys may remain: {error}"
                        ));
                    }
                }
                Err(error) => {
                    let what = format!("cannot check that the output has every key: {error}");
                    return Err(CommandError::new(
                        status_of(error.kind(), ExitStatus::Failed),
                        what,
                    ));
                }
            }
        }
        self.extensions += 1;
        if !ends.is_empty() && self.extensions > EXTENSIONS_MAX {
            let what = "the output may lack keys, because compaction keeps removing records before they are read";
            let next = "write to a faster destination, or set the topic's min.compaction.lag.ms above the duration of the read";
            return Err(CommandError::new(ExitStatus::Partial, what).next(next));
        }
        Ok(ends)
    }

    /// Warns about each topic in which a tombstone may have expired during a read that ended at `now`.
    pub(super) async fn warn_of_expired_tombstones(&self, now: Duration) {
        let mut topics = BTreeSet::new();
        for place in &self.with_gaps {
            if !topics.contains(&place.topic) && self.may_be_compacted(place).await {
                topics.insert(&place.topic);
            }
        }
        let took_ms = now.saturating_sub(self.began).as_millis();
        for topic in topics {
            let reason = match self.delete_retention_ms(topic.as_str()).await {
                Some(limit_ms) if took_ms < limit_ms => continue,
                Some(limit_ms) => format!("its delete.retention.ms is only {limit_ms}"),
                None => "its delete.retention.ms cannot be read".to_owned(),
            };
            say(format_args!(
                "warning: the output may contain deleted keys, because reading topic '{topic}' took {took_ms} ms and {reason}"
            ));
        }
    }

    /// Transactions leave gaps too. [`Self::extend`] has already warned about a node that is too old to tell.
    async fn may_be_compacted(&self, place: &TopicPartition) -> bool {
        match self.admin.end_after_compaction(place, Offset::ZERO).await {
            Ok(end) => end.is_some(),
            Err(error) => error.kind() != ErrorKind::Incompatible,
        }
    }

    async fn delete_retention_ms(&self, topic: &str) -> Option<u128> {
        let info = self.admin.describe_topic(topic).await.ok()?;
        let settings = self.admin.topic_settings(&info).await.ok()??;
        let setting = settings
            .iter()
            .find(|one| one.name == "delete.retention.ms")?;
        setting.value.parse().ok()
    }
}
