//! The consumer behind `floe consume`, which is either standalone or a member of a group.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use floe_admin::offsets::LogPosition;
use floe_client::{Admin, Consumer, Error, ErrorKind, Offset, Start, TopicName, TopicPartition};
use floe_process::failure::CommandError;
use floe_process::stderr::say;

use super::ConsumeArgs;
use super::plan::{Offsets, Plan};
use super::range::ReadRange;
use crate::connect::connection::Connection;
use crate::connect::offline::name_offline;

/// An open consumer, and the offsets of its topics at the time it was opened.
pub(super) struct Source {
    pub(super) consumer: Consumer,
    pub(super) is_member: bool,
    /// Whether all partitions are read, including any that are added later.
    pub(super) is_whole: bool,
    pub(super) plan: Plan,
    /// The offset given with `--offset`. If a partition's log ends below this offset, the partition is read from its
    /// log end, and new records are skipped until they reach this offset.
    first_wanted: Offset,
    /// The partitions in which records below `first_wanted` (the value of `--offset`) are skipped. A group member
    /// resumes all other partitions at their committed offsets.
    short: BTreeSet<TopicPartition>,
    /// Partitions that gave a record.
    read: BTreeSet<TopicPartition>,
    admin: Admin,
    /// Of a member.
    group: Option<String>,
}

impl Source {
    /// Finds the offsets in all topics, then starts reading. The times in `range` must be absolute.
    pub(super) async fn open(
        connection: &Connection,
        args: &ConsumeArgs,
        range: ReadRange,
    ) -> Result<Self, CommandError> {
        let mut plan = Plan::default();
        for topic in &args.topics {
            connection.check_partitions(topic, &args.partition).await?;
            if let Err(error) = Box::pin(plan.add(connection, args, topic, range)).await {
                return Err(explain(connection, &error, Some(topic.as_str())).await);
            }
        }
        let client = &connection.client;
        let built = match args.group.as_deref() {
            Some(group) => {
                let builder = client.consumer(group).topics(&args.topics).manual_commit();
                builder.start(start_of(range.start)).build().await
            }
            None => {
                let mut builder = client.reader();
                for (place, &begin) in &plan.begins {
                    let (topic, partition) = (place.topic.as_str(), place.partition.0);
                    builder = builder.assign(topic, partition, Start::Offset(begin));
                }
                builder.build().await
            }
        };
        let consumer = match built {
            Ok(consumer) => consumer,
            Err(error) => {
                let topic = error.topic().map(TopicName::as_str);
                return Err(explain(connection, &error, topic).await);
            }
        };
        Ok(Self {
            consumer,
            is_member: args.group.is_some(),
            is_whole: args.partition.is_empty(),
            first_wanted: match range.start {
                LogPosition::Offset(offset) => Offset(offset),
                _ => Offset::ZERO,
            },
            short: plan.begins.keys().cloned().collect(),
            plan,
            read: BTreeSet::new(),
            admin: connection.admin(),
            group: args.group.clone(),
        })
    }

    /// Assigns newly added partitions of the topics to a standalone consumer.
    pub(super) async fn follow(&mut self, timeout: Duration) {
        let names: Vec<_> = self.plan.topics.keys().cloned().collect();
        let admin = self.admin.clone().timeout(timeout);
        // Ignore a failure to describe the topics, because this method is called periodically and tries again.
        for info in admin.describe_topics(&names).await.unwrap_or_default() {
            if self.plan.topics.get(&info.name) != Some(&info.topic_id) {
                continue;
            }
            for partition in info.partitions.iter().map(|one| one.partition) {
                let topic = info.name.clone();
                let place = TopicPartition { topic, partition };
                if self.plan.ends.contains_key(&place) {
                    continue;
                }
                let (topic, index) = (info.name.as_str(), partition.0);
                let assigned = self.consumer.assign(topic, index, Start::Start).await;
                if assigned.is_ok() {
                    self.plan.ends.insert(place.clone(), Offset::ZERO);
                    self.short.insert(place);
                }
            }
        }
    }

    /// Commits the offsets of printed records. Records that were skipped because they are below `--offset`
    /// stay uncommitted, so the group's next consumer receives them.
    pub(super) async fn commit(&mut self) -> Result<(), Error> {
        let (mut offsets, mut is_all_printed) = (Vec::new(), true);
        for partition in self.consumer.assignment() {
            let Some(position) = self.consumer.position(&partition) else {
                continue;
            };
            let end = self.plan.ends.get(&partition);
            // Detect a partition whose position is still the value of `--offset` and lies beyond the log end. Such a
            // position must not be committed.
            let is_beyond = !self.read.contains(&partition)
                && position == self.first_wanted
                && end.is_some_and(|&end| end < position);
            let passes_over = self.short.contains(&partition) && position < self.first_wanted;
            let began = end.filter(|_| passes_over || is_beyond);
            is_all_printed &= began.is_none();
            offsets.push((partition, began.copied().unwrap_or(position)));
        }
        match is_all_printed {
            true => self.consumer.commit().await,
            false => self.consumer.commit_offsets(&offsets).await,
        }
    }

    /// Marks the partition as read, and returns whether its record at `offset` is below `--offset`.
    pub(super) fn skips(&mut self, place: &TopicPartition, offset: Offset) -> bool {
        if !self.read.contains(place) {
            self.read.insert(place.clone());
        }
        offset < self.first_wanted && self.short.contains(place)
    }

    /// Rewinds to the record at `offset` and pauses its partition, so that a commit cannot include records that were
    /// not printed.
    pub(super) fn leave(&mut self, place: TopicPartition, offset: Offset) {
        // The seek fails only if the partition was revoked. That is harmless, because this member no longer commits
        // offsets for a revoked partition.
        drop(self.consumer.seek(&place, offset));
        self.consumer.pause(&[place]);
    }

    /// Handles the out-of-range error of a group member whose `--offset` is beyond the log end, by seeking to
    /// the log end. Returns `false` for any other error.
    pub(super) fn goes_on(&mut self, error: &Error) -> bool {
        let begins_there = self.is_member && error.offset() == Some(self.first_wanted);
        let (Some(topic), Some(partition)) = (error.topic().cloned(), error.partition()) else {
            return false;
        };
        let place = TopicPartition { topic, partition };
        let end = self.plan.ends.get(&place).copied();
        let Some(end) = end.filter(|&end| begins_there && end < self.first_wanted) else {
            return false;
        };
        // The seek fails only if the partition was revoked, and then another member reads it.
        drop(self.consumer.seek(&place, end));
        self.short.insert(place);
        true
    }

    /// Whether no partition is assigned, so that there is nothing to commit.
    pub(super) fn is_untouched(&self) -> bool {
        self.consumer.assignment().is_empty()
    }

    /// Returns the error for a topic of a group member that no longer exists. Only topics of which the member has no
    /// partition are checked. A topic that was deleted and created again counts as existing.
    pub(super) async fn missing_topic(&self, timeout: Duration) -> Option<Error> {
        if !self.is_member {
            return None;
        }
        let admin = self.admin.clone().timeout(timeout);
        let assigned = self.consumer.assignment();
        for topic in self.plan.topics.keys() {
            if assigned.iter().any(|place| place.topic == *topic) {
                continue;
            }
            // Ignore errors other than `NotFound`, because the caller checks again.
            if let Err(error) = admin.describe_topic(topic.as_str()).await
                && error.kind() == ErrorKind::NotFound
            {
                return Some(error);
            }
        }
        None
    }

    /// The group's committed offsets in the topics, or `None` if they cannot be fetched now.
    pub(super) async fn committed(&self) -> Option<Offsets> {
        let group = self.group.as_deref()?;
        let stored = self.admin.group_offsets(group).await.ok()?;
        let named = stored.into_iter().filter_map(|stored| {
            let mut topics = self.plan.topics.iter();
            let (topic, _) = topics.find(|&(_, &id)| id == stored.key.topic_id)?;
            let (topic, partition) = (topic.clone(), stored.key.partition);
            Some((TopicPartition { topic, partition }, stored.offset))
        });
        Some(named.collect())
    }

    /// Tells the user what the command is waiting for.
    pub(super) fn say_what_is_awaited(&self) {
        let Plan { topics, ends, .. } = &self.plan;
        let topics: Vec<_> = topics.keys().map(|topic| format!("'{topic}'")).collect();
        let topics = topics.join(", ");
        // A group member may have resumed some partitions at their committed offsets.
        let is_short = self.short.len() == ends.len();
        if let Some(end) = end_before(self.first_wanted, ends).filter(|_| is_short) {
            let wanted = self.first_wanted;
            say(format_args!(
                "waiting for offset {wanted} of {topics}: the committed records end at {end}; press Ctrl-C to stop"
            ));
            return;
        }
        if !io::stderr().is_terminal() {
            return;
        }
        let partitions = ends.len();
        match self.is_member && self.is_untouched() {
            true => say(
                "waiting for partitions: all of them are assigned to other members of the group",
            ),
            false => say(format_args!(
                "waiting for records of {topics} ({partitions} partitions); press Ctrl-C to stop"
            )),
        }
    }
}

/// Explains why reading could not start. `topic` is the topic that the error is about, if any.
async fn explain(connection: &Connection, error: &Error, topic: Option<&str>) -> CommandError {
    let shown = match topic {
        Some(topic) => connection.explain_topic(error, topic).await,
        None => connection.explain(error),
    };
    match (error.kind(), topic) {
        (ErrorKind::InvalidInput, _) => shown.or_next("see the options:  floe consume --help"),
        (ErrorKind::Unavailable | ErrorKind::TimedOut, Some(topic)) => {
            Box::pin(name_offline(connection, topic, shown)).await
        }
        _ => shown,
    }
}

/// The highest end offset among all partitions, or `None` if any partition has reached the offset `wanted`.
fn end_before(wanted: Offset, ends: &Offsets) -> Option<Offset> {
    ends.values().max().copied().filter(|&end| end < wanted)
}

fn start_of(place: LogPosition) -> Start {
    match place {
        LogPosition::Start => Start::Start,
        LogPosition::End => Start::End,
        LogPosition::Offset(offset) => Start::Offset(Offset(offset)),
        LogPosition::Time(time_ms) => Start::Timestamp(time_ms),
        LogPosition::Ago(_) => unreachable!("turned into a time by the caller"),
    }
}

#[cfg(test)]
mod tests {
    use floe_client::PartitionIndex;

    use super::*;

    #[test]
    fn an_offset_behind_the_end_of_every_partition_is_noticed() {
        let place = |topic: &str| TopicPartition {
            topic: TopicName::new(topic).unwrap(),
            partition: PartitionIndex(0),
        };
        let ends = Offsets::from([(place("a"), Offset(18)), (place("b"), Offset(7))]);
        assert_eq!(end_before(Offset(9999), &ends), Some(Offset(18)));
        assert_eq!(end_before(Offset(18), &ends), None, "the next record");
        assert_eq!(end_before(Offset(8), &ends), None);
    }
}
