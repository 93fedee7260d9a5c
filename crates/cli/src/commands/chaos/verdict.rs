//! Checks the history of a run, writes the HTML report, prints the verdict and chooses the exit code.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::time::Duration;

use floe_client::ErrorKind;
use floe_jepsen::live::Workload;
use floe_jepsen::report::{Page, SkippedFault};
use floe_jepsen::{AnomalyKind, Doubt, Report, Verdict, judge, read_history};
use floe_model::ordering::CollectMap as _;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use serde::Serialize;

use super::ChaosArgs;
use super::fault::FaultKind;
use crate::ui::output::Stdout;

const HISTORY: &str = "history.jsonl";
const PAGE: &str = "report.html";
/// Longer than the sessions of the members.
const GROUP_LIMIT: Duration = Duration::from_secs(10);
const GROUP_PAUSE: Duration = Duration::from_millis(200);

/// What a run leaves.
pub(super) struct Evidence<'a> {
    pub(super) workload: &'a Workload,
    pub(super) skipped: Vec<SkippedFault>,
    pub(super) seed: u64,
}

/// What is printed.
#[derive(Serialize)]
pub(super) struct Document {
    verdict: Verdict,
    operations: u64,
    acked: u64,
    lost: u64,
    faults: BTreeMap<FaultKind, u64>,
    skipped: Vec<SkippedFault>,
    report: String,
    history: String,
    anomalies: BTreeMap<AnomalyKind, u64>,
    doubts: Vec<Doubt>,
    troubles: Vec<String>,
    unavailable_ms_max: u64,
    seed: u64,
}

/// Where the history of a run is written.
pub(super) fn history_file(args: &ChaosArgs) -> PathBuf {
    args.report.join(HISTORY)
}

fn page_file(args: &ChaosArgs) -> PathBuf {
    args.report.join(PAGE)
}

/// Verifies that the history and the report can be written, before the run starts.
pub(super) fn check_writable(args: &ChaosArgs) -> Result<(), CommandError> {
    let refuse = |path: &Path, error| cannot_write(ExitStatus::Usage, path, &error);
    std::fs::create_dir_all(&args.report).map_err(|error| refuse(&args.report, error))?;
    for file in [history_file(args), page_file(args)] {
        let opened = File::options().create(true).append(true).open(&file);
        opened.map_err(|error| refuse(&file, error))?;
    }
    Ok(())
}

/// The error for a report file that cannot be written. The caller chooses the exit code `status`, which depends on
/// whether the chaos run has already taken place.
pub(super) fn cannot_write(status: ExitStatus, path: &Path, error: &io::Error) -> CommandError {
    CommandError::new(status, format!("cannot write {}: {error}", path.display()))
        .next("choose another directory:  floe chaos --report DIR")
}

/// Checks the history and cleans up. A temporary topic is kept for inspection if the check fails.
pub(super) async fn conclude(
    args: &ChaosArgs,
    evidence: &Evidence<'_>,
) -> Result<Document, CommandError> {
    let judged = judge_run(args, evidence);
    let is_invalid = matches!(&judged, Ok(document) if document.verdict == Verdict::Invalid);
    if is_invalid && evidence.workload.target.is_scratch {
        let topic = &evidence.workload.target.topic;
        say(format_args!("topic '{topic}' is kept for inspection"));
    } else {
        clean_up(evidence.workload).await;
    }
    judged
}

fn judge_run(args: &ChaosArgs, evidence: &Evidence<'_>) -> Result<Document, CommandError> {
    let path = history_file(args);
    let unwritten = |path: &Path, error| cannot_write(ExitStatus::Partial, path, &error);
    let finished = evidence.workload.book.finish();
    finished.map_err(|error| unwritten(&path, error))?;
    let history = File::open(&path).map_err(|error| unwritten(&path, error))?;
    let history = read_history(BufReader::new(history)).map_err(|error| {
        CommandError::new(
            ExitStatus::Partial,
            format!("the history cannot be checked: {error}"),
        )
        .at(path.display().to_string())
    })?;
    let mut checked = judge(&history);
    let troubles = evidence.workload.book.troubles();
    if !troubles.is_empty() {
        checked.verdict = Verdict::Invalid;
    }
    let document = document(args, evidence, &checked, troubles);
    let html = Page {
        title: &format!("floe chaos on topic {}", evidence.workload.target.topic),
        history: &history,
        report: &checked,
        remarks: &document.troubles,
        skipped: &document.skipped,
    }
    .html();
    let page = page_file(args);
    std::fs::write(&page, html).map_err(|error| unwritten(&page, error))?;
    Ok(document)
}

impl Document {
    /// The command's result, which is a success only if the verdict is valid.
    pub(super) fn outcome(&self) -> Result<(), CommandError> {
        match self.verdict {
            Verdict::Valid => Ok(()),
            Verdict::Invalid => Err(CommandError::failed("the cluster violated a guarantee")
                .at(format!("{} acknowledged records are lost", self.lost))
                .next(format!("see the report:  {}", self.report))),
            Verdict::Unknown => {
                let doubts: Vec<_> = self.doubts.iter().map(Doubt::to_string).collect();
                let what = "no violation was found, but the run is inconclusive";
                Err(CommandError::new(ExitStatus::Partial, what)
                    .at(doubts.join("; "))
                    .next(format!("see the report:  {}", self.report)))
            }
        }
    }
}

/// Deletes the group and topic that the run created, and reports any that cannot be deleted.
pub(super) async fn clean_up(workload: &Workload) {
    let admin = workload.client.admin();
    let group = workload.group();
    let deadline = workload.book.elapsed() + GROUP_LIMIT;
    loop {
        match admin.delete_group(group.as_str()).await {
            // A member that could not leave the group remains in it until its session expires.
            Err(error)
                if error.kind() == ErrorKind::GroupNotEmpty
                    && workload.book.elapsed() < deadline =>
            {
                tokio::time::sleep(GROUP_PAUSE).await;
            }
            Err(error) if error.kind() != ErrorKind::NotFound => {
                say(format_args!("cannot delete group '{group}': {error}"));
                break;
            }
            Ok(()) | Err(_) => break,
        }
    }
    let topic = &workload.target.topic;
    if workload.target.is_scratch
        && let Err(error) = admin.delete_topic(topic.as_str()).await
    {
        say(format_args!("cannot delete topic '{topic}': {error}"));
    }
}

fn document(
    args: &ChaosArgs,
    evidence: &Evidence<'_>,
    checked: &Report,
    troubles: Vec<String>,
) -> Document {
    let landed = |kind: &FaultKind| checked.faults.get(kind.name()).copied().unwrap_or(0);
    let faults = args
        .faults
        .iter()
        .map(|kind| (*kind, landed(kind)))
        .collect_map();
    let mut skipped = evidence.skipped.clone();
    for (kind, count) in &faults {
        let is_named = skipped.iter().any(|line| line.fault == kind.name());
        if *count == 0 && !is_named {
            skipped.push(SkippedFault {
                fault: kind.name().to_owned(),
                reason: "none took effect during the run".to_owned(),
            });
        }
    }
    let gap = evidence.workload.pulse.longest_gap();
    Document {
        verdict: checked.verdict,
        operations: checked.operations,
        acked: checked.sent_ok,
        lost: checked.lost,
        faults,
        skipped,
        report: page_file(args).display().to_string(),
        history: history_file(args).display().to_string(),
        anomalies: checked
            .anomalies
            .iter()
            .map(|(kind, found)| (*kind, found.count))
            .collect(),
        doubts: checked.doubts.clone(),
        troubles,
        unavailable_ms_max: u64::try_from(gap.as_millis()).unwrap_or(u64::MAX),
        seed: evidence.seed,
    }
}

/// Prints the verdict as text or JSON.
pub(super) fn print(args: &ChaosArgs, document: &Document) -> Result<(), CommandError> {
    let mut out = Stdout::new();
    out.document(args.output.output, document, |document| {
        let faults: Vec<_> = document
            .faults
            .iter()
            .map(|(kind, count)| format!("{count} {kind}"))
            .collect();
        let mut lines = vec![
            ("verdict", document.verdict.name().to_owned()),
            ("operations", document.operations.to_string()),
            ("acknowledged", document.acked.to_string()),
            ("lost", document.lost.to_string()),
            ("faults", faults.join(", ")),
            (
                "unavailable",
                format!(
                    "{} ms at most, on one partition",
                    document.unavailable_ms_max
                ),
            ),
        ];
        for SkippedFault { fault, reason } in &document.skipped {
            lines.push(("skipped", format!("{fault}: {reason}")));
        }
        for trouble in &document.troubles {
            lines.push(("trouble", trouble.clone()));
        }
        for (kind, count) in &document.anomalies {
            lines.push(("anomaly", format!("{count} {kind:?}")));
        }
        lines.push(("report", document.report.clone()));
        lines.push(("history", document.history.clone()));
        lines.push(("seed", document.seed.to_string()));
        lines
    })
}
