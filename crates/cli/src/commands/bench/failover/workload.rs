//! Tracks the in-flight, acknowledged and failed records of each partition.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_client::{Ack, Error, Producer, Record};
use floe_env::Clock;
use floe_process::failure::CommandError;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;

/// The size of each record's value. The first eight bytes of the value hold the record's number.
const VALUE_BYTES: usize = 128;

/// A record that was acknowledged or has failed.
pub(super) struct RecordOutcome {
    partition: u32,
    number: u64,
    is_probe: bool,
    sent_at: Duration,
    acked_at: Duration,
    outcome: Result<Ack, Error>,
}

/// One partition.
#[derive(Debug, Default)]
pub(super) struct PartitionStats {
    in_flight: u32,
    due_at: Duration,
    /// The partition's outage: the time from the start of the command that causes the failure until the
    /// acknowledgement of the probe record, which is sent when that command ends.
    pub(super) outage: Option<Duration>,
    /// The highest latency among the records that were sent after the start of the command that causes the failure.
    pub(super) slowest: Duration,
    /// Offset and number of every acknowledged record.
    pub(super) acked: Vec<(i64, u64)>,
    pub(super) errors: u64,
}

/// All partitions of the topic.
pub(super) struct Workload {
    producer: Producer,
    clock: Arc<dyn Clock>,
    pub(super) partitions: Vec<PartitionStats>,
    pub(super) in_flight: FuturesUnordered<BoxFuture<'static, RecordOutcome>>,
    next_number: u64,
    command_began: Option<Duration>,
}

impl Workload {
    /// Staggers the partitions' records evenly over each `interval`.
    pub(super) fn new(
        producer: Producer,
        partitions: u32,
        interval: Duration,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let now = clock.now();
        let stats = |place: u32| PartitionStats {
            due_at: now + interval * place / partitions.max(1),
            ..PartitionStats::default()
        };
        Self {
            partitions: (0..partitions).map(stats).collect(),
            producer,
            clock,
            in_flight: FuturesUnordered::new(),
            next_number: 0,
            command_began: None,
        }
    }

    /// Starts to measure outages and latencies.
    pub(super) fn command_began(&mut self, now: Duration) {
        self.command_began = Some(now);
    }

    /// A partition without any acknowledgement so far.
    pub(super) fn first_unacked(&self) -> Option<usize> {
        self.partitions
            .iter()
            .position(|stats| stats.acked.is_empty())
    }

    /// Whether every partition has acknowledged its probe.
    pub(super) fn probes_are_acked(&self) -> bool {
        self.partitions.iter().all(|stats| stats.outage.is_some())
    }

    /// Sends a record to every partition that is due and has no record in flight.
    pub(super) async fn send_due(&mut self, interval: Duration) -> Result<(), CommandError> {
        let now = self.clock.now();
        for index in 0..self.partitions.len() {
            let stats = &mut self.partitions[index];
            if stats.in_flight == 0 && stats.due_at <= now {
                stats.due_at = now.max(stats.due_at + interval);
                self.send(index, false).await?;
            }
        }
        Ok(())
    }

    /// Sends each partition a probe record, whose acknowledgement marks the end of that partition's outage. The probe
    /// is sent even if another record is in flight.
    pub(super) async fn probe_all(&mut self) -> Result<(), CommandError> {
        for index in 0..self.partitions.len() {
            self.send(index, true).await?;
        }
        Ok(())
    }

    async fn send(&mut self, index: usize, is_probe: bool) -> Result<(), CommandError> {
        let partition = u32::try_from(index).expect("made from a u32");
        let number = self.next_number;
        self.next_number += 1;
        let mut value = vec![0; VALUE_BYTES];
        value[..8].copy_from_slice(&number.to_le_bytes());
        let record = Record::new(Bytes::from(value)).partition(partition);
        let sent_at = self.clock.now();
        let delivery = self.producer.enqueue(record).await;
        let delivery = delivery.map_err(|error| CommandError::failed(error.to_string()))?;
        let clock = self.clock.clone();
        self.partitions[index].in_flight += 1;
        self.in_flight.push(Box::pin(async move {
            let outcome = delivery.await;
            RecordOutcome {
                partition,
                number,
                is_probe,
                sent_at,
                acked_at: clock.now(),
                outcome,
            }
        }));
        Ok(())
    }

    pub(super) fn settle(&mut self, done: RecordOutcome) {
        let stats = &mut self.partitions[done.partition as usize];
        stats.in_flight -= 1;
        match done.outcome {
            Ok(ack) => stats.acked.push((ack.offset.0, done.number)),
            Err(error) => {
                stats.errors += 1;
                tracing::debug!(%error, "a record failed");
                return;
            }
        }
        let Some(command_began) = self.command_began else {
            return;
        };
        if done.sent_at >= command_began {
            stats.slowest = stats
                .slowest
                .max(done.acked_at.saturating_sub(done.sent_at));
        }
        if done.is_probe {
            stats.outage = Some(done.acked_at.saturating_sub(command_began));
        }
    }

    /// Waits up to `limit` for the records that are still in flight.
    pub(super) async fn drain(&mut self, limit: Duration) {
        let deadline = self.clock.now() + limit;
        while !self.in_flight.is_empty() {
            let left = deadline.saturating_sub(self.clock.now());
            match tokio::time::timeout(left, self.in_flight.next()).await {
                Ok(Some(done)) => self.settle(done),
                Ok(None) | Err(_) => break,
            }
        }
    }
}
