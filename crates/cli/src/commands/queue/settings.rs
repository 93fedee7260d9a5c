//! `floe queue create` and `floe queue alter`.

use std::collections::BTreeMap;

use clap::{ArgGroup, Args};
use floe_client::{AlterQueueRequest, Error, TopicInfo, TopicName};
use floe_metadata::{DEAD_LETTER_TOPIC, SHARE_SETTINGS};

use super::explain;
use crate::arguments::ConnectArgs;
use crate::commands::topic::settings::checked_pairs;
use crate::connect::connection::Connection;
use crate::ui::failure::CommandError;
use crate::ui::nearest::nearest;
use crate::ui::stderr::say;

const REMOTE_STORAGE: &str = "remote.storage.enable";

/// Where a new queue differs from the defaults, which are Kafka's.
const INITIAL: [(&str, &str); 4] = [
    ("share.auto.offset.reset", "earliest"),
    ("share.isolation.level", "read_committed"),
    ("share.retry.backoff.ms", "1000"),
    ("errors.deadletterqueue.copy.record.enable", "true"),
];

/// Arguments of `floe queue create`.
#[derive(Args, Debug)]
pub(crate) struct CreateArgs {
    /// The queue
    queue: String,
    /// A topic that the queue reads; may be repeated
    #[arg(long = "topic", short = 't', value_name = "TOPIC")]
    topics: Vec<String>,
    /// A setting of the queue, such as share.delivery.count.limit=3; may be repeated
    #[arg(long = "config", visible_alias = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
    /// Succeed without a change if the queue exists
    #[arg(long)]
    if_not_exists: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Arguments of `floe queue alter`.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("change").required(true).multiple(true).args(["topics", "settings", "resets"]))]
pub(crate) struct AlterArgs {
    /// The queue
    queue: String,
    /// A further topic that the queue reads; may be repeated
    #[arg(long = "topic", short = 't', value_name = "TOPIC")]
    topics: Vec<String>,
    /// A new value, such as share.retry.backoff.ms=5s; may be repeated
    #[arg(long = "set", visible_alias = "config", value_name = "KEY=VALUE")]
    settings: Vec<String>,
    /// A setting that returns to its default; may be repeated
    #[arg(long = "reset", value_name = "KEY")]
    resets: Vec<String>,
    #[command(flatten)]
    connect: ConnectArgs,
}

fn check_key(key: &str) -> Result<(), CommandError> {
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

fn with(
    request: AlterQueueRequest,
    topics: &[String],
    settings: &BTreeMap<String, String>,
) -> AlterQueueRequest {
    let request = topics.iter().fold(request, AlterQueueRequest::topic);
    settings
        .iter()
        .fold(request, |request, (key, value)| request.config(key, value))
}

fn is_tiered(topic: &TopicInfo) -> bool {
    topic
        .configs
        .get(REMOTE_STORAGE)
        .is_some_and(|it| it.eq_ignore_ascii_case("true"))
}

/// Whether backups have the records of any of these topics, which must exist.
async fn any_backed_up(connection: &Connection, topics: &[String]) -> Result<bool, CommandError> {
    let admin = connection.working_admin();
    let mut found = Vec::new();
    for topic in topics {
        match admin.describe_topic(topic).await {
            Ok(info) => found.push(info),
            Err(error) => return Err(connection.explain_topic(&error, topic).await),
        }
    }

    let is_compacted = |topic: &TopicInfo| {
        topic
            .configs
            .get("cleanup.policy")
            .is_some_and(|it| it.contains("compact"))
    };
    Ok(found.iter().any(is_tiered)
        || (found.iter().any(is_compacted)
            && admin
                .remote_status()
                .await
                .is_ok_and(|it| it.bucket.is_some())))
}

/// Creates the dead-letter topic unless it exists. A restored queue has passed its failed jobs, so a backup that has the
/// jobs needs their dead letters too.
async fn prepare_dead_letters(
    connection: &Connection,
    target: &str,
    is_backed_up: bool,
) -> Result<(), Error> {
    let admin = connection.working_admin();
    if admin.describe_topic(target).await.is_ok() {
        if is_backed_up {
            warn_unless_tiered(connection, target).await;
        }
        return Ok(());
    }

    let mut request = admin
        .create_topic(target)
        .partitions(1)
        .config("cleanup.policy", "delete")
        .config("errors.deadletterqueue.group.enable", "true");
    if is_backed_up {
        request = request.config(REMOTE_STORAGE, "true");
    }
    request.if_not_exists().send().await.map(drop)
}

async fn warn_unless_tiered(connection: &Connection, target: &str) {
    let topic = connection.working_admin().describe_topic(target).await;
    if topic.is_ok_and(|it| !is_tiered(&it)) {
        say(format_args!(
            "a restore would lose the dead letters; tier them:  floe topic alter {target} --set {REMOTE_STORAGE}=true{}",
            connection.here()
        ));
    }
}

pub(super) async fn create(args: CreateArgs) -> Result<(), CommandError> {
    let CreateArgs { queue, topics, .. } = &args;
    let mut settings =
        BTreeMap::from(INITIAL.map(|(key, value)| (key.to_owned(), value.to_owned())));
    settings.extend(checked_pairs(&args.settings, check_key)?);
    let target = settings
        .remove(DEAD_LETTER_TOPIC)
        .unwrap_or_else(|| format!("dlq.{queue}"));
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
            Ok(())
        } else {
            Err(error)
        };
    }
    let is_backed_up = any_backed_up(&connection, topics).await?;
    // A mistake must not leave a dead-letter topic behind.
    let request = || with(admin.alter_queue(queue).create(), topics, &settings);
    request().validate_only().send().await.map_err(explain)?;
    if !target.is_empty() {
        prepare_dead_letters(&connection, &target, is_backed_up)
            .await
            .map_err(explain)?;
    }
    request()
        .config(DEAD_LETTER_TOPIC, &target)
        .send()
        .await
        .map_err(explain)?;
    match target.is_empty() {
        true => say(format_args!(
            "created queue '{queue}', which discards the records that it gives up"
        )),
        false => say(format_args!(
            "created queue '{queue}', with dead letters in topic '{target}'"
        )),
    }
    Ok(())
}

pub(super) async fn alter(args: AlterArgs) -> Result<(), CommandError> {
    let settings = BTreeMap::from_iter(checked_pairs(&args.settings, check_key)?);
    args.resets.iter().try_for_each(|key| check_key(key))?;
    let (connection, queue) = (Connection::open(&args.connect).await?, &args.queue);
    let (admin, explain) = (connection.working_admin(), |error| {
        explain(&connection, &error, queue)
    });
    // The cluster also stores settings for a name that has no queue, as Kafka does.
    let former = admin.describe_queue(queue).await.map_err(explain)?;
    let request = args
        .resets
        .iter()
        .fold(admin.alter_queue(queue), AlterQueueRequest::reset_config);
    with(request, &args.topics, &settings)
        .send()
        .await
        .map_err(explain)?;
    if let Some(target) = settings.get(DEAD_LETTER_TOPIC).filter(|it| !it.is_empty())
        && admin
            .describe_topic(target)
            .await
            .is_err_and(|it| it.kind() == floe_client::ErrorKind::NotFound)
    {
        say(format_args!(
            "dead letters wait until topic '{target}' is created with errors.deadletterqueue.group.enable=true"
        ));
    }

    let former_target = former
        .settings
        .iter()
        .find(|it| it.name == DEAD_LETTER_TOPIC);
    let target = settings
        .get(DEAD_LETTER_TOPIC)
        .or(former_target.map(|it| &it.value));
    let mut topics = args.topics.clone();
    topics.extend(former.topics.iter().map(|it| it.name.to_string()));
    if let Some(target) = target
        && any_backed_up(&connection, &topics).await.unwrap_or(false)
    {
        warn_unless_tiered(&connection, target).await;
    }

    say(format_args!("altered queue '{queue}'"));
    Ok(())
}
