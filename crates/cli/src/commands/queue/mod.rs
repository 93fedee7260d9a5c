//! `floe queue`: manages queues, which Kafka calls share groups, and processes their records.

mod alter;
pub(super) mod check;
pub(super) mod dead_letter_topic;
mod dead_letters;
mod describe;
pub(super) mod losses;
mod offsets;
mod review;
pub(super) mod settings;
mod work;

use clap::{Args, Subcommand};
use floe_admin::queues::QueueImpact;
use floe_client::{Error, ErrorKind};
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::nearest::nearest;
use floe_process::stderr::say;
use serde_json::json;

use crate::arguments::{ConfirmArgs, ConnectArgs, OutputArgs};
use crate::connect::connection::Connection;

/// Subcommands of `floe queue`.
#[derive(Debug, Subcommand)]
pub(crate) enum QueueCommand {
    /// Create a queue with a backoff and a dead-letter topic
    ///
    /// The queue starts at the first record of its topics, and gets only committed records. Its dead-letter topic is
    /// dlq.QUEUE, which is created if necessary. docs/queues.md lists the settings.
    Create(settings::CreateArgs),
    /// Change the settings of a queue, or add or remove topics
    Alter(alter::AlterArgs),
    /// List queues with their unfinished records
    List(describe::ListArgs),
    /// Show a queue's settings, and its progress in each partition
    Describe(QueueArgs),
    /// Delete a queue that has no consumers, with its unfinished jobs; its dead-letter topic remains
    Delete(DeleteArgs),
    /// Run a command for each record of a queue
    ///
    /// The command is run without a shell, and gets the record's value on standard input. Its environment has
    /// FLOE_RECORD_TOPIC, FLOE_RECORD_PARTITION, FLOE_RECORD_OFFSET, FLOE_RECORD_TIMESTAMP, FLOE_RECORD_DELIVERY, and all
    /// headers as JSON in FLOE_RECORD_HEADERS. If the key or a header is text, it is also in FLOE_RECORD_KEY or
    /// FLOE_RECORD_HEADER_NAME. Exit code 0 accepts the record, 65 rejects it, and any other outcome retries it. After SIGINT
    /// or SIGTERM, running commands may finish; a second signal kills them, and so does the worker's death. With --topic, a
    /// missing queue is created.
    Work(work::WorkArgs),
    /// Kill the commands of the parent process when it dies
    #[command(hide = true)]
    Guard,
    /// List the dead letters that have not been redriven, with their reasons
    ///
    /// With -o json, each letter is one line. With --decode, the table has the values too.
    Dead(dead_letters::DeadArgs),
    /// Deliver the records of the dead letters again, to this queue only
    ///
    /// While the queue is at its limit of open records, the command waits for its consumers, or until a given --timeout.
    /// The position in the dead-letter topic is stored as the consumer group QUEUE.redrive.
    Redrive(dead_letters::RedriveArgs),
    /// Discard the records that wait for a delivery, for this queue only
    ///
    /// Consumers may be running, and keep the records that they hold. The topics and the dead letters remain.
    Purge(offsets::Selection),
    /// Start a queue that has no consumers again at another position
    ///
    /// The queue then delivers all records from that position on, including finished ones, and none before it. The
    /// command warns if that discards unfinished jobs, which --rewind-only keeps.
    Reset(offsets::ResetArgs),
}

/// The arguments of a command that prints something about one queue.
#[derive(Args, Debug)]
pub(crate) struct QueueArgs {
    /// The queue
    queue: String,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `floe queue delete`.
#[derive(Args, Debug)]
pub(crate) struct DeleteArgs {
    /// The queue
    queue: String,
    #[command(flatten)]
    connect: ConnectArgs,
    /// Succeed if the queue does not exist
    #[arg(long)]
    if_exists: bool,
    /// Count the unfinished jobs, without deleting the queue
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `floe queue`.
pub(crate) async fn run(command: QueueCommand) -> Result<(), CommandError> {
    match command {
        QueueCommand::Create(args) => Box::pin(settings::create(args)).await,
        QueueCommand::Alter(args) => Box::pin(alter::run(args)).await,
        QueueCommand::List(args) => Box::pin(describe::list(args)).await,
        QueueCommand::Describe(args) => Box::pin(describe::describe(args)).await,
        QueueCommand::Delete(args) => Box::pin(delete(args)).await,
        QueueCommand::Work(args) => Box::pin(work::run(args)).await,
        QueueCommand::Guard => work::guard::run().await,
        QueueCommand::Purge(args) => Box::pin(offsets::purge(args)).await,
        QueueCommand::Reset(args) => Box::pin(offsets::reset(args)).await,
        QueueCommand::Dead(args) => Box::pin(dead_letters::list(args)).await,
        QueueCommand::Redrive(args) => Box::pin(dead_letters::redrive(args)).await,
    }
}

async fn delete(args: DeleteArgs) -> Result<(), CommandError> {
    let queue = &args.queue;
    let connection = Connection::open(&args.connect).await?;
    let admin = connection.working_admin();

    // The deletion would accept a consumer group too.
    let described = match admin.describe_queue(queue).await {
        Ok(described) => described,
        Err(error) if args.if_exists && error.kind() == ErrorKind::NotFound => {
            say(format_args!("queue '{queue}' did not exist"));
            return args
                .output
                .json_only(&json!({ "queue": queue, "deleted": false }));
        }
        Err(error) => return Err(explain(&connection, &error, queue)),
    };

    let impact = QueueImpact::of_queue_deletion(&described);
    check::announce(&connection, &impact, args.dry_run);
    if args.dry_run {
        say("dry run: nothing was changed");
    } else {
        connection
            .confirm(args.confirm, &format!("delete queue '{queue}'"))
            .await?;
        let deleted = admin.delete_group(queue).await;
        deleted.map_err(|error| explain(&connection, &error, queue))?;
        say(format_args!("deleted queue '{queue}'"));
    }

    let outcome = json!({ "queue": queue, "deleted": !args.dry_run });
    args.output.json_only(&impact.beside(outcome))
}

pub(super) fn explain(connection: &Connection, error: &Error, queue: &str) -> CommandError {
    let list = format!("list the queues:  floe queue list{}", connection.here());
    match error.kind() {
        ErrorKind::NotFound if error.code() == Some(floe_client::ErrorCode::UnknownGroup) => {
            CommandError::new(ExitStatus::NotFound, format!("no such queue: '{queue}'")).next(list)
        }
        ErrorKind::GroupNotEmpty => {
            CommandError::failed(format!("queue '{queue}' has consumers; stop them first"))
        }
        _ if error.code() == Some(floe_client::ErrorCode::InvalidConfig) => {
            let what = error.to_string();
            connection.explain(error).replace(ExitStatus::Usage, what)
        }
        _ => connection.explain(error),
    }
}

/// The existing queue whose name is closest to `queue`, to suggest after a typo.
async fn similar_queue(connection: &Connection, queue: &str) -> Option<String> {
    let queues = connection.admin().queues().await.ok()?;
    let others = queues
        .iter()
        .map(|it| it.as_str())
        .filter(|it| *it != queue);
    nearest(queue, others).map(|it| it.escape_debug().to_string())
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
