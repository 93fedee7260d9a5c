//! `floe queue alter`.
//!
//! Removing topics is a request of its own, so the command validates everything before it changes anything.

use std::collections::BTreeMap;

use clap::{ArgGroup, Args};
use floe_admin::queues::{DroppedJobs, QueueImpact, Removal};
use floe_client::{AlterQueueRequest, QueueDescription};
use floe_metadata::DEAD_LETTER_TOPIC;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use serde::Serialize;

use super::review::{Planned, Review};
use super::settings::{SettingFlags, check_key, with};
use super::{check, explain};
use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs};
use crate::connect::connection::Connection;

/// Arguments of `floe queue alter`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("change").required(true).multiple(true).args(["topics", "removed_topics", "settings", "resets", "delay", "jitter", "ordered"]))]
pub(crate) struct AlterArgs {
    /// The queue
    queue: String,
    /// A further topic that the queue reads; may be repeated
    #[arg(long = "topic", short = 't', value_name = "TOPIC")]
    topics: Vec<String>,
    /// A topic that the queue stops reading, which discards its unfinished jobs there; may be repeated. The queue must
    /// have no consumers
    #[arg(long = "remove-topic", value_name = "TOPIC")]
    removed_topics: Vec<String>,
    /// A new value, such as share.retry.backoff.ms=5s; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
    #[command(flatten)]
    flags: SettingFlags,
    /// A setting that returns to its default; may be repeated
    #[arg(long = "unset", value_name = "KEY", value_delimiter = ',')]
    resets: Vec<String>,
    /// Show the jobs that the queue would gain or lose, without changing anything
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

#[derive(Serialize)]
struct Outcome<'a> {
    queue: &'a str,
    altered: bool,
    removed_topics: &'a [String],
    #[serde(flatten)]
    review: Review,
}

impl AlterArgs {
    /// The request for everything but the removal of topics, unless there is nothing else.
    fn request(
        &self,
        connection: &Connection,
        settings: &BTreeMap<String, String>,
    ) -> Option<AlterQueueRequest> {
        if self.topics.is_empty() && settings.is_empty() && self.resets.is_empty() {
            return None;
        }

        let request = connection.working_admin().alter_queue(&self.queue);
        let request = self
            .resets
            .iter()
            .fold(request, AlterQueueRequest::reset_config);
        Some(with(request, &self.topics, settings))
    }

    fn planned(&self, former: &QueueDescription, settings: &BTreeMap<String, String>) -> Planned {
        let mut planned = Planned::unchanged(former);
        planned.settings.retain(|key, _| !self.resets.contains(key));
        planned.settings.extend(settings.clone());

        planned.topics.retain(|topic| !self.removes(topic.as_str()));
        planned.add(&self.topics);
        planned
    }

    fn removes(&self, topic: &str) -> bool {
        self.removed_topics.iter().any(|it| it == topic)
    }

    fn drops_dead_letters(&self, settings: &BTreeMap<String, String>) -> bool {
        self.resets.iter().any(|it| it == DEAD_LETTER_TOPIC)
            || settings
                .get(DEAD_LETTER_TOPIC)
                .is_some_and(String::is_empty)
    }

    /// The unfinished jobs that the change discards.
    fn losses(
        &self,
        former: &QueueDescription,
        settings: &BTreeMap<String, String>,
    ) -> QueueImpact {
        let mut impact = QueueImpact::default();

        for topic in &former.topics {
            let removal = if self.removes(topic.name.as_str()) {
                Removal::All
            } else if self.drops_dead_letters(settings) {
                Removal::AwaitingLetters
            } else {
                continue;
            };
            impact
                .dropped_jobs
                .extend(DroppedJobs::count(&self.queue, topic, &removal));
        }
        impact
    }

    /// What needs the confirmation that a profile can ask for.
    fn destructive_action(&self, settings: &BTreeMap<String, String>) -> Option<String> {
        let mut actions = Vec::new();
        if self.drops_dead_letters(settings) {
            actions.push("stop keeping the dead letters".to_owned());
        }
        for topic in &self.removed_topics {
            actions.push(format!("remove the topic '{topic}'"));
        }

        (!actions.is_empty())
            .then(|| format!("{} of queue '{}'", actions.join(" and "), self.queue))
    }
}

pub(super) async fn run(args: AlterArgs) -> Result<(), CommandError> {
    let settings = args.flags.joined_with(&args.settings)?;
    args.resets.iter().try_for_each(|key| check_key(key))?;
    if let Some(topic) = args.topics.iter().find(|it| args.removes(it)) {
        let what = format!("'{topic}' is both in --topic and in --remove-topic");
        return Err(CommandError::usage(what));
    }

    let queue = &args.queue;
    let connection = Connection::open(&args.connect).await?;
    let explain = |error| explain(&connection, &error, queue);
    // The cluster also stores settings for a name that has no queue, as Kafka does.
    let former = connection
        .working_admin()
        .describe_queue(queue)
        .await
        .map_err(explain)?;

    let removes_topics = !args.removed_topics.is_empty();
    if (args.dry_run || removes_topics)
        && let Some(request) = args.request(&connection, &settings)
    {
        request.validate_only().send().await.map_err(explain)?;
    }
    if removes_topics {
        Box::pin(validate_removal(&connection, &args)).await?;
    }

    let losses = args.losses(&former, &settings);
    check::announce(&connection, &losses, args.dry_run);
    if args.dry_run {
        say("dry run: nothing was changed");
    } else {
        Box::pin(carry_out(&connection, &args, &settings)).await?;
        say(format_args!("altered queue '{queue}'"));
    }

    let planned = args.planned(&former, &settings);
    let mut review = Box::pin(planned.review(&connection, queue)).await;
    review.impact.dropped_jobs = losses.dropped_jobs;
    args.output.json_only(&Outcome {
        queue,
        altered: !args.dry_run,
        removed_topics: &args.removed_topics,
        review,
    })
}

async fn validate_removal(connection: &Connection, args: &AlterArgs) -> Result<(), CommandError> {
    let queue = &args.queue;
    let request = connection
        .working_admin()
        .remove_queue_topics(queue, &args.removed_topics);
    let unread = request.validate_only().send().await;
    let unread = unread.map_err(|error| explain(connection, &error, queue))?;

    if let Some(topic) = unread.first() {
        let what = format!("queue '{queue}' does not read topic '{topic}'");
        let next = format!(
            "see its topics:  floe queue describe {queue}{}",
            connection.here()
        );
        return Err(CommandError::new(ExitStatus::NotFound, what).next(next));
    }
    Ok(())
}

/// Removes the topics last, because that cannot be undone.
async fn carry_out(
    connection: &Connection,
    args: &AlterArgs,
    settings: &BTreeMap<String, String>,
) -> Result<(), CommandError> {
    let queue = &args.queue;
    if let Some(action) = args.destructive_action(settings) {
        connection.confirm(args.confirm, &action).await?;
    }

    let request = args.request(connection, settings);
    let has_other_changes = request.is_some();
    if let Some(request) = request {
        let sent = request.send().await;
        sent.map_err(|error| explain(connection, &error, queue))?;
    }
    if args.removed_topics.is_empty() {
        return Ok(());
    }

    let request = connection
        .working_admin()
        .remove_queue_topics(queue, &args.removed_topics);
    match request.send().await {
        Ok(_) => Ok(()),
        Err(error) if has_other_changes => {
            let what =
                format!("the other changes were made, but the removal of topics failed: {error}");
            Err(CommandError::new(ExitStatus::Partial, what))
        }
        Err(error) => {
            Err(explain(connection, &error, queue).unknown_if(error.is_outcome_unknown()))
        }
    }
}
