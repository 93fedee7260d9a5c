//! Reads the oldest records of a source, to find batches that cannot be copied and to estimate sizes and speed.
//!
//! Invariants:
//! - No partition is read further until each has been asked for its first batch, so a large topic hides no other.
//! - The report says how much was not read.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use floe_kafka_client::{
    BatchFault, Bound, Error, Layout, OpenTransactions, PartitionError, SourcePartition,
};
use floe_model::{Offset, TopicName, timeouts};
use floe_record::StampedBatch;
use floe_rpc::SourceReport;
use futures::stream::{self, StreamExt as _};

use crate::features::mirror::Mirroring;
use crate::features::mirror::link::{Link, Received};
use crate::features::mirror::plan::{Candidate, listed, problem};

const FIRST_BATCHES_TIME: Duration = Duration::from_secs(15);
const _: () = assert!(FIRST_BATCHES_TIME.as_millis() < timeouts::CLIENT_MIRROR_ATTEMPT.as_millis());
const SAMPLE_TIME: Duration = Duration::from_secs(3);
const SAMPLE_BYTES: u64 = 256 << 20;
/// Less than this measures mostly the latency.
const RATE_BYTES_MIN: u64 = 4 << 20;
const CONCURRENT_READS: usize = 4;

/// How far one partition has been read.
struct Cursor {
    partition: SourcePartition,
    log: Range<Offset>,
    next: Offset,
    read_bytes: u64,
    has_old_format: bool,
    fault: Option<BatchFault>,
    /// Whether the last read has returned nothing, for example because of an open transaction.
    is_stalled: bool,
}

impl Cursor {
    fn has_more(&self) -> bool {
        self.next < self.log.end && self.fault.is_none() && !self.is_stalled
    }

    /// Moves past a response. The cursor stays stalled unless that has later offsets.
    async fn advance(&mut self, mirroring: &Mirroring, received: Result<Received, PartitionError>) {
        self.is_stalled = true;
        if let Err(PartitionError::Failed(Error::TooLarge(_))) = received {
            self.fault = Some(BatchFault::TooLarge(self.next));
        }
        let Ok(Received {
            fetched,
            memory: _memory,
        }) = received
        else {
            return;
        };

        self.has_old_format |= fetched.has_old_format();
        let converted = mirroring.convert(
            fetched,
            Offset::ZERO,
            self.next,
            OpenTransactions::default(),
        );
        let Ok(copied) = converted.await else {
            return;
        };

        let batches = copied.runs.iter().flat_map(|run| &run.batches);
        let with_records = batches.filter(|batch| batch.header().record_count > 0);
        self.read_bytes += with_records.map(StampedBatch::size_bytes).sum::<usize>() as u64;
        self.fault = copied.fault;
        self.is_stalled = copied.end <= self.next;
        self.next = self.next.max(copied.end);
    }

    async fn read_first(&mut self, mirroring: &Mirroring, link: &Link) {
        let received = link
            .fetch_first(mirroring, &self.partition, self.next)
            .await;
        self.advance(mirroring, received).await;
    }

    /// A fetch names one partition, because a tiered Kafka reads only one of them from its bucket.
    async fn read_on(&mut self, mirroring: &Mirroring, link: &Link) {
        let wanted = [(self.partition.clone(), self.next)];
        let received = match link
            .fetch(mirroring, &self.partition.leader.addr, &wanted)
            .await
        {
            Ok(mut all) => all.pop().unwrap_or(Err(PartitionError::NoLeader)),
            Err(error) => Err(error.into()),
        };
        self.advance(mirroring, received).await;
    }

    fn partition_name(&self) -> String {
        format!("{}/{}", self.partition.topic, self.partition.index)
    }
}

/// The partitions that have records.
pub(super) struct Sample {
    cursors: Vec<Cursor>,
    bytes_per_s: Option<u64>,
}

impl Sample {
    pub(super) async fn read(
        mirroring: &Mirroring,
        link: &Link,
        layout: &Layout,
        candidates: &[Candidate],
        ends: Vec<(SourcePartition, Offset)>,
    ) -> Self {
        let topics = Vec::from_iter(candidates.iter().map(|candidate| candidate.name.clone()));
        let mut starts = BTreeMap::new();
        for (partition, start) in link.bounds(layout, &topics, Bound::Start).await {
            starts.insert(
                (partition.topic, partition.index),
                start.unwrap_or_default(),
            );
        }

        let mut cursors = Vec::new();
        for (partition, end) in ends {
            let key = (partition.topic.clone(), partition.index);
            let start = starts.remove(&key).unwrap_or_default();
            cursors.push(Cursor {
                partition,
                log: start..end,
                next: start,
                read_bytes: 0,
                has_old_format: false,
                fault: None,
                is_stalled: false,
            });
        }
        cursors.retain(Cursor::has_more);
        // If time runs out, every topic has had a turn.
        cursors.sort_by_key(|cursor| cursor.partition.index);

        let mut sample = Self {
            cursors,
            bytes_per_s: None,
        };
        sample.read_first_batches(mirroring, link).await;
        sample.read_further(mirroring, link, candidates).await;
        sample
    }

    async fn read_first_batches(&mut self, mirroring: &Mirroring, link: &Link) {
        let mut unread = self.cursors.iter_mut();
        let mut running = stream::FuturesUnordered::new();
        let mut deadline = pin!(tokio::time::sleep(FIRST_BATCHES_TIME));

        loop {
            for cursor in unread.by_ref().take(CONCURRENT_READS - running.len()) {
                running.push(cursor.read_first(mirroring, link));
            }
            if running.is_empty() {
                return;
            }

            tokio::select! {
                biased;
                () = &mut deadline => return,
                _ = running.next() => {}
            }
        }
    }

    /// Reads the partitions in turn, beginning with those whose size is unknown or whose batches may be too large.
    async fn read_further(&mut self, mirroring: &Mirroring, link: &Link, candidates: &[Candidate]) {
        let mut urgent = BTreeSet::new();
        for candidate in candidates {
            if candidate.settings.allows_large_batches || candidate.settings.is_tiered {
                urgent.insert(&candidate.name);
            }
        }
        self.cursors
            .sort_by_key(|cursor| !urgent.contains(&cursor.partition.topic));

        let clock = &mirroring.core.env.clock;
        let began = clock.now();
        let mut turns =
            VecDeque::from_iter(self.cursors.iter_mut().filter(|cursor| cursor.has_more()));
        let mut bytes = 0;
        while bytes < SAMPLE_BYTES && !turns.is_empty() {
            let mut round = Vec::from_iter(turns.drain(..turns.len().min(CONCURRENT_READS)));
            let bytes_before: u64 = round.iter().map(|cursor| cursor.read_bytes).sum();

            let mut reads = Vec::new();
            for cursor in &mut round {
                reads.push(cursor.read_on(mirroring, link));
            }
            let left = (began + SAMPLE_TIME).saturating_sub(clock.now());
            let outcome = tokio::time::timeout(left, futures::future::join_all(reads)).await;

            bytes += round.iter().map(|cursor| cursor.read_bytes).sum::<u64>() - bytes_before;
            turns.extend(round.into_iter().filter(|cursor| cursor.has_more()));
            if outcome.is_err() {
                break;
            }
        }

        if bytes >= RATE_BYTES_MIN {
            let elapsed = clock.now().saturating_sub(began);
            self.bytes_per_s = Some((bytes as f64 / elapsed.as_secs_f64().max(0.001)) as u64);
        }
    }

    /// The size of a topic if all its offsets were like those that were read.
    pub(super) fn estimated_bytes(&self, topic: &TopicName) -> u64 {
        let mut read_bytes = 0.0;
        let mut read_offsets = 0.0;
        let mut all_offsets = 0.0;

        for cursor in self
            .cursors
            .iter()
            .filter(|cursor| cursor.partition.topic == *topic)
        {
            read_bytes += cursor.read_bytes as f64;
            read_offsets += (cursor.next - cursor.log.start) as f64;
            all_offsets += (cursor.log.end - cursor.log.start) as f64;
        }

        (read_bytes * all_offsets / f64::max(read_offsets, 1.0)) as u64
    }

    pub(super) fn add_to(&self, report: &mut SourceReport) {
        report.read_bytes_per_s = self.bytes_per_s;

        let mut old = BTreeSet::new();
        let mut unread = Vec::new();
        let mut partial = Vec::new();
        for cursor in &self.cursors {
            if cursor.has_old_format {
                old.insert(&cursor.partition.topic);
            }

            if let Some(fault) = cursor.fault {
                let text = format!("{}: {fault}", cursor.partition_name());
                report.problems.push(problem("batch", true, text));
            } else if cursor.next == cursor.log.start {
                unread.push(cursor.partition_name());
            } else if cursor.next < cursor.log.end {
                partial.push(cursor.partition_name());
            }
        }

        for topic in old {
            let text = format!(
                "the topic '{topic}' has records from before Kafka 0.11, which the mirror converts"
            );
            report.problems.push(problem("batch", false, text));
        }
        if !unread.is_empty() {
            let text = format!("no record of {} was read", listed(unread));
            report.problems.push(problem("unchecked", false, text));
        }
        if !partial.is_empty() {
            let text = format!(
                "only the oldest records of {} were sampled; a later batch that is corrupt or exceeds 16 MiB would stop its partition",
                listed(partial)
            );
            report.problems.push(problem("unchecked", false, text));
        }
    }
}
