//! Writes a dead letter for each record that a share group has given up (KIP-1191), and then finishes the record.
//!
//! Invariants:
//! - A record is finished only after its dead letter is committed. A failover can therefore repeat a dead letter.
//! - A record of the dead-letter topic itself gets no dead letter, so none can loop.
//! - A record that compaction or a repair has removed still gets a dead letter, which only names it.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_metadata::{State, Topic};
use floe_model::{Acks, GroupName, Offset, PartitionIndex, SubscriptionId, TopicName};
use floe_queue::DeadRecords;
use floe_record::{BatchBuilder, Compression, Header, Record, StampedBatch, records};
use floe_rpc::{ClusterRequest, PartitionKey, Payload};

use super::led::Led;
use super::{Queues, reading};
use crate::error::Error;
use crate::features::fetch::Isolation;
use crate::features::produce::{Produce, ProducePart};

const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(2);
const WRITE_TIMEOUT_MS: u32 = 5_000;
/// The size at which a read, and a batch of dead letters, takes no further record.
const BATCH_BYTES: usize = 512 << 10;
/// How many offsets one batch of dead letters spans at most.
const OFFSETS_MAX: i64 = 1_000;
/// The header with the record's timestamp. The letter's own is the time of the failure, from which its retention counts.
const TIMESTAMP_HEADER: &str = "floe.record.timestamp";

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("the topic '{0}' does not exist")]
    NoTopic(TopicName),
    #[error("the topic '{0}' cannot take them, because {1}")]
    Unsuitable(TopicName, &'static str),
    #[error("the records cannot be read: {0}")]
    Read(Error),
    #[error("partition {1} of the topic '{0}' does not accept them: {2}")]
    Write(TopicName, PartitionIndex, Error),
}

/// Runs until the partition has no dead records, or its leader epoch ends.
pub(super) async fn run(queues: Arc<Queues>, led: Arc<Led>) {
    let mut pause = RETRY_MIN;
    while led.is_current() {
        let (shares, mut has_progressed) = (led.with_dead_records(), false);
        led.dead_letter_failures
            .lock()
            .retain(|id, _| shares.iter().any(|it| it.0 == *id));
        if shares.is_empty() {
            return;
        }
        for (id, group) in shares {
            let outcome = Box::pin(write_some(&queues, &led, id, &group)).await;
            let mut failures = led.dead_letter_failures.lock();
            let since = failures
                .remove(&id)
                .map_or(queues.core.env.clock.now(), |it| it.1);
            has_progressed |= outcome.is_ok();
            failures.extend(
                outcome
                    .err()
                    .map(|failure| (id, (failure.to_string(), since))),
            );
        }
        if has_progressed {
            pause = RETRY_MIN;
        } else {
            tokio::time::sleep(pause).await;
            pause = RETRY_MAX.min(pause * 2);
        }
    }
}

fn target<'a>(state: &'a State, name: &TopicName) -> Result<&'a Topic, Failure> {
    let topic = state
        .topic_named(name)
        .ok_or_else(|| Failure::NoTopic(name.clone()))?;
    let checked = topic.config.check_dead_letters();
    checked
        .map(|()| topic)
        .map_err(|fault| Failure::Unsuitable(name.clone(), fault))
}

/// Writes one batch of dead letters, for the first dead records of a share partition.
async fn write_some(
    queues: &Arc<Queues>,
    led: &Arc<Led>,
    id: SubscriptionId,
    group: &GroupName,
) -> Result<(), Failure> {
    let (_turn, state) = (
        queues.dead_letter_writers.acquire().await,
        queues.core.metadata.state(),
    );
    let (settings, partition) = (state.shares().settings(group), &led.partition);
    let dead = led.decide(queues, id, |it, _, _| {
        let dead = it.dead().map(|(offsets, why)| (offsets, why.clone()));
        (dead.collect::<Vec<_>>(), Vec::new())
    });
    let mut dead = dead.map(|it| it.0).unwrap_or_default();
    let (Some(first), Some(last)) = (dead.first(), dead.last()) else {
        return Ok(());
    };
    let wanted = first.0.start..last.0.end.min(first.0.start + OFFSETS_MAX);
    let mut end = wanted.end;
    match settings
        .dead_letter_topic
        .as_ref()
        .filter(|it| **it != partition.topic)
    {
        None => {
            let count = count_before(&dead, end);
            queues
                .counters
                .note_discarded(group, &partition.topic, count, queues.now());
        }
        Some(name) => {
            let topic = target(&state, name)?;
            let read = queues.fetching.read_range(
                partition,
                wanted,
                BATCH_BYTES,
                Isolation::ReadUncommitted,
            );
            let batches = read
                .await
                .and_then(|it| it.map_err(|_| Error::Busy))
                .map_err(Failure::Read)?;
            let letters = Letters {
                origin: (partition.topic.clone(), partition.key),
                group: group.clone(),
                copies_records: settings.copies_records,
                may_copy: state.may_copy_to_dead_letters(group, &partition.topic),
                bytes_max: topic
                    .config
                    .max_message_bytes()
                    .min(queues.core.config.memory.batch_bytes_max()),
                at_ms: queues.now().wall_ms,
                dead: dead.clone(),
            };
            end = append(queues, &state, topic, letters, batches).await?;
        }
    }
    // Records that have died meanwhile have no dead letter yet.
    dead.retain(|(offsets, _)| offsets.start < end);
    let written = dead.iter().map(|(it, _)| it.start..it.end.min(end));
    let finish = |it: &mut floe_queue::Delivery, _: &_, _| {
        let steps = written.flat_map(|offsets| it.finish_dead(offsets));
        ((), steps.collect())
    };
    drop(led.decide(queues, id, finish));
    Ok(())
}

/// Returns the offset before which all dead records now have a dead letter.
async fn append(
    queues: &Queues,
    state: &State,
    topic: &Topic,
    letters: Letters,
    batches: Vec<StampedBatch>,
) -> Result<Offset, Failure> {
    let origin = letters.origin.1.partition;
    let built = queues
        .core
        .env
        .spawn
        .blocking(move || letters.build(&batches))
        .await;
    let Built { builder, end } = built
        .unwrap_or(Err(Error::ShuttingDown))
        .map_err(Failure::Read)?;
    let index = PartitionIndex(origin.0 % u32::try_from(topic.partitions.len()).unwrap_or(1));
    let key = PartitionKey {
        topic_id: topic.topic_id,
        partition: index,
    };

    let count = builder.record_count();
    if count > 0 {
        let sent = send(queues, state, key, builder.build()).await;
        sent.map_err(|error| Failure::Write(topic.name.clone(), index, error))?;
    }
    queues.counters.dead_letters.inc_by(count.into());
    Ok(end)
}

fn count_before(dead: &[(Range<Offset>, DeadRecords)], end: Offset) -> u64 {
    dead.iter()
        .map(|(it, _)| u64::try_from(it.end.min(end) - it.start).unwrap_or(0))
        .sum()
}

async fn send(
    queues: &Queues,
    state: &State,
    key: PartitionKey,
    batch: Bytes,
) -> Result<(), Error> {
    let core = &queues.core;
    let group = state
        .partition(&key)
        .ok_or(Error::UnknownTopicOrPartition)?
        .replica_set
        .raft_group;
    let (leader, _) = core.leader_of(state, group).ok_or(Error::NotLeader(None))?;
    let request = ClusterRequest::DeadLetters {
        key,
        batch: Payload(batch),
    };
    let timeout = Duration::from_millis(u64::from(WRITE_TIMEOUT_MS) + 1_000);
    match core.raft.cluster_call(leader, request, timeout).await {
        Ok(_) => Ok(()),
        Err(floe_raft::CallError::Failed { failure, .. }) => Err(Error::FromPeer(failure)),
        Err(_) => Err(Error::Timeout),
    }
}

impl Queues {
    /// Appends a batch of dead letters to a partition that this node leads.
    pub(crate) async fn append_dead_letters(
        &self,
        key: PartitionKey,
        batch: Bytes,
    ) -> Result<(), Error> {
        let account = Arc::default();
        let admission = self
            .producing
            .admit_produce(&account, batch.len(), WRITE_TIMEOUT_MS, || usize::MAX)
            .await;
        let request = Produce {
            acks: Acks::Quorum,
            timeout_ms: WRITE_TIMEOUT_MS,
            parts: vec![ProducePart {
                key,
                batches: vec![batch],
            }],
            transaction: None,
        };
        let replies = self.producing.produce(request, admission).await?;
        replies
            .into_iter()
            .try_for_each(|reply| reply.outcome.map(drop))
    }
}

/// What a batch of dead letters is built from.
struct Letters {
    origin: (TopicName, PartitionKey),
    group: GroupName,
    copies_records: bool,
    /// Whether the ACLs let the letters have anything of their records, including the headers.
    may_copy: bool,
    bytes_max: usize,
    at_ms: i64,
    dead: Vec<(Range<Offset>, DeadRecords)>,
}

/// One batch of dead letters.
struct Built {
    builder: BatchBuilder,
    /// The batch covers all dead records before this offset.
    end: Offset,
}

impl Letters {
    /// `batches` must have been read from the first dead offset on.
    fn build(&self, batches: &[StampedBatch]) -> Result<Built, Error> {
        let mut builder = BatchBuilder::new(Compression::None);
        let letter_bytes_max = self.bytes_max.saturating_sub(builder.size_bytes());
        let mut dead = self.each_dead().peekable();

        for batch in batches {
            let end = batch.next_offset();
            if dead.peek().is_none_or(|(offset, _)| *offset >= end) {
                continue;
            }
            let stored = match batch.header().is_control() {
                true => Vec::new(),
                false => records(batch, &reading::LIMITS).map_err(|_| Error::StorageFailed)?,
            };

            while let Some((offset, why)) = dead.next_if(|(offset, _)| *offset < end) {
                let place = stored.binary_search_by_key(&offset, |(offset, _)| *offset);
                let record = place.ok().map(|place| &stored[place].1);
                let letter = self.letter(offset, record, why, letter_bytes_max);

                let size_bytes = builder.size_bytes() + letter.size_bytes_max();
                if builder.record_count() > 0 && size_bytes > self.bytes_max.min(BATCH_BYTES) {
                    return Ok(Built {
                        builder,
                        end: offset,
                    });
                }
                builder.push(&letter);
            }
        }

        let end = batches
            .last()
            .map_or(Offset::ZERO, StampedBatch::next_offset);
        Ok(Built { builder, end })
    }

    fn each_dead(&self) -> impl Iterator<Item = (Offset, &DeadRecords)> {
        self.dead.iter().flat_map(|(offsets, why)| {
            (offsets.start.0..offsets.end.0).map(move |offset| (Offset(offset), why))
        })
    }

    /// A letter that exceeds `bytes_max` loses its key and value, and then the record's headers.
    fn letter(
        &self,
        offset: Offset,
        record: Option<&Record>,
        why: &DeadRecords,
        bytes_max: usize,
    ) -> Record {
        let record = if self.may_copy { record } else { None };
        let mut own = self.describe(offset, why);
        own.extend(record.map(|it| header(TIMESTAMP_HEADER, &it.timestamp_ms)));

        let mut letter = record.cloned().unwrap_or_default();
        letter.timestamp_ms = self.at_ms;
        // A producer must not be able to make a redrive reopen other records.
        letter
            .headers
            .retain(|header| own.iter().all(|it| header.key != it.key));
        let inherited = letter.headers.len();
        letter.headers.extend(own);

        if record.is_none() || !self.copies_records || letter.size_bytes_max() > bytes_max {
            letter.key = None;
            letter.value = None;
            letter.headers.push(Header {
                key: "floe.record.omitted".into(),
                value: None,
            });
        }
        if letter.size_bytes_max() > bytes_max {
            letter.headers.drain(..inherited);
        }
        letter
    }

    /// The headers that name a record and its failure.
    fn describe(&self, offset: Offset, why: &DeadRecords) -> Vec<Header> {
        let (topic, key) = &self.origin;
        vec![
            header("__dlq.errors.topic", topic),
            header("__dlq.errors.partition", &key.partition),
            header("__dlq.errors.offset", &offset),
            header("__dlq.errors.group", &self.group),
            header("__dlq.errors.delivery.count", &why.deliveries),
            header("__dlq.errors.message", &why.reason),
            header("floe.topic.id", &key.topic_id),
        ]
    }
}

fn header(key: &'static str, value: &dyn ToString) -> Header {
    Header {
        key: key.into(),
        value: Some(value.to_string().into()),
    }
}
