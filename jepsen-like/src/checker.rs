//! Runs all checks on a history and combines them into a verdict.
//!
//! Invariants:
//! - Apart from sorting, each check is one pass over the operations or the known values.
//! - `Unknown` is not a pass. It means that the run could not have detected the anomalies.

use std::collections::BTreeMap;

use self::final_reading::final_readings;
use self::lives::Lives;
use crate::version_order::key_logs;
use crate::{
    Action, Anomaly, AnomalyKind, Doubt, Findings, History, Observations, Operation,
    OperationIndex, Report, Verdict,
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
    let logs = key_logs(operations);
    let readings = final_readings(operations);
    let lives = Lives::of(operations, plan.whole_logs);
    let completions = replay::completions(operations);
    let mut found = FindingCollector::default();

    let lost = logs::check(&logs, &readings, &lives, plan, &mut found);
    logs::check_reads(operations, &logs, &mut found);
    lives::check_births(operations, &lives, &mut found);
    order::check_polls(operations, &logs, &lives, &mut found);
    order::check_sends(operations, &logs, &mut found);
    cycles::check(operations, &logs, &mut found);
    let is_whole = plan.whole_logs;
    consumers::check(
        operations,
        &completions,
        &logs,
        &lives,
        is_whole,
        &mut found,
    );
    producers::check_batches(operations, is_whole, &mut found);
    producers::check_acknowledged(operations, &completions, &logs, is_whole, &mut found);
    torn_batches::check(operations, &logs, &readings, &mut found);
    transactions::check(
        operations,
        &completions,
        &logs,
        &readings,
        &lives,
        &mut found,
    );
    watermarks::check(operations, &completions, plan, &mut found);
    ends::check(operations, &logs, plan, &mut found);
    times::check(operations, &completions, &lives, &mut found);
    batches::check(operations, plan.dense_offsets, &mut found);
    if plan.dense_offsets {
        // Compaction rewrites batches, so their bytes are compared only if offsets are dense.
        batches::check_bytes(operations, &mut found);
    }
    batches::check_replicas(operations, &mut found);
    placement::check(operations, &mut found);
    registers::check(operations, &mut found);
    check_troubles(operations, &mut found);
    let downtime = liveness::check(history, &mut found);
    consumers::lag::observe(operations, &logs, &mut found.observations);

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
