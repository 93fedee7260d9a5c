//! `floe queue work`: runs a command for each record of a queue.
//!
//! Invariants:
//! - No shell is involved, and no part of a record becomes an argument.
//! - A command that cannot be started does not count as a delivery.

mod decoding;
mod environment;
pub(super) mod guard;
mod missing_queue;
mod running;

use std::cell::RefCell;
use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use floe_client::{Error, ErrorCode, Job, QueueConsumer};
use floe_model::units::parse_duration;
use floe_process::Signals;
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use floe_registry::Effort;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

use self::decoding::{JobDecoder, Prepared};
use self::guard::SharedGuard;
use self::running::Running;
use super::{explain, similar_queue};
use crate::arguments::ConnectArgs;
use crate::connect::acl_advice::NeededAcls;
use crate::connect::connection::Connection;
use crate::schemas::decoding::DecodeArgs;

/// `EX_DATAERR` of sysexits.h.
const REJECT_CODE: i32 = 65;
const DECODE_HELP: &str = "Pass keys and values that have an Avro, Protobuf or JSON schema as JSON. A value that cannot be \
                           decoded is rejected. While the registry is unavailable, jobs wait";

/// Arguments of `floe queue work`.
#[derive(Args, Debug)]
#[command(mut_arg("decode", |arg| arg.help(DECODE_HELP)))]
pub(crate) struct WorkArgs {
    /// The queue
    queue: String,
    /// A topic to read; may be repeated [default: all topics of the queue]
    #[arg(long = "topic", short = 't', value_name = "TOPIC")]
    topics: Vec<String>,
    /// How many commands run at the same time
    #[arg(long, short = 'j', default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1000))]
    jobs: u16,
    /// Exit after this many deliveries
    #[arg(long, short = 'n', value_name = "COUNT")]
    count: Option<u64>,
    /// Kill a command that runs longer, with its children, and retry its record
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
    time_limit: Duration,
    #[command(flatten)]
    decode: DecodeArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    /// The command and its arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

pub(super) async fn run(args: WorkArgs) -> Result<(), CommandError> {
    if args.time_limit.is_zero() {
        return Err(CommandError::usage("--time-limit must be above 0"));
    }

    let connection = Connection::open(&args.connect).await?;
    let placeholder = ["TOPIC".to_owned()];
    let topics = if args.topics.is_empty() {
        &placeholder[..]
    } else {
        &args.topics
    };
    let connection = connection.needing(NeededAcls::to_consume(topics, Some(&args.queue)));

    let decoder = JobDecoder::new(
        &connection,
        args.decode.decoder(&connection, Effort::Strict)?,
    );

    let mut jobs = Box::pin(join(&connection, &args)).await?;
    let outcome = Box::pin(work(&mut jobs, &decoder, &connection, &args)).await;
    jobs.close().await;
    outcome
}

async fn join(connection: &Connection, args: &WorkArgs) -> Result<QueueConsumer, CommandError> {
    let queue = &args.queue;
    if !args.topics.is_empty() {
        Box::pin(missing_queue::create(connection, queue, &args.topics)).await?;
    }

    // The time limit ends every job, so the consumer needs no limits of its own.
    let builder = connection
        .client
        .queue(queue)
        .topics(&args.topics)
        .in_flight(args.jobs.into())
        .renew_for(Duration::MAX)
        .isolate_for(Duration::MAX);
    let error = match builder.build().await {
        Ok(jobs) => return Ok(jobs),
        Err(error) => error,
    };

    let shown = explain(connection, &error, queue);
    if error.code() == Some(ErrorCode::UnknownGroup)
        && let Some(meant) = similar_queue(connection, queue).await
    {
        return Err(shown.at(format!("did you mean '{meant}'?")));
    }
    Err(shown)
}

/// Starts a command for each job. After `--count` jobs, an error or a signal, it waits for the running commands.
/// A second signal kills them.
async fn work(
    jobs: &mut QueueConsumer,
    decoder: &JobDecoder<'_>,
    connection: &Connection,
    args: &WorkArgs,
) -> Result<(), CommandError> {
    let mut signals = Signals::install()?;
    let guard = RefCell::new(SharedGuard::start());
    let mut running = FuturesUnordered::new();
    // It holds at most one job, whose decoding must not hold up the outcomes of the running ones.
    let mut preparing = FuturesUnordered::new();

    let mut left = args.count.unwrap_or(u64::MAX);
    let mut outcome = Ok(());
    let mut is_signalled = false;
    let mut is_asking = false;

    loop {
        let wants_job = left > 0 && outcome.is_ok() && !is_signalled;
        if !wants_job && running.is_empty() && preparing.is_empty() {
            return outcome;
        }

        // A request outlasts a signal. Its job must go back, or it would stay locked until the last command ends.
        is_asking |= wants_job && preparing.is_empty();
        let prepared = tokio::select! {
            biased;
            () = signals.next() => {
                if is_signalled {
                    let what = "the running commands were killed, and their records will be retried";
                    return Err(CommandError::failed(what));
                }
                is_signalled = true;
                decoder.stop();
                continue;
            }
            Some(()) = running.next() => continue,
            Some(prepared) = preparing.next() => prepared,
            next = jobs.try_next(), if is_asking => {
                is_asking = false;
                match next {
                    Ok(Some(job)) => preparing.push(decoder.prepare(job)),
                    Ok(None) => left = 0,
                    Err(error) => outcome = Err(explain(connection, &error, &args.queue)),
                }
                continue;
            }
        };

        match prepared {
            Prepared::Ready(job, _) if is_signalled => drop(job.give_back().await),
            Prepared::Ready(job, decoded) => {
                match Running::start(&args.command, &job, &decoded, &guard) {
                    Ok(command) => {
                        left -= 1;
                        running.push(supervise(*job, command, args.time_limit));
                    }
                    Err(error) => {
                        drop(job.give_back().await);
                        outcome = Err(cannot_run(args, &error));
                    }
                }
            }
            Prepared::Rejected => left -= 1,
            Prepared::Postponed => {}
            Prepared::Failed(error) => outcome = Err(error),
        }
    }
}

fn cannot_run(args: &WorkArgs, error: &std::io::Error) -> CommandError {
    let what = format!("cannot run '{}': {error}", args.command[0].display());
    CommandError::failed(what).next("to use a shell:  -- sh -c 'COMMAND'")
}

/// Names a delivery in messages.
fn name_of(job: &Job) -> String {
    let record = job.message();
    format!(
        "{}/{}@{}, delivery {}",
        record.topic,
        record.partition,
        record.offset,
        job.deliveries()
    )
}

fn report_outcome(name: &str, stored: Result<(), Error>) {
    if let Err(error) = stored {
        say(format_args!(
            "{name}: the outcome may not have been stored: {error}"
        ));
    }
}

/// Waits for a job's command, and acknowledges the record according to its exit status.
async fn supervise(job: Job, mut command: Running<'_>, time_limit: Duration) {
    let name = name_of(&job);

    let status = tokio::select! {
        biased;
        status = command.wait() => Some(status.map_err(|error| error.to_string())),
        () = tokio::time::sleep(time_limit) => Some(Err("the time limit was exceeded".to_owned())),
        () = job.lost() => None,
    };
    // This kills the command and its children, unless it has succeeded.
    drop(command);

    let Some(status) = status else {
        say(format_args!(
            "{name}: killed, because its lock was lost and another consumer may have the record"
        ));
        drop(job.give_back().await);
        return;
    };

    let finished = match status {
        Ok(status) if status.success() => job.ack().await,
        Ok(status) if status.code() == Some(REJECT_CODE) => {
            say(format_args!("{name}: rejected"));
            job.reject(format!("the command exited with code {REJECT_CODE}"))
                .await
        }
        failed => {
            let why = match failed {
                Ok(status) => status.to_string(),
                Err(why) => why,
            };
            say(format_args!("{name}: failed ({why})"));
            job.retry().await
        }
    };

    report_outcome(&name, finished);
}
