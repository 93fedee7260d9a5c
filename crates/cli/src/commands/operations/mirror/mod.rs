//! `floe mirror`: copies topics from another cluster, and moves applications to this one.

mod acls;
mod add;
mod check;
mod cutover;
mod failover;
mod status;
mod stranded;
mod verify;

use std::time::Duration;

use clap::{Args, Subcommand};
use floe_client::{
    ErrorKind, FailureDetail, MirrorAction, MirrorName, MirrorOutcome, MirrorPhase, MirrorStatus,
    MirrorTopic, SourceProblem, SourceReport, TopicName,
};
use floe_model::excluded_by;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use serde_json::json;

use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs};
use crate::connect::connection::Connection;

/// The pause between two looks at a mirror's status.
const POLL: Duration = Duration::from_millis(100);

/// Subcommands of `floe mirror`.
#[derive(Debug, Subcommand)]
pub(crate) enum MirrorCommand {
    /// List what a migration from a source would break, and the space and time that it needs
    ///
    /// It changes nothing. The exit code is 1 if something would break.
    Check(check::CheckArgs),
    /// Begin to copy topics and group offsets from a source, or add topics to its mirror
    Add(add::AddArgs),
    /// Show the state and the lag of mirrored topics
    Status(status::StatusArgs),
    /// Compare the records of mirrored topics with those of the source
    ///
    /// The exit code is 1 if they differ or cannot be read.
    Verify(verify::VerifyArgs),
    /// Compare the source's ACLs with those of this cluster, or copy them
    Acls(acls::AclsArgs),
    /// Wait until a stopped consumer group or queue can continue in this cluster
    Wait(cutover::WaitArgs),
    /// Make topics writable once their source is idle and completely copied
    ///
    /// It does not begin if a topic is stopped, unverified or behind, or with --all, if a selected one is not mirrored.
    Promote(cutover::PromoteArgs),
    /// Make topics writable at once, without the records that only the source has
    Failover(failover::FailoverArgs),
    /// Delete a mirror whose topics are all promoted or deleted
    Delete(DeleteArgs),
}

/// The mirror that a command is about.
#[derive(Args, Debug)]
pub(crate) struct Target {
    /// The source, as its file in the directory mirror.sources is named
    #[arg(value_name = "SOURCE")]
    name: MirrorName,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Arguments of `floe mirror delete`.
#[derive(Args, Debug)]
pub(crate) struct DeleteArgs {
    #[command(flatten)]
    target: Target,
    /// Succeed if the mirror does not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// The topics that a command is about.
#[derive(Args, Debug)]
struct Selection {
    /// The topics
    #[arg(value_name = "TOPIC", required_unless_present = "all", value_parser = |it: &str| TopicName::new(it))]
    topics: Vec<TopicName>,
    /// All topics of the mirror
    #[arg(long, conflicts_with = "topics")]
    all: bool,
}

/// A connection for the commands about one mirror.
struct Mirror {
    name: MirrorName,
    connection: Connection,
}

impl Mirror {
    async fn open(target: &Target) -> Result<Self, CommandError> {
        Ok(Self {
            name: target.name.clone(),
            connection: Connection::open(&target.connect).await?,
        })
    }

    async fn change(&self, action: MirrorAction) -> Result<MirrorOutcome, CommandError> {
        let outcome = self
            .connection
            .working_admin()
            .change_mirror(&self.name, action)
            .await;
        outcome.map_err(|error| self.explain(&error).unknown_if(error.is_outcome_unknown()))
    }

    /// Makes the mirror follow its source now. Returns what it does not copy.
    async fn refresh(&self) -> Result<Vec<SourceProblem>, CommandError> {
        Ok(match self.change(MirrorAction::Refresh).await? {
            MirrorOutcome::Added(report) => report.problems,
            _ => Vec::new(),
        })
    }

    /// A node refuses a request as invalid also if the fault lies with the source.
    fn explain(&self, error: &floe_client::Error) -> CommandError {
        match error.detail() {
            Some(FailureDetail::Reason(why)) if error.kind() == ErrorKind::InvalidInput => {
                CommandError::failed(why.to_string())
            }
            _ => self.connection.explain(error),
        }
    }

    async fn status(&self) -> Result<MirrorStatus, CommandError> {
        let all = self
            .connection
            .working_admin()
            .mirrors()
            .await
            .map_err(|error| self.connection.explain(&error))?;
        all.into_iter()
            .find(|it| it.name == self.name)
            .ok_or_else(|| unknown(&self.connection, &self.name))
    }

    /// The status of the named topics, and its time.
    async fn topics(&self, names: &[TopicName]) -> Result<(Vec<MirrorTopic>, i64), CommandError> {
        let MirrorStatus {
            mut topics, at_ms, ..
        } = self.status().await?;
        if let Some(name) = names
            .iter()
            .find(|name| topics.binary_search_by(|it| it.name.cmp(name)).is_err())
        {
            return Err(CommandError::new(
                ExitStatus::NotFound,
                format!("the mirror '{}' has no topic '{name}'", self.name),
            )
            .next(self.see_status()));
        }
        topics.retain(|it| names.contains(&it.name));
        Ok((topics, at_ms))
    }

    async fn select(&self, selection: &Selection) -> Result<Vec<TopicName>, CommandError> {
        let topics = match selection.all {
            true => self.status().await?.topics,
            false => self.topics(&selection.topics).await?.0,
        };
        Ok(topics.into_iter().map(|it| it.name).collect())
    }

    /// Like [`Self::select`], but `--all` leaves out the topics that are writable already.
    async fn select_following(
        &self,
        selection: &Selection,
    ) -> Result<Vec<TopicName>, CommandError> {
        if !selection.all {
            return self.select(selection).await;
        }
        let topics = self.status().await?.topics.into_iter();
        Ok(topics
            .filter(|it| it.cutover.is_none())
            .map(|it| it.name)
            .collect())
    }

    fn see_status(&self) -> String {
        format!(
            "see its topics:  floe mirror status {}{}",
            self.name,
            self.connection.here()
        )
    }
}

fn unknown(connection: &Connection, name: &MirrorName) -> CommandError {
    CommandError::new(ExitStatus::NotFound, format!("no such mirror: '{name}'")).next(format!(
        "list the mirrors:  floe mirror status{}",
        connection.here()
    ))
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn warn(text: &str) {
    say(format_args!("warning: {text}"));
}

/// A list that only excludes stands for everything else.
fn patterns_or_all(mut patterns: Vec<String>) -> Vec<String> {
    patterns.retain(|it| !it.is_empty());

    if !patterns.is_empty() && patterns.iter().all(|it| excluded_by(it).is_some()) {
        patterns.push("*".to_owned());
    }
    patterns
}

fn say_connected(mirror: &Mirror, report: &SourceReport, verb: &str) {
    say(format_args!(
        "connected to '{}' ({}, {}); {verb} {} and {}",
        mirror.name,
        counted(report.brokers as usize, "broker"),
        report.protection,
        counted(report.topics.len(), "topic"),
        counted(report.groups as usize, "group")
    ));
}

async fn delete(args: DeleteArgs) -> Result<(), CommandError> {
    let mirror = Mirror::open(&args.target).await?;
    let name = &mirror.name;
    let status = match mirror.status().await {
        Ok(status) => status,
        Err(error) if args.if_exists && error.status() == ExitStatus::NotFound => {
            say(format_args!("there is no mirror '{name}'"));
            return args
                .output
                .json_only(&json!({ "mirror": name, "deleted": false }));
        }
        Err(error) => return Err(error),
    };

    // Nothing reports these once the mirror is deleted. The problems say if the ranges may be incomplete.
    let ranges = stranded::at_source(&status);
    status.problems.iter().for_each(|it| warn(it));

    let mut change = format!("delete mirror '{name}'");
    if !ranges.is_empty() {
        change = format!(
            "{change}, although only the source has {}",
            stranded::summary(&ranges)
        );
    }
    mirror.connection.confirm(args.confirm, &change).await?;
    if let Err(error) = mirror.change(MirrorAction::Delete).await {
        return Err(with_second_failover(&mirror, error).await);
    }

    say(format_args!(
        "deleted the mirror '{name}'; its topics remain"
    ));
    args.output.json_only(&json!({
        "mirror": name,
        "deleted": true,
        "stranded": ranges,
        "problems": status.problems,
    }))
}

/// Names the remedy if a source has returned after a failover, with topics that the mirror had missed.
async fn with_second_failover(mirror: &Mirror, error: CommandError) -> CommandError {
    let Ok(status) = mirror.status().await else {
        return error;
    };

    let has_phase = |phase: MirrorPhase| status.topics.iter().any(|it| it.phase == phase);
    if !has_phase(MirrorPhase::FailedOver) || !has_phase(MirrorPhase::Mirroring) {
        return error;
    }
    error.or_next(&format!(
        "let the remaining topics catch up, and fail them over too:  floe mirror failover {} --all --accept-loss{}",
        mirror.name,
        mirror.connection.here()
    ))
}

/// Runs `floe mirror`.
pub(crate) async fn run(command: MirrorCommand) -> Result<(), CommandError> {
    match command {
        MirrorCommand::Check(args) => Box::pin(check::run(args)).await,
        MirrorCommand::Add(args) => add::run(args).await,
        MirrorCommand::Acls(args) => acls::run(args).await,
        MirrorCommand::Status(args) => status::run(args).await,
        MirrorCommand::Verify(args) => verify::run(args).await,
        MirrorCommand::Wait(args) => cutover::wait(args).await,
        MirrorCommand::Promote(args) => Box::pin(cutover::promote(args)).await,
        MirrorCommand::Failover(args) => Box::pin(failover::run(args)).await,
        MirrorCommand::Delete(args) => delete(args).await,
    }
}
