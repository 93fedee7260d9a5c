//! The documents for consumer groups: members, committed offsets and lag.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use floe_client::{
    Admin, Assignor, GroupDescription, GroupPhase, NodeInfo, Offset, PartitionIndex, PartitionKey,
    TopicInfo,
};
use serde::Serialize;

use crate::gaps::Gaps;

/// The timeout for fetching timestamps from one leader, which may be unreachable.
const TIMES_TIMEOUT: Duration = Duration::from_secs(2);

/// A group in a list.
#[derive(Clone, Debug, Serialize)]
pub struct GroupRow {
    /// Name.
    pub group: String,
    /// Where it stands.
    pub phase: &'static str,
    /// Number of members.
    pub members: u32,
}

/// A group in full.
#[derive(Clone, Debug, Serialize)]
pub struct GroupDocument {
    /// Name.
    pub group: String,
    /// Where it stands.
    pub phase: &'static str,
    /// Its generation.
    pub generation: i32,
    /// How partitions are spread over members.
    pub assignor: &'static str,
    /// The node that coordinates it.
    pub coordinator: u32,
    /// The total lag in records, or `None` if the lag of any partition is unknown.
    pub lag: Option<i64>,
    /// The age of the oldest unread record, if known.
    pub lag_ms: Option<i64>,
    /// Members by id.
    pub members: Vec<MemberRow>,
    /// Partitions that are committed or owned.
    pub partitions: Vec<PartitionLag>,
}

/// A member.
#[derive(Clone, Debug, Serialize)]
pub struct MemberRow {
    /// Its id.
    pub member_id: String,
    /// The static membership id, which survives restarts.
    pub instance_id: Option<String>,
    /// Topics it reads.
    pub topics: Vec<String>,
    /// How many partitions it owns.
    pub partitions: usize,
}

/// A group's committed offset and lag in one partition.
#[derive(Clone, Debug, Serialize)]
pub struct PartitionLag {
    /// Topic name.
    pub topic: String,
    /// Index.
    pub partition: u32,
    /// The next offset to read, if one is committed.
    pub committed_offset: Option<i64>,
    /// The high watermark, if known.
    pub end_offset: Option<i64>,
    /// The log start offset, if records were deleted before the group read them. The lag counts from there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted_before: Option<i64>,
    /// The last stable offset, if an open transaction keeps `read_committed` consumers from a part of the lag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub held_back_at: Option<i64>,
    /// Records behind, where known.
    pub lag: Option<i64>,
    /// Age of the oldest unread record, where known.
    pub lag_ms: Option<i64>,
    /// Whether the committed offset is known to lie beyond the end of the log. If it does, the lag is unknown.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub beyond_end: bool,
    /// Who owns it.
    pub member_id: Option<String>,
}

/// A position that was moved.
#[derive(Clone, Debug, Serialize)]
pub struct SeekRow {
    /// Topic name.
    pub topic: String,
    /// Index.
    pub partition: u32,
    /// The next offset to read.
    pub offset: i64,
}

/// The word for a phase.
#[must_use]
pub fn phase_name(phase: GroupPhase) -> &'static str {
    match phase {
        GroupPhase::Empty => "empty",
        GroupPhase::Rebalancing => "rebalancing",
        GroupPhase::Stable => "stable",
    }
}

impl GroupDocument {
    /// Builds the document from a group, all topics and their end offsets. [`oldest_unread`] adds the time
    /// lags.
    #[must_use]
    pub fn new(
        group: &GroupDescription,
        topics: &[TopicInfo],
        ends: &HashMap<PartitionKey, i64>,
    ) -> Self {
        let partitions = partition_lags(group, topics, ends);
        let members = group.members.iter().map(|member| MemberRow {
            member_id: member.member_id.clone(),
            instance_id: member.instance_id.clone(),
            topics: member.topics.iter().map(ToString::to_string).collect(),
            partitions: member.partitions.len(),
        });
        let mut document = Self {
            group: group.group.to_string(),
            phase: phase_name(group.phase),
            generation: group.generation.0,
            assignor: match group.assignor {
                Assignor::Range => "range",
                Assignor::StickyCooperative => "sticky-cooperative",
                Assignor::Members => "members",
            },
            coordinator: group.coordinator.0,
            lag: partitions.iter().map(|row| row.lag).sum(),
            lag_ms: None,
            members: members.collect(),
            partitions,
        };
        document.sum_up();
        document
    }

    /// Marks the committed offsets that lie beyond the end of their partition's log. The caller must have read the
    /// committed offsets first, and the end offsets afterwards from the partition leaders.
    pub fn mark_offsets_beyond_end(&mut self) {
        for row in &mut self.partitions {
            if row.end_offset.is_some() && row.committed_offset > row.end_offset {
                (row.beyond_end, row.lag, row.lag_ms) = (true, None, None);
                (self.lag, self.lag_ms) = (None, None);
            }
        }
    }

    /// The partitions whose lag is unknown, because they have not reported their end offset.
    #[must_use]
    pub fn gaps(&self, topics: &[TopicInfo]) -> Gaps {
        let mut gaps = Gaps::default();
        for row in self.partitions.iter().filter(|it| it.end_offset.is_none()) {
            if let Some(topic) = topics.iter().find(|it| it.name.as_str() == row.topic)
                && let Some(info) = topic.partitions.get(row.partition as usize)
            {
                gaps.add_partition(topic, info);
            }
        }
        gaps
    }

    fn sum_up(&mut self) {
        let ages = self.partitions.iter().map(|row| row.lag_ms);
        let ages: Option<Vec<_>> = ages.collect();
        self.lag_ms = ages.map(|ages| ages.into_iter().max().unwrap_or(0));
    }
}

/// Builds one row for each partition that has a committed offset or is assigned to a member of the group.
fn partition_lags(
    group: &GroupDescription,
    topics: &[TopicInfo],
    ends: &HashMap<PartitionKey, i64>,
) -> Vec<PartitionLag> {
    let mut committed: BTreeMap<PartitionKey, Option<i64>> = BTreeMap::new();
    let mut owners = BTreeMap::new();
    for member in &group.members {
        for key in &member.partitions {
            committed.insert(*key, None);
            owners.insert(*key, member.member_id.clone());
        }
    }
    for stored in &group.offsets {
        committed.insert(stored.key, Some(stored.offset.0));
    }
    let mut rows = Vec::new();
    for topic in topics {
        let first = PartitionKey {
            topic_id: topic.topic_id,
            partition: PartitionIndex(0),
        };
        let last = PartitionKey {
            topic_id: topic.topic_id,
            partition: PartitionIndex(u32::MAX),
        };
        for (key, &offset) in committed.range(first..=last) {
            let end = ends.get(key).copied();
            let info = usize::try_from(key.partition.0).ok();
            let info = info.and_then(|place| topic.partitions.get(place));
            let start = info.and_then(|info| info.log_start_offset);
            // Without a committed offset, assume that the whole log is unread.
            let position = offset.unwrap_or(0).max(start.map_or(0, |start| start.0));
            let lag = end.map(|end| (end - position).max(0));
            rows.push(PartitionLag {
                topic: topic.name.to_string(),
                partition: key.partition.0,
                committed_offset: offset,
                end_offset: end,
                deleted_before: (position > offset.unwrap_or(0)).then_some(position),
                held_back_at: None,
                lag,
                lag_ms: lag.filter(|&lag| lag == 0),
                beyond_end: false,
                member_id: owners.get(key).cloned(),
            });
        }
    }
    rows
}

/// Adds the age of each partition's oldest unread record, using timestamps fetched from the leaders. Also marks
/// the partitions that an open transaction holds back. The end offsets in `group` must have been read before the call.
pub async fn oldest_unread(
    admin: &Admin,
    nodes: &[NodeInfo],
    topics: &[TopicInfo],
    group: &mut GroupDocument,
    now_ms: i64,
) {
    let mut wanted: BTreeMap<&str, Vec<(usize, PartitionKey, Offset)>> = BTreeMap::new();
    for (place, row) in group.partitions.iter().enumerate() {
        let topic = topics.iter().find(|topic| topic.name.as_str() == row.topic);
        let info = topic.and_then(|topic| {
            let mut infos = topic.partitions.iter();
            let info = infos.find(|info| info.partition.0 == row.partition)?;
            Some((topic.topic_id, info))
        });
        let Some((topic_id, info)) = info.filter(|_| row.lag.is_some_and(|lag| lag > 0)) else {
            continue;
        };
        let leader = nodes.iter().find(|node| Some(node.node) == info.leader);
        if let Some(leader) = leader.filter(|leader| leader.alive) {
            let partition = info.partition;
            let key = PartitionKey {
                topic_id,
                partition,
            };
            let offset = Offset(row.committed_offset.unwrap_or(0));
            let places = wanted.entry(&leader.client_addr).or_default();
            places.push((place, key, offset));
        }
    }
    let admin = admin.clone().timeout(TIMES_TIMEOUT);
    let asked = wanted.into_iter().map(|(addr, places)| {
        let admin = admin.clone();
        async move {
            let offsets: Vec<_> = places
                .iter()
                .map(|&(_, key, offset)| (key, offset))
                .collect();
            let keys: Vec<_> = places.iter().map(|&(_, key, _)| key).collect();
            let (times, stable) = futures::join!(
                admin.next_record_times(addr, &offsets),
                admin.last_stable_offsets_led_by(addr, &keys)
            );
            (
                places,
                times.unwrap_or_default(),
                stable.unwrap_or_default(),
            )
        }
    });
    for (places, times, stable) in futures::future::join_all(asked).await {
        for ((place, key, _), time) in places.into_iter().zip(times) {
            let row = &mut group.partitions[place];
            // With only markers and aborted records ahead, there is no time lag.
            row.lag_ms = time
                .ok()
                .map(|time| time.map_or(0, |time_ms| (now_ms - time_ms).max(0)));
            let stable = stable.get(&key).map(|offset| offset.0);
            row.held_back_at = stable.filter(|&stable| Some(stable) < row.end_offset);
        }
    }
    group.sum_up();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_beyond_the_end_is_not_shown_as_no_lag() {
        let row = |committed_offset, end_offset| PartitionLag {
            topic: "orders".to_owned(),
            partition: 0,
            committed_offset,
            end_offset,
            deleted_before: None,
            held_back_at: None,
            lag: Some(0),
            lag_ms: Some(0),
            beyond_end: false,
            member_id: None,
        };
        let mut group = GroupDocument {
            group: "billing".to_owned(),
            phase: "empty",
            generation: 1,
            assignor: "range",
            coordinator: 1,
            lag: Some(0),
            lag_ms: Some(0),
            members: Vec::new(),
            partitions: vec![
                row(Some(1100), Some(191)),
                row(Some(191), Some(191)),
                row(Some(5), None),
                row(None, Some(0)),
            ],
        };
        group.mark_offsets_beyond_end();
        let marked: Vec<_> = group.partitions.iter().map(|row| row.beyond_end).collect();
        assert_eq!(marked, [true, false, false, false]);
        assert_eq!((group.lag, group.partitions[0].lag), (None, None));
    }
}
