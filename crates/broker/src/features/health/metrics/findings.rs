//! Metrics for alerting: the number of problems that `floe doctor` would report, and related gauges for the metadata
//! quorum, the disk, the clock and the feature level.

use floe_metadata::State;
use floe_rpc::Severity;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use crate::core::Core;
use crate::features::health::findings;
use crate::features::health::findings::{MetadataVotes, Survey};
use crate::report::gauges::{family, value};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SeverityLabel {
    severity: &'static str,
}

pub(super) fn add(core: &Core, state: &State, survey: &Survey, to: &mut Registry) {
    let findings = findings::all(core, state, survey);
    let counts = [(Severity::Error, "error"), (Severity::Warning, "warning")];
    let counts = counts.map(|(severity, name)| {
        let same = findings.iter().filter(|one| one.severity == severity);
        (SeverityLabel { severity: name }, value(same.count()))
    });
    to.register(
        "finding",
        "Problems that this node reports to floe doctor. Take the maximum over nodes, not the \
         sum",
        family(counts),
    );
    let votes = MetadataVotes::of(core);
    to.register(
        "metadata_failures_tolerated",
        "How many more voters can fail without the metadata quorum losing its majority",
        ConstGauge::new(votes.map_or(0, |votes| votes.failures_tolerated())),
    );
    let disk = core.disk_use();
    to.register_with_unit(
        "storage_size",
        "Size of the file system that holds the data directory",
        Unit::Bytes,
        ConstGauge::new(disk.size_bytes),
    );
    to.register_with_unit(
        "storage_free",
        "Free space on the file system that holds the data directory",
        Unit::Bytes,
        ConstGauge::new(disk.free_bytes),
    );
    let difference = core.clock.difference();
    let ahead_ms = difference.map_or(0, |difference| difference.ahead_ms);
    to.register_with_unit(
        "clock_offset",
        "How far this node's clock is ahead of the other nodes' clocks, or 0 if the difference is within 10 seconds",
        Unit::Seconds,
        ConstGauge::new(ahead_ms as f64 / 1000.0),
    );
    to.register(
        "level",
        "Feature level of the cluster",
        ConstGauge::new(i64::from(state.level().0)),
    );
    to.register(
        "level_supported",
        "Highest feature level that this node's build supports",
        ConstGauge::new(i64::from(core.config.level_newest.0)),
    );
}
