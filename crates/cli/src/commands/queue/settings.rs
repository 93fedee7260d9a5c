//! `floe queue create` and `floe queue alter`.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{ArgGroup, Args};
use floe_client::{AlterQueueRequest, TopicName};
use floe_console::documents::{PlannedTopics, QueueChecker, QueueProblemRow, queue_settings};
use floe_metadata::{DEAD_LETTER_TOPIC, SHARE_SETTINGS};
use floe_model::units::parse_duration;
use floe_process::failure::CommandError;
use floe_process::nearest::nearest;
use floe_process::stderr::say;
use serde::Serialize;
use serde_json::json;

use super::dead_letter_topic::{self, Needs};
use super::{check, explain};
use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs};
use crate::commands::topic::counted;
use crate::commands::topic::settings::checked_pairs;
use crate::connect::connection::Connection;

/// Where a new queue differs from the defaults, which are Kafka's.
pub(super) const INITIAL: [(&str, &str); 4] = [
    ("share.auto.offset.reset", "earliest"),
    ("share.isolation.level", "read_committed"),
    ("share.retry.backoff.ms", "1000"),
    ("errors.deadletterqueue.copy.record.enable", "true"),
];

/// The settings that have flags of their own.
#[derive(Args, Debug)]
struct TimingArgs {
    /// Deliver each record only this long after it was produced, up to 24h (share.delivery.delay.ms)
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    delay: Option<Duration>,
    /// Shorten each backoff by a random part of up to this percentage (share.retry.backoff.jitter.percent)
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(..=100))]
    jitter: Option<u8>,
}

impl TimingArgs {
    /// Returns these settings together with those given as KEY=VALUE.
    fn joined_with(&self, pairs: &[String]) -> Result<BTreeMap<String, String>, CommandError> {
        let mut settings = BTreeMap::from_iter(checked_pairs(pairs, check_key)?);
        let flagged = [
            (
                "share.delivery.delay.ms",
                self.delay.map(|it| it.as_millis()),
            ),
            (
                "share.retry.backoff.jitter.percent",
                self.jitter.map(u128::from),
            ),
        ];

        for (key, value) in flagged {
            if let Some(value) = value
                && settings.insert(key.to_owned(), value.to_string()).is_some()
            {
                return Err(CommandError::usage(format!(
                    "{key} is given both as a flag and as a setting"
                )));
            }
        }
        Ok(settings)
    }
}

/// Arguments of `floe queue create`.
#[derive(Args, Debug)]
pub(crate) struct CreateArgs {
    /// The queue
    queue: String,
    /// A topic that the queue reads; may be repeated
    #[arg(long = "topic", short = 't', value_name = "TOPIC")]
    topics: Vec<String>,
    /// A setting of the queue, such as share.delivery.count.limit=3; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
    #[command(flatten)]
    timing: TimingArgs,
    /// Succeed without a change if the queue exists
    #[arg(long)]
    if_not_exists: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe queue alter`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("change").required(true).multiple(true).args(["topics", "settings", "resets", "delay", "jitter"]))]
pub(crate) struct AlterArgs {
    /// The queue
    queue: String,
    /// A further topic that the queue reads; may be repeated
    #[arg(long = "topic", short = 't', value_name = "TOPIC")]
    topics: Vec<String>,
    /// A new value, such as share.retry.backoff.ms=5s; may be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
    #[command(flatten)]
    timing: TimingArgs,
    /// A setting that returns to its default; may be repeated
    #[arg(long = "unset", value_name = "KEY", value_delimiter = ',')]
    resets: Vec<String>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

/// The settings of a new queue, including its dead-letter topic.
pub(crate) fn initial(queue: &str) -> BTreeMap<String, String> {
    let mut settings =
        BTreeMap::from(INITIAL.map(|(key, value)| (key.to_owned(), value.to_owned())));
    settings.insert(
        DEAD_LETTER_TOPIC.to_owned(),
        dead_letter_topic::default_name(queue),
    );
    settings
}

pub(crate) fn check_key(key: &str) -> Result<(), CommandError> {
    let keys = SHARE_SETTINGS.iter().map(|setting| setting.key);
    if keys.clone().any(|known| known == key) {
        return Ok(());
    }
    let error = CommandError::usage(format!("unknown queue setting '{key}'"))
        .next("see the settings in docs/queues.md");
    Err(match nearest(key, keys) {
        Some(meant) => error.at(format!("did you mean '{meant}'?")),
        None => error,
    })
}

pub(super) fn with(
    request: AlterQueueRequest,
    topics: &[String],
    settings: &BTreeMap<String, String>,
) -> AlterQueueRequest {
    let request = topics.iter().fold(request, AlterQueueRequest::topic);
    settings
        .iter()
        .fold(request, |request, (key, value)| request.config(key, value))
}

/// `target` is the dead-letter topic, or empty.
pub(super) fn announce_creation(queue: &str, target: &str) {
    if target.is_empty() {
        say(format_args!(
            "created queue '{queue}', which discards the records that it gives up"
        ));
    } else {
        say(format_args!(
            "created queue '{queue}', with dead letters in topic '{target}'"
        ));
    }
}

pub(super) async fn create(args: CreateArgs) -> Result<(), CommandError> {
    let CreateArgs { queue, topics, .. } = &args;
    let mut settings = initial(queue);
    settings.extend(args.timing.joined_with(&args.settings)?);
    let target = settings.remove(DEAD_LETTER_TOPIC).unwrap_or_default();
    if !target.is_empty() && TopicName::new(target.as_str()).is_err() {
        let error = CommandError::usage(format!(
            "'{target}' cannot be the name of the dead-letter topic"
        ));
        return Err(error.next(format!("name another:  --config {DEAD_LETTER_TOPIC}=TOPIC")));
    }
    let connection = Connection::open(&args.connect).await?;
    let (admin, explain) = (connection.working_admin(), |error| {
        explain(&connection, &error, queue)
    });
    if admin
        .queues()
        .await
        .map_err(explain)?
        .iter()
        .any(|it| it.as_str() == queue)
    {
        let error = CommandError::failed(format!("queue '{queue}' already exists"));
        let error = error.next(format!(
            "change it:  floe queue alter {queue} --set KEY=VALUE{}",
            connection.here()
        ));
        return if args.if_not_exists {
            say(format_args!(
                "queue '{queue}' already exists, and keeps its topics and settings"
            ));
            args.output
                .json_only(&json!({ "queue": queue, "created": false }))
        } else {
            Err(error)
        };
    }

    let needs = Needs::of(&connection, topics).await?;
    // A mistake must not leave a dead-letter topic behind.
    let request = || with(admin.alter_queue(queue).create(), topics, &settings);
    request().validate_only().send().await.map_err(explain)?;
    if !target.is_empty() {
        dead_letter_topic::prepare(&connection, &target, needs)
            .await
            .map_err(explain)?;
    }
    request()
        .config(DEAD_LETTER_TOPIC, &target)
        .send()
        .await
        .map_err(explain)?;

    announce_creation(queue, &target);
    let review = Box::pin(review(&connection, queue, topics)).await;
    args.output.json_only(&json!({ "queue": queue, "created": true, "added_topics": review.added, "problems": review.problems }))
}

pub(super) async fn alter(args: AlterArgs) -> Result<(), CommandError> {
    let settings = args.timing.joined_with(&args.settings)?;
    args.resets.iter().try_for_each(|key| check_key(key))?;
    let (connection, queue) = (Connection::open(&args.connect).await?, &args.queue);
    let (admin, explain) = (connection.working_admin(), |error| {
        explain(&connection, &error, queue)
    });
    // The cluster also stores settings for a name that has no queue, as Kafka does.
    let former = admin.describe_queue(queue).await.map_err(explain)?;

    if args.resets.iter().any(|it| it == DEAD_LETTER_TOPIC)
        || settings
            .get(DEAD_LETTER_TOPIC)
            .is_some_and(String::is_empty)
    {
        let action = format!("stop keeping the dead letters of queue '{queue}'");
        connection.confirm(args.confirm, &action).await?;
    }

    let request = args
        .resets
        .iter()
        .fold(admin.alter_queue(queue), AlterQueueRequest::reset_config);
    with(request, &args.topics, &settings)
        .send()
        .await
        .map_err(explain)?;

    say(format_args!("altered queue '{queue}'"));
    let mut added = args.topics.clone();
    added.retain(|name| former.topics.iter().all(|it| it.name.as_str() != name));
    let review = Box::pin(review(&connection, queue, &added)).await;
    args.output.json_only(&json!({ "queue": queue, "altered": true, "added_topics": review.added, "problems": review.problems }))
}

/// A topic that a queue has gained.
#[derive(Serialize)]
struct AddedTopic {
    topic: String,
    existing_records: Option<u64>,
}

/// The consequences of a change.
#[derive(Default)]
pub(super) struct Review {
    added: Vec<AddedTopic>,
    problems: Vec<QueueProblemRow>,
}

/// Says what a queue that was just changed delivers from its `added` topics, and how it conflicts with its topics.
pub(super) async fn review(connection: &Connection, queue: &str, added: &[String]) -> Review {
    let mut review = Review::default();
    let Ok(described) = connection.admin().describe_queue(queue).await else {
        return review;
    };

    let settings = queue_settings(&described);
    for topic in added {
        let existing_records = check::new_jobs(connection, topic, &settings).await;
        if let Some(count @ 1..) = existing_records {
            let records = counted(
                usize::try_from(count).unwrap_or(usize::MAX),
                "existing record",
            );
            say(format_args!("it will deliver {records} of topic '{topic}'"));
        }

        review.added.push(AddedTopic {
            topic: topic.clone(),
            existing_records,
        });
    }

    let mut checker = QueueChecker::new(connection.admin());
    let problems = checker
        .check_described(&described, &PlannedTopics::default())
        .await;
    review.problems = check::warn(connection, queue, &problems);
    review
}
