//! `floe queue dead` and `floe queue redrive`, which read a queue's dead-letter topic.
//!
//! Invariants:
//! - The stored position passes a dead letter only after its record has been reopened, republished or skipped.
//! - A dead letter can only lead to a topic that the queue reads, because anyone with Write on the topic can forge one.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use floe_client::{
    Admin, Error, ErrorKind, Message, Offset, PartitionIndex, PieceReader, Producer,
    QueueDescription, Record, Start, TopicId, TopicPartition,
};
use floe_console::documents::{QueueDocument, RecordRow};
use serde_json::json;

use super::{QueueArgs, explain, or_dash};
use crate::arguments::OutputForm;
use crate::connect::connection::Connection;
use crate::ui::failure::CommandError;
use crate::ui::output::Stdout;
use crate::ui::stderr::say;

const READ_BYTES: usize = 1 << 20;
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The limit of `Admin::reopen_records`.
const STEP_RECORDS: usize = 1_000;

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
}

struct Letter {
    message: Message,
    topic: String,
    topic_id: Option<TopicId>,
    partition: PartitionIndex,
    offset: Offset,
}

fn header<'a>(message: &'a Message, name: &str) -> Option<&'a str> {
    let header = message.headers.iter().rfind(|it| it.key == name)?;
    std::str::from_utf8(header.value.as_deref()?).ok()
}

impl Letter {
    fn of(queue: &str, message: Message) -> Option<Self> {
        header(&message, "__dlq.errors.group").filter(|group| *group == queue)?;
        Some(Self {
            topic: header(&message, "__dlq.errors.topic")?.to_owned(),
            topic_id: header(&message, "floe.topic.id").and_then(TopicId::parse),
            partition: PartitionIndex(header(&message, "__dlq.errors.partition")?.parse().ok()?),
            offset: Offset(header(&message, "__dlq.errors.offset")?.parse().ok()?),
            message,
        })
    }

    fn copy(&self) -> Option<Record> {
        let Message {
            key,
            value,
            headers,
            ..
        } = self.message.clone();
        let is_own = |name: &[u8]| name.starts_with(b"__dlq.errors.") || name == b"floe.topic.id";
        let mut record = Record::new("");
        (record.key, record.value) = (key, value);
        record.headers = headers.into_iter().filter(|it| !is_own(&it.key)).collect();
        record
            .headers
            .iter()
            .all(|it| it.key != "floe.record.omitted")
            .then_some(record)
    }
}

/// Reads the dead letters that a queue had when the command began.
struct Letters {
    queue: QueueDescription,
    reader: PieceReader,
    unread: Vec<(TopicPartition, std::ops::Range<Offset>)>,
}

fn position_group(queue: &str) -> String {
    format!("{queue}.redrive")
}

impl Letters {
    async fn open(
        connection: &Connection,
        name: &str,
        is_from_start: bool,
    ) -> Result<Self, CommandError> {
        let (admin, explain) = (connection.working_admin(), |error| {
            explain(connection, &error, name)
        });
        let queue = admin.describe_queue(name).await.map_err(explain)?;
        let topic = QueueDocument::from(&queue)
            .dead_letter_topic
            .ok_or_else(|| match queue.settings.is_empty() {
                true => CommandError::failed(format!(
                    "finding the dead-letter topic requires DescribeConfigs on group '{name}'"
                )),
                false => CommandError::failed(format!("queue '{name}' has no dead-letter topic"))
                    .next("see docs/queues.md#dead-letters"),
            })?;
        let info = admin.describe_topic(&topic).await.map_err(explain)?;
        let stored = match is_from_start {
            true => Vec::new(),
            false => match admin.group_offsets(position_group(name)).await {
                Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
                stored => stored.map_err(explain)?,
            },
        };
        let starts = admin.offsets(&topic, Start::Start).await.map_err(explain)?;
        let mut unread = Vec::new();
        for (partition, end) in admin
            .last_stable_offsets(&topic)
            .await
            .map_err(explain)?
            .into_iter()
            .rev()
        {
            let stored = stored
                .iter()
                .find(|it| it.key.topic_id == info.topic_id && it.key.partition == partition);
            let start = stored
                .map(|it| it.offset)
                .max(starts.get(&partition).copied().flatten())
                .unwrap_or(Offset::ZERO);
            unread.push((
                TopicPartition {
                    topic: info.name.clone(),
                    partition,
                },
                start..end.unwrap_or(start),
            ));
        }
        Ok(Self {
            queue,
            reader: connection.client.pieces(),
            unread,
        })
    }

    /// Returns the next letters of one partition, and the position after them.
    async fn next(&mut self) -> Result<Option<(Vec<Letter>, TopicPartition, Offset)>, Error> {
        self.unread.retain(|(_, offsets)| !offsets.is_empty());
        let Some((target, offsets)) = self.unread.last_mut() else {
            return Ok(None);
        };
        let mut piece = self
            .reader
            .read(target, offsets.start, READ_BYTES, READ_TIMEOUT)
            .await?;
        offsets.start = piece
            .messages
            .get(STEP_RECORDS)
            .map_or(piece.next_offset, |it| it.offset)
            .min(offsets.end);
        piece.messages.retain(|it| it.offset < offsets.start);
        let letters = piece
            .messages
            .into_iter()
            .filter_map(|it| Letter::of(self.queue.group.as_str(), it));
        Ok(Some((letters.collect(), target.clone(), offsets.start)))
    }
}

pub(super) async fn list(args: DeadArgs) -> Result<(), CommandError> {
    let connection = Connection::open(&args.common.connect).await?;
    let mut letters = Letters::open(&connection, &args.common.queue, args.all).await?;
    let (form, mut out, mut rows, mut count) =
        (args.common.output.output, Stdout::stream(), Vec::new(), 0);
    'all: while let Some((some, ..)) = letters
        .next()
        .await
        .map_err(|error| connection.explain(&error))?
    {
        for Letter {
            message,
            topic,
            partition,
            offset,
            ..
        } in some
        {
            count += 1;
            if count > args.count {
                say(format_args!(
                    "there are more than {} dead letters; raise --count to see them",
                    args.count
                ));
                break 'all;
            }
            let deliveries = header(&message, "__dlq.errors.delivery.count")
                .and_then(|it| it.parse::<u32>().ok());
            let reason = header(&message, "__dlq.errors.message");
            if form == OutputForm::Json {
                let letter = RecordRow::new(&message);
                out.json(&json!({ "topic": topic, "partition": partition.0, "offset": offset.0, "deliveries": deliveries, "reason": reason, "letter": letter }))?;
            } else {
                let at = or_dash(jiff::Timestamp::from_second(message.timestamp_ms / 1000).ok());
                let reason = or_dash(reason.map(|it| it.replace(char::is_control, " ")));
                rows.push(vec![
                    topic.escape_debug().to_string(),
                    partition.to_string(),
                    offset.to_string(),
                    or_dash(deliveries),
                    at,
                    reason,
                ]);
            }
        }
    }
    if form == OutputForm::Table {
        out.table(
            &[
                "TOPIC",
                "PARTITION",
                "OFFSET",
                "DELIVERIES",
                "TIME",
                "REASON",
            ],
            rows,
        )?;
    }
    out.flush()
}

struct Redrive<'a> {
    args: &'a RedriveArgs,
    connection: &'a Connection,
    admin: Admin,
    /// The id and the first offsets of each topic that the queue reads.
    topics: BTreeMap<String, (TopicId, BTreeMap<PartitionIndex, Option<Offset>>)>,
    producers: BTreeMap<String, Producer>,
    reopened: usize,
    republished: usize,
    skipped: usize,
}

pub(super) async fn redrive(args: RedriveArgs) -> Result<(), CommandError> {
    let (connection, queue) = (
        Connection::open(&args.common.connect).await?,
        &args.common.queue,
    );
    if connection.is_queue(&position_group(queue)).await {
        let what = format!(
            "the queue '{}' has the name under which a redrive stores its position",
            position_group(queue)
        );
        return Err(CommandError::failed(what).next("give that queue another name"));
    }
    let mut letters = Letters::open(&connection, queue, false).await?;
    let (admin, mut topics) = (connection.working_admin(), BTreeMap::new());
    for topic in &letters.queue.topics {
        let starts = admin
            .offsets(topic.name.as_str(), Start::Start)
            .await
            .map_err(|error| connection.explain(&error))?;
        topics.insert(topic.name.to_string(), (topic.topic_id, starts));
    }
    let mut redrive = Redrive {
        args: &args,
        connection: &connection,
        admin,
        topics,
        producers: BTreeMap::new(),
        reopened: 0,
        republished: 0,
        skipped: 0,
    };
    let outcome = redrive.run(&mut letters).await;
    let Redrive {
        reopened,
        republished,
        skipped,
        ..
    } = redrive;
    let document = json!({ "reopened": reopened, "republished": republished, "skipped": skipped });
    Stdout::new().document(args.common.output.output, &document, |_| {
        vec![
            ("reopened", reopened.to_string()),
            ("republished", republished.to_string()),
            ("skipped", skipped.to_string()),
        ]
    })?;
    outcome
}

impl Redrive<'_> {
    async fn run(&mut self, letters: &mut Letters) -> Result<(), CommandError> {
        let (connection, group) = (self.connection, position_group(&self.args.common.queue));
        let explain = |error| connection.explain(&error);
        while let Some((some, target, end)) = letters.next().await.map_err(explain)? {
            let stuck = some.iter().position(|it| {
                !self.args.skip_missing && self.original(it).is_none() && self.copy_of(it).is_none()
            });
            self.deliver(&some[..stuck.unwrap_or(some.len())])
                .await
                .map_err(explain)?;
            let stuck = stuck.map(|index| &some[index]);
            self.admin
                .seek_group(
                    &group,
                    &[(target, stuck.map_or(end, |it| it.message.offset))],
                )
                .await
                .map_err(explain)?;
            if let Some(Letter {
                topic,
                partition,
                offset,
                ..
            }) = stuck
            {
                let what = format!(
                    "the record {}/{partition}@{offset} no longer exists in the queue's topics",
                    topic.escape_debug()
                );
                return Err(CommandError::failed(what).next(match self.args.republish {
                    true => "it cannot be republished; to continue without such records, add --skip-missing",
                    false => "to produce the dead letter's copy for all groups, add --republish; to continue without it, add --skip-missing",
                }));
            }
        }
        Ok(())
    }

    /// The topic's id, unless the record is known to be gone.
    fn original(&self, letter: &Letter) -> Option<TopicId> {
        let (topic_id, starts) = self.topics.get(&letter.topic)?;
        let is_kept = starts
            .get(&letter.partition)
            .is_some_and(|start| *start <= Some(letter.offset));
        letter.topic_id.filter(|id| id == topic_id && is_kept)
    }

    fn copy_of(&self, letter: &Letter) -> Option<Record> {
        letter
            .copy()
            .filter(|_| self.args.republish && self.topics.contains_key(&letter.topic))
    }

    async fn deliver(&mut self, letters: &[Letter]) -> Result<(), Error> {
        let mut by_partition = BTreeMap::<_, BTreeMap<_, _>>::new();
        for letter in letters {
            by_partition
                .entry((&letter.topic, self.original(letter), letter.partition))
                .or_default()
                .insert(letter.offset, letter);
        }
        for ((topic, topic_id, partition), letters) in by_partition {
            let mut gone: Vec<_> = letters.keys().copied().collect();
            if let Some(topic_id) = topic_id {
                gone = self
                    .admin
                    .reopen_records(&self.args.common.queue, (topic, topic_id), partition, &gone)
                    .await?;
            }
            self.reopened += letters.len() - gone.len();
            let copies: Vec<_> = gone
                .iter()
                .filter_map(|offset| self.copy_of(letters.get(offset)?))
                .collect();
            self.skipped += gone.len() - copies.len();
            if !copies.is_empty() && !self.producers.contains_key(topic) {
                self.producers.insert(
                    topic.clone(),
                    self.connection.client.producer(topic).build().await?,
                );
            }
            if let Some(producer) = self.producers.get(topic) {
                self.republished +=
                    futures::future::try_join_all(copies.into_iter().map(|it| producer.send(it)))
                        .await?
                        .len();
            }
        }
        Ok(())
    }
}
