//! `floe mirror`: copies topics from another cluster, and moves applications to this one.

mod cutover;
mod source;
mod status;
mod verify;

use std::time::Duration;

use clap::{Args, Subcommand};
use floe_client::{
    ErrorKind, FailureDetail, MirrorAction, MirrorName, MirrorOutcome, MirrorStatus, MirrorTopic,
    TopicName,
};

use crate::arguments::ConnectArgs;
use crate::connect::connection::Connection;
use crate::ui::failure::{CommandError, ExitStatus};
use crate::ui::stderr::say;

/// The pause between two looks at a mirror's status.
const POLL: Duration = Duration::from_millis(100);

/// Subcommands of `floe mirror`.
#[derive(Debug, Subcommand)]
pub(crate) enum MirrorCommand {
    /// List what a migration from a source would break, and the space and time that it needs
    ///
    /// It changes nothing. The exit code is 1 if something would break.
    Check(source::CheckArgs),
    /// Begin to copy topics and group offsets from a source, or add topics to its mirror
    Add(source::AddArgs),
    /// Show the state and the lag of mirrored topics
    Status(status::StatusArgs),
    /// Compare the records of mirrored topics with those of the source
    ///
    /// The exit code is 1 if they differ or cannot be read.
    Verify(verify::VerifyArgs),
    /// List the source's ACLs that this cluster lacks
    Acls(source::AclsArgs),
    /// Wait until a stopped consumer group can continue in this cluster
    Wait(cutover::WaitArgs),
    /// Make topics writable once their source is idle and completely copied
    Promote(cutover::PromoteArgs),
    /// Make topics writable at once, without the records that only the source has
    Failover(cutover::FailoverArgs),
    /// Delete a mirror whose topics are all promoted or deleted
    Delete(Target),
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

/// Runs `floe mirror`.
pub(crate) async fn run(command: MirrorCommand) -> Result<(), CommandError> {
    match command {
        MirrorCommand::Check(args) => source::check(args).await,
        MirrorCommand::Add(args) => source::add(args).await,
        MirrorCommand::Acls(args) => source::acls(args).await,
        MirrorCommand::Status(args) => status::run(args).await,
        MirrorCommand::Verify(args) => verify::run(args).await,
        MirrorCommand::Wait(args) => cutover::wait(args).await,
        MirrorCommand::Promote(args) => cutover::promote(args).await,
        MirrorCommand::Failover(args) => cutover::fail_over(args).await,
        MirrorCommand::Delete(target) => {
            let mirror = Mirror::open(&target).await?;
            mirror.status().await?;
            mirror.change(MirrorAction::Delete).await?;
            say(format_args!(
                "deleted the mirror '{}'; its topics remain",
                mirror.name
            ));
            Ok(())
        }
    }
}
