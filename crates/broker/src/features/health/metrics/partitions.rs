//! Metrics of the partition replicas on this node, and counts of unhealthy partitions in the whole cluster.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::{Registry, Unit};

use crate::core::Core;
use crate::features::health::findings::Survey;
use crate::report::gauges::{family, value};

/// The maximum number of partitions that get their own metric series. The metrics that sum over partitions always
/// include all partitions.
const PARTITIONS_MAX: usize = 10_000;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PartitionLabels {
    topic: String,
    partition: u32,
}

/// The name of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct QueueLabel {
    queue: &'static str,
}

/// Adds the partition metrics to the registry `to`. Returns the number of partitions whose series were omitted because
/// of `PARTITIONS_MAX`.
pub(super) fn add(core: &Core, survey: &Survey, to: &mut Registry) -> usize {
    let partitions = core.partitions.all();
    let (mut segments, mut waiting) = (0, 0);
    let series: [Family<PartitionLabels, Gauge>; 5] = Default::default();
    for (place, partition) in partitions.iter().enumerate() {
        let log = partition.log();
        segments += log.segments().len();
        waiting += partition.batches_waiting();
        if place >= PARTITIONS_MAX {
            continue;
        }
        let labels = PartitionLabels {
            topic: partition.topic.to_string(),
            partition: partition.key.partition.0,
        };
        let values = [
            log.high_watermark().0,
            log.next_offset().0,
            partition.log_start_offset().0,
            i64::try_from(log.size_bytes()).unwrap_or(i64::MAX),
            i64::from(partition.role().serving_epoch().is_some()),
        ];
        for (family, value) in series.iter().zip(values) {
            family.get_or_create(&labels).set(value);
        }
    }
    add_series(series, to);
    add_totals(survey, to);
    to.register(
        "replicas_damaged",
        "Replicas on this node whose log is damaged and must be rebuilt from other replicas",
        ConstGauge::new(core.journal.damaged_groups().len()),
    );
    to.register(
        "storage_segments",
        "Segment files of the partition replicas on this node",
        ConstGauge::new(segments),
    );
    to.register(
        "queue_depth",
        "Record batches that are waiting to be committed",
        family([(QueueLabel { queue: "batches" }, value(waiting))]),
    );
    partitions.len().saturating_sub(PARTITIONS_MAX)
}

fn add_series(series: [Family<PartitionLabels, Gauge>; 5], to: &mut Registry) {
    let [
        high_watermark,
        log_end_offset,
        log_start_offset,
        size,
        leader,
    ] = series;
    to.register(
        "partition_high_watermark",
        "High watermark of the replica on this node: the first uncommitted offset",
        high_watermark,
    );
    to.register(
        "partition_log_end_offset",
        "Log end offset of the replica on this node: the next offset to be written",
        log_end_offset,
    );
    to.register(
        "partition_log_start_offset",
        "Log start offset of the replica on this node: the first readable offset",
        log_start_offset,
    );
    to.register_with_unit(
        "partition_size",
        "Size of the replica on this node",
        Unit::Bytes,
        size,
    );
    to.register(
        "partition_leader",
        "1 if this node is the leader of the partition, otherwise 0",
        leader,
    );
}

fn add_totals(survey: &Survey, to: &mut Registry) {
    to.register(
        "partitions_without_leader",
        "Partitions in the cluster that are unavailable, because they have no leader with a majority, as seen by this \
         node. Take the maximum over nodes, not the sum",
        ConstGauge::new(survey.without_leader),
    );
    to.register(
        "partitions_under_replicated",
        "Partitions in the cluster with an unreachable, damaged or lagging replica, as \
         seen by this node. Take the maximum over nodes, not the sum",
        ConstGauge::new(survey.under_replicated),
    );
    to.register(
        "partitions_at_risk",
        "Under-replicated partitions that one more failure would make unavailable, as seen by \
         this node. Take the maximum over nodes, not the sum",
        ConstGauge::new(survey.at_risk),
    );
}
