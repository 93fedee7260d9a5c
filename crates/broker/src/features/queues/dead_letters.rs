//! Writes a dead letter for each record that a share group has given up (KIP-1191), and then finishes the record.
//!
//! Invariants:
//! - A record is finished only after its dead letter is committed. A failover can therefore repeat a dead letter.
//! - A record of the dead-letter topic itself gets no dead letter, so none can loop.
//! - A record that compaction or a repair has removed still gets a dead letter, which only names it.
//! - A letter that omits its record has a checksum of it, or only its leader epoch if the ACLs withhold the content.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_metadata::{State, Topic};
use floe_model::{
    Acks, Backoff, GroupName, LeaderEpoch, Offset, PartitionIndex, SubscriptionId, TopicName,
};
use floe_queue::DeadRecords;
use floe_record::{
    BatchBuilder, BatchRecords, Compression, Header, Record, StampedBatch, StoredRecord,
};
use floe_rpc::{ClusterRequest, PartitionKey, Payload};

use super::fingerprints::checksum_of;
use super::leader::LeaderState;
use super::{Queues, reading};
use crate::error::{Error, RetryCause};
use crate::features::fetch::Isolation;
use crate::features::produce::{Produce, ProducePart};

const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(2);
const WRITE_TIMEOUT_MS: u32 = 5_000;
/// The size at which a read, and a batch of dead letters, takes no further record.
const BATCH_BYTES: usize = 512 << 10;
/// How many offsets one batch of dead letters spans at most.
const OFFSETS_MAX: i64 = 1_000;
/// More headers would take much memory, and fit no letter of the default `max.message.bytes`.
const INHERITED_HEADERS_MAX: usize = 1 << 17;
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

/// Why the dead letters of a share partition cannot be written.
#[derive(Clone)]
pub(super) struct OngoingFailure {
    pub(super) cause: String,
    /// The time of the first failed attempt, by the monotonic clock.
    pub(super) since: Duration,
}

/// Consecutive records that were given up for the same reason.
#[derive(Clone)]
struct DeadRange {
    offsets: Range<Offset>,
    why: DeadRecords,
}

/// Runs until the partition has no dead records, or its leader epoch ends.
pub(super) async fn run(queues: Arc<Queues>, leader: Arc<LeaderState>) {
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    while leader.is_current() {
        let groups = leader.with_dead_records();
        leader
            .dead_letter_failures
            .lock()
            .retain(|id, _| groups.contains_key(id));
        if groups.is_empty() {
            return;
        }

        let mut has_progressed = false;
        for (id, group) in groups {
            let outcome = Box::pin(write_batch(&queues, &leader, id, &group)).await;
            has_progressed |= outcome.is_ok();
            record_outcome(&queues, &leader, id, outcome);
        }

        if has_progressed {
            backoff.reset();
        } else {
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }
}

/// Keeps a failure for `floe doctor`, or clears it after a success.
fn record_outcome(
    queues: &Queues,
    leader: &LeaderState,
    id: SubscriptionId,
    outcome: Result<(), Failure>,
) {
    let mut failures = leader.dead_letter_failures.lock();
    let earlier = failures.remove(&id);
    let now = queues.core.env.clock.now();

    if let Err(failure) = outcome {
        let ongoing = OngoingFailure {
            cause: failure.to_string(),
            since: earlier.map_or(now, |earlier| earlier.since),
        };
        failures.insert(id, ongoing);
    }
}

fn dead_letter_topic<'a>(state: &'a State, name: &TopicName) -> Result<&'a Topic, Failure> {
    let topic = state
        .topic_named(name)
        .ok_or_else(|| Failure::NoTopic(name.clone()))?;

    match topic.config.check_dead_letters() {
        Ok(()) => Ok(topic),
        Err(fault) => Err(Failure::Unsuitable(name.clone(), fault)),
    }
}

/// Writes one batch of dead letters, for the first dead records of a share partition.
async fn write_batch(
    queues: &Arc<Queues>,
    leader: &Arc<LeaderState>,
    id: SubscriptionId,
    group: &GroupName,
) -> Result<(), Failure> {
    let _permit = queues.dead_letter_writers.acquire().await;
    let state = queues.core.metadata.state();
    let settings = state.shares().settings(group);
    let partition = &leader.partition;

    let dead = dead_ranges(queues, leader, id);
    let (Some(first), Some(last)) = (dead.first(), dead.last()) else {
        return Ok(());
    };
    let start = first.offsets.start;
    let wanted = start..last.offsets.end.min(start + OFFSETS_MAX);

    let end = match &settings.dead_letter_topic {
        Some(name) if *name != partition.topic => {
            let topic = dead_letter_topic(&state, name)?;
            let batches = read_records(queues, leader, wanted).await?;
            let letters = Letters {
                source_topic: partition.topic.clone(),
                source_key: partition.key,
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
            append(queues, &state, topic, letters, batches).await?
        }
        // The group has no dead-letter topic, or the records are dead letters themselves.
        Some(_) | None => {
            let count = count_before(&dead, wanted.end);
            queues
                .counters
                .note_discarded(group, &partition.topic, count, queues.now());
            wanted.end
        }
    };

    // Only the ranges in `dead` are finished. Records that have died meanwhile have no dead letter yet.
    drop(leader.change(queues, id, |delivery, _, _| {
        ranges_before(&dead, end)
            .flat_map(|offsets| delivery.finish_dead(offsets))
            .collect()
    }));
    Ok(())
}

fn dead_ranges(
    queues: &Arc<Queues>,
    leader: &Arc<LeaderState>,
    id: SubscriptionId,
) -> Vec<DeadRange> {
    let ranges = leader.with_delivery(queues, id, |delivery, _, _| {
        delivery
            .dead()
            .map(|(offsets, why)| DeadRange {
                offsets,
                why: why.clone(),
            })
            .collect()
    });
    ranges.unwrap_or_default()
}

async fn read_records(
    queues: &Queues,
    leader: &LeaderState,
    offsets: Range<Offset>,
) -> Result<Vec<StampedBatch>, Failure> {
    let read = queues.fetching.read_range(
        &leader.partition,
        offsets,
        BATCH_BYTES,
        Isolation::ReadUncommitted,
    );

    match read.await {
        Ok(Ok(batches)) => Ok(batches),
        // The records are being loaded from the bucket.
        Ok(Err(_load)) => Err(Failure::Read(Error::Retry(
            RetryCause::RemoteRecordsLoading,
        ))),
        Err(error) => Err(Failure::Read(error)),
    }
}

/// Builds a batch of dead letters and writes it. Returns the offset before which all dead records now have one.
async fn append(
    queues: &Queues,
    state: &State,
    topic: &Topic,
    letters: Letters,
    batches: Vec<StampedBatch>,
) -> Result<Offset, Failure> {
    let source_index = letters.source_key.partition;
    let decoders = &queues.core.decoders;
    let built = decoders.blocking(move || letters.build(&batches)).await;
    let Built { builder, end } = built
        .unwrap_or(Err(Error::ShuttingDown))
        .map_err(Failure::Read)?;

    let partition_count = u32::try_from(topic.partitions.len()).unwrap_or(1);
    let index = PartitionIndex(source_index.0 % partition_count);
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

/// The dead offsets below `end`.
fn ranges_before(dead: &[DeadRange], end: Offset) -> impl Iterator<Item = Range<Offset>> {
    dead.iter()
        .filter(move |range| range.offsets.start < end)
        .map(move |range| range.offsets.start..range.offsets.end.min(end))
}

fn count_before(dead: &[DeadRange], end: Offset) -> u64 {
    ranges_before(dead, end)
        .map(|offsets| (offsets.end - offsets.start).unsigned_abs())
        .sum()
}

/// Sends a batch to the leader of a dead-letter partition, and waits until it is committed.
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
    let (leader, _) = core
        .leader_of(state, group)
        .ok_or(Error::Retry(RetryCause::NoLeader))?;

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

        for reply in replies {
            reply.outcome?;
        }
        Ok(())
    }
}

/// What a batch of dead letters is built from.
struct Letters {
    source_topic: TopicName,
    source_key: PartitionKey,
    group: GroupName,
    copies_records: bool,
    /// Whether the ACLs let the letters have anything of their records, including the headers.
    may_copy: bool,
    bytes_max: usize,
    at_ms: i64,
    dead: Vec<DeadRange>,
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

            let stored = if batch.header().is_control() {
                None
            } else {
                let opened = BatchRecords::open(batch, &reading::LIMITS);
                Some(opened.map_err(|_| Error::StorageFailed)?)
            };
            let mut stored = stored.into_iter().flatten().peekable();
            let epoch = batch.leader_epoch();

            while let Some((offset, why)) = dead.next_if(|(offset, _)| *offset < end) {
                while stored.next_if(|record| record.offset < offset).is_some() {}
                let record = stored.next_if(|record| record.offset == offset);
                let letter = self.letter(offset, epoch, record, why, letter_bytes_max);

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
        self.dead.iter().flat_map(|DeadRange { offsets, why }| {
            (offsets.start.0..offsets.end.0).map(move |offset| (Offset(offset), why))
        })
    }

    /// A letter that exceeds `bytes_max` loses its key and value, and then the record's headers. It loses all three if the
    /// record has more than [`INHERITED_HEADERS_MAX`] headers.
    fn letter(
        &self,
        offset: Offset,
        epoch: LeaderEpoch,
        record: Option<StoredRecord>,
        why: &DeadRecords,
        bytes_max: usize,
    ) -> Record {
        let mut record = record.filter(|_| self.may_copy);
        let mut own_headers = self.describe(offset, why);
        if let Some(record) = &record {
            own_headers.push(header(TIMESTAMP_HEADER, &record.timestamp_ms));
        }

        // A checksum would let the letter's readers confirm a guess of the withheld content.
        let identity = match &record {
            Some(record) => header("floe.record.checksum", &checksum_of(record)),
            None => header("floe.record.epoch", &epoch.0),
        };

        record.take_if(|record| record.headers.count() > INHERITED_HEADERS_MAX);
        let is_copied = record.is_some() && self.copies_records;
        let mut letter = record.map(StoredRecord::into_record).unwrap_or_default();
        letter.timestamp_ms = self.at_ms;

        // A producer must not be able to make a redrive reopen other records.
        letter
            .headers
            .retain(|header| own_headers.iter().all(|own| header.key != own.key));
        let inherited_count = letter.headers.len();
        letter.headers.extend(own_headers);

        if !is_copied || letter.size_bytes_max() > bytes_max {
            letter.key = None;
            letter.value = None;
            letter.headers.push(Header {
                key: "floe.record.omitted".into(),
                value: None,
            });
            letter.headers.push(identity);
        }
        if letter.size_bytes_max() > bytes_max {
            letter.headers.drain(..inherited_count);
        }
        letter
    }

    /// The headers that name a record and its failure. A redrive trusts only the `floe.record.*` headers that follow them.
    fn describe(&self, offset: Offset, why: &DeadRecords) -> Vec<Header> {
        vec![
            header("__dlq.errors.topic", &self.source_topic),
            header("__dlq.errors.partition", &self.source_key.partition),
            header("__dlq.errors.offset", &offset),
            header("__dlq.errors.group", &self.group),
            header("__dlq.errors.delivery.count", &why.deliveries),
            header("__dlq.errors.message", &why.reason),
            header("floe.topic.id", &self.source_key.topic_id),
        ]
    }
}

fn header(key: &'static str, value: &dyn ToString) -> Header {
    Header {
        key: key.into(),
        value: Some(value.to_string().into()),
    }
}
