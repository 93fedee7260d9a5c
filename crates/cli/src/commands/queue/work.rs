//! `floe queue work`: runs a command for each record of a queue.
//!
//! Invariants:
//! - No shell is involved, and no part of a record becomes an argument.
//! - A command that cannot be started does not count as a delivery.

use std::ffi::OsString;
use std::process::Stdio;
use std::time::Duration;

use clap::Args;
use floe_client::Job;
use floe_env::process_tree;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};

use super::explain;
use crate::arguments::ConnectArgs;
use crate::connect::acl_advice::NeededAcls;
use crate::connect::connection::Connection;
use crate::process::Signals;
use crate::server::config::value::parse_duration;
use crate::ui::failure::CommandError;
use crate::ui::stderr::say;

/// `EX_DATAERR` of sysexits.h.
const REJECT_CODE: i32 = 65;
/// A longer key could exceed the system's limit on an environment variable.
const KEY_BYTES_MAX: usize = 32 << 10;

/// Arguments of `floe queue work`.
#[derive(Args, Debug)]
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
    let named = if args.topics.is_empty() {
        &["TOPIC".to_owned()][..]
    } else {
        &args.topics
    };
    let connection = connection.needing(NeededAcls::to_consume(named, Some(&args.queue)));
    let explain = |error| explain(&connection, &error, &args.queue);
    let builder = connection
        .client
        .queue(&args.queue)
        .topics(&args.topics)
        .in_flight(args.jobs.into());
    let mut jobs = builder.build().await.map_err(explain)?;
    let (mut signals, mut running) = (Signals::install()?, FuturesUnordered::new());
    let (mut left, mut outcome, mut is_signalled) = (args.count.unwrap_or(u64::MAX), Ok(()), false);
    while left > 0 || !running.is_empty() {
        tokio::select! {
            biased;
            () = signals.next() => match std::mem::replace(&mut is_signalled, true) {
                true => {
                    running.clear();
                    outcome = Err(CommandError::failed("the running commands were killed, and their records will be retried"));
                }
                false => left = 0,
            },
            Some(()) = running.next() => {}
            next = jobs.try_next(), if left > 0 => match next {
                Ok(Some(job)) => match start(&args.command, &job) {
                    Ok(child) => {
                        left -= 1;
                        running.push(supervise(job, Running::new(child), args.time_limit));
                    }
                    Err(error) => {
                        drop(job.give_back().await);
                        let what = format!("cannot run '{}': {error}", args.command[0].display());
                        (left, outcome) = (0, Err(CommandError::failed(what).next("to use a shell:  -- sh -c 'COMMAND'")));
                    }
                },
                Ok(None) => left = 0,
                Err(error) => (left, outcome) = (0, Err(explain(error))),
            },
        }
    }
    jobs.close().await;
    outcome
}

fn start(words: &[OsString], job: &Job) -> std::io::Result<Child> {
    let (mut command, record) = (Command::new(&words[0]), job.message());
    // With its own process group, Ctrl-C does not reach the command.
    command
        .args(&words[1..])
        .stdin(Stdio::piped())
        .process_group(0)
        .kill_on_drop(true);
    command
        .env("FLOE_RECORD_TOPIC", record.topic.as_str())
        .env("FLOE_RECORD_PARTITION", record.partition.to_string());
    command
        .env("FLOE_RECORD_OFFSET", record.offset.to_string())
        .env("FLOE_RECORD_DELIVERY", job.deliveries().to_string());
    let key = record
        .key
        .as_deref()
        .and_then(|key| std::str::from_utf8(key).ok());
    match key.filter(|key| key.len() <= KEY_BYTES_MAX && !key.contains('\0')) {
        Some(key) => command.env("FLOE_RECORD_KEY", key),
        None => command.env_remove("FLOE_RECORD_KEY"),
    };
    command
        .env_remove("FLOE_PASSWORD")
        .env_remove("FLOE_TOKEN")
        .spawn()
}

/// Kills a command with its children when it is dropped, unless the command has succeeded.
struct Running {
    child: Child,
    group: Option<Pid>,
}

impl Running {
    fn new(child: Child) -> Self {
        let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        Self { child, group }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let Some(group) = self.group else { return };
        // Programs such as timeout leave the process group. They can be found only while their parents live.
        let descendants = self.child.id().map(process_tree).unwrap_or_default();
        let _already_gone = kill_process_group(group, Signal::KILL);
        for process in descendants
            .into_iter()
            .filter_map(|id| Pid::from_raw(id.cast_signed()))
        {
            let _already_gone = kill_process(process, Signal::KILL);
        }
    }
}

async fn supervise(job: Job, mut running: Running, time_limit: Duration) {
    let record = job.message();
    let name = format!(
        "{}/{}@{}, delivery {}",
        record.topic,
        record.partition,
        record.offset,
        job.deliveries()
    );
    let (input, value) = (
        running.child.stdin.take(),
        record.value.clone().unwrap_or_default(),
    );
    let feed = async move {
        // A command need not read its input.
        if let Some(mut input) = input {
            drop(input.write_all(&value).await);
        }
        std::future::pending::<()>().await;
    };
    let status = tokio::select! {
        status = running.child.wait() => status.map_err(|error| error.to_string()),
        () = feed => Err(String::new()),
        () = tokio::time::sleep(time_limit) => Err("the time limit was exceeded".to_owned()),
    };
    running
        .group
        .take_if(|_| status.as_ref().is_ok_and(std::process::ExitStatus::success));
    drop(running);
    let finished = match status {
        Ok(status) if status.success() => job.ack().await,
        Ok(status) if status.code() == Some(REJECT_CODE) => {
            say(format_args!("{name}: rejected"));
            job.reject(format!("the command exited with code {REJECT_CODE}"))
                .await
        }
        failed => {
            say(format_args!(
                "{name}: failed ({})",
                failed.map_or_else(|why| why, |status| status.to_string())
            ));
            job.retry().await
        }
    };
    if let Err(error) = finished {
        say(format_args!(
            "{name}: the outcome may not have been stored: {error}"
        ));
    }
}
