//! Metrics of the consumer groups that this node coordinates: member count, committed offsets and lag.
//!
//! Lag is the difference between a committed offset and the high watermark of the local replica. A partition
//! without a replica on the coordinator therefore has no lag series, and a monitoring system derives its lag from
//! the committed offset and the high watermark that another node reports.

use floe_group::offsets::CommittedOffset;
use floe_metadata::State;
use floe_model::{GroupName, TopicIdPartition};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};

use super::gauges::value;
use crate::core::{Coordinator, Core};

/// The maximum number of consumer groups that get their own metric series.
const GROUPS_MAX: usize = 2_000;
/// The maximum number of committed offsets that get their own metric series.
const POSITIONS_MAX: usize = 10_000;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct GroupLabel {
    group: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct LagLabels {
    group: String,
    topic: String,
    partition: u32,
}

/// The position of a group in one partition.
struct Position {
    labels: LagLabels,
    committed_offset: i64,
    /// `None` if this node has no replica of the partition.
    lag_records: Option<i64>,
}

/// Returns the number of omitted series.
pub(super) fn add(core: &Core, state: &State, to: &mut Registry) -> usize {
    let members = Family::<GroupLabel, Gauge>::default();
    let lag = Family::<LagLabels, Gauge>::default();
    let offsets = Family::<LagLabels, Gauge>::default();
    let (mut groups_left, mut positions_left, mut omitted) = (GROUPS_MAX, POSITIONS_MAX, 0);
    for coordinator in core.coordinators.all() {
        if coordinator.replica.serving_epoch().is_err() {
            continue;
        }
        let groups: Vec<GroupName> = coordinator.state.lock().groups().cloned().collect();
        omitted += groups.len().saturating_sub(groups_left);
        for group in groups.iter().take(groups_left) {
            groups_left -= 1;
            let label = GroupLabel {
                group: group.to_string(),
            };
            let count = state.group(group).map_or(0, |record| record.members.len());
            members.get_or_create(&label).set(value(count));
            let positions = positions(core, state, &coordinator, group);
            omitted += positions.len().saturating_sub(positions_left);
            for position in positions.into_iter().take(positions_left) {
                positions_left -= 1;
                let labels = &position.labels;
                offsets.get_or_create(labels).set(position.committed_offset);
                if let Some(records) = position.lag_records {
                    lag.get_or_create(labels).set(records);
                }
            }
        }
    }
    to.register(
        "group_members",
        "Members of a consumer group that this node coordinates",
        members,
    );
    to.register(
        "group_committed_offset",
        "Committed offset of a consumer group that this node coordinates",
        offsets,
    );
    to.register_with_unit(
        "group_lag",
        "Consumer lag: records between a group's committed offset and the high watermark. Reported by the group's coordinator, for partitions of which it has a replica",
        Unit::Other("records".to_owned()),
        lag,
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
    let committed = coordinator.state.lock();
    let position = |(id, stored): (&TopicIdPartition, &CommittedOffset)| {
        let labels = LagLabels {
            group: group.to_string(),
            topic: state.topic(&id.topic_id)?.name.to_string(),
            partition: id.partition.0,
        };
        let lag_records = core.partitions.get(id).map(|partition| {
            let next = stored.offset.max(partition.log_start_offset());
            (partition.log().high_watermark().0 - next.0).max(0)
        });
        Some(Position {
            labels,
            committed_offset: stored.offset.0,
            lag_records,
        })
    };
    committed.committed_by(group).filter_map(position).collect()
}
