//! Writes a log that is constantly trimmed, by request or by size retention, so that a replica that was down
//! needs a snapshot.
//!
//! This log is not part of the history, because the checker expects to read every record. The workload itself
//! checks that no acknowledged record after the log start changes or disappears.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_client::{Client, Consumer, Offset, OutOfRange, PartitionIndex, Producer, Record, Start};
use floe_env::{Env, Rng};
use floe_jepsen::Value;

use super::contents::stated_value;
use super::{RETRY, Workload};
use crate::signals::{Phase, Progress};

/// The topic that is trimmed.
pub const TOPIC: &str = "trimmed";
const PARTITION: PartitionIndex = PartitionIndex(0);
/// The number of records per send, which is about a tenth of a partition segment.
const RECORDS: u64 = 8;
const RECORD_BYTES: usize = 6_000;
/// Records that stay.
const KEPT: i64 = 60;
/// Only slightly more than the stored size of a record with its overhead, so that a segment removed too early
/// shows as too few records.
const STORED_BYTES: i64 = 6_500;
/// Retention removes whole segments, so more than `KEPT` records remain, but never this many.
const KEPT_MAX: i64 = 240;
/// The number of attempts at the final read, which a power cut may interrupt.
const FINAL_TRIES: u32 = 60;
/// Waits this long for a message.
const PATIENCE: Duration = Duration::from_millis(500);

/// What is known of the log.
#[derive(Default)]
struct KnownLog {
    acknowledged: BTreeMap<Offset, Value>,
    /// Everything below may be gone.
    trimmed: Offset,
    next_value: Value,
    /// The number of records with an unknown outcome after the last acknowledged one.
    unsure: i64,
    /// Where the log began when it was last read.
    start: Offset,
    /// Whether the log is trimmed by size retention rather than by request.
    is_by_size: bool,
}

/// Works until everything was healed, then reads once more.
pub async fn trim(workload: &Workload, env: &Env) {
    workload.signals.until(Phase::Faults).await;
    let Some(client) = workload.connect(env).await else {
        return;
    };
    let mut known = KnownLog {
        is_by_size: env.rng.chance(0.5),
        ..KnownLog::default()
    };
    if !make(workload, &client, known.is_by_size).await {
        return;
    }
    let mut producer: Option<Producer> = None;
    while !workload.is_over() {
        match &producer {
            None => {
                let builder = client
                    .producer(TOPIC)
                    .delivery_timeout(Duration::from_secs(4));
                producer = builder.build().await.ok();
            }
            Some(open) => {
                let was_sent = send(&mut known, open, &env.rng).await;
                if was_sent {
                    workload.signals.made(Progress::Produce(TOPIC, PARTITION.0));
                }
                if known.is_by_size {
                    known.is_cut();
                } else if env.rng.chance(0.3) {
                    cut(&mut known, &client).await;
                }
                if env.rng.chance(0.2) {
                    read(workload, &mut known, &client).await;
                }
                if !was_sent && env.rng.chance(0.3) {
                    producer = None;
                }
            }
        }
        tokio::time::sleep(env.rng.jitter(Duration::ZERO, RETRY * 4)).await;
    }
    for _ in 0..FINAL_TRIES {
        if read(workload, &mut known, &client).await && !known.is_too_long() {
            return;
        }
        tokio::time::sleep(RETRY * 5).await;
    }
    let what = "the trimmed log cannot be read to its end, or is not trimmed";
    workload.book.trouble(what.to_owned());
}

impl KnownLog {
    /// Notes that size retention may have removed all but the newest records.
    fn is_cut(&mut self) {
        if let Some((&last, _)) = self.acknowledged.last_key_value() {
            let before = Offset(last.0 + self.unsure - KEPT);
            self.trimmed = before.max(self.trimmed);
            self.acknowledged = self.acknowledged.split_off(&self.trimmed);
        }
    }

    /// Whether the log is longer than its retention allows.
    fn is_too_long(&self) -> bool {
        let last = self.acknowledged.last_key_value();
        self.is_by_size && last.is_some_and(|(last, _)| last.0 - self.start.0 > KEPT_MAX)
    }
}

async fn make(workload: &Workload, client: &Client, is_by_size: bool) -> bool {
    while !workload.is_over() {
        let mut request = client.admin().create_topic(TOPIC).partitions(1);
        if is_by_size {
            let kept_bytes = KEPT * STORED_BYTES;
            request = request.config("retention.bytes", kept_bytes.to_string());
        }
        if request
            .replication(workload.replication())
            .if_not_exists()
            .send()
            .await
            .is_ok()
        {
            return true;
        }
        tokio::time::sleep(RETRY).await;
    }
    false
}

async fn send(known: &mut KnownLog, producer: &Producer, rng: &Rng) -> bool {
    let mut deliveries = Vec::new();
    for _ in 0..1 + rng.below(RECORDS) {
        known.next_value += 1;
        let mut bytes = known.next_value.to_be_bytes().to_vec();
        bytes.resize(RECORD_BYTES, 0);
        let delivery = producer.enqueue(Record::new(bytes).partition(PARTITION.0));
        if let Ok(delivery) = delivery.await {
            deliveries.push((known.next_value, delivery));
        }
    }
    let mut all = true;
    for (value, delivery) in deliveries {
        match delivery.await {
            Ok(ack) => {
                known.acknowledged.insert(ack.offset, value);
                known.unsure = 0;
            }
            Err(_) => {
                known.unsure += 1;
                all = false;
            }
        }
    }
    all
}

async fn cut(known: &mut KnownLog, client: &Client) {
    let Some((&last, _)) = known.acknowledged.last_key_value() else {
        return;
    };
    let before = Offset((last.0 - KEPT).max(0));
    if before > known.trimmed {
        // Even if the request fails, these records may be deleted from now on.
        known.trimmed = before;
        let admin = client.admin();
        let asked = admin.trim(TOPIC, PARTITION, before);
        drop(tokio::time::timeout(Duration::from_secs(3), asked).await);
    }
    known.acknowledged = known.acknowledged.split_off(&known.trimmed);
}

/// Reads from the log start to the last known record. Returns `false` if that was not possible.
async fn read(workload: &Workload, known: &mut KnownLog, client: &Client) -> bool {
    let reader = client
        .reader()
        .topic(TOPIC, Start::Start)
        .out_of_range(OutOfRange::Fail);
    let Ok(mut reader) = reader.fetch_wait(RETRY).build().await else {
        return false;
    };
    let Some((&end, _)) = known.acknowledged.last_key_value() else {
        return true;
    };
    let mut next: Option<Offset> = None;
    while next.is_none_or(|next| next <= end) {
        let Some((offset, value)) = message(&mut reader).await else {
            return false;
        };
        let expected = known.acknowledged.get(&offset).copied();
        if let Some(next) = next.filter(|next| *next != offset) {
            let what = format!("the trimmed log goes on at {offset} instead of {next}");
            workload.book.trouble(what);
        }
        if expected.is_some_and(|expected| Some(expected) != value) {
            workload.book.trouble(format!(
                "the trimmed log has {value:?} at {offset}, where {expected:?} was acknowledged"
            ));
        }
        if next.is_none() && offset > known.trimmed {
            let trimmed = known.trimmed;
            workload.book.trouble(format!(
                "the trimmed log begins at {offset}, though it was trimmed only below {trimmed}"
            ));
        }
        if next.is_none() {
            known.start = offset;
        }
        next = Some(offset + 1);
    }
    true
}

async fn message(reader: &mut Consumer) -> Option<(Offset, Option<Value>)> {
    match tokio::time::timeout(PATIENCE, reader.next()).await {
        Ok(Some(Ok(message))) => Some((message.offset, stated_value(&message))),
        Ok(Some(Err(_)) | None) | Err(_) => None,
    }
}
