//! An idempotent producer that behaves like Kafka's clients. It keeps several batches in flight on one
//! connection, resends unacknowledged batches in order, and bumps its epoch when it gives up on one.
//!
//! Each batch is recorded with its sequence number, so the checker knows the required order. An acknowledged
//! batch is occasionally resent, as if the response had been lost, and must get the same offset.

use bytes::Bytes;
use floe_env::{Env, Rng};
use floe_jepsen::live::{OpenOperation, values_of};
use floe_jepsen::{Action, Identity, Produce, SentValue, Stage, Value};
use floe_kafka_codec::KafkaError;
use floe_kafka_codec::messages::{
    InitProducerIdRequest, ProducePartition, ProducePartitionResponse, ProduceRequest, ProduceTopic,
};
use floe_model::{Offset, ProducerEpoch, ProducerId, Sequence};
use floe_record::{BatchBuilder, Compression, Record};

use super::tally::Tally;
use super::wire::{TIMEOUT, Wire};
use crate::cluster::wall_now_ms;
use crate::workload::contents::Contents;
use crate::workload::{RETRY, Workload, pause};

const VERSION: i16 = 12;
const INIT_VERSION: i16 = 4;
/// The `acks` value that waits for replication.
const ALL: i16 = -1;
const LEADER_ONLY: i16 = 1;
/// The maximum number of batches in flight, which is how many a partition remembers per producer.
const IN_FLIGHT: u64 = 5;
const BATCH_RECORDS: u64 = 4;
/// Attempts before a batch is given up.
const TRIES: u32 = 30;
/// A deposed leader may briefly refuse the sequence of a batch whose predecessors are all acknowledged. This
/// many such refusals in a row cannot be explained that way.
const REFUSALS_MAX: u32 = 20;

/// A batch on its way.
struct Batch {
    process: u64,
    content: Produce,
    bytes: Bytes,
}

/// The producer between two failures.
struct Producer<'a> {
    workload: &'a Workload,
    wire: Wire<'a>,
    producer_id: ProducerId,
    epoch: ProducerEpoch,
    /// The next sequence of each partition.
    sequences: Vec<i32>,
    values: std::ops::Range<Value>,
}

/// Produces until the run is over.
pub async fn run(workload: &Workload, env: &Env, rng: &Rng) {
    let mut tally = Tally::new("kafka-batch");
    let partitions = workload.topic.partitions as usize;
    let mut producer = Producer {
        workload,
        wire: Wire::new(env, workload.nodes),
        producer_id: ProducerId(-1),
        epoch: ProducerEpoch(0),
        sequences: vec![0; partitions],
        values: values_of(workload.book.new_process()),
    };
    while !workload.is_over() {
        if producer.producer_id.0 < 0 && !producer.begin().await {
            tokio::time::sleep(RETRY).await;
            continue;
        }
        if rng.chance(0.1) {
            producer.send_loosely(rng).await;
            pause(rng).await;
            continue;
        }
        let mut row = producer.row(rng);
        let is_whole = producer.send(&mut row, &mut tally).await;
        if is_whole && rng.chance(0.2) {
            producer.send(&mut row, &mut tally).await;
        }
        if !is_whole {
            producer.start_over(rng);
        }
        pause(rng).await;
    }
    tally.tell(&workload.book);
}

impl Producer<'_> {
    async fn begin(&mut self) -> bool {
        let request = InitProducerIdRequest {
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
            ..InitProducerIdRequest::default()
        };
        match self.wire.ask(INIT_VERSION, &request).await {
            Some(given) if given.error_code == KafkaError::NONE => {
                self.producer_id = ProducerId(given.producer_id);
                self.epoch = ProducerEpoch(given.producer_epoch);
                self.sequences.fill(0);
                true
            }
            _ => {
                self.wire.move_on();
                false
            }
        }
    }

    /// Starts over after batches with an unknown outcome, so that their sequence numbers are never reused.
    fn start_over(&mut self, rng: &Rng) {
        if rng.chance(0.5) {
            self.epoch = ProducerEpoch(self.epoch.0 + 1);
            self.sequences.fill(0);
        } else {
            self.producer_id = ProducerId(-1);
        }
    }

    /// Builds a few batches for one partition, with the next sequence numbers.
    fn row(&mut self, rng: &Rng) -> Vec<Batch> {
        let partition = u32::try_from(rng.below(self.sequences.len() as u64)).unwrap_or(0);
        let batches = (0..=rng.below(IN_FLIGHT)).map(|_| {
            let count = usize::try_from(1 + rng.below(BATCH_RECORDS)).unwrap_or(1);
            let values: Vec<Value> = self.values.by_ref().take(count).collect();
            let next = &mut self.sequences[partition as usize];
            let producer = Identity {
                producer_id: self.producer_id,
                epoch: self.epoch,
                sequence: Sequence(*next),
            };
            *next += i32::try_from(count).unwrap_or(0);
            Batch {
                process: self.workload.book.new_process(),
                bytes: encode(Some(producer), &values),
                content: Produce {
                    key: self.workload.topic.key(partition),
                    producer,
                    values,
                    offset: None,
                },
            }
        });
        batches.take(IN_FLIGHT as usize).collect()
    }

    /// Sends one batch once, with `acks=1`. It may be lost with its leader even if it is acknowledged, but it
    /// must not be duplicated or reordered.
    async fn send_loosely(&mut self, rng: &Rng) {
        let topic = &self.workload.topic;
        let partition = u32::try_from(rng.below(u64::from(topic.partitions))).unwrap_or(0);
        let values: Vec<Value> = self.values.by_ref().take(3).collect();
        let sent = values.iter().map(|&value| SentValue {
            key: topic.key(partition),
            value,
            offset: None,
        });
        let action = Action::Send(sent.collect());
        let Some(leader) = self.wire.leader(topic.name, partition).await else {
            return;
        };
        let request = ProduceRequest {
            acks: LEADER_ONLY,
            ..self.request(partition, encode(None, &values))
        };
        let book = &self.workload.book;
        let open = book.begin(book.new_process(), action.clone());
        let answer = self.wire.call(leader, VERSION, &request, TIMEOUT).await;
        book.end(open, Stage::Info, action, None);
        let answered = answer.iter().flat_map(|answer| &answer.responses);
        let mut answered = answered.flat_map(|topic| &topic.partition_responses);
        if answered
            .next()
            .is_none_or(|one| one.error_code != KafkaError::NONE)
        {
            self.wire.is_not_leader(partition, None);
        }
    }

    /// Sends the batches until all are acknowledged. Returns `false` if it gives up.
    async fn send(&mut self, row: &mut [Batch], tally: &mut Tally) -> bool {
        let book = &self.workload.book;
        let begin = |batch: &mut Batch| {
            batch.content.offset = None;
            book.begin(batch.process, Action::Produce(batch.content.clone()))
        };
        let open: Vec<OpenOperation> = row.iter_mut().map(begin).collect();
        let error = self.place(row).await;
        for (open, batch) in open.into_iter().zip(row.iter()) {
            let content = batch.content.clone();
            let stage = match content.offset {
                Some(base) => {
                    let last = base + (content.values.len() as i64 - 1);
                    let partition = partition_of(&content);
                    self.workload.signals.acknowledged(partition, last);
                    tally.count();
                    Stage::Ok
                }
                None => Stage::Info,
            };
            let error = error.filter(|_| stage != Stage::Ok);
            let error = error.map(|error| error.to_string());
            book.end(open, stage, Action::Produce(content), error);
        }
        row.iter().all(|batch| batch.content.offset.is_some())
    }

    /// Retries the unacknowledged batches. Returns the last error if some remain.
    async fn place(&mut self, row: &mut [Batch]) -> Option<KafkaError> {
        let topic = self.workload.topic.name;
        let partition = row.first().map_or(0, |batch| partition_of(&batch.content));
        let mut last = None;
        let mut refusals = 0;
        for _ in 0..TRIES {
            if self.workload.is_over() {
                break;
            }
            if let Some(leader) = self.wire.leader(topic, partition).await {
                match self.exchange(leader, partition, row).await {
                    Ok(None) => return None,
                    Ok(Some(answer)) => {
                        let error = answer.error_code;
                        last = Some(error);
                        let is_refused = error == KafkaError::OUT_OF_ORDER_SEQUENCE_NUMBER;
                        refusals = if is_refused { refusals + 1 } else { 0 };
                        if !is_refused {
                            let told = Some(&answer.current_leader);
                            self.wire.is_not_leader(partition, told);
                        }
                    }
                    Err(error) => {
                        tracing::debug!(%error, leader, "no answer to a row of batches");
                        self.wire.is_not_leader(partition, None);
                    }
                }
            }
            if refusals == REFUSALS_MAX {
                self.workload.book.trouble(format!(
                    "partition {partition} refuses the next batch of producer {:?}",
                    self.producer_id
                ));
            }
            tokio::time::sleep(RETRY).await;
        }
        last.or(Some(KafkaError::REQUEST_TIMED_OUT))
    }

    /// Sends all unacknowledged batches on one connection, reads the responses, and returns the first error.
    async fn exchange(
        &mut self,
        leader: u32,
        partition: u32,
        row: &mut [Batch],
    ) -> std::io::Result<Option<ProducePartitionResponse>> {
        let mut line = self.wire.take(leader).await?;
        let exchange = async {
            let mut missing: Vec<&mut Batch> = row
                .iter_mut()
                .filter(|batch| batch.content.offset.is_none())
                .collect();
            for batch in &missing {
                let request = self.request(partition, batch.bytes.clone());
                line.send(VERSION, &request).await?;
            }
            let mut refused = None;
            for batch in &mut missing {
                let response = line.answer::<ProduceRequest>(VERSION).await?;
                let topics = response.responses.into_iter();
                let mut answers = topics.flat_map(|topic| topic.partition_responses);
                let answer = answers.next();
                let answer = answer.ok_or(std::io::ErrorKind::InvalidData)?;
                if answer.error_code == KafkaError::NONE {
                    batch.content.offset = Some(Offset(answer.base_offset));
                } else {
                    refused.get_or_insert(answer);
                }
            }
            Ok::<_, std::io::Error>(refused)
        };
        let refused = tokio::time::timeout(TIMEOUT, exchange).await??;
        self.wire.put_back(leader, line);
        Ok(refused)
    }

    fn request(&self, partition: u32, records: Bytes) -> ProduceRequest {
        ProduceRequest {
            acks: ALL,
            timeout_ms: 1_500,
            topic_data: vec![ProduceTopic {
                name: self.workload.topic.name.to_owned(),
                partition_data: vec![ProducePartition {
                    index: i32::try_from(partition).unwrap_or(0),
                    records: Some(records),
                }],
            }],
            ..ProduceRequest::default()
        }
    }
}

fn partition_of(content: &Produce) -> u32 {
    let (_, index) = content.key.0.rsplit_once('/').unwrap_or_default();
    index.parse().unwrap_or(0)
}

fn encode(producer: Option<Identity>, values: &[Value]) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    if let Some(producer) = producer {
        builder.producer(producer.producer_id, producer.epoch, producer.sequence);
    }
    for &value in values {
        let contents = Contents::of(value);
        builder.push(&Record {
            timestamp_ms: wall_now_ms(),
            key: contents.key,
            value: Some(contents.value),
            headers: contents.headers,
        });
    }
    builder.build()
}
