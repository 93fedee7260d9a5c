//! Renders a node's metrics for Prometheus: those of its storage and partitions, and those of every feature.
//!
//! Names follow the Prometheus conventions: base units, a plural unit suffix, and `_total` for counters, which the
//! encoder appends. `docs/metrics.md` is generated from the help strings.
//!
//! Invariant: every label has a bounded number of values. Series beyond a limit are omitted and counted.

mod budgets;
mod findings;
mod partitions;
mod replication;
mod storage;

use std::sync::atomic::Ordering;

use floe_env::ProcessUsage;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use crate::core::Core;
use crate::features::health::findings::Survey;
use crate::report::gauges::{Scrape, family, seconds, value};

/// The kind of series that were omitted because of a limit.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OmittedLabel {
    of: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct BuildLabels {
    version: &'static str,
    commit: &'static str,
}

/// All metrics as OpenMetrics text.
pub(crate) fn render(core: &Core) -> String {
    let mut all = Registry::default();
    add_process(core.env.spawn.process_usage().unwrap_or_default(), &mut all);
    let own = all.sub_registry_with_prefix("floe");
    core.metrics.register(own);
    let build = BuildLabels {
        version: env!("CARGO_PKG_VERSION"),
        commit: core.config.commit,
    };
    own.register(
        "build_info",
        "Always 1. The labels identify the running build",
        family([(build, 1)]),
    );
    let state = core.metadata.state();
    let survey = Survey::of(core, &state);
    let omitted = vec![("partitions", partitions::add(core, &survey, own))];
    findings::add(core, &state, &survey, own);
    budgets::add(core, &state, own);
    replication::add(core, own);
    storage::add(core, own);
    let mut scrape = Scrape {
        registry: own,
        omitted,
    };
    for feature in core.hooks.features() {
        feature.metrics(&mut scrape);
    }
    let omitted = scrape.omitted.into_iter();
    add_limits(core, own);
    add_logging(core, own);
    own.register(
        "metrics_omitted",
        "Partitions, consumer group series or certificates that are omitted because a limit was exceeded",
        family(omitted.map(|(of, count)| (OmittedLabel { of }, value(count)))),
    );
    own.register_with_unit(
        "uptime",
        "Time since the node started",
        Unit::Seconds,
        seconds(core.env.clock.now().saturating_sub(core.process.started_at)),
    );
    let mut text = String::new();
    encode(&mut text, &all).expect("writing to a String does not fail");
    text
}

fn add_limits(core: &Core, to: &mut Registry) {
    to.register_with_unit(
        "memory_limit",
        "The bound on the node's total memory (limits.memory), or 0 if there is none",
        Unit::Bytes,
        ConstGauge::new(core.config.memory.total_bytes().unwrap_or(0)),
    );
}

fn add_logging(core: &Core, to: &mut Registry) {
    let dropped = &core.config.dropped_log_lines;
    to.register(
        "logging_dropped_lines",
        "Log lines, including audit records, that were dropped because stderr was not read in time",
        ConstCounter::new(dropped.lines.load(Ordering::Relaxed)),
    );
    to.register(
        "logging_dropped_audit_records",
        "Audit records that were dropped because stderr was not read in time",
        ConstCounter::new(dropped.audit_records.load(Ordering::Relaxed)),
    );
}

/// Adds the process metrics, under the standard names of the Prometheus client libraries.
fn add_process(usage: ProcessUsage, to: &mut Registry) {
    to.register_with_unit(
        "process_cpu",
        "CPU time that the process has used",
        Unit::Seconds,
        ConstCounter::new(usage.cpu_time.as_secs_f64()),
    );
    to.register_with_unit(
        "process_resident_memory",
        "Resident memory of the process",
        Unit::Bytes,
        ConstGauge::new(usage.resident_bytes),
    );
}
