//! Where records come from: a reader of all partitions, or a member of a group.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use floe_client::{Consumer, ErrorKind, Message, Offset, PartitionIndex, Start, TopicPartition};
use floe_console::Place;

use super::ConsumeArgs;
use crate::commands::group::find_offsets;
use crate::connect::connection::Connection;
use crate::ui::failure::CommandError;
use crate::ui::stderr::say;

/// An open consumer and what was true when it began.
pub(super) struct Source {
    pub(super) consumer: Consumer,
    pub(super) is_member: bool,
    /// Whether all partitions are wanted, also those to come.
    pub(super) is_whole: bool,
    /// End of every partition at the start.
    pub(super) ends: BTreeMap<PartitionIndex, Offset>,
    /// Where a reader begins; empty for a member, which begins where its group is.
    pub(super) begins: BTreeMap<PartitionIndex, Offset>,
    /// Records below are not asked for: a partition that ends before the wanted offset is read
    /// from its end.
    first_wanted: Offset,
    /// Partitions to which that applies; a member's others go on where their group was.
    short: BTreeSet<PartitionIndex>,
    /// Partitions that gave a record.
    read: BTreeSet<PartitionIndex>,
    admin: floe_client::Admin,
    topic_id: floe_client::TopicId,
    /// Of a member.
    group: Option<String>,
}

impl Source {
    /// Finds the ends, then starts reading.
    pub(super) async fn open(
        connection: &Connection,
        args: &ConsumeArgs,
        place: Place,
    ) -> Result<Self, CommandError> {
        match Self::try_open(connection, args, place).await {
            Ok(source) => Ok(source),
            Err(error) => {
                let shown = connection.explain_topic(&error, &args.topic).await;
                Err(match error.kind() {
                    ErrorKind::InvalidInput => shown.or_next("what it takes:  floe consume --help"),
                    _ => shown,
                })
            }
        }
    }

    async fn try_open(
        connection: &Connection,
        args: &ConsumeArgs,
        place: Place,
    ) -> Result<Self, floe_client::Error> {
        let topic = args.topic.as_str();
        let is_whole = args.partition.is_empty();
        let mut ends = find_offsets(connection, topic, Place::End).await?;
        ends.retain(|index, _| is_whole || args.partition.contains(&index.0));
        let first_wanted = match place {
            Place::Offset(offset) => Offset(offset),
            _ => Offset::ZERO,
        };
        let admin = connection.admin();
        let topic_id = admin.describe_topic(topic).await?.topic_id;
        if let Some(group) = args.group.as_deref() {
            let builder = connection
                .client
                .consumer(group)
                .topics([topic])
                .manual_commit();
            return Ok(Self {
                consumer: builder.start(start_of(place)).build().await?,
                is_member: true,
                is_whole,
                ends,
                begins: BTreeMap::new(),
                first_wanted,
                short: BTreeSet::new(),
                read: BTreeSet::new(),
                admin,
                topic_id,
                group: Some(group.to_owned()),
            });
        }
        let mut starts = find_offsets(connection, topic, Place::Start).await?;
        let mut begins = find_offsets(connection, topic, place).await?;
        starts.retain(|index, _| ends.contains_key(index));
        begins.retain(|index, _| ends.contains_key(index));
        // Offsets have no gaps, so this many records at the end of each partition are enough.
        let enough = args.last.filter(|_| !args.filter().is_set()).map(i64::from);
        let mut builder = connection.client.reader();
        for (index, begin) in &mut begins {
            let start = starts.get(index).copied().unwrap_or(Offset::ZERO);
            let end = ends.get(index).copied().unwrap_or(*begin).max(start);
            *begin = (*begin).clamp(start, end);
            if let Some(enough) = enough {
                *begin = (*begin).max(Offset(end.0 - enough));
            }
            builder = builder.assign(topic, index.0, Start::Offset(*begin));
        }
        Ok(Self {
            consumer: builder.build().await?,
            is_member: false,
            is_whole,
            ends,
            begins,
            first_wanted,
            short: starts.into_keys().collect(),
            read: BTreeSet::new(),
            admin,
            topic_id,
            group: None,
        })
    }

    /// Lets a reader without a group have the partitions, too, that the topic did not have before.
    pub(super) async fn follow(&mut self, topic: &str, timeout: Duration) {
        // An error is ignored, since the next call asks again.
        let Ok(info) = self
            .admin
            .clone()
            .timeout(timeout)
            .describe_topic(topic)
            .await
        else {
            return;
        };
        if info.topic_id != self.topic_id {
            return;
        }
        for index in info.partitions.iter().map(|one| one.partition) {
            if !self.ends.contains_key(&index)
                && self
                    .consumer
                    .assign(topic, index.0, Start::Start)
                    .await
                    .is_ok()
            {
                self.ends.insert(index, Offset::ZERO);
                self.short.insert(index);
            }
        }
    }

    /// Commits what was printed. What is passed over, because it lies before the wanted offset, is left
    /// to the next reader of the group.
    pub(super) async fn commit(&mut self) -> Result<(), floe_client::Error> {
        let (mut offsets, mut is_all_printed) = (Vec::new(), true);
        for partition in self.consumer.assignment() {
            let Some(position) = self.consumer.position(&partition) else {
                continue;
            };
            let index = partition.partition;
            let end = self.ends.get(&index);
            // Nothing was read yet, and nobody noticed that the log ends before the wanted offset.
            let is_beyond = !self.read.contains(&index)
                && position == self.first_wanted
                && end.is_some_and(|&end| end < position);
            let passes_over = self.short.contains(&index) && position < self.first_wanted;
            let began = end.filter(|_| passes_over || is_beyond);
            is_all_printed &= began.is_none();
            offsets.push((partition, began.copied().unwrap_or(position)));
        }
        match is_all_printed {
            true => self.consumer.commit().await,
            false => self.consumer.commit_offsets(&offsets).await,
        }
    }

    /// Notes a record, and says whether it lies before what was asked for.
    pub(super) fn skips(&mut self, message: &Message) -> bool {
        self.read.insert(message.partition);
        message.offset < self.first_wanted && self.short.contains(&message.partition)
    }

    /// Leaves a record and all behind it to the next reader of the group: what is committed must not
    /// pass what was not printed.
    pub(super) fn leave(&mut self, message: &Message) {
        let place = TopicPartition {
            topic: (*message.topic).clone(),
            partition: message.partition,
        };
        // Taken away in the meantime: then nothing more is committed of it here.
        drop(self.consumer.seek(&place, message.offset));
        self.consumer.pause(&[place]);
    }

    /// Lets a member go on at the end of a partition that ends before the wanted offset, as a reader
    /// does from the start; `false` if that is not what `error` is about.
    pub(super) fn goes_on(&mut self, error: &floe_client::Error) -> bool {
        let begins_there = self.is_member && error.offset() == Some(self.first_wanted);
        let (Some(topic), Some(partition)) = (error.topic(), error.partition()) else {
            return false;
        };
        let end = self.ends.get(&partition).copied();
        let Some(end) = end.filter(|&end| begins_there && end < self.first_wanted) else {
            return false;
        };
        let place = TopicPartition {
            topic: topic.clone(),
            partition,
        };
        self.short.insert(partition);
        // Taken away in the meantime: then another member reads it.
        drop(self.consumer.seek(&place, end));
        true
    }

    /// Whether a member owns nothing, so that there is nothing to commit.
    pub(super) fn is_untouched(&self) -> bool {
        self.consumer.assignment().is_empty()
    }

    /// Whether a member's topic is there, under whatever id.
    pub(super) async fn find_topic(
        &self,
        topic: &str,
        timeout: Duration,
    ) -> Result<(), floe_client::Error> {
        match self.is_member {
            true => {
                let admin = self.admin.clone().timeout(timeout);
                admin.describe_topic(topic).await.map(drop)
            }
            false => Ok(()),
        }
    }

    /// What the group has committed, by partition; `None` when nobody can say now.
    pub(super) async fn committed(&self) -> Option<BTreeMap<PartitionIndex, Offset>> {
        let group = self.group.as_deref()?;
        let stored = self.admin.group_offsets(group).await.ok()?;
        let of_topic = stored
            .into_iter()
            .filter(|stored| stored.key.topic_id == self.topic_id);
        Some(
            of_topic
                .map(|stored| (stored.key.partition, stored.offset))
                .collect(),
        )
    }

    /// Tells people why nothing happens.
    pub(super) fn say_what_is_awaited(&self, topic: &str) {
        // A member may go on in some partitions where its group was.
        let is_short = self.short.len() == self.ends.len();
        if let Some(end) = end_before(self.first_wanted, &self.ends).filter(|_| is_short) {
            let wanted = self.first_wanted;
            say(format_args!(
                "waiting for offset {wanted} of '{topic}': the log ends at {end}; ctrl-c stops"
            ));
            return;
        }
        if !io::stderr().is_terminal() {
            return;
        }
        let partitions = self.ends.len();
        match self.is_member && self.consumer.assignment().is_empty() {
            true => say("waiting for partitions: other members of the group have them all"),
            false => say(format_args!(
                "waiting for records of '{topic}' ({partitions} partitions); ctrl-c stops"
            )),
        }
    }
}

/// Where the longest partition ends, if that is before `wanted`.
fn end_before(wanted: Offset, ends: &BTreeMap<PartitionIndex, Offset>) -> Option<Offset> {
    ends.values().max().copied().filter(|&end| end < wanted)
}

fn start_of(place: Place) -> Start {
    match place {
        Place::Start => Start::Start,
        Place::End => Start::End,
        Place::Offset(offset) => Start::Offset(Offset(offset)),
        Place::Time(time_ms) => Start::Timestamp(time_ms),
        Place::Ago(_) => unreachable!("turned into a time by the caller"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_behind_the_end_of_every_partition_is_noticed() {
        let ends = [18, 7].map(Offset).into_iter().enumerate();
        let ends = ends.map(|(index, end)| (PartitionIndex(index as u32), end));
        let ends = ends.collect();
        assert_eq!(end_before(Offset(9999), &ends), Some(Offset(18)));
        assert_eq!(end_before(Offset(18), &ends), None, "the next record");
        assert_eq!(end_before(Offset(8), &ends), None);
    }
}
