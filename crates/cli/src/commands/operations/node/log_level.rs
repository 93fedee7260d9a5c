//! `floe node log-level`: shows the log levels of the nodes, or changes the level of one for some time.
//!
//! Invariant: the node itself reverts the level, so that does not depend on this command.

use std::time::Duration;

use clap::{Args, ValueEnum};
use floe_admin::gaps::{Gaps, Subject};
use floe_client::{LogLevel, LogOverride, NodeId, NodeLogLevel};
use floe_model::units::{parse_duration, show_ms};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use futures::future::join_all;
use indicatif::HumanDuration;
use serde::Serialize;

use crate::arguments::{ConnectArgs, OutputArgs, OutputForm};
use crate::commands::operations::doctor::LOCAL_ADVICE;
use crate::connect::node_directory::{NodeDirectory, reason_of};
use crate::ui::output::Stdout;

/// Arguments of `floe node log-level`.
#[derive(Args, Debug)]
pub(crate) struct LogLevelArgs {
    /// ID of the node [default: show all nodes]
    #[arg(value_name = "NODE", value_parser = parse_node)]
    node: Option<NodeId>,
    /// The new level [default: show the current one]
    #[arg(value_name = "LEVEL", value_enum, ignore_case = true)]
    level: Option<LevelArg>,
    /// Change only this module, which is a prefix of the field target in the log, where features:: may be omitted. A name that
    /// matches nothing has no effect; can be repeated
    #[arg(long, value_name = "MODULE", value_delimiter = ',', requires = "level")]
    module: Vec<String>,
    /// Return to the configured level after this time, at most 1d
    #[arg(long = "for", value_name = "TIME", default_value = "10m", value_parser = parse_duration, requires = "level")]
    duration: Duration,
    /// Return to the configured level now
    #[arg(long, requires = "node", conflicts_with_all = ["level", "module", "duration"])]
    reset: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum LevelArg {
    Off,
    Error,
    Warn,
    Info,
    Debug,
}

/// The JSON document of `floe node log-level`.
#[derive(Serialize)]
struct Report {
    nodes: Vec<NodeRow>,
    incomplete: Gaps,
}

#[derive(Serialize)]
struct NodeRow {
    id: u32,
    #[serde(flatten)]
    level: LevelDocument,
}

/// The log level of a node.
#[derive(Serialize)]
pub(crate) struct LevelDocument {
    /// The filter with which the node was started.
    configured: String,
    #[serde(rename = "override")]
    log_override: Option<OverrideDocument>,
}

#[derive(Serialize)]
struct OverrideDocument {
    level: &'static str,
    /// Empty for the whole node.
    modules: Vec<String>,
    remaining_ms: u64,
}

fn parse_node(text: &str) -> Result<NodeId, &'static str> {
    let id = text.parse().map(NodeId);
    id.map_err(|_| "expected the ID of a node first, as in:  floe node log-level 1 debug")
}

/// Runs `floe node log-level`.
pub(super) async fn run(args: LogLevelArgs) -> Result<(), CommandError> {
    let log_override = args.log_override()?;
    let directory = NodeDirectory::open(&args.connect).await?;

    let Some(node) = args.node else {
        return show_all(&directory, &args).await;
    };

    if log_override.is_some() || args.reset {
        return change(&directory, node, log_override, args.output).await;
    }
    show_one(&directory, node, args.output.output).await
}

async fn change(
    directory: &NodeDirectory,
    node: NodeId,
    log_override: Option<LogOverride>,
    output: OutputArgs,
) -> Result<(), CommandError> {
    let addr = directory.addr_of(node)?;
    let admin = directory.connection.admin();

    let changed = admin.set_log_level(node, addr, log_override.clone()).await;
    let level = changed.map_err(|error| {
        let shown = directory.explain(&error);
        shown.unknown_if(error.is_outcome_unknown())
    })?;

    let configured = &level.configured;
    match &log_override {
        None => say(format_args!(
            "node {node} logs at its configured level, {configured}"
        )),
        Some(log_override) => say(format_args!(
            "node {node} logs {} at the level {} for {}, and then returns to {configured}",
            scope(&log_override.modules, "all modules"),
            log_override.level.name(),
            show_ms(log_override.duration_ms)
        )),
    }

    output.json_only(&Report::of_one(level))
}

async fn show_one(
    directory: &NodeDirectory,
    node: NodeId,
    form: OutputForm,
) -> Result<(), CommandError> {
    let addr = directory.addr_of(node)?;
    let level = directory.connection.admin().log_level(addr).await;
    let level = level.map_err(|error| directory.explain(&error))?;

    if level.node != node {
        let what = format!("node {} answers at the address of node {node}", level.node);
        return Err(CommandError::failed(what).next(directory.connection.see_status()));
    }
    Report::of_one(level).print(form)
}

async fn show_all(directory: &NodeDirectory, args: &LogLevelArgs) -> Result<(), CommandError> {
    let admin = directory.connection.admin();
    let addrs = &directory.addrs;
    let answers = join_all(addrs.values().map(|addr| admin.log_level(addr))).await;

    let mut report = Report {
        nodes: Vec::new(),
        incomplete: directory.gaps(),
    };
    for (&node, answer) in addrs.keys().zip(answers) {
        let subject = Subject::Node(node);
        match answer {
            Ok(level) if level.node == node => report.nodes.push(NodeRow::new(level)),
            Ok(level) => {
                let reason = format!("node {} answers at its address", level.node);
                report.incomplete.add(subject, reason);
            }
            Err(error) => report.incomplete.add(subject, reason_of(&error)),
        }
    }

    report.print(args.output.output)?;
    if report.incomplete.is_empty() {
        return Ok(());
    }

    crate::ui::gaps::warn(&report.incomplete);
    if args.connect.local.is_some() {
        say(LOCAL_ADVICE);
    }
    Err(CommandError::silent(ExitStatus::Partial as i32))
}

/// The modules of an override, or `all` if it applies to the whole node.
fn scope(modules: &[String], all: &str) -> String {
    if modules.is_empty() {
        return all.to_owned();
    }
    modules.join(",")
}

impl LogLevelArgs {
    /// The requested override. It is checked here, so that a mistake is reported without a cluster.
    fn log_override(&self) -> Result<Option<LogOverride>, CommandError> {
        let level = match self.level {
            None => return Ok(None),
            Some(LevelArg::Off) => LogLevel::Off,
            Some(LevelArg::Error) => LogLevel::Error,
            Some(LevelArg::Warn) => LogLevel::Warn,
            Some(LevelArg::Info) => LogLevel::Info,
            Some(LevelArg::Debug) => LogLevel::Debug,
        };

        let log_override = LogOverride::new(level, self.module.clone(), self.duration);
        if let Err(fault) = log_override.check() {
            return Err(CommandError::usage(fault.to_string()).next(
                "for any other filter, or a lasting one, set log.level and restart the node",
            ));
        }
        Ok(Some(log_override))
    }
}

impl Report {
    fn of_one(level: NodeLogLevel) -> Self {
        Self {
            nodes: vec![NodeRow::new(level)],
            incomplete: Gaps::default(),
        }
    }

    fn print(&self, form: OutputForm) -> Result<(), CommandError> {
        let header = ["NODE", "CONFIGURED", "OVERRIDE", "MODULES", "REMAINING"];

        let mut out = Stdout::new();
        match form {
            OutputForm::Json => out.json(self)?,
            OutputForm::Table => out.table(&header, self.nodes.iter().map(NodeRow::cells))?,
        }
        out.flush()
    }
}

impl NodeRow {
    fn new(level: NodeLogLevel) -> Self {
        Self {
            id: level.node.0,
            level: LevelDocument::new(level),
        }
    }

    fn cells(&self) -> Vec<String> {
        let mut cells = vec![self.id.to_string(), self.level.configured.clone()];

        match &self.level.log_override {
            None => cells.extend(["-"; 3].map(str::to_owned)),
            Some(active) => cells.extend([
                active.level.to_owned(),
                scope(&active.modules, "all"),
                HumanDuration(Duration::from_millis(active.remaining_ms)).to_string(),
            ]),
        }
        cells
    }
}

impl LevelDocument {
    pub(crate) fn new(level: NodeLogLevel) -> Self {
        let log_override = level.log_override.map(|active| OverrideDocument {
            level: active.level.name(),
            modules: active.modules,
            remaining_ms: active.duration_ms,
        });

        Self {
            configured: level.configured,
            log_override,
        }
    }
}
