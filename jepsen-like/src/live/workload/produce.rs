//! A producer that sends a few records at a time to each partition. Each value is sent once.
//!
//! Invariant: each partition has its own writer, which is a separate process in the history, so an unavailable
//! partition delays no other.

use std::sync::Arc;
use std::time::Duration;

use floe_client::{PartitionIndex, Producer, Record};
use floe_env::Rng;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::Workload;
use crate::live::run::{RETRY, Run as _, send, values_of};

const RECORDS_MAX: u32 = 12;
/// The maximum number of records that a producer sends in one round over all partitions.
const RECORDS_MAX_OF_ALL: u32 = 48;
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(8);
/// The longest pause between two large sends. The load is light, because the cluster may be doing other work.
const PAUSE_MAX: Duration = Duration::from_millis(75);
/// The longest pause between two sends to one partition, however many partitions there are.
const WRITER_PAUSE_MAX: Duration = Duration::from_secs(10);

/// Sends until the run is over.
pub(super) async fn run(workload: &Workload, rng: &Rng) {
    let producer = loop {
        match build(workload, rng).await {
            Some(producer) => break Arc::new(Mutex::new(producer)),
            None if workload.is_over() => return,
            None => tokio::time::sleep(RETRY).await,
        }
    };
    let (records_max, pause_max) = pace(workload.target.partitions());
    let writers = workload
        .target
        .begin
        .keys()
        .map(|partition| PartitionWriter {
            workload: workload.clone(),
            partition: *partition,
            producer: Arc::clone(&producer),
            records_max,
            pause_max,
            rng: rng.fork(),
        });
    let mut writers: JoinSet<()> = writers.map(PartitionWriter::run).collect();
    while writers.join_next().await.is_some() {}
}

/// The maximum number of records per send to a partition, and the longest pause before the next send. The total
/// rate is about the same for any number of partitions, and each is written often enough to reveal an outage.
fn pace(partitions: u32) -> (u32, Duration) {
    let records_max = (RECORDS_MAX_OF_ALL / partitions.max(1)).clamp(1, RECORDS_MAX);
    let pause_max = PAUSE_MAX.saturating_mul(partitions) * (records_max + 1) / (RECORDS_MAX + 1);
    (records_max, pause_max.min(WRITER_PAUSE_MAX))
}

async fn build(workload: &Workload, rng: &Rng) -> Option<Producer> {
    let builder = workload.client.producer(workload.target.topic.as_str());
    let builder = builder.delivery_timeout(DELIVERY_TIMEOUT);
    let linger = Duration::from_millis(rng.below(6));
    match builder.linger(linger).build().await {
        Ok(producer) => Some(producer),
        Err(error) => {
            tracing::debug!(%error, "no producer");
            None
        }
    }
}

/// What one producer sends to one partition.
struct PartitionWriter {
    workload: Workload,
    partition: PartitionIndex,
    /// The producer that all writers share, so that a request has batches of several writers. Any writer may replace it.
    producer: Arc<Mutex<Producer>>,
    records_max: u32,
    pause_max: Duration,
    rng: Rng,
}

impl PartitionWriter {
    async fn run(self) {
        while !self.workload.is_over() {
            self.life().await;
            tokio::time::sleep(RETRY).await;
            if self.rng.chance(0.5)
                && let Some(producer) = build(&self.workload, &self.rng).await
            {
                *self.producer.lock() = producer;
            }
        }
    }

    /// Sends as one process of the history until a send has an unknown outcome. That send may be applied later,
    /// out of order, so the caller continues as a new process.
    async fn life(&self) {
        let process = self.workload.book.new_process();
        let mut values = values_of(process);
        while !self.workload.is_over() && !values.is_empty() {
            let count = usize::try_from(1 + self.rng.below(u64::from(self.records_max)));
            let records = values.by_ref().take(count.unwrap_or(1)).map(|value| {
                let record = Record::new(self.workload.bytes_of(value, &self.rng))
                    .key(format!("{}/{process}", self.workload.run))
                    .partition(self.partition.0);
                (self.partition, value, record)
            });
            let records = records.collect();
            let producer = self.producer.lock().clone();
            if !send(&self.workload, &producer, process, records).await {
                return;
            }
            tokio::time::sleep(self.rng.jitter(Duration::ZERO, self.pause_max)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_partitions_get_no_more_records_than_few_and_each_of_them_often() {
        for partitions in 1..=100 {
            let (records_max, pause_max) = pace(partitions);
            let records = f64::from(partitions) * f64::from(records_max + 1) / 2.0;
            let rate = records / (pause_max.as_secs_f64() / 2.0);
            assert!((150.0..200.0).contains(&rate), "{rate} to {partitions}");
            assert!(pause_max < Duration::from_millis(1_200), "{partitions}");
        }
        assert_eq!(pace(u32::MAX), (1, WRITER_PAUSE_MAX));
    }
}
