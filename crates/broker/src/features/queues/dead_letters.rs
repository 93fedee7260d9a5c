//! Writes a dead letter for each record that a share group has given up (KIP-1191), and then finishes the record.
//!
//! Invariants:
//! - A record is finished only after its dead letter is committed. A failover can therefore repeat a dead letter.
//! - A record of the dead-letter topic itself gets no dead letter, so none can loop.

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
        (
            it.dead()
                .map(|(offsets, why)| (offsets, why.clone()))
                .collect::<Vec<_>>(),
            Vec::new(),
        )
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
        None => drop(queues.counters.discarded.inc_by(count_before(&dead, end))),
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
    let finish = |it: &mut floe_queue::Delivery, _: &_, _| {
        (
            (),
            dead.iter()
                .flat_map(|(offsets, _)| it.finish_dead(offsets.start..offsets.end.min(end)))
                .collect(),
        )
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
    let (batch, count, built_before) = built
        .unwrap_or(Err(Error::ShuttingDown))
        .map_err(Failure::Read)?;
    let index = PartitionIndex(origin.0 % u32::try_from(topic.partitions.len()).unwrap_or(1));
    let key = PartitionKey {
        topic_id: topic.topic_id,
        partition: index,
    };
    if count > 0 {
        let sent = send(queues, state, key, batch).await;
        sent.map_err(|error| Failure::Write(topic.name.clone(), index, error))?;
    }
    queues.counters.dead_letters.inc_by(count.into());
    Ok(built_before)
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

impl Letters {
    /// Returns the batch, its number of records, and the offset before which it covers all dead records that still exist.
    fn build(&self, batches: &[StampedBatch]) -> Result<(Bytes, u32, Offset), Error> {
        let mut builder = BatchBuilder::new(Compression::None);
        let (empty_bytes, mut end) = (builder.size_bytes(), Offset::ZERO);
        let first_from = |offset| {
            self.dead
                .get(self.dead.partition_point(|it| it.0.end <= offset))
        };
        'full: for batch in batches {
            let has_dead =
                first_from(batch.base_offset()).is_some_and(|it| it.0.start < batch.next_offset());
            let decoded = match has_dead && !batch.header().is_control() {
                true => records(batch, &reading::LIMITS).map_err(|_| Error::StorageFailed)?,
                false => Vec::new(),
            };
            for (offset, record) in decoded {
                let Some((_, why)) = first_from(offset).filter(|it| it.0.contains(&offset)) else {
                    continue;
                };
                let letter = self.letter(
                    offset,
                    record,
                    why,
                    self.bytes_max.saturating_sub(empty_bytes),
                );
                if builder.record_count() > 0
                    && builder.size_bytes() + letter.size_bytes_max()
                        > self.bytes_max.min(BATCH_BYTES)
                {
                    end = offset;
                    break 'full;
                }
                builder.push(&letter);
            }
            end = batch.next_offset();
        }
        let count = builder.record_count();
        Ok((
            if count > 0 {
                builder.build()
            } else {
                Bytes::new()
            },
            count,
            end,
        ))
    }

    /// A letter that exceeds `bytes_max` loses its key and value, and then the record's headers.
    fn letter(
        &self,
        offset: Offset,
        mut record: Record,
        why: &DeadRecords,
        bytes_max: usize,
    ) -> Record {
        let (topic, key) = &self.origin;
        let own = [
            ("__dlq.errors.topic", topic.to_string()),
            ("__dlq.errors.partition", key.partition.to_string()),
            ("__dlq.errors.offset", offset.to_string()),
            ("__dlq.errors.group", self.group.to_string()),
            ("__dlq.errors.delivery.count", why.deliveries.to_string()),
            ("__dlq.errors.message", why.reason.to_string()),
            ("floe.topic.id", key.topic_id.to_string()),
        ];
        // A producer must not be able to make a redrive reopen other records.
        record
            .headers
            .retain(|header| self.may_copy && own.iter().all(|it| header.key != it.0));
        let inherited = record.headers.len();
        record.headers.extend(own.map(|(key, value)| Header {
            key: key.into(),
            value: Some(value.into()),
        }));
        record.timestamp_ms = self.at_ms;
        let omitted = Header {
            key: "floe.record.omitted".into(),
            value: None,
        };
        if !(self.copies_records && self.may_copy) || record.size_bytes_max() > bytes_max {
            (record.key, record.value) = (None, None);
            record.headers.push(omitted);
        }
        if record.size_bytes_max() > bytes_max {
            record.headers.drain(..inherited);
        }
        record
    }
}
