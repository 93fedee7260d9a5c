//! `floe chaos`: injects faults into a cluster under load, and checks the history that the clients observed.
//!
//! Each node applies its faults itself and ends them at a deadline, so no fault remains if this command is
//! killed. The history is verified by the checkers of `jepsen-like`, which share no code with the broker.

mod fault;
mod nemesis;
mod nodes;
mod run;
mod screen;
mod target;
mod verdict;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use floe_process::failure::{CommandError, ExitStatus};

use crate::arguments::{ConnectArgs, OutputArgs, parse_count_of};
use fault::FaultKind;

/// Arguments of `floe chaos`.
#[derive(Args, Debug)]
pub(crate) struct ChaosArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    /// How long to inject faults; a plain number counts seconds
    #[arg(long, visible_alias = "duration", value_name = "TIME", default_value_t = 60, value_parser = parse_seconds)]
    seconds: u64,
    /// Kinds of faults to inject
    #[arg(long, value_enum, value_delimiter = ',', value_name = "KIND,...", default_values_t = FaultKind::DEFAULT)]
    faults: Vec<FaultKind>,
    /// Run the workload in this topic, which other clients may use at the same time. A missing topic is
    /// created and deleted afterwards [default: a temporary topic]
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Directory for history.jsonl and report.html
    #[arg(long, value_name = "DIR", default_value = "floe-chaos")]
    report: PathBuf,
    /// Random seed for the fault schedule and the workload [default: random]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    #[command(flatten)]
    output: OutputArgs,
}

fn parse_seconds(text: &str) -> Result<u64, &'static str> {
    match parse_count_of(Duration::from_secs(1), text) {
        Some(seconds @ 1..=86_400) => Ok(seconds),
        _ => Err("expected whole seconds, from 1s to 1d"),
    }
}

/// Runs `floe chaos`.
pub(crate) async fn run(mut args: ChaosArgs) -> Result<(), CommandError> {
    args.faults.sort_unstable();
    args.faults.dedup();
    let document = run::run(&args).await.map_err(without_verdict)?;
    let printed = verdict::print(&args, &document);
    document.outcome()?;
    printed.map_err(without_verdict)
}

/// Changes an error's exit code from 1 (failed) to 5 (unknown outcome), because `floe chaos` reserves exit code 1 for
/// a cluster that violated a guarantee.
fn without_verdict(error: CommandError) -> CommandError {
    let is_plain = error.status() == ExitStatus::Failed;
    error.unknown_if(is_plain)
}
