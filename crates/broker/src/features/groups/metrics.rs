//! Metrics of the consumer groups that this node coordinates: member count, committed offsets and lag.
//!
//! Lag is the difference between a committed offset and the high watermark of the local replica. A partition
//! without an in-sync replica on the coordinator therefore has no lag series, and a monitoring system derives its lag
//! from the committed offset and the high watermark that another node reports.

use floe_metadata::{ReplicaSet, State};
use floe_model::{GroupName, Offset, TopicIdPartition, TopicName};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use super::Groups;
use crate::core::Core;
use crate::features::groups::handle::Coordinator;
use crate::report::gauges::value;

/// The maximum number of consumer groups that get their own metric series.
const GROUPS_MAX: usize = 2_000;
/// The maximum number of series of the committed offset metric, and of the lag metric.
const SERIES_MAX: usize = 10_000;

/// The metrics that are updated as events happen.
#[derive(Default)]
pub(crate) struct Counters {
    pub(super) group_rebalances: Counter,
}

impl Counters {
    pub(super) fn register(&self, to: &mut Registry) {
        to.register(
            "group_rebalances",
            "Consumer group rebalances that this node completed as the coordinator",
            self.group_rebalances.clone(),
        );
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct GroupLabel {
    group: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PositionLabels {
    group: String,
    topic: String,
    partition: u32,
}

/// The position of a group in one partition.
struct Position {
    topic: TopicName,
    partition: u32,
    committed_offset: i64,
    /// `None` if this node has no in-sync replica of the partition.
    lag_records: Option<i64>,
}

/// A metric with one series per position. Each metric has its own limit, so that positions without a lag do not
/// displace lag series.
#[derive(Default)]
struct PositionGauge {
    family: Family<PositionLabels, Gauge>,
    /// The number of series, including the omitted ones.
    count: usize,
}

impl PositionGauge {
    fn add(&mut self, group: &GroupName, position: &Position, value: i64) {
        self.count += 1;
        if self.count <= SERIES_MAX {
            let labels = PositionLabels {
                group: group.to_string(),
                topic: position.topic.to_string(),
                partition: position.partition,
            };
            self.family.get_or_create(&labels).set(value);
        }
    }

    fn omitted(&self) -> usize {
        self.count.saturating_sub(SERIES_MAX)
    }
}

/// Returns the number of omitted series.
pub(crate) fn add(groups: &Groups, state: &State, to: &mut Registry) -> usize {
    let members = Family::<GroupLabel, Gauge>::default();
    let (mut offsets, mut lag) = (PositionGauge::default(), PositionGauge::default());
    let (mut groups_left, mut omitted) = (GROUPS_MAX, 0);
    for coordinator in groups.coordinators.all() {
        if coordinator.replica.serving_epoch().is_err() {
            continue;
        }
        let names: Vec<GroupName> = coordinator.state.lock().groups().cloned().collect();
        omitted += names.len().saturating_sub(groups_left);
        for group in names.iter().take(groups_left) {
            groups_left -= 1;
            let label = GroupLabel {
                group: group.to_string(),
            };
            let count = state.group(group).map_or(0, |record| record.members.len());
            members.get_or_create(&label).set(value(count));
            for position in positions(&groups.core, state, &coordinator, group) {
                offsets.add(group, &position, position.committed_offset);
                if let Some(records) = position.lag_records {
                    lag.add(group, &position, records);
                }
            }
        }
    }
    omitted += offsets.omitted() + lag.omitted();
    to.register(
        "group_members",
        "Members of a consumer group that this node coordinates",
        members,
    );
    to.register(
        "group_committed_offset",
        "Committed offset of a consumer group that this node coordinates",
        offsets.family,
    );
    to.register_with_unit(
        "group_lag",
        "Consumer lag: records between a group's committed offset and the high watermark. Reported by the group's coordinator, for partitions of which it has an in-sync replica",
        Unit::Other("records".to_owned()),
        lag.family,
    );
    omitted
}

/// The position of a group in each partition for which it has committed an offset.
fn positions(
    core: &Core,
    state: &State,
    coordinator: &Coordinator,
    group: &GroupName,
) -> Vec<Position> {
    let committed: Vec<(TopicIdPartition, Offset)> = {
        let groups = coordinator.state.lock();
        let stored = groups.committed_by(group);
        stored.map(|(id, stored)| (*id, stored.offset)).collect()
    };
    let position = |(id, offset): (TopicIdPartition, Offset)| {
        let topic = state.topic(&id.topic_id)?.name.clone();
        let set = &state.partition(&id)?.replica_set;
        let local = core.partitions.get(&id).filter(|_| is_current(core, set));
        let lag_records = local.map(|partition| {
            let next = offset.max(partition.log_start_offset());
            (partition.log().high_watermark().0 - next.0).max(0)
        });
        Some(Position {
            topic,
            partition: id.partition.0,
            committed_offset: offset.0,
            lag_records,
        })
    };
    committed.into_iter().filter_map(position).collect()
}

/// Whether this node's replica is the leader or in sync. The high watermark of any other replica may be too low.
fn is_current(core: &Core, set: &ReplicaSet) -> bool {
    let node = core.config.node_id;
    let (leader, _) = core.newest_leader(set);
    let is_in_sync = |replica| core.is_in_sync(set, replica, leader);
    leader == Some(node) || set.kept_on(node).is_some_and(is_in_sync)
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::text::encode;

    use super::*;

    #[test]
    fn series_beyond_the_limit_are_counted_and_not_served() {
        let group = GroupName::new("billing").unwrap();
        let mut gauge = PositionGauge::default();
        for partition in (0..).take(SERIES_MAX + 3) {
            let position = Position {
                topic: TopicName::new("orders").unwrap(),
                partition,
                committed_offset: 7,
                lag_records: None,
            };
            gauge.add(&group, &position, position.committed_offset);
        }
        assert_eq!(gauge.omitted(), 3);
        let (mut registry, mut text) = (Registry::default(), String::new());
        registry.register("group_committed_offset", "Help", gauge.family);
        encode(&mut text, &registry).unwrap();
        assert_eq!(text.matches("} 7\n").count(), SERIES_MAX);
    }
}
