//! `floe produce`: writes records from stdin, one per line.

mod encoding;
mod failed_lines;
mod input;
mod json;
mod template;
mod timestamps;

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use bytes::Bytes;
use clap::{Args, ValueEnum};
use floe_broker::api::{RecordPart, Requirement};
use floe_client::{
    Ack, Acks, Compression, Error, ErrorCode, ErrorKind, FailureDetail, Header, PartitionIndex,
    Producer, Record,
};
use floe_env::Env;
use floe_model::limits::BATCH_BYTES_MAX;
use floe_model::units::parse_duration;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::real_env;
use floe_process::stderr::say;
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use futures::{FutureExt as _, StreamExt as _};
use serde::Serialize;

use crate::arguments::{ConnectArgs, OutputArgs, OutputForm};
use crate::connect::acl_advice::NeededAcls;
use crate::connect::connection::{Connection, topic_name};
use crate::connect::errors::status_of;
use crate::ui::output::Stdout;
use crate::ui::progress;
use encoding::{EncodeArgs, Encoder};
use failed_lines::FailedLines;
use input::RecordEnd;
use template::{Separator, Template, parse_header};
use timestamps::TimestampCheck;

/// The option that limits the wait for an acknowledgement. `--timeout` does not.
const DELIVERY_TIMEOUT: &str = "--delivery-timeout";

/// Arguments of `floe produce`.
#[derive(Args, Debug)]
pub(crate) struct ProduceArgs {
    /// Name of the topic
    topic: String,
    /// Input format
    #[arg(long, value_enum, default_value_t = InputForm::Text, value_name = "FORM")]
    input: InputForm,
    /// Key of every record
    #[arg(
        short = 'k',
        long,
        value_name = "KEY",
        conflicts_with = "key_separator"
    )]
    key: Option<String>,
    /// Split each line into key and value at the first SEP, and skip blank lines without one. The escapes \t, \n and \xNN
    /// are supported
    #[arg(long, value_parser = Separator::parse, value_name = "SEP")]
    key_separator: Option<Separator>,
    /// Add a header to every record; can be repeated
    #[arg(short = 'H', long = "header", value_parser = parse_header, value_name = "NAME=VALUE")]
    headers: Vec<Header>,
    /// Write all records to this partition [default: partition by key, and spread records without a key]
    #[arg(short = 'p', long, value_name = "N")]
    partition: Option<u32>,
    /// Write tombstones (records with a null value): one for --key, or otherwise one per non-empty line, with
    /// the line as the key
    #[arg(long, conflicts_with = "key_separator")]
    tombstone: bool,
    /// Record separator, matched byte for byte. The escapes \t, \n and \xNN are supported, and '' reads all
    /// of stdin as one value [default: a line ending, LF or CRLF]
    #[arg(long, value_parser = RecordEnd::parse, value_name = "SEP")]
    separator: Option<RecordEnd>,
    /// Acknowledgement level. Only quorum guarantees that an acknowledged record is never lost
    #[arg(long, value_enum, default_value_t = AcksChoice::Quorum, allow_negative_numbers = true)]
    acks: AcksChoice,
    /// Compression codec: none, gzip, snappy, lz4 or zstd
    #[arg(long, default_value = "none", value_parser = parse_compression, value_name = "CODEC")]
    compression: Compression,
    /// Fail if a record is not acknowledged within this time. It also limits the wait for the cluster at the
    /// start
    #[arg(long, default_value = "2m", value_parser = parse_duration, value_name = "TIME")]
    delivery_timeout: Duration,
    #[command(flatten)]
    encode: EncodeArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// The formats of stdin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum InputForm {
    /// Each line is the value of a record
    Text,
    /// Each line is a record as floe consume -o json prints it, with its partition, timestamp, key and headers
    Json,
}

impl ProduceArgs {
    /// With `--input json`, each line describes a whole record, so this check refuses options such as `--key` that
    /// would contradict the line.
    fn check_input(&self) -> Result<(), CommandError> {
        let options = [
            ("--key", self.key.is_some()),
            ("--key-separator", self.key_separator.is_some()),
            ("--tombstone", self.tombstone),
            ("--separator", self.separator.is_some()),
        ];
        match options.iter().find(|(_, is_given)| *is_given) {
            Some((option, _)) if self.input == InputForm::Json => Err(CommandError::usage(
                format!("{option} cannot be used with --input json"),
            )
            .at("each line of JSON input has its own key and value")),
            Some(_) | None => Ok(()),
        }
    }
}

/// Levels of acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum AcksChoice {
    /// Acknowledge when a majority of the replicas has the record on disk (also: all, -1)
    #[value(aliases = ["all", "-1"])]
    Quorum,
    /// Acknowledge when the leader has the record on disk; it is lost if the leader fails before replicating
    /// it (also: 1)
    #[value(alias = "1")]
    Leader,
    /// Do not wait for an acknowledgement (also: 0)
    #[value(alias = "0")]
    None,
}

impl From<AcksChoice> for Acks {
    fn from(choice: AcksChoice) -> Self {
        match choice {
            AcksChoice::Quorum => Self::Quorum,
            AcksChoice::Leader => Self::Leader,
            AcksChoice::None => Self::None,
        }
    }
}

/// Reads the name of a compression.
pub(crate) fn parse_compression(name: &str) -> Result<Compression, String> {
    name.parse()
        .map_err(|_| "expected none, gzip, snappy, lz4 or zstd".to_owned())
}

#[derive(Serialize)]
struct AckRow<'a> {
    topic: &'a str,
    partition: u32,
    offset: i64,
}

/// Runs `floe produce`.
pub(crate) async fn run(args: ProduceArgs) -> Result<(), CommandError> {
    topic_name(&args.topic, &args.connect.server)?;
    args.check_input()?;
    let env = real_env()?;
    let connection = Connection::open_within(&args.connect, args.delivery_timeout).await?;
    // A schema can need an ACL on another topic.
    let encoder = Box::pin(Encoder::open(&args.encode, &connection, &env)).await?;
    let connection = connection.needing(NeededAcls::to_produce(&args.topic));
    let building = connection
        .client
        .producer(args.topic.as_str())
        .acks(args.acks.into())
        .compression(args.compression)
        .delivery_timeout(args.delivery_timeout)
        .stop_partition_on_failure()
        .build();
    let producer = match building.await {
        Ok(producer) => producer,
        Err(error) => {
            let shown = connection.explain_topic(&error, &args.topic).await;
            return Err(name_timeout(shown, &error));
        }
    };
    let wanted: Vec<u32> = args.partition.into_iter().collect();
    connection.check_partitions(&args.topic, &wanted).await?;
    let key = args.key.map(Bytes::from);
    let lines = match &key {
        Some(key) if args.tombstone => input::only(key.clone()),
        _ => read_lines(&env, args.input, args.separator),
    };
    let timestamps = match args.input {
        InputForm::Text => None,
        InputForm::Json => Some(TimestampCheck::ask(connection.admin(), &args.topic, &env).await),
    };
    let mut sending = ProduceRun {
        timestamps,
        encoder,
        template: Template {
            key,
            key_separator: args.key_separator,
            is_tombstone: args.tombstone,
            headers: args.headers,
            partition: args.partition.map(PartitionIndex),
        },
        input: args.input,
        producer,
        in_flight: FuturesOrdered::new(),
        lines_read: 0,
        last_line_sent: 0,
        sent: 0,
        acked: 0,
        failure: None,
        unwritten: None,
        out: Stdout::new(),
        form: args.output.output,
        progress: progress::bar("acknowledged", None),
    };
    let fault = sending.send_all(lines).await;
    sending.finish(fault.err(), &connection).await
}

fn read_lines(env: &Env, form: InputForm, separator: Option<RecordEnd>) -> input::Lines {
    if io::stdin().is_terminal() {
        say("each line is a record; press Ctrl-D to finish");
    }
    let line_bytes_max = match form {
        InputForm::Text => BATCH_BYTES_MAX,
        InputForm::Json => json::LINE_BYTES_MAX,
    };
    input::read_stdin(env, separator.unwrap_or(RecordEnd::Line), line_bytes_max)
}

/// A running `floe produce`. Acknowledgements are reported in input order.
struct ProduceRun {
    template: Template,
    encoder: Option<Encoder>,
    input: InputForm,
    /// `None` if the input has no timestamps, and after the first warning.
    timestamps: Option<TimestampCheck>,
    producer: Producer,
    /// The deliveries, each with the number of its input line.
    in_flight: FuturesOrdered<BoxFuture<'static, (u64, Result<Ack, Error>)>>,
    lines_read: u64,
    last_line_sent: u64,
    sent: u64,
    acked: u64,
    failure: Option<FailedLines>,
    /// Why acknowledgements could not be printed.
    unwritten: Option<CommandError>,
    out: Stdout,
    form: OutputForm,
    progress: indicatif::ProgressBar,
}

impl ProduceRun {
    /// Sends records until the input ends, a line is invalid, or a delivery fails.
    async fn send_all(&mut self, mut lines: input::Lines) -> Result<(), CommandError> {
        loop {
            tokio::select! {
                biased;
                Some((line, outcome)) = self.in_flight.next() => self.settle(line, outcome),
                chunk = lines.recv() => match chunk {
                    None => return Ok(()),
                    Some(chunk) => self.send_chunk(chunk?).await?,
                },
            }
            if self.failure.is_some() || self.unwritten.is_some() {
                return Ok(());
            }
        }
    }

    /// Sends the records of these lines, up to the first invalid line.
    async fn send_chunk(&mut self, lines: Vec<Bytes>) -> Result<(), CommandError> {
        let mut records = Vec::new();
        let mut outcome = lines
            .into_iter()
            .try_for_each(|line| self.read(line).map(|read| records.extend(read)));
        if let Some(encoder) = &self.encoder {
            outcome = Box::pin(encoder.encode(&mut records)).await.and(outcome);
        }
        for (number, record) in records {
            self.send(number, record).await?;
        }
        outcome
    }

    /// The number and the record of the next line, unless the line is skipped.
    fn read(&mut self, line: Bytes) -> Result<Option<(u64, Record)>, CommandError> {
        self.lines_read += 1;
        let number = self.lines_read;
        if self.is_filler(&line) {
            return Ok(None);
        }

        let is_structured = self.input == InputForm::Json || self.template.key_separator.is_some();
        if number == 1 && !is_structured && json::is_exported(&line) {
            say(
                "warning: the input looks like the output of 'floe consume -o json', and each whole line becomes a \
                 value; to restore the original records, pass:  --input json",
            );
        }
        let record = self.record(line, number)?;
        if let (Some(check), Some(timestamp_ms)) = (&self.timestamps, record.timestamp_ms)
            && let Some(warning) = check.warning(timestamp_ms)
        {
            say(format_args!(
                "warning: line {number}: {warning}; later lines are not checked"
            ));
            self.timestamps = None;
        }
        Ok(Some((number, record)))
    }

    /// Whether the line is blank, and cannot be a record in this kind of input. Files often end with such a line.
    fn is_filler(&self, line: &Bytes) -> bool {
        if !line.trim_ascii().is_empty() {
            return false;
        }

        let template = &self.template;
        let is_key_list = template.is_tombstone && template.key.is_none();
        let has_key = is_key_list || template.key_separator.is_some();
        let needs_json = match &self.encoder {
            Some(encoder) => encoder.encodes_values() || has_key,
            None => self.input == InputForm::Json,
        };

        if line.is_empty() {
            return needs_json || has_key || self.encoder.is_some();
        }

        // As plain text, spaces are a valid key or value, unless the key separator is missing.
        needs_json || template.record(line.clone()).is_none()
    }

    async fn send(&mut self, number: u64, record: Record) -> Result<(), CommandError> {
        let accepting = self.producer.enqueue(record);
        match accepting.await {
            Ok(delivery) => {
                self.sent += 1;
                self.last_line_sent = number;
                let numbered = delivery.map(move |outcome| (number, outcome));
                self.in_flight.push_back(Box::pin(numbered));
                Ok(())
            }
            Err(error) => {
                let status = status_of(error.kind(), ExitStatus::Failed);
                let what = format!("line {number}: {error}");
                Err(CommandError::new(status, what))
            }
        }
    }

    fn record(&self, line: Bytes, number: u64) -> Result<Record, CommandError> {
        if self.input == InputForm::Text {
            return self.template.record(line).ok_or_else(|| {
                CommandError::usage(format!("line {number} has no key separator"))
                    .next("for records without keys, omit --key-separator")
            });
        }
        let mut record = json::record(&line).map_err(|invalid| {
            CommandError::usage(format!("line {number} is not a record: {invalid}"))
                .next("the format is the output of:  floe consume TOPIC -o json")
        })?;
        record.partition = self.template.partition.or(record.partition);
        record.headers.extend_from_slice(&self.template.headers);
        Ok(record)
    }

    fn settle(&mut self, line: u64, outcome: Result<Ack, Error>) {
        match outcome {
            Ok(ack) => {
                self.acked += 1;
                self.progress.inc(1);
                if self.form == OutputForm::Json {
                    let row = AckRow {
                        topic: self.producer.topic().as_str(),
                        partition: ack.partition.0,
                        offset: ack.offset.0,
                    };
                    let mut printed = self.out.json(&row);
                    if self.in_flight.is_empty() {
                        printed = printed.and_then(|()| self.out.flush());
                    }
                    self.unwritten = self.unwritten.take().or(printed.err());
                }
            }
            Err(error) => {
                let acked_before = self.acked;
                let first = || FailedLines::new(line, acked_before, error.clone());
                self.failure.get_or_insert_with(first).add(line, &error);
            }
        }
    }

    /// Waits for all records in flight, and reports the result.
    async fn finish(
        mut self,
        fault: Option<CommandError>,
        connection: &Connection,
    ) -> Result<(), CommandError> {
        while let Some((line, outcome)) = self.in_flight.next().await {
            self.settle(line, outcome);
        }
        self.progress.finish_and_clear();
        let unwritten = self.unwritten.take().or(self.out.flush().err());
        let topic = self.producer.topic().as_str().to_owned();
        // Every delivery was awaited above, so closing cannot report a new failure.
        drop(self.producer.close().await);
        if let Some(failure) = self.failure {
            let (line, error) = (failure.refused_line, &failure.error);
            let what = format!(
                "{} of {} records were acknowledged; line {line}: {error}",
                self.acked, self.sent
            );
            let unsure = error.kind() == ErrorKind::TimedOut || self.acked > 0;
            let fault_of_record = record_fault(error);
            let status = match unsure {
                true => ExitStatus::Partial,
                false if fault_of_record.is_some() => ExitStatus::Usage,
                false => status_of(error.kind(), ExitStatus::Failed),
            };
            let shown = connection.explain_topic(error, &topic).await;
            let shown = name_timeout(shown.replace(status, what), error)
                .at(failure.written(self.acked, self.last_line_sent));
            return Err(match fault_of_record.and_then(Requirement::from_wire) {
                Some(unmet) if self.input == InputForm::Text => shown.next(remedy(unmet, &topic)),
                _ => shown,
            });
        }
        match (fault, unwritten) {
            (None, None) => Ok(()),
            (None, Some(unwritten)) => {
                Err(unwritten.at(format!("{} records were acknowledged", self.acked)))
            }
            (Some(fault), _) => Err(fault.at(written_before(self.acked))),
        }
    }
}

/// The reason, if `error` means that a record lacks the key or the schema that its topic requires.
fn record_fault(error: &Error) -> Option<&str> {
    match error.detail() {
        Some(FailureDetail::Records { fault, .. })
            if error.code() == Some(ErrorCode::InvalidRecord) =>
        {
            Some(fault.as_str())
        }
        _ => None,
    }
}

/// The option that avoids a [`record_fault`].
fn remedy(unmet: Requirement, topic: &str) -> String {
    match unmet {
        Requirement::Key => {
            "set one key for all records:  --key KEY,  or read a key from each line:  --key-separator SEP".to_owned()
        }
        Requirement::Schema(RecordPart::Key) => {
            format!("write the keys as JSON, and encode them:  --key-schema {topic}-key")
        }
        Requirement::Schema(RecordPart::Value) => {
            format!("write the values as JSON, and encode them:  --schema {topic}-value")
        }
    }
}

/// Names the option that sets the delivery timeout, if more time could have avoided `error`.
fn name_timeout(shown: CommandError, error: &Error) -> CommandError {
    // A final refusal also has the kind `TimedOut` if the outcome of an earlier attempt is unknown.
    let last = std::error::Error::source(error).and_then(|cause| cause.downcast_ref::<Error>());
    if error.kind() == ErrorKind::TimedOut && last.is_none_or(Error::is_retriable) {
        return shown.timeout_set_by(DELIVERY_TIMEOUT);
    }

    shown
}

/// Describes how many lines were written before an invalid line.
fn written_before(lines: u64) -> String {
    match lines {
        0 => "nothing was written".to_owned(),
        1 => "the line before it was written, nothing after it".to_owned(),
        lines => format!("the {lines} lines before it were written, nothing after it"),
    }
}
