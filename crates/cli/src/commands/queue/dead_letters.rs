//! `floe queue dead` and `floe queue redrive`.
//!
//! Invariant: the first signal stops a redrive between two steps, so the next one continues exactly there.

use std::pin::pin;
use std::time::Duration;

use clap::Args;
use floe_client::{DeadLetter, DeadLetterError, Redrive, RedriveCounts, RedriveStep};
use floe_process::Signals;
use floe_process::failure::{CommandError, ExitStatus};
use floe_process::stderr::say;
use floe_registry::DecodedRecord;
use serde_json::json;

use super::dead_letter_topic::is_compacted;
use super::{QueueArgs, explain, or_dash};
use crate::arguments::OutputForm;
use crate::connect::connection::Connection;
use crate::schemas::decoding::{DecodeArgs, Decoding};
use crate::ui::output::Stdout;
use crate::ui::record_renderer::record_json;

/// The pause before a full queue is asked again.
const FULL_PAUSE: Duration = Duration::from_millis(250);
const CONTINUE: &str = "repeat the command to continue where it has stopped";

/// Arguments of `floe queue dead`.
#[derive(Args, Debug)]
pub(crate) struct DeadArgs {
    #[command(flatten)]
    common: QueueArgs,
    /// Also list the dead letters that have been redriven
    #[arg(long)]
    all: bool,
    /// List at most this many
    #[arg(long, short = 'n', value_name = "COUNT", default_value_t = 1000)]
    count: usize,
    #[command(flatten)]
    decode: DecodeArgs,
}

/// Arguments of `floe queue redrive`.
#[derive(Args, Debug)]
pub(crate) struct RedriveArgs {
    #[command(flatten)]
    common: QueueArgs,
    /// If an original no longer exists, produce the dead letter's copy to its topic, where all groups receive it
    #[arg(long)]
    republish: bool,
    /// Pass over the dead letters whose records cannot be delivered again
    #[arg(long)]
    skip_missing: bool,
    /// Show what would be done, without changing anything
    #[arg(long)]
    dry_run: bool,
}

fn explain_letters(connection: &Connection, error: &DeadLetterError, queue: &str) -> CommandError {
    let failed = CommandError::failed(error.to_string());
    match error {
        DeadLetterError::Client(error) => explain(connection, error, queue),
        DeadLetterError::NoTopic(_) => failed.next("see docs/queues.md#dead-letters"),
        DeadLetterError::PositionTaken(_) => failed.next("give that queue another name"),
        _ => failed,
    }
}

fn cells(letter: &DeadLetter) -> Vec<String> {
    vec![
        letter.topic.escape_debug().to_string(),
        letter.partition.to_string(),
        letter.offset.to_string(),
        or_dash(letter.deliveries()),
        or_dash(jiff::Timestamp::from_second(letter.message.timestamp_ms / 1000).ok()),
        or_dash(letter.reason().map(|it| it.replace(char::is_control, " "))),
    ]
}

/// The value of a letter as JSON, or else as text.
fn value_cell(letter: &DeadLetter, decoded: &DecodedRecord) -> String {
    let bytes = decoded.value_json().map(str::as_bytes);
    let bytes = bytes.or(letter.message.value.as_deref());
    or_dash(bytes.map(|it| String::from_utf8_lossy(it).replace(char::is_control, " ")))
}

/// The letter is appended as text, because parsing would reorder the fields of its decoded value.
fn json_line(letter: &DeadLetter, decoded: &DecodedRecord) -> Vec<u8> {
    let about = json!({
        "topic": letter.topic,
        "partition": letter.partition.0,
        "offset": letter.offset.0,
        "timestamp_ms": letter.record_timestamp_ms(),
        "deliveries": letter.deliveries(),
        "reason": letter.reason(),
    });

    let mut line = about.to_string().into_bytes();
    line.pop();
    line.extend(br#","letter":"#);
    record_json(&letter.message, decoded, &mut line);
    line.extend(b"}\n");
    line
}

pub(super) async fn list(args: DeadArgs) -> Result<(), CommandError> {
    let QueueArgs {
        queue,
        connect,
        output,
    } = &args.common;
    let connection = Connection::open(connect).await?;
    let mut decoding = Decoding::start(&args.decode, &connection)?;

    let mut request = connection.working_admin().dead_letters(queue);
    if args.all {
        request = request.including_redriven();
    }
    let opened = request.open().await;
    let mut letters = opened.map_err(|error| explain_letters(&connection, &error, queue))?;

    let mut out = Stdout::stream();
    let mut rows = Vec::new();
    let mut count = 0;
    while let Some(letter) = letters
        .try_next()
        .await
        .map_err(|it| connection.explain(&it))?
    {
        if count == args.count {
            say(format_args!(
                "there are more than {count} dead letters; raise --count to see them"
            ));
            break;
        }
        count += 1;

        let decoded = decoding.one(&letter.message).await?;
        match output.output {
            OutputForm::Table => {
                let mut row = cells(&letter);
                row.extend(decoding.is_on().then(|| value_cell(&letter, &decoded)));
                rows.push(row);
            }
            OutputForm::Json => out.bytes(&json_line(&letter, &decoded))?,
        }
    }

    if output.output == OutputForm::Table {
        let mut header = vec![
            "TOPIC",
            "PARTITION",
            "OFFSET",
            "DELIVERIES",
            "TIME",
            "REASON",
        ];
        header.extend(decoding.is_on().then_some("VALUE"));
        out.table(&header, rows)?;
    }
    out.flush()
}

pub(super) async fn redrive(args: RedriveArgs) -> Result<(), CommandError> {
    let queue = &args.common.queue;
    let connection = Connection::open(&args.common.connect).await?;

    let request = connection
        .working_admin()
        .redrive(queue)
        .republish(args.republish)
        .skip_missing(args.skip_missing)
        .dry_run(args.dry_run);
    let started = request.start().await;
    let mut redrive = started.map_err(|error| explain_letters(&connection, &error, queue))?;

    if args.republish {
        let warned = warn_of_compaction(&connection, queue).await;
        warned.map_err(|error| explain(&connection, &error, queue))?;
    }

    let outcome = take_steps(&mut redrive, &args, &connection).await;
    if args.dry_run {
        say("dry run: nothing was changed");
    }
    print(redrive.counts(), &args)?;
    outcome
}

async fn warn_of_compaction(
    connection: &Connection,
    queue: &str,
) -> Result<(), floe_client::Error> {
    let admin = connection.admin();

    for topic in admin.describe_queue(queue).await?.topics {
        if is_compacted(&admin.describe_topic(topic.name.as_str()).await?) {
            say(format_args!(
                "warning: topic '{}' is compacted, so a republished record overwrites any newer value of its key",
                topic.name
            ));
        }
    }

    Ok(())
}

async fn take_steps(
    redrive: &mut Redrive,
    args: &RedriveArgs,
    connection: &Connection,
) -> Result<(), CommandError> {
    let full = format!(
        "queue '{}' is at its limit of open records",
        args.common.queue
    );
    let mut signals = Signals::install()?;
    let mut is_signalled = false;
    let mut has_explained_wait = false;
    let mut waited = Duration::ZERO;

    while !is_signalled {
        let mut stepping = pin!(redrive.step());
        let step = loop {
            tokio::select! {
                step = &mut stepping => break step.map_err(|it| connection.explain(&it))?,
                () = signals.next() => if std::mem::replace(&mut is_signalled, true) {
                    return Err(CommandError::new(ExitStatus::Partial, "the redrive was aborted"));
                },
            }
        };

        match step {
            RedriveStep::Finished => return Ok(()),
            RedriveStep::Missing(letter) => return Err(missing(&letter, args.republish)),
            RedriveStep::Advanced => waited = Duration::ZERO,
            RedriveStep::Waiting if args.common.connect.timeout.is_some_and(|it| waited >= it) => {
                return Err(CommandError::new(ExitStatus::Unavailable, full).next(CONTINUE));
            }
            RedriveStep::Waiting => {
                if !std::mem::replace(&mut has_explained_wait, true) {
                    say(format_args!(
                        "{full}; waiting for its consumers to finish some"
                    ));
                }
                tokio::time::sleep(FULL_PAUSE).await;
                waited += FULL_PAUSE;
            }
        }
    }

    Err(CommandError::new(ExitStatus::Partial, "the redrive was interrupted").next(CONTINUE))
}

fn missing(letter: &DeadLetter, republishes: bool) -> CommandError {
    let doubt = if letter.identifies_record() {
        ""
    } else {
        ", or cannot be recognized after a restore or failover, because its dead letter has neither a copy nor a checksum"
    };
    let error = CommandError::failed(format!(
        "the record {}/{}@{} no longer exists in the queue's topics{doubt}",
        letter.topic.escape_debug(),
        letter.partition,
        letter.offset
    ));

    error.next(if republishes || !letter.identifies_record() {
        "it cannot be republished; to continue without such records, add --skip-missing"
    } else {
        "to produce the dead letter's copy for all groups, add --republish; to continue without it, add --skip-missing"
    })
}

fn print(counts: RedriveCounts, args: &RedriveArgs) -> Result<(), CommandError> {
    let document = json!({
        "reopened": counts.reopened,
        "republished": counts.republished,
        "skipped": counts.skipped,
        "already_reopened": counts.already_reopened,
        "overwritten": counts.overwritten,
    });

    Stdout::new().document(args.common.output.output, &document, |_| {
        let usual = [
            ("reopened", counts.reopened),
            ("republished", counts.republished),
            ("skipped", counts.skipped),
        ];
        let rare = [
            ("already reopened", counts.already_reopened),
            ("overwritten", counts.overwritten),
        ];

        let shown = usual
            .into_iter()
            .chain(rare.into_iter().filter(|(_, count)| *count > 0));
        shown
            .map(|(name, count)| (name, count.to_string()))
            .collect()
    })
}
