//! `floe consume`: reads records.

mod filter;
mod finish;
mod format;
mod last;
mod printer;
mod source;

use std::time::Duration;

use clap::Args;
use floe_client::{Error, ErrorKind, Message};
use floe_console::Place;
use futures::FutureExt as _;
use regex::bytes::Regex;

use crate::arguments::{ConnectArgs, OutputArgs};
use crate::connect::connection::{Connection, status_of, topic_name};
use crate::process::{Signals, real_env};
use crate::ui::failure::{CommandError, ExitStatus};
use crate::ui::output::reader_gone;

use filter::Filter;
use finish::Finish;
use printer::Printer;
use source::Source;

/// How often an idle reader looks whether it is done.
const TICK: Duration = Duration::from_millis(200);
/// How often a member commits.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// How often a reader without a group looks for new partitions.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(5);
/// How long every read may fail before the cluster counts as gone.
const PATIENCE: Duration = Duration::from_secs(60);
/// How often a member without partitions looks whether its topic is still there.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Most that --last may ask for: they are kept until all are read.
const LAST_MAX: i64 = 100_000;
/// After this long without a record people are told what they are waiting for.
const QUIET_LIMIT: Duration = Duration::from_secs(2);

/// Arguments of `floe consume`.
#[derive(Args, Debug)]
pub(crate) struct ConsumeArgs {
    /// The topic
    topic: String,
    /// Where to begin in every partition: start, end, an offset, or @TIME (epoch ms, RFC 3339, or
    /// -10m). With a group only where nothing is committed
    #[arg(
        long,
        default_value = "start",
        value_name = "PLACE",
        allow_hyphen_values = true
    )]
    offset: Place,
    /// Read as a member of this consumer group, and commit what was printed or did not match
    #[arg(long)]
    group: Option<String>,
    /// Stop after this many records. If a signal comes first the exit code is 5, also with
    /// --until-end
    #[arg(short = 'n', long = "number", value_name = "N")]
    number: Option<u64>,
    /// Stop at the ends that the partitions have at the start
    #[arg(long)]
    until_end: bool,
    /// Print the newest N of the records that are there, oldest first, and stop; with --key or --grep the
    /// newest N that match
    #[arg(long, value_name = "N", conflicts_with_all = ["group", "number"],
        value_parser = clap::value_parser!(u32).range(1..=LAST_MAX))]
    last: Option<u32>,
    /// Read these partitions only
    #[arg(
        long,
        value_name = "N,...",
        value_delimiter = ',',
        conflicts_with = "group"
    )]
    partition: Vec<u32>,
    /// Print only records with this key
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// Print only records whose value matches this regular expression; (?i) before it ignores case
    #[arg(long, value_name = "PATTERN", value_parser = filter::parse_pattern)]
    grep: Option<Regex>,
    /// How to print a record: %t topic, %p partition, %o offset, %T timestamp (ms), %k key, %v
    /// value, %h headers, %% a percent sign; \n, \t, \xNN
    #[arg(long, default_value = "%v\\n", value_name = "FORMAT")]
    format: format::Format,
    /// Printed for a key or value that is null
    #[arg(long, default_value = "", value_name = "TEXT")]
    null: String,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl ConsumeArgs {
    fn ends_by_itself(&self) -> bool {
        self.until_end || self.last.is_some()
    }

    fn filter(&self) -> Filter {
        Filter {
            key: self.key.clone(),
            value: self.grep.clone(),
        }
    }
}

/// Runs `floe consume`.
pub(crate) async fn run(args: ConsumeArgs) -> Result<(), CommandError> {
    topic_name(&args.topic, &args.connect.server)?;
    let env = real_env()?;
    let mut signals = Signals::install()?;
    let connection = Connection::open(&args.connect).await?;
    let place = args.offset.at(env.clock.wall_ms());
    connection
        .check_partitions(&args.topic, &args.partition)
        .await?;
    let opened = Source::open(&connection, &args, place);
    let source = tokio::select! {
        opened = opened => opened?,
        () = signals.next() => return interrupted(&args),
    };
    let finish = Finish::new(&source, args.number, args.ends_by_itself());
    let printer = Printer::new(&args);
    let mut reading = ConsumeRun {
        source,
        filter: args.filter(),
        finish,
        printer,
        last_tended: env.clock.now(),
        clock: env.clock,
        last_check: Duration::ZERO,
        failing_since: None,
        here: connection.here(),
    };
    let outcome = tokio::select! {
        outcome = reading.run(&args.topic) => outcome,
        () = signals.next() => interrupted(&args),
        // Known without waiting for a record that it would not take.
        gone = reader_gone() => Err(CommandError::unwritten(&gone)),
    };
    reading.end(outcome, &connection).await
}

/// The outcome after a signal: success for an endless read, a partial result for a read that was to end by itself.
fn interrupted(args: &ConsumeArgs) -> Result<(), CommandError> {
    let wanted = match (args.number, args.ends_by_itself()) {
        (None, false) => return Ok(()),
        (Some(number), _) => format!("{number} records were read"),
        (None, true) => "the end was reached".to_owned(),
    };
    let what = format!("interrupted before {wanted}");
    Err(CommandError::new(ExitStatus::Partial, what))
}

/// A read in progress. What is committed was printed and handed to the reader of stdout before.
struct ConsumeRun {
    source: Source,
    filter: Filter,
    finish: Finish,
    printer: Printer,
    clock: std::sync::Arc<dyn floe_env::Clock>,
    last_tended: Duration,
    last_check: Duration,
    /// Since when every read fails.
    failing_since: Option<Duration>,
    /// What a suggested command needs to mean this cluster.
    here: String,
}

impl ConsumeRun {
    /// Reads until there is nothing more to read. Cancel safe between records.
    async fn run(&mut self, topic: &str) -> Result<(), CommandError> {
        let mut waiting_since = Some(self.clock.now());
        while !self.finish.is_done(&self.source).await {
            let next = match self.source.consumer.next().now_or_never() {
                Some(next) => Some(next),
                None => {
                    self.printer.flush()?;
                    self.tend(topic).await?;
                    tokio::time::timeout(TICK, self.source.consumer.next())
                        .await
                        .ok()
                }
            };
            match next {
                Some(Some(Ok(message))) => {
                    waiting_since = None;
                    self.failing_since = None;
                    self.take(&message)?;
                    self.tend(topic).await?;
                }
                Some(Some(Err(error))) => self.bear(&error)?,
                Some(None) => return Ok(()),
                None => {
                    self.check_topic(topic).await?;
                    let quiet = waiting_since.map(|since| self.clock.now().saturating_sub(since));
                    if quiet.is_some_and(|quiet| quiet >= QUIET_LIMIT) {
                        waiting_since = None;
                        self.source.say_what_is_awaited(topic);
                    }
                }
            }
        }
        self.printer.finish()
    }

    fn take(&mut self, message: &Message) -> Result<(), CommandError> {
        if self.source.skips(message) {
            return Ok(());
        }
        if !self.finish.wants(message) {
            self.source.leave(message);
            return Ok(());
        }
        if self.filter.matches(message) {
            self.printer.print(message)?;
            self.finish.count();
        }
        Ok(())
    }

    /// Does now and then what a read without end needs: a member commits, and whoever reads without a
    /// group takes new partitions in.
    async fn tend(&mut self, topic: &str) -> Result<(), CommandError> {
        let interval = match self.source.is_member {
            true => COMMIT_INTERVAL,
            false => FOLLOW_INTERVAL,
        };
        let now = self.clock.now();
        if now.saturating_sub(self.last_tended) < interval {
            return Ok(());
        }
        self.last_tended = now;
        if self.source.is_member {
            self.commit().await?;
        } else if self.finish.wants_new_partitions() && self.source.is_whole {
            self.source.follow(topic, CHECK_INTERVAL).await;
        }
        Ok(())
    }

    async fn commit(&mut self) -> Result<(), CommandError> {
        self.printer.flush()?;
        match self.source.commit().await {
            Ok(()) => Ok(()),
            // The next commit says the same again, or another member goes on from the last one.
            Err(error) if error.is_retriable() || error.kind() == ErrorKind::Fenced => {
                tracing::debug!(%error, "not committed");
                Ok(())
            }
            Err(error) => Err(CommandError::new(
                status_of(error.kind(), ExitStatus::Failed),
                format!("cannot commit: {error}"),
            )),
        }
    }

    /// Tolerates a retriable error for a while before it fails the command.
    fn bear(&mut self, error: &Error) -> Result<(), CommandError> {
        if self.source.goes_on(error) {
            return Ok(());
        }
        let now = self.clock.now();
        let since = *self.failing_since.get_or_insert(now);
        if error.is_retriable() && now.saturating_sub(since) < PATIENCE {
            return Ok(());
        }
        let shown = CommandError::new(
            status_of(error.kind(), ExitStatus::Failed),
            format!("cannot read on: {error}"),
        );
        let next = match error.kind() {
            ErrorKind::NotFound => "all topics:  floe topic list",
            _ => "see what is missing:  floe cluster status",
        };
        Err(shown.next(format!("{next}{}", self.here)))
    }

    /// Checks that the topic still exists, because a group silently revokes the partitions of a deleted topic.
    async fn check_topic(&mut self, topic: &str) -> Result<(), CommandError> {
        let now = self.clock.now();
        if !self.source.is_untouched() || now.saturating_sub(self.last_check) < CHECK_INTERVAL {
            return Ok(());
        }
        self.last_check = now;
        match self.source.find_topic(topic, CHECK_INTERVAL).await {
            Err(error) if error.kind() == ErrorKind::NotFound => self.bear(&error),
            // Any other error is ignored, since the next check asks again.
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Hands over what is printed, commits it, and leaves the group.
    async fn end(
        mut self,
        outcome: Result<(), CommandError>,
        connection: &Connection,
    ) -> Result<(), CommandError> {
        let flushed = self.printer.flush();
        if !self.source.is_member {
            return flushed.and(outcome);
        }
        // If the reader of stdout left, it may not have read the last output, so that is not committed.
        let is_taken =
            flushed.is_ok() && !matches!(&outcome, Err(gone) if gone.status() == ExitStatus::Ok);
        let committed = match is_taken && !self.source.is_untouched() {
            true => self.commit().await,
            false => Ok(()),
        };
        let closed = self.source.consumer.close().await;
        flushed.and(outcome).and(committed)?;
        closed.map_err(|error| connection.explain(&error))
    }
}
