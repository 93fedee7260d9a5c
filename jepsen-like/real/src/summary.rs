//! The result of one round, and the summary of a series of rounds.
//!
//! Invariant: a series succeeds only if every round is valid. A round without a result counts as invalid, and
//! `unknown` is not a pass.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_jepsen::report::SkippedFault;
use floe_jepsen::{AnomalyKind, Doubt, Report, Verdict};
use serde::{Deserialize, Serialize};

use crate::fault::FaultKind;
use crate::round_spec::RoundSpec;

/// What a round ends with.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RoundDocument {
    /// Where its randomness came from.
    pub(crate) seed: u64,
    nodes: u32,
    /// What came of it.
    pub(crate) verdict: Verdict,
    operations: u64,
    /// Records acknowledged.
    pub(crate) acked: u64,
    lost: u64,
    bytes_written_once: u64,
    faults: BTreeMap<FaultKind, u64>,
    anomalies: BTreeMap<AnomalyKind, u64>,
    doubts: Vec<Doubt>,
    /// Violations that no operation of the history can express.
    pub(crate) troubles: Vec<String>,
    unavailable_ms_max: u64,
}

impl RoundDocument {
    /// Of a round that was judged.
    pub(crate) fn of(
        order: &RoundSpec,
        report: &Report,
        landed: &BTreeMap<FaultKind, u64>,
        troubles: Vec<String>,
        longest_gap: Duration,
        bytes_written_once: u64,
    ) -> Self {
        let anomalies = report.anomalies.iter();
        Self {
            seed: order.seed,
            nodes: order.nodes,
            verdict: report.verdict,
            operations: report.operations,
            acked: report.sent_ok,
            lost: report.lost,
            bytes_written_once,
            faults: landed.clone(),
            anomalies: anomalies
                .map(|(kind, found)| (*kind, found.count))
                .collect(),
            doubts: report.doubts.clone(),
            troubles,
            unavailable_ms_max: u64::try_from(longest_gap.as_millis()).unwrap_or(u64::MAX),
        }
    }

    /// One line for people.
    pub(crate) fn line(&self) -> String {
        let faults: Vec<_> = self
            .faults
            .iter()
            .map(|(kind, count)| format!("{count} {kind}"))
            .collect();
        let mut line = format!(
            "seed {}: {}, {} nodes, {} acknowledged, {} bytes written once, longest gap {} ms; {}",
            self.seed,
            self.verdict.name(),
            self.nodes,
            self.acked,
            self.bytes_written_once,
            self.unavailable_ms_max,
            faults.join(", ")
        );
        for (kind, count) in &self.anomalies {
            line.push_str(&format!("\n  {count} {kind:?}"));
        }
        for doubt in &self.doubts {
            line.push_str(&format!("\n  {doubt}"));
        }
        for trouble in &self.troubles {
            line.push_str(&format!("\n  {trouble}"));
        }
        line
    }
}

/// The JSON document that is printed after a series of rounds.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Summary {
    valid: u64,
    invalid: u64,
    unknown: u64,
    acked: u64,
    /// A lower bound of the bytes that nodes wrote only to their segments.
    bytes_written_once: u64,
    /// Faults that landed, by kind.
    faults: BTreeMap<FaultKind, u64>,
    /// Always empty, because real processes have no reproducible trace.
    traces: BTreeMap<u64, String>,
    failing_seeds: Vec<u64>,
    skipped: Vec<SkippedFault>,
    /// One command per failing seed.
    reproduce: Vec<String>,
}

impl Summary {
    /// Creates an empty summary. `skipped` lists the faults that will not be injected.
    pub(crate) fn new(skipped: Vec<SkippedFault>) -> Self {
        Self {
            skipped,
            ..Self::default()
        }
    }

    /// Adds a round. A round without a result counts as invalid.
    pub(crate) fn add(&mut self, seed: u64, round: Option<&RoundDocument>, reproduce: String) {
        let verdict = round.map_or(Verdict::Invalid, |round| round.verdict);
        match verdict {
            Verdict::Valid => self.valid += 1,
            Verdict::Invalid => self.invalid += 1,
            Verdict::Unknown => self.unknown += 1,
        }
        if verdict != Verdict::Valid {
            self.failing_seeds.push(seed);
            self.reproduce.push(reproduce);
        }
        for (kind, count) in round.iter().flat_map(|round| &round.faults) {
            *self.faults.entry(*kind).or_default() += count;
        }
        self.acked += round.map_or(0, |round| round.acked);
        self.bytes_written_once += round.map_or(0, |round| round.bytes_written_once);
    }

    /// Adds to `skipped` the faults that were requested and available but never landed.
    pub(crate) fn close(&mut self, asked: &[FaultKind]) {
        let named: BTreeSet<String> = self.skipped.iter().map(|line| line.fault.clone()).collect();
        for kind in asked {
            if !self.faults.contains_key(kind) && !named.contains(kind.name()) {
                self.skipped.push(SkippedFault {
                    fault: kind.name().to_owned(),
                    reason: "none took effect before the run ended".to_owned(),
                });
            }
        }
    }

    /// Whether at least one round ran and all rounds are valid.
    pub(crate) fn is_success(&self) -> bool {
        self.valid > 0 && self.failing_seeds.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round(verdict: Verdict, kills: u64) -> RoundDocument {
        RoundDocument {
            seed: 1,
            nodes: 3,
            verdict,
            operations: 10,
            acked: 5,
            lost: 0,
            bytes_written_once: 7,
            faults: [(FaultKind::Kill, kills)].into(),
            anomalies: BTreeMap::new(),
            doubts: Vec::new(),
            troubles: Vec::new(),
            unavailable_ms_max: 0,
        }
    }

    #[test]
    fn only_valid_rounds_are_a_success() {
        let mut summary = Summary::new(Vec::new());
        assert!(!summary.is_success(), "no round shows nothing");
        summary.add(1, Some(&round(Verdict::Valid, 2)), String::new());
        summary.add(2, Some(&round(Verdict::Valid, 3)), String::new());
        assert!(summary.is_success());
        assert_eq!(summary.bytes_written_once, 14);
        assert_eq!(
            (summary.faults.get(&FaultKind::Kill), summary.acked),
            (Some(&5), 10)
        );
        for (verdict, seed) in [
            (Some(Verdict::Unknown), 3),
            (Some(Verdict::Invalid), 4),
            (None, 5),
        ] {
            let document = verdict.map(|verdict| round(verdict, 0));
            summary.add(seed, document.as_ref(), format!("again {seed}"));
            assert!(!summary.is_success());
        }
        assert_eq!((summary.valid, summary.invalid, summary.unknown), (2, 2, 1));
        assert_eq!(summary.failing_seeds, [3, 4, 5]);
        assert_eq!(summary.reproduce, ["again 3", "again 4", "again 5"]);
    }

    #[test]
    fn what_never_landed_is_named_and_what_is_impossible_keeps_its_reason() {
        let reason = "no such kernel".to_owned();
        let impossible = SkippedFault {
            fault: "delay".to_owned(),
            reason: reason.clone(),
        };
        let mut summary = Summary::new(vec![impossible]);
        summary.add(1, Some(&round(Verdict::Valid, 1)), String::new());
        summary.close(&[FaultKind::Kill, FaultKind::Delay, FaultKind::Pause]);
        let named: Vec<_> = summary
            .skipped
            .iter()
            .map(|line| line.fault.as_str())
            .collect();
        assert_eq!(named, ["delay", "pause"]);
        assert_eq!(summary.skipped.first().unwrap().reason, reason);
    }
}
