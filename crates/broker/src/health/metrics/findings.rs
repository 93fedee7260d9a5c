//! How many findings there are, for alerts, and the facts behind them that no other gauge has.

use floe_metadata::State;
use floe_rpc::Severity;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use super::gauges::{family, value};
use crate::core::Core;
use crate::health::findings::{MetadataVotes, Survey};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SeverityLabel {
    severity: &'static str,
}

pub(super) fn add(core: &Core, state: &State, survey: &Survey, to: &mut Registry) {
    let findings = core.findings(state, survey);
    let counts = [(Severity::Error, "error"), (Severity::Warning, "warning")];
    let counts = counts.map(|(severity, name)| {
        let same = findings.iter().filter(|one| one.severity() == severity);
        (SeverityLabel { severity: name }, value(same.count()))
    });
    to.register(
        "finding",
        "What is wrong as this node sees it, see floe doctor: take the maximum over nodes, not the \
         sum",
        family(counts),
    );
    let votes = MetadataVotes::of(core);
    to.register(
        "metadata_failures_tolerated",
        "Voters of the metadata that may still fail before the cluster cannot change",
        ConstGauge::new(votes.map_or(0, |votes| votes.failures_tolerated())),
    );
    let disk = core.disk_use();
    to.register_with_unit(
        "storage_size",
        "The file system that holds the data",
        Unit::Bytes,
        ConstGauge::new(disk.size_bytes),
    );
    to.register_with_unit(
        "storage_free",
        "What is free on it",
        Unit::Bytes,
        ConstGauge::new(disk.free_bytes),
    );
    let difference = core.clock.difference();
    let ahead_ms = difference.map_or(0, |difference| difference.ahead_ms);
    to.register_with_unit(
        "clock_offset",
        "How far this node's clock is ahead of the others, if that is more than seconds",
        Unit::Seconds,
        ConstGauge::new(ahead_ms as f64 / 1000.0),
    );
    to.register(
        "level",
        "What every node of the cluster can read",
        ConstGauge::new(i64::from(state.level().0)),
    );
    to.register(
        "level_supported",
        "What this node's build can read",
        ConstGauge::new(i64::from(core.config.level_newest.0)),
    );
}
