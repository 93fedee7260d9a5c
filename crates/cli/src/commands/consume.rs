//! `floe consume`: reads records.

mod filter;
mod finish;
mod last;
mod overtaken;
mod plan;
mod printer;
mod range;
mod reading;
mod source;

use clap::Args;
use floe_admin::conditions::Conditions;
use floe_admin::offsets::LogPosition;
use floe_client::TopicPartition;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use floe_process::{Signals, real_env};
use regex::bytes::Regex;

use crate::arguments::{ConnectArgs, OutputArgs, OutputForm, parse_position};
use crate::connect::acl_advice::NeededAcls;
use crate::connect::connection::{Connection, topic_name};
use crate::schemas::decoding::{DecodeArgs, Decoding};
use crate::ui::output::reader_gone;
use crate::ui::record_format::Format;

use filter::Filter;
use overtaken::CompactionCheck;
use range::ReadRange;
use reading::ConsumeRun;
use source::Source;

/// The largest N that `--last N` accepts. The N records are held in memory until the topic has been read.
const LAST_MAX: i64 = 100_000;

/// Arguments of `floe consume`.
#[derive(Args, Debug)]
pub(crate) struct ConsumeArgs {
    /// Names of the topics, separated by spaces or commas. Add %t to --format to tell their records apart
    #[arg(required = true, value_name = "TOPIC", value_delimiter = ',')]
    topics: Vec<String>,
    /// Where to start in each partition: start (or earliest), end (or latest), an offset, -N for N offsets before the end, or @TIME (a date, RFC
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
    /// --until-end, this does not wait for new records. A partition whose timestamps are out of order is filtered instead
    #[arg(
        long,
        value_name = "POSITION",
        allow_hyphen_values = true,
        value_parser = parse_position,
        conflicts_with = "until_end"
    )]
    until: Option<LogPosition>,
    /// Print the newest N records, oldest first, and stop. With --key, --grep or --where, print the newest N matching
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
    /// Print only records whose decoded or JSON value and headers meet these conditions, such as
    /// 'courier.id=42 and speed>=80 and header:source=app'
    #[arg(long = "where", value_name = "CONDITIONS")]
    conditions: Option<Conditions>,
    /// Record format: %t topic, %p partition, %o offset, %T timestamp (ms), %k key, %v value, %h headers, %%
    /// a percent sign. The escapes \n, \t and \xNN are supported. The format json means -o json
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
        if self.group.is_some() && self.offset.rewind > 0 {
            return Err(
                CommandError::usage("--offset -N cannot be used with --group")
                    .next("move the group instead:  floe group reset --help"),
            );
        }

        let start = match self.from_beginning {
            true => LogPosition::Start,
            false => self.offset.start,
        };
        let until = self.end();
        let range = ReadRange {
            start,
            until,
            ..self.offset
        }
        .at(now_ms);
        if range.is_reversed() {
            return Err(
                CommandError::usage("the end position is before the start position")
                    .next("for example:  --offset @-1h --until @-10m"),
            );
        }
        Ok(range)
    }

    fn needed_acls(&self) -> NeededAcls {
        NeededAcls::to_consume(&self.topics, self.group.as_deref())
    }

    fn filter(&self) -> Filter {
        Filter {
            key: self.key.clone(),
            value: self.grep.clone(),
            conditions: self.conditions.clone(),
            shows_decoded: self.decode.is_requested(),
        }
    }
}

/// Runs `floe consume`.
pub(crate) async fn run(mut args: ConsumeArgs) -> Result<(), CommandError> {
    if args.format.means_json() {
        args.output.output = OutputForm::Json;
    }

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
    let connection = Connection::open(&args.connect).await?;
    let connection = connection.needing(args.needed_acls());
    let decoding = match args.conditions {
        Some(_) => Decoding::always(&args.decode, &connection)?,
        None => Decoding::start(&args.decode, &connection)?,
    };
    let began = env.clock.now();
    let opened = Source::open(&connection, &args, range);
    let source = tokio::select! {
        opened = opened => opened?,
        () = signals.next() => return interrupted(&args),
    };
    say_limits(&source, range, &connection);

    let is_export = range.until == Some(LogPosition::End) && args.last.is_none();
    let compaction =
        is_export.then(|| CompactionCheck::new(connection.admin(), &source.plan, began));
    let here = connection.here();
    let mut reading = ConsumeRun::new(&args, source, decoding, compaction, env.clock, here);
    let outcome = tokio::select! {
        outcome = reading.run() => outcome,
        () = signals.next() => interrupted(&args),
        // Notice that the reader of stdout has exited, even if no record arrives to be printed.
        gone = reader_gone() => Err(CommandError::unwritten(&gone)),
    };
    reading.end(outcome, &connection).await
}

/// Says why the command may print other records than the user expects.
fn say_limits(source: &Source, range: ReadRange, connection: &Connection) {
    let plan = &source.plan;
    if range.until.is_some_and(|until| until != LogPosition::End) && plan.is_empty() {
        say(
            "no stored record is in this range; 'floe topic describe' shows the start and end offsets",
        );
    }

    if let Some(partitions) = name_partitions(&plan.held_back) {
        say(format_args!(
            "warning: records behind an open transaction are not read, in {partitions}; see:  floe transaction list{}",
            connection.here()
        ));
    }

    if let Some(partitions) = name_partitions(&plan.misdated) {
        let consequence = if source.is_member {
            "the group stops early there; omit --group to find all records of the range"
        } else {
            "all later records are read, and filtered by their timestamps"
        };
        say(format_args!(
            "warning: timestamps are out of order in {partitions}, so {consequence}"
        ));
    }
}

fn name_partitions<'a>(places: impl IntoIterator<Item = &'a TopicPartition>) -> Option<String> {
    let mut places = places.into_iter();
    let TopicPartition { topic, partition } = places.next()?;

    Some(match places.count() {
        0 => format!("partition {topic}-{partition}"),
        count => format!("partition {topic}-{partition} and {count} more"),
    })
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
