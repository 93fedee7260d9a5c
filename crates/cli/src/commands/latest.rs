//! `floe get` and `floe watch`: read the newest records of keys from a topic's key index.

use std::time::Duration;

use clap::Args;
use floe_client::{Change, Error, ErrorKind, Message, Table};
use floe_process::Signals;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use futures::FutureExt as _;
use serde_json::json;

use crate::arguments::{ConnectArgs, OutputArgs, OutputForm};
use crate::connect::acl_advice::NeededAcls;
use crate::connect::connection::{Connection, topic_name};
use crate::schemas::decoding::{DecodeArgs, Decoding};
use crate::ui::escape::unescape;
use crate::ui::output::{Stdout, reader_gone};
use crate::ui::record_format::{Format, View};
use crate::ui::record_renderer::RecordRenderer;

/// How long a request to one partition is retried, unless `--timeout` is given.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
const PARTITIONER_HINT: &str = "if all producers partition keys as Floe and Java do, \
                                --assume-default-partitioner needs only the key's partition";

/// The arguments that `floe get` and `floe watch` share.
#[derive(Args, Debug)]
struct KeyArgs {
    /// Name of the topic
    topic: String,
    /// The keys, at most 1000. The escapes \n, \t, \\ and \xNN are supported
    #[arg(value_name = "KEY", required_unless_present = "prefix")]
    keys: Vec<String>,
    /// Select all keys that start with this prefix; '' selects every key
    #[arg(long, value_name = "PREFIX", conflicts_with = "keys")]
    prefix: Option<String>,
    /// Look for a key only in the partition that Floe's and Java's producers choose
    #[arg(long)]
    assume_default_partitioner: bool,
    /// Stop after this many records
    #[arg(short = 'n', long = "number", value_name = "N")]
    number: Option<usize>,
    /// Record format, as in floe consume [default: %v\n for one key, otherwise %k\t%v\n]
    #[arg(long, value_name = "FORMAT")]
    format: Option<Format>,
    /// Text to print for a null value
    #[arg(long, default_value = "", value_name = "TEXT")]
    null: String,
    #[command(flatten)]
    decode: DecodeArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl KeyArgs {
    fn form(&self) -> OutputForm {
        match &self.format {
            Some(format) if format.means_json() => OutputForm::Json,
            _ => self.output.output,
        }
    }
}

/// Arguments of `floe get`.
#[derive(Args, Debug)]
pub(crate) struct GetArgs {
    /// Do not confirm the leader with a majority. This is faster, but a record may be outdated during a failover
    #[arg(long)]
    committed: bool,
    #[command(flatten)]
    selected: KeyArgs,
}

/// Arguments of `floe watch`.
#[derive(Args, Debug)]
pub(crate) struct WatchArgs {
    #[command(flatten)]
    selected: KeyArgs,
}

/// A table that is open, with the keys to read and the output for their records.
struct Session<'a> {
    args: &'a KeyArgs,
    connection: Connection,
    table: Table,
    keys: Vec<Vec<u8>>,
    prefix: Option<Vec<u8>>,
    renderer: RecordRenderer,
    decoding: Decoding,
    out: Stdout,
}

/// Runs `floe get`.
pub(crate) async fn get(args: GetArgs) -> Result<(), CommandError> {
    let mut session = Session::open(&args.selected).await?;
    if args.committed {
        session.table = session.table.committed();
    }
    let limit = args.selected.number.unwrap_or(usize::MAX);
    let outcome = match session.prefix.take() {
        Some(prefix) => session.list(&prefix, limit).await,
        None => session.get(limit).await,
    };
    session.out.flush()?;
    outcome
}

/// Runs `floe watch`.
pub(crate) async fn watch(args: WatchArgs) -> Result<(), CommandError> {
    let mut session = Session::open(&args.selected).await?;
    let mut signals = Signals::install()?;
    let outcome = tokio::select! {
        outcome = session.watch() => outcome,
        () = signals.next() => match args.selected.number {
            Some(number) => {
                let what = format!("interrupted before {number} records were read");
                Err(CommandError::new(ExitStatus::Partial, what))
            }
            None => Ok(()),
        },
        gone = reader_gone() => Err(CommandError::unwritten(&gone)),
    };
    session.out.flush()?;
    outcome
}

impl<'a> Session<'a> {
    async fn open(args: &'a KeyArgs) -> Result<Self, CommandError> {
        topic_name(&args.topic, &args.connect.server)?;
        let bytes = |text: &String| unescape(text).map_err(CommandError::usage);
        let keys = args.keys.iter().map(bytes).collect::<Result<_, _>>()?;
        let prefix = args.prefix.as_ref().map(bytes).transpose()?;
        let format = match (&args.format, args.keys.len()) {
            (Some(format), _) => Ok(format.clone()),
            (None, 1) => "%v\\n".parse(),
            (None, _) => "%k\\t%v\\n".parse(),
        };
        let format = format.map_err(CommandError::usage)?;
        let connection = Connection::open(&args.connect).await?;
        let connection = connection.needing(NeededAcls::to_consume(&[&args.topic], None));
        let table = match connection.client.table(args.topic.as_str()).await {
            Ok(table) => table.timeout(args.connect.timeout.unwrap_or(TIMEOUT_DEFAULT)),
            Err(error) => return Err(connection.explain_existing_topic(&error, &args.topic).await),
        };
        let table = match args.assume_default_partitioner {
            true => table.assume_default_partitioner(),
            false => table,
        };
        Ok(Self {
            args,
            decoding: Decoding::start(&args.decode, &connection)?,
            connection,
            table,
            keys,
            prefix,
            renderer: RecordRenderer::new(args.form(), format, &args.null),
            out: Stdout::new(),
        })
    }

    fn explain(&self, error: &Error) -> CommandError {
        let failure = self.connection.explain(error);
        match self.hint(error) {
            Some(hint) => failure.also(hint),
            None => failure,
        }
    }

    /// How to read keys without the other partitions, if that could avoid `error`.
    fn hint(&self, error: &Error) -> Option<&'static str> {
        let may_help = !self.keys.is_empty() && !self.args.assume_default_partitioner;
        (may_help && matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::TimedOut))
            .then_some(PARTITIONER_HINT)
    }

    fn warn_of(unavailable: &[floe_client::PartitionIndex]) {
        for partition in unavailable {
            say(format_args!(
                "warning: partition {partition} is unavailable and was not searched; \
                 it may have a newer record if producers use different partitioners"
            ));
        }
    }

    async fn get(&mut self, limit: usize) -> Result<(), CommandError> {
        let found = self.table.get_checked(&self.keys).await;
        let found = found.map_err(|error| self.explain(&error))?;
        Self::warn_of(&found.unavailable_partitions);
        let found = found.records;
        for message in found.iter().flatten().take(limit) {
            self.print(message).await?;
        }
        let names = self.args.keys.iter().zip(&found);
        let mut missing = names.filter(|(_, message)| message.is_none());
        let what = match (missing.next(), missing.count()) {
            (None, _) => return Ok(()),
            (Some((key, _)), 0) => format!("key '{key}' has no value"),
            (Some((key, _)), others) => format!("key '{key}' and {others} more have no value"),
        };
        let what = format!("{what} in topic '{}'", self.args.topic);
        Err(CommandError::new(ExitStatus::NotFound, what))
    }

    async fn list(&mut self, prefix: &[u8], limit: usize) -> Result<(), CommandError> {
        self.out = Stdout::stream();
        let builder = self.table.list().prefix(prefix).limit(limit);
        let mut listing = builder.include_moved_keys().start();
        while let Some(message) = listing.next().await {
            let message = message.map_err(|error| self.explain(&error))?;
            self.print(&message).await?;
        }
        Self::warn_of(&listing.unavailable_partitions());
        Ok(())
    }

    async fn watch(&mut self) -> Result<(), CommandError> {
        self.out = Stdout::stream();
        let mut watch = match &self.prefix {
            Some(prefix) => self.table.watch().prefix(prefix).start(),
            None => self.table.watch().keys(&self.keys).start(),
        };
        let mut remaining = self.args.number.unwrap_or(usize::MAX);
        let mut warned_of = Vec::new();
        while remaining > 0 {
            let next = match watch.next().now_or_never() {
                Some(next) => next,
                None => {
                    self.out.flush()?;
                    watch.next().await
                }
            };
            match next {
                Some(Ok(change)) => {
                    let unavailable = watch.unavailable_partitions();
                    if unavailable != warned_of {
                        Self::warn_of(&unavailable);
                        warned_of = unavailable;
                    }
                    remaining -= usize::from(change != Change::Restart);
                    self.print_change(&change).await?;
                }
                Some(Err(error)) if error.is_retriable() => {
                    say(format_args!("{error}; retrying"));
                    self.hint(&error).into_iter().for_each(say);
                }
                Some(Err(error)) => return Err(self.explain(&error)),
                None => break,
            }
        }
        Ok(())
    }

    async fn print(&mut self, message: &Message) -> Result<(), CommandError> {
        let decoded = self.decoding.one(message).await?;
        self.out.bytes(self.renderer.render(message, &decoded))
    }

    async fn print_change(&mut self, change: &Change) -> Result<(), CommandError> {
        let args = self.args;
        match (change, args.form()) {
            (Change::Record(message), _) => self.print(message).await,
            (Change::Deleted(key), OutputForm::Json) => {
                let text = std::str::from_utf8(key).ok();
                let mut row =
                    json!({ "topic": args.topic, "key": text, "value": null, "deleted": true });
                if text.is_none() {
                    row["key_hex"] = floe_model::to_hex(key).into();
                }
                self.out.json(&row)
            }
            // The tombstone may no longer exist, so a deletion has no position.
            (Change::Deleted(key), OutputForm::Table) => self.print_text(View {
                topic: &args.topic,
                partition: 0,
                offset: -1,
                timestamp_ms: -1,
                key: Some(key),
                value: None,
                headers: &[],
            }),
            (_, OutputForm::Json) => self
                .out
                .json(&json!({ "topic": args.topic, "restart": true })),
            (_, OutputForm::Table) => {
                say("deletions may have been missed; printing all current records again");
                Ok(())
            }
        }
    }

    fn print_text(&mut self, view: View<'_>) -> Result<(), CommandError> {
        self.out.bytes(self.renderer.render_text(view))
    }
}
