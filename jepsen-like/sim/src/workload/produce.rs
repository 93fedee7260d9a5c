//! A native producer that sends a few records at a time to one or more partitions. Each value is sent once.

use std::time::Duration;

use floe_client::{Client, Compression, PartitionIndex, Producer, partition_for_key};
use floe_env::Rng;
use floe_jepsen::live::{send, values_of};

use super::contents::Contents;
use super::{RETRY, Topic, Workload, pause};

/// Sends until the run is over.
pub async fn run(workload: &Workload, client: &Client, rng: &Rng) {
    let topic = &workload.topic;
    let mut process = workload.book.new_process();
    let mut values = values_of(process);
    let mut producer: Option<Producer> = None;
    while !workload.is_over() {
        let Some(open) = producer.take() else {
            producer = build(client, topic, rng).await;
            continue;
        };
        let count = usize::try_from(1 + rng.below(8)).unwrap_or(1);
        if write(workload, &open, process, values.by_ref().take(count), rng).await {
            producer = Some(open);
        } else {
            // A failed send may still be applied later, out of order, so continue as a new process.
            process = workload.book.new_process();
            producer = rng.chance(0.7).then_some(open);
        }
        pause(rng).await;
    }
}

pub async fn build(client: &Client, topic: &Topic, rng: &Rng) -> Option<Producer> {
    let compression = match rng.below(3) {
        0 => Compression::Lz4,
        1 => Compression::Zstd,
        _ => Compression::None,
    };
    let builder = client.producer(topic.name).compression(compression);
    let builder =
        builder.delivery_timeout(rng.jitter(Duration::from_secs(2), Duration::from_secs(10)));
    match builder
        .linger(Duration::from_millis(rng.below(8)))
        .build()
        .await
    {
        Ok(producer) => Some(producer),
        Err(error) => {
            tracing::debug!(%error, "no producer");
            tokio::time::sleep(RETRY).await;
            None
        }
    }
}

/// Spreads values over the partitions: half of the time all go to one.
pub fn choose(topic: &Topic, values: impl Iterator<Item = u64>, rng: &Rng) -> Vec<(u32, u64)> {
    let any = || u32::try_from(rng.below(u64::from(topic.partitions))).unwrap_or(0);
    let one = rng.chance(0.5).then(any);
    values
        .map(|value| (one.unwrap_or_else(any), value))
        .collect()
}

/// Sends records of these values. `true` when all were acknowledged.
pub async fn write(
    workload: &Workload,
    producer: &Producer,
    process: u64,
    values: impl Iterator<Item = u64>,
    rng: &Rng,
) -> bool {
    let topic = &workload.topic;
    let record = |(partition, value)| {
        let contents = Contents::of(value);
        let key = contents.key.as_deref();
        let led_to = key.map(|key| partition_for_key(key, topic.partitions));
        let record = match led_to {
            // Its key leads there by itself.
            Some(led_to) if led_to == partition => contents.record(),
            _ => contents.record().partition(partition),
        };
        (PartitionIndex(partition), value, record)
    };
    let records = choose(topic, values, rng).into_iter().map(record);
    send(workload, producer, process, records.collect()).await
}
