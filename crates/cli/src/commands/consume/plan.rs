//! Resolves the positions on the command line of `floe consume` to offsets in the partitions of its topics.

use std::collections::{BTreeMap, BTreeSet};

use floe_admin::offsets::{
    LogPosition, TimeRange, find_group_offsets, find_offsets, misdated_partitions,
};
use floe_client::{Admin, Error, Offset, TopicId, TopicInfo, TopicName, TopicPartition};

use super::ConsumeArgs;
use super::last::start_of_last;
use super::range::ReadRange;
use crate::connect::connection::Connection;

/// An offset for each of some partitions.
pub(super) type Offsets = BTreeMap<TopicPartition, Offset>;

/// The selected partitions, with their offsets at the start of the command.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) topics: BTreeMap<TopicName, TopicId>,
    /// The topics that have the `compact` policy.
    pub(super) compacted: Vec<TopicName>,
    /// The end offset of each partition.
    pub(super) ends: Offsets,
    /// Where reading stops if the range has an end. No stop is beyond the end offset.
    pub(super) stops: Offsets,
    /// The start offsets of a standalone consumer. Empty for a group member, which starts at the committed
    /// offsets.
    pub(super) begins: Offsets,
    /// The partitions in which reading stops early, at an open transaction.
    pub(super) held_back: Vec<TopicPartition>,
    /// The partitions whose timestamps are out of order after the end of the time range.
    pub(super) misdated: BTreeSet<TopicPartition>,
    /// The timestamps that select the records of those partitions. A group has none, because it would commit the records
    /// after the range.
    pub(super) filtered_range: Option<TimeRange>,
}

impl Plan {
    /// Whether a standalone consumer stops in every partition before it has read anything.
    pub(super) fn is_empty(&self) -> bool {
        let mut stops = self.stops.iter();
        stops.all(|(place, stop)| self.begins.get(place).is_some_and(|begin| begin >= stop))
    }

    /// Adds the selected partitions of `topic`. The times in `range` must be absolute.
    pub(super) async fn add(
        &mut self,
        connection: &Connection,
        args: &ConsumeArgs,
        topic: &str,
        range: ReadRange,
    ) -> Result<(), Error> {
        let mut admin = connection.admin().select_partitions(&args.partition);
        let info = admin.describe_topic(topic).await?;
        // A lookup waits for the replicas' disks, as a change does. A missing leader is reported sooner.
        if info.partitions.iter().all(|one| one.leader.is_some()) {
            admin = connection
                .working_admin()
                .select_partitions(&args.partition);
        }
        // The high watermarks are read first, so that new records are not mistaken for an open transaction.
        let watermarks = match range.until {
            Some(_) => find_group_offsets(&admin, topic, LogPosition::End).await?,
            None => BTreeMap::new(),
        };
        let ends = offsets_at(&admin, &info, LogPosition::End).await?;
        let mut limits = match range.until {
            None | Some(LogPosition::End) => Offsets::new(),
            Some(until) => offsets_at(&admin, &info, until).await?,
        };
        if let Some(times) = TimeRange::between(range.start, range.until) {
            self.filtered_range = args.group.is_none().then_some(times);
            Box::pin(self.lift_misdated_limits(connection, &mut limits, &ends)).await?;
        }
        for (place, &end) in &ends {
            let stop = limits.get(place).map_or(end, |&limit| limit.min(end));
            self.stops.insert(place.clone(), stop);
            if stop == end && watermarks.get(&place.partition) > Some(&end) {
                self.held_back.push(place.clone());
            }
        }
        if args.group.is_none() {
            let starts = offsets_at(&admin, &info, LogPosition::Start).await?;
            // Each lookup can wait for the replicas' disks, so none is repeated.
            let wanted = match range.start {
                LogPosition::Start => starts.clone(),
                LogPosition::End => ends.clone(),
                position => offsets_at(&admin, &info, position).await?,
            };
            for (place, &end) in &ends {
                let start = starts.get(place).copied().unwrap_or(Offset::ZERO);
                let begin = wanted.get(place).copied().unwrap_or(start);
                let mut begin =
                    Offset(begin.0 - i64::from(range.rewind)).clamp(start, end.max(start));
                if let Some(count) =
                    enough_records(args, &info).filter(|_| !self.misdated.contains(place))
                {
                    let stop = self.stops.get(place).copied().unwrap_or(end).max(begin);
                    let pieces = connection.client.pieces();
                    begin = Box::pin(start_of_last(&pieces, place, begin..stop, count)).await?;
                }
                self.begins.insert(place.clone(), begin);
            }
        }
        self.compacted
            .extend(is_compacted(&info).then(|| info.name.clone()));
        self.ends.extend(ends);
        self.topics.insert(info.name, info.topic_id);
        Ok(())
    }

    /// Notes the partitions whose `limits` could hide records of the time range, and removes those if records are filtered.
    async fn lift_misdated_limits(
        &mut self,
        connection: &Connection,
        limits: &mut Offsets,
        ends: &Offsets,
    ) -> Result<(), Error> {
        let remainders = limits
            .iter()
            .filter_map(|(place, &limit)| Some((place.clone(), limit..*ends.get(place)?)));
        let pieces = connection.client.pieces();
        let misdated =
            misdated_partitions(&pieces, remainders.collect(), connection.now_ms()).await?;

        if self.filtered_range.is_some() {
            limits.retain(|place, _| !misdated.contains(place));
        }
        self.misdated.extend(misdated);
        Ok(())
    }
}

/// How many records of each partition `--last` needs, or `None` if the partitions must be read completely, because of
/// a filter or the gaps that compaction leaves.
fn enough_records(args: &ConsumeArgs, topic: &TopicInfo) -> Option<i64> {
    let count = args
        .last
        .filter(|_| !is_compacted(topic) && !args.filter().is_set());
    count.map(i64::from)
}

fn is_compacted(topic: &TopicInfo) -> bool {
    let policy = topic.configs.get("cleanup.policy");
    policy.is_some_and(|policy| policy.contains("compact"))
}

async fn offsets_at(
    admin: &Admin,
    topic: &TopicInfo,
    position: LogPosition,
) -> Result<Offsets, Error> {
    let found = find_offsets(admin, topic.name.as_str(), position).await?;
    let named = found.into_iter().map(|(partition, offset)| {
        let topic = topic.name.clone();
        (TopicPartition { topic, partition }, offset)
    });
    Ok(named.collect())
}
