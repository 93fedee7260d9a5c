//! Metrics for alerting: the problems that `floe doctor` would report, and related gauges for the metadata quorum, the
//! disk, the clock and the feature level.
//!
//! Invariant: no label has a finding's text, so clients cannot add series by creating topics or groups.

use floe_metadata::State;
use floe_rpc::{FindingReport, Severity};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::{Registry, Unit};

use crate::core::Core;
use crate::features::health::findings;
use crate::features::health::findings::{MetadataVotes, Survey};
use crate::report::gauges::{family, value};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SeverityLabel {
    severity: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct FindingLabels {
    finding: String,
    severity: &'static str,
    /// Empty for a finding about the cluster. Scrape jobs in Kubernetes often add a label `node` of their own.
    node_id: String,
}

fn word_for(severity: Severity) -> &'static str {
    match severity {
        Severity::Error => "error",
        Severity::Warning => "warning",
    }
}

fn add_findings(findings: &[FindingReport], to: &mut Registry) {
    let counts = [Severity::Error, Severity::Warning].map(|severity| {
        let same = findings.iter().filter(|one| one.severity == severity);
        let severity = word_for(severity);
        (SeverityLabel { severity }, value(same.count()))
    });
    to.register(
        "finding",
        "Problems that this node reports to floe doctor. Take the maximum over nodes, not the \
         sum",
        family(counts),
    );

    let active = Family::<FindingLabels, Gauge>::default();
    for finding in findings {
        let labels = FindingLabels {
            finding: finding.name.clone(),
            severity: word_for(finding.severity),
            node_id: finding
                .node
                .map(|node| node.to_string())
                .unwrap_or_default(),
        };
        active.get_or_create(&labels).inc();
    }
    to.register(
        "finding_active",
        "The same problems by name and by affected node. A series exists only while its problem does",
        active,
    );
}

pub(super) fn add(core: &Core, state: &State, survey: &Survey, to: &mut Registry) {
    add_findings(&findings::all(core, state, survey), to);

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

#[cfg(test)]
mod tests {
    use floe_model::NodeId;
    use prometheus_client::encoding::text::encode;

    use super::*;
    use crate::report::message::Message;

    #[test]
    fn findings_that_differ_only_in_their_text_share_one_series() {
        let mut findings = Vec::new();
        for topic in 0..1000 {
            let message = Message::new(format!("topic {topic}"), "");
            findings.push(message.warning("few_replicas", None));
        }
        findings.push(Message::new(String::new(), "").error("disk_full", Some(NodeId(2))));

        let mut registry = Registry::default();
        add_findings(&findings, &mut registry);
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();

        let mut series: Vec<&str> = text.lines().filter(|it| !it.starts_with('#')).collect();
        series.sort_unstable();
        assert_eq!(
            series,
            [
                r#"finding_active{finding="disk_full",severity="error",node_id="2"} 1"#,
                r#"finding_active{finding="few_replicas",severity="warning",node_id=""} 1000"#,
                r#"finding{severity="error"} 1"#,
                r#"finding{severity="warning"} 1000"#,
            ]
        );
    }
}
