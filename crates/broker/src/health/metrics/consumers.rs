//! Metrics of the consumer groups that this node coordinates: member count and lag.
//!
//! Lag is the difference between a committed offset and the high watermark of the local replica. A partition
//! without a replica on the coordinator therefore has no lag series.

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
/// The maximum number of lag series.
const LAGS_MAX: usize = 10_000;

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

/// Returns the number of omitted series.
pub(super) fn add(core: &Core, state: &State, to: &mut Registry) -> usize {
    let members = Family::<GroupLabel, Gauge>::default();
    let lag = Family::<LagLabels, Gauge>::default();
    let (mut groups_left, mut lags_left, mut omitted) = (GROUPS_MAX, LAGS_MAX, 0);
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
            let lags = lags(core, state, &coordinator, group);
            omitted += lags.len().saturating_sub(lags_left);
            for (labels, records) in lags.into_iter().take(lags_left) {
                lags_left -= 1;
                lag.get_or_create(&labels).set(records);
            }
        }
    }
    to.register(
        "group_members",
        "Members of a consumer group that this node coordinates",
        members,
    );
    to.register_with_unit(
        "group_lag",
        "Consumer lag: records between a group's committed offset and the high watermark. Reported by the group's coordinator, for partitions of which it has a replica",
        Unit::Other("records".to_owned()),
        lag,
    );
    omitted
}

/// The lag of a group in each partition that has a replica on this node.
fn lags(
    core: &Core,
    state: &State,
    coordinator: &Coordinator,
    group: &GroupName,
) -> Vec<(LagLabels, i64)> {
    let committed = coordinator.state.lock();
    let lag = |(id, stored): (&TopicIdPartition, &CommittedOffset)| {
        let (topic, partition) = state.topic(&id.topic_id).zip(core.partitions.get(id))?;
        let labels = LagLabels {
            group: group.to_string(),
            topic: topic.name.to_string(),
            partition: id.partition.0,
        };
        let next = stored.offset.max(partition.log_start_offset());
        let records = partition.log().high_watermark().0 - next.0;
        Some((labels, records.max(0)))
    };
    committed.committed_by(group).filter_map(lag).collect()
}
