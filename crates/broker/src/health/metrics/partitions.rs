//! Gauges of the partition replicas on this node, and of what all partitions lack.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::{Registry, Unit};

use super::gauges::{family, value};
use crate::core::Core;
use crate::health::findings::Survey;

/// Partitions with series of their own; the totals count all.
const PARTITIONS_MAX: usize = 10_000;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PartitionLabels {
    topic: String,
    partition: u32,
}

/// What waits.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct QueueLabel {
    queue: &'static str,
}

/// Answers how many partitions have no series.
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
        "Replicas here whose log is damaged, to be replaced from their peers",
        ConstGauge::new(core.journal.damaged_groups().len()),
    );
    to.register(
        "storage_segments",
        "Files that hold the logs of the partitions here",
        ConstGauge::new(segments),
    );
    to.register(
        "queue_depth",
        "What waits: batches for their commit",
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
        "First uncommitted offset",
        high_watermark,
    );
    to.register(
        "partition_log_end_offset",
        "Next offset to be written",
        log_end_offset,
    );
    to.register(
        "partition_log_start_offset",
        "First readable offset",
        log_start_offset,
    );
    to.register_with_unit(
        "partition_size",
        "Bytes of the replica here",
        Unit::Bytes,
        size,
    );
    to.register(
        "partition_leader",
        "Whether this node leads the partition",
        leader,
    );
}

fn add_totals(survey: &Survey, to: &mut Registry) {
    to.register(
        "partitions_without_leader",
        "Partitions of the cluster without a leader that is alive, as this node sees it: take the \
         maximum over nodes, not the sum",
        ConstGauge::new(survey.without_leader),
    );
    to.register(
        "partitions_under_replicated",
        "Partitions of the cluster with a replica that is silent, damaged or not caught up, as \
         this node sees it: take the maximum over nodes, not the sum",
        ConstGauge::new(survey.under_replicated),
    );
    to.register(
        "partitions_at_risk",
        "Partitions of the cluster that lack replicas and that one more failure stops, as this node \
         sees it: take the maximum over nodes, not the sum",
        ConstGauge::new(survey.at_risk),
    );
}
