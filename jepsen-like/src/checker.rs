//! Runs all checks on a history and combines them into a verdict.
//!
//! Invariants:
//! - Apart from sorting, each check is one pass over the operations or the known values.
//! - `Unknown` is not a pass. It means that the run could not have detected the anomalies.

use std::collections::BTreeMap;

use self::final_reading::final_readings;
use self::lives::Lives;
use self::loss::Resumed;
use crate::version_order::key_logs;
use crate::{
    Action, Anomaly, AnomalyKind, Doubt, Findings, History, Observations, Operation,
    OperationIndex, Plan, Report, Verdict,
};

mod batches;
mod consumers;
mod coverage;
mod cycles;
mod ends;
mod final_reading;
mod graph;
mod linear;
mod liveness;
mod lives;
mod logs;
mod loss;
mod moments;
mod order;
mod placement;
mod producers;
mod registers;
mod replay;
mod times;
mod torn_batches;
mod transactions;
mod watermarks;

/// The number of findings per kind that a report lists in detail. The rest are only counted.
const EXAMPLES_MAX: usize = 20;

/// Judges a history.
#[must_use]
pub fn check(history: &History) -> Report {
    let operations = &history.operations;
    let plan = &history.header.plan;
    let mut found = FindingCollector::default();
    let eras = loss::eras(operations, &mut found);
    let mut lost = match eras.is_empty() {
        true => check_era(operations, plan, Resumed::new(), &mut found),
        false => 0,
    };
    for era in eras {
        // Only the last era has a final read, which also covers the values of the earlier ones.
        found
            .doubts
            .retain(|doubt| !matches!(doubt, Doubt::NotDrained { .. }));
        lost += check_era(&era.operations, plan, era.resumed, &mut found);
    }
    check_troubles(operations, &mut found);
    let downtime = liveness::check(history, &mut found);

    let mut report = coverage::count(history);
    found.doubts.append(&mut report.doubts);
    report.verdict = match (found.by_kind.is_empty(), found.doubts.is_empty()) {
        (false, _) => Verdict::Invalid,
        (true, true) => Verdict::Valid,
        (true, false) => Verdict::Unknown,
    };
    report.anomalies = found.by_kind;
    report.doubts = found.doubts;
    report.observations = found.observations;
    report.lost = lost;
    report.downtime = downtime;
    report
}

/// Checks operations between which nothing was reported as lost. Returns the number of lost values.
fn check_era(
    operations: &[Operation],
    plan: &Plan,
    resumed: Resumed,
    found: &mut FindingCollector,
) -> u64 {
    let logs = key_logs(operations);
    let readings = final_readings(operations);
    let lives = Lives::of(operations, plan.whole_logs, resumed);
    let completions = replay::completions(operations);

    let lost = logs::check(&logs, &readings, &lives, plan, found);
    logs::check_reads(operations, &logs, found);
    lives::check_births(operations, &lives, found);
    order::check_polls(operations, &logs, &lives, found);
    order::check_sends(operations, &logs, found);
    cycles::check(operations, &logs, found);
    let is_whole = plan.whole_logs;
    consumers::check(operations, &completions, &logs, &lives, is_whole, found);
    producers::check_batches(operations, is_whole, found);
    producers::check_acknowledged(operations, &completions, &logs, is_whole, found);
    torn_batches::check(operations, &logs, &readings, found);
    transactions::check(operations, &completions, &logs, &readings, &lives, found);
    watermarks::check(operations, &completions, plan, found);
    ends::check(operations, &logs, plan, found);
    times::check(operations, &completions, &lives, found);
    batches::check(operations, plan.dense_offsets, found);
    if plan.dense_offsets {
        // Compaction rewrites batches, so their bytes are compared only if offsets are dense.
        batches::check_bytes(operations, found);
    }
    batches::check_replicas(operations, found);
    placement::check(operations, found);
    registers::check(operations, found);
    consumers::lag::observe(operations, &logs, &mut found.observations);
    lost
}

/// Reports the violations that clients or the harness recorded as text.
fn check_troubles(operations: &[Operation], found: &mut FindingCollector) {
    for operation in operations {
        if let Action::Trouble(what) = &operation.action {
            found.add(Anomaly::Trouble {
                what: what.clone(),
                operation: OperationIndex(operation.invoked),
            });
        }
    }
}

/// Collects findings.
#[derive(Default)]
struct FindingCollector {
    by_kind: BTreeMap<AnomalyKind, Findings>,
    doubts: Vec<Doubt>,
    observations: Observations,
}

impl FindingCollector {
    fn add(&mut self, anomaly: Anomaly) {
        self.add_with(anomaly.kind(), || anomaly);
    }

    /// Adds a finding. Its evidence is computed only if the report will list it in detail.
    fn add_with(&mut self, kind: AnomalyKind, evidence: impl FnOnce() -> Anomaly) {
        let findings = self.by_kind.entry(kind).or_default();
        findings.count += 1;
        if findings.examples.len() < EXAMPLES_MAX {
            findings.examples.push(evidence());
        }
    }
}

#[cfg(test)]
mod tests;
