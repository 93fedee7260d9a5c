//! `floe consume`: reads records.

mod filter;
mod finish;
mod last;
mod overtaken;
mod plan;
mod printer;
mod range;
mod source;

use std::time::Duration;

use clap::Args;
use floe_client::{Error, ErrorKind, Message};
use floe_console::LogPosition;
use floe_registry::DecodedRecord;
use futures::FutureExt as _;
use regex::bytes::Regex;

use crate::arguments::{ConnectArgs, OutputArgs};
use crate::connect::acl_advice::NeededAcls;
use crate::connect::connection::{Connection, topic_name};
use crate::connect::errors::status_of;
use crate::process::{Signals, real_env};
use crate::schemas::decoding::{DecodeArgs, Decoding};
use crate::ui::failure::{CommandError, ExitStatus};
use crate::ui::output::reader_gone;
use crate::ui::record_format::Format;
use crate::ui::stderr::say;

use filter::Filter;
use finish::Finish;
use overtaken::CompactionCheck;
use printer::Printer;
use range::ReadRange;
use source::Source;

/// How often an idle consumer checks whether it has finished.
const TICK: Duration = Duration::from_millis(200);
/// How often `floe consume` commits offsets when it runs as a member of a consumer group.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// How often a consumer without a group checks for new partitions.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(5);
/// How long fetches may fail continuously before the command gives up.
const PATIENCE: Duration = Duration::from_secs(60);
/// How often an idle group member checks that its topics still exist.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The most records that are decoded together.
const DECODED_AT_ONCE: u64 = 256;
/// The largest N that `--last N` accepts. The N records are held in memory until the topic has been read.
const LAST_MAX: i64 = 100_000;
/// If no record has arrived this long after the start, the command tells the user what it is waiting for.
const QUIET_LIMIT: Duration = Duration::from_secs(2);
/// After this many ticks without a record, a command that has not reached its end offsets warns that it is stalled.
const STALLED_TICKS: u32 = 50;

/// Arguments of `floe consume`.
#[derive(Args, Debug)]
pub(crate) struct ConsumeArgs {
    /// Names of the topics, separated by spaces or commas. Add %t to --format to tell their records apart
    #[arg(required = true, value_name = "TOPIC", value_delimiter = ',')]
    topics: Vec<String>,
    /// Where to start in each partition: start (or earliest), end (or latest), an offset, or @TIME (a date, RFC
    /// 3339, epoch ms, or a relative time such as -10m; UTC unless it has a zone). START:END also sets --until.
    /// With --group, the start applies only to partitions without a committed offset
    #[arg(
        long,
        default_value = "start",
        value_name = "POSITION",
        allow_hyphen_values = true
    )]
    offset: ReadRange,
    /// The same as --offset start, which is the default
    #[arg(long, conflicts_with = "offset")]
    from_beginning: bool,
    /// Consume as a member of this consumer group, and commit the offsets of printed and filtered-out records
    #[arg(short = 'g', long)]
    group: Option<String>,
    /// Stop after this many records. If a signal interrupts the command earlier, the exit code is 5, as with
    /// --until-end
    #[arg(
        short = 'n',
        long = "number",
        visible_alias = "max-messages",
        value_name = "N"
    )]
    number: Option<u64>,
    /// Stop at the end offsets that the partitions had when the command started, or earlier at an open transaction.
    /// If compaction passes those offsets, read on so that no key is missing
    #[arg(long)]
    until_end: bool,
    /// Stop before this offset, or before the first record at or after this @TIME, in each partition. Like
    /// --until-end, this does not wait for new records
    #[arg(
        long,
        value_name = "POSITION",
        allow_hyphen_values = true,
        conflicts_with = "until_end"
    )]
    until: Option<LogPosition>,
    /// Print the newest N records, oldest first, and stop. With --key or --grep, print the newest N matching
    /// records
    #[arg(long, value_name = "N", conflicts_with_all = ["group", "number"],
        value_parser = clap::value_parser!(u32).range(1..=LAST_MAX))]
    last: Option<u32>,
    /// Read only these partitions of each topic
    #[arg(
        short = 'p',
        long,
        value_name = "N,...",
        value_delimiter = ',',
        conflicts_with = "group"
    )]
    partition: Vec<u32>,
    /// Print only records with this key
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    /// Print only records whose value matches this regular expression; start it with (?i) to ignore case
    #[arg(long, value_name = "PATTERN", value_parser = filter::parse_pattern)]
    grep: Option<Regex>,
    /// Record format: %t topic, %p partition, %o offset, %T timestamp (ms), %k key, %v value, %h headers, %%
    /// a percent sign. The escapes \n, \t and \xNN are supported
    #[arg(long, default_value = "%v\\n", value_name = "FORMAT")]
    format: Format,
    /// Text to print for a null key or value
    #[arg(long, default_value = "", value_name = "TEXT")]
    null: String,
    #[command(flatten)]
    decode: DecodeArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl ConsumeArgs {
    /// Where reading stops, or `None` if the command waits for new records.
    fn end(&self) -> Option<LogPosition> {
        let log_end = (self.until_end || self.last.is_some()).then_some(LogPosition::End);
        self.until.or(self.offset.until).or(log_end)
    }

    /// The range to read, with absolute times.
    fn range(&self, now_ms: i64) -> Result<ReadRange, CommandError> {
        if self.until.is_some() && self.offset.until.is_some() {
            let what = "--until cannot be used with --offset START:END";
            return Err(CommandError::usage(what).next("pass the end only once"));
        }
        let start = match self.from_beginning {
            true => LogPosition::Start,
            false => self.offset.start,
        };
        let until = self.end();
        let range = ReadRange { start, until }.at(now_ms);
        if range.is_reversed() {
            return Err(
                CommandError::usage("the end position is before the start position")
                    .next("for example:  --offset @-1h --until @-10m"),
            );
        }
        Ok(range)
    }

    fn filter(&self) -> Filter {
        Filter {
            key: self.key.clone(),
            value: self.grep.clone(),
        }
    }
}

/// Runs `floe consume`.
pub(crate) async fn run(mut args: ConsumeArgs) -> Result<(), CommandError> {
    args.topics.sort();
    args.topics.dedup();
    for topic in &args.topics {
        topic_name(topic, &args.connect.server)?;
    }
    let env = real_env()?;
    let now_ms = env.clock.wall_ms();
    let range = args.range(now_ms)?;
    if matches!(range.until, Some(LogPosition::Time(until_ms)) if until_ms > now_ms) {
        say(
            "warning: the end time is in the future; records that are written from now on are not read",
        );
    }
    let mut signals = Signals::install()?;
    let needed_acls = NeededAcls::to_consume(&args.topics, args.group.as_deref());
    let connection = Connection::open(&args.connect).await?;
    let connection = connection.needing(needed_acls.clone());
    let decoding = Decoding::start(&args.decode, &connection)?;
    let began = env.clock.now();
    let opened = Source::open(&connection, &args, range);
    let source = tokio::select! {
        opened = opened => opened?,
        () = signals.next() => return interrupted(&args),
    };
    if range.until.is_some_and(|until| until != LogPosition::End) && source.plan.is_empty() {
        say(
            "no stored record is in this range; 'floe topic describe' shows the start and end offsets",
        );
    }
    if let [first, others @ ..] = &source.plan.held_back[..] {
        let more = match others.len() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        say(format_args!(
            "warning: records behind an open transaction are not read, in partition {}-{}{more}; see:  floe transaction list{}",
            first.topic,
            first.partition,
            connection.here()
        ));
    }
    let finish = Finish::new(&source.plan, args.number, range.until.is_some());
    let is_export = range.until == Some(LogPosition::End) && args.last.is_none();
    let mut reading = ConsumeRun {
        compaction: is_export
            .then(|| CompactionCheck::new(connection.admin(), &source.plan, began)),
        source,
        filter: args.filter(),
        decoding,
        has_unprinted: false,
        finish,
        printer: Printer::new(&args),
        last_tended: env.clock.now(),
        clock: env.clock,
        last_check: Duration::ZERO,
        failing_since: None,
        here: connection.here(),
        needed_acls,
    };
    let outcome = tokio::select! {
        outcome = reading.run() => outcome,
        () = signals.next() => interrupted(&args),
        // Notice that the reader of stdout has exited, even if no record arrives to be printed.
        gone = reader_gone() => Err(CommandError::unwritten(&gone)),
    };
    reading.end(outcome, &connection).await
}

/// The command's result after a signal interrupted it: success if the command was to read forever, and a partial
/// result if it was to stop by itself.
fn interrupted(args: &ConsumeArgs) -> Result<(), CommandError> {
    let wanted = match (args.number, args.end().is_some()) {
        (None, false) => return Ok(()),
        (Some(number), _) => format!("{number} records were read"),
        (None, true) => "the end was reached".to_owned(),
    };
    let what = format!("interrupted before {wanted}");
    Err(CommandError::new(ExitStatus::Partial, what))
}

/// A running `floe consume`. An offset is committed only after its record has been flushed to stdout.
struct ConsumeRun {
    source: Source,
    filter: Filter,
    finish: Finish,
    decoding: Decoding,
    /// Whether the consumer's position is past records that still wait to be decoded.
    has_unprinted: bool,
    /// Set if the command reads to the end of its topics.
    compaction: Option<CompactionCheck>,
    printer: Printer,
    clock: std::sync::Arc<dyn floe_env::Clock>,
    last_tended: Duration,
    last_check: Duration,
    /// Since when every read fails.
    failing_since: Option<Duration>,
    /// The connection flags to append to suggested commands.
    here: String,
    needed_acls: NeededAcls,
}

impl ConsumeRun {
    /// Reads and prints records until the command's stop condition is met. The future can be cancelled safely between
    /// two records.
    async fn run(&mut self) -> Result<(), CommandError> {
        let (mut waiting_since, mut idle_ticks) = (Some(self.clock.now()), 0_u32);
        while !self.finish.is_done(&self.source).await || Box::pin(self.reads_on()).await? {
            let next = match self.source.consumer.next().now_or_never() {
                Some(next) => Some(next),
                None => {
                    self.printer.flush()?;
                    self.tend().await?;
                    tokio::time::timeout(TICK, self.source.consumer.next())
                        .await
                        .ok()
                }
            };
            match next {
                Some(Some(Ok(message))) => {
                    (waiting_since, idle_ticks) = (None, 0);
                    self.failing_since = None;
                    match self.decoding.is_on() {
                        true => Box::pin(self.take_decoded(message)).await?,
                        false if self.wants(&message) => {
                            self.print(&message, &DecodedRecord::default())?
                        }
                        false => {}
                    }
                    self.tend().await?;
                }
                Some(Some(Err(error))) => self.bear(&error)?,
                Some(None) => return Ok(()),
                None => {
                    self.check_topics().await?;
                    let quiet = waiting_since.map(|since| self.clock.now().saturating_sub(since));
                    if quiet.is_some_and(|quiet| quiet >= QUIET_LIMIT) {
                        waiting_since = None;
                        self.source.say_what_is_awaited();
                    }
                    idle_ticks = idle_ticks.saturating_add(1);
                    if idle_ticks == STALLED_TICKS {
                        self.warn_of_stall();
                    }
                }
            }
        }
        self.printer.finish()
    }

    /// The client retries a failing fetch without reporting it, so the command would otherwise wait in silence.
    fn warn_of_stall(&self) {
        let consumer = &self.source.consumer;
        let mut unfinished = self.finish.unfinished();
        if let Some((place, offset)) = unfinished.find_map(|it| Some((it, consumer.position(it)?)))
        {
            say(format_args!(
                "warning: still waiting for offset {offset} of partition {}-{}; to find the cause:  floe doctor{}",
                place.topic, place.partition, self.here
            ));
        }
    }

    /// Moves the end offsets that compaction has passed, and returns whether there were any.
    async fn reads_on(&mut self) -> Result<bool, CommandError> {
        let Some(check) = self
            .compaction
            .as_mut()
            .filter(|_| !self.finish.has_enough())
        else {
            return Ok(false);
        };
        let ends = check.extend(&self.source).await?;
        if ends.is_empty() {
            check.warn_of_expired_tombstones(self.clock.now()).await;
        }
        let places: Vec<_> = ends.keys().cloned().collect();
        self.source.consumer.resume(&places);
        self.finish.continue_to(ends);
        Ok(!places.is_empty())
    }

    /// Notes that a record was read, and returns whether it is in the requested range.
    fn wants(&mut self, message: &Message) -> bool {
        let place = message.topic_partition();
        if self.source.skips(&place, message.offset) {
            return false;
        }
        if !self.finish.wants(&place, message.offset) {
            self.source.leave(place, message.offset);
            return false;
        }
        if let Some(check) = &mut self.compaction {
            check.count(&place);
        }
        true
    }

    fn print(&mut self, message: &Message, decoded: &DecodedRecord) -> Result<(), CommandError> {
        if self.filter.matches(message, decoded) {
            self.printer.print(message, decoded)?;
            self.finish.count();
        }
        Ok(())
    }

    /// Decodes and prints a record together with those that have already arrived after it.
    async fn take_decoded(&mut self, first: Message) -> Result<(), CommandError> {
        let (mut messages, mut next) = (Vec::new(), Some(Ok(first)));
        let mut room = self
            .finish
            .records_left()
            .unwrap_or(u64::MAX)
            .min(DECODED_AT_ONCE);
        while let Some(Ok(message)) = next.take_if(|next| next.is_ok()) {
            messages.extend(self.wants(&message).then_some(message));
            room = room.saturating_sub(1);
            if room > 0 {
                next = self.source.consumer.next().now_or_never().flatten();
            }
        }
        self.has_unprinted = true;
        for (message, decoded) in messages.iter().zip(self.decoding.all(&messages).await?) {
            self.print(message, &decoded)?;
        }
        self.has_unprinted = false;
        next.and_then(Result::err)
            .map_or(Ok(()), |error| self.bear(&error))
    }

    /// Does the periodic work: a group member commits, and a consumer without a group picks up new
    /// partitions.
    async fn tend(&mut self) -> Result<(), CommandError> {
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
            self.source.follow(CHECK_INTERVAL).await;
        }
        Ok(())
    }

    async fn commit(&mut self) -> Result<(), CommandError> {
        self.printer.flush()?;
        match self.source.commit().await {
            Ok(()) => Ok(()),
            // This failed commit can be ignored. Either the next commit includes these offsets, or the partition has
            // moved to another member, which resumes from the last successful commit.
            Err(error) if error.is_retriable() || error.kind() == ErrorKind::Fenced => {
                tracing::debug!(%error, "the commit failed");
                Ok(())
            }
            Err(error) => Err(CommandError::new(
                status_of(error.kind(), ExitStatus::Failed),
                format!("cannot commit: {error}"),
            )),
        }
    }

    /// Handles an error of the consumer. Retriable errors are tolerated until they have lasted for `PATIENCE`, after
    /// which they fail the command.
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
            format!("cannot continue to consume: {error}"),
        );
        if let Some(next) = self.needed_acls.advice(error) {
            return Err(shown.next(next));
        }
        let next = match error.kind() {
            ErrorKind::NotFound => "list the topics:  floe topic list",
            _ => "check the cluster:  floe cluster status",
        };
        Err(shown.next(format!("{next}{}", self.here)))
    }

    /// Checks that the topics of a group member still exist. When a topic is deleted, the consumer group revokes the
    /// topic's partitions without reporting an error.
    async fn check_topics(&mut self) -> Result<(), CommandError> {
        let now = self.clock.now();
        if now.saturating_sub(self.last_check) < CHECK_INTERVAL {
            return Ok(());
        }
        self.last_check = now;
        match self.source.missing_topic(CHECK_INTERVAL).await {
            Some(error) => self.bear(&error),
            None => Ok(()),
        }
    }

    /// Ends the command by flushing stdout. A member of a consumer group also commits the offsets of the printed
    /// records and leaves the group.
    async fn end(
        mut self,
        outcome: Result<(), CommandError>,
        connection: &Connection,
    ) -> Result<(), CommandError> {
        let flushed = self.printer.flush();
        if !self.source.is_member {
            return flushed.and(outcome);
        }
        // If the process that reads stdout has exited, it may have missed the last printed records, so skip the final
        // offset commit.
        let is_taken =
            flushed.is_ok() && !matches!(&outcome, Err(gone) if gone.status() == ExitStatus::Ok);
        let committed = match is_taken && !self.has_unprinted && !self.source.is_untouched() {
            true => self.commit().await,
            false => Ok(()),
        };
        let closed = self.source.consumer.close().await;
        flushed.and(outcome).and(committed)?;
        closed.map_err(|error| connection.explain(&error))
    }
}
