//! The metrics page of a node: what it [counts](crate::core::Counters), and what its parts keep anyway.
//!
//! Names follow Prometheus: base units, plural unit suffix, `_total` for counters, which the encoder
//! appends. Invariant: every label has a bounded number of values; what exceeds a bound is left out and
//! counted as omitted.

mod consumers;
mod findings;
mod gauges;
mod partitions;
mod replication;
mod storage;

use std::time::Duration;

use floe_access::Phase;
use floe_env::Vfs;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};

use self::gauges::{family, seconds, value};
use crate::core::Core;
use crate::health::findings::Survey;
use crate::health::process_usage::{cpu_us, rss_bytes};

/// Series that were left out because there are too many.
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
    add_process(&*core.env.vfs, &mut all);
    let own = all.sub_registry_with_prefix("floe");
    core.metrics.register(own);
    let build = BuildLabels {
        version: env!("CARGO_PKG_VERSION"),
        commit: core.config.commit,
    };
    own.register("build_info", "The running version", family([(build, 1)]));
    let state = core.metadata.state();
    let survey = Survey::of(core, &state);
    let omitted = [
        ("partitions", partitions::add(core, &survey, own)),
        ("groups", consumers::add(core, &state, own)),
    ];
    findings::add(core, &state, &survey, own);
    replication::add(core, own);
    storage::add(core, own);
    own.register(
        "metrics_omitted",
        "Series left out because there are too many",
        family(omitted.map(|(of, count)| (OmittedLabel { of }, value(count)))),
    );
    own.register(
        "access_open",
        "1 until the cluster is closed to clients that do not log in",
        ConstGauge::new(i64::from(state.access().phase() != Phase::Closed)),
    );
    own.register_with_unit(
        "uptime",
        "Since the node started",
        Unit::Seconds,
        seconds(
            core.env
                .clock
                .now()
                .saturating_sub(core.lifecycle.started_at),
        ),
    );
    let mut text = String::new();
    encode(&mut text, &all).expect("writing to a String does not fail");
    text
}

/// The process, under the names that Prometheus client libraries give it in every program.
fn add_process(vfs: &dyn Vfs, to: &mut Registry) {
    let cpu = Duration::from_micros(cpu_us(vfs).unwrap_or(0));
    to.register_with_unit(
        "process_cpu",
        "Processor time of the process since its start",
        Unit::Seconds,
        ConstCounter::new(cpu.as_secs_f64()),
    );
    to.register_with_unit(
        "process_resident_memory",
        "Resident memory of the process",
        Unit::Bytes,
        ConstGauge::new(rss_bytes(vfs).unwrap_or(0)),
    );
}
