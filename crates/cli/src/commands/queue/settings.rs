//! `floe queue create`, and the settings that it shares with other commands.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use floe_admin::queues::NewQueue;
use floe_client::AlterQueueRequest;
use floe_metadata::{DEAD_LETTER_TOPIC, KEY_ORDERING, SHARE_SETTINGS};
use floe_model::units::parse_duration;
use floe_process::failure::CommandError;
use floe_process::nearest::nearest;
use floe_process::stderr::say;
use serde::Serialize;
use serde_json::json;

use super::review::{Planned, Review};
use super::{dead_letter_topic, explain};
use crate::arguments::{ConnectArgs, OutputArgs};
use crate::commands::topic::settings::checked_pairs;
use crate::connect::connection::Connection;

/// The settings that have flags of their own.
#[derive(Args, Debug)]
pub(super) struct SettingFlags {
    /// Deliver each record only this long after it was produced, up to 24h (share.delivery.delay.ms)
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    delay: Option<Duration>,
    /// Shorten each backoff by a random part of up to this percentage (share.retry.backoff.jitter.percent)
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(..=100))]
    jitter: Option<u8>,
    /// Deliver a record only after the earlier records with its key are finished (share.key.ordering.enable)
    #[arg(long)]
    ordered: bool,
}

impl SettingFlags {
    /// Returns these settings together with those given as KEY=VALUE.
    pub(super) fn joined_with(
        &self,
        pairs: &[String],
    ) -> Result<BTreeMap<String, String>, CommandError> {
        let mut settings = BTreeMap::from_iter(checked_pairs(pairs, check_key)?);
        let flagged = [
            (
                "share.delivery.delay.ms",
                self.delay.map(|it| it.as_millis().to_string()),
            ),
            (
                "share.retry.backoff.jitter.percent",
                self.jitter.map(|it| it.to_string()),
            ),
            (KEY_ORDERING, self.ordered.then(|| true.to_string())),
        ];

        for (key, value) in flagged {
            if let Some(value) = value
                && settings.insert(key.to_owned(), value).is_some()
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
    flags: SettingFlags,
    /// Succeed without a change if the queue exists
    #[arg(long)]
    if_not_exists: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Serialize)]
struct Created<'a> {
    queue: &'a str,
    created: bool,
    #[serde(flatten)]
    review: Review,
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
    let chosen = args.flags.joined_with(&args.settings)?;
    let new = NewQueue::new(queue, topics, chosen).map_err(|what| {
        CommandError::usage(what).next(format!("name another:  --config {DEAD_LETTER_TOPIC}=TOPIC"))
    })?;

    let connection = Connection::open(&args.connect).await?;
    let admin = connection.working_admin();
    let explain = |error| explain(&connection, &error, queue);
    if new.exists(&admin).await.map_err(explain)? {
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

    let letters = dead_letter_topic::suiting(&connection, topics).await?;
    if let Err(error) = Box::pin(new.create(&admin, letters)).await {
        return Err(match new.dead_letter_advice(&error) {
            Some(advice) => explain(error).also(&format!(
                "{advice} with:  --config {DEAD_LETTER_TOPIC}=TOPIC"
            )),
            None => explain(error),
        });
    }

    announce_creation(queue, new.dead_letter_topic().unwrap_or_default());
    let created = Planned::created(&connection, queue, new.settings, topics).await;
    args.output.json_only(&Created {
        queue,
        created: true,
        review: Box::pin(created.review(&connection, queue)).await,
    })
}
