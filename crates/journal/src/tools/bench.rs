//! Benchmarks the store in isolation, without Raft or a network.
//!
//! One generator appends to the groups round robin and keeps a fixed number of batches in flight.
//! Each entry is applied as soon as it is durable. Latency is measured from the append until the
//! entry is durable, and is reported separately for periods with a running checkpoint. CPU time is
//! measured for the whole process, so run the benchmark in its own process.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use floe_env::Env;
use floe_model::{Level, LogId, LogIndex, NodeId, Offset, RaftGroupId, Term};
use floe_record::{BatchBuilder, Compression, Entry, EntryBody, Record, StampedBatch};
use futures::future::BoxFuture;
use hdrhistogram::Histogram;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::shared::Node;
use crate::{
    AppendError, Journal, JournalConfig, JournalMetrics, LogKind, OpenError, RaftGroupLog,
    StoreError,
};

const LATENCY_MAX_US: u64 = 60_000_000;

/// What to measure.
#[derive(Clone, Debug)]
pub struct BenchConfig {
    /// The store; its directory should be empty.
    pub journal: JournalConfig,
    /// Groups, written round robin.
    pub groups: u32,
    /// Bytes of one batch.
    pub batch_bytes: usize,
    /// The number of batches in flight, meaning appended but not yet durable.
    pub outstanding: u32,
    /// How long to append.
    pub duration: Duration,
    /// Stops the benchmark early when cancelled.
    pub stop: CancellationToken,
}

/// What was measured.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BenchReport {
    /// Groups written to.
    pub groups: u32,
    /// Bytes of one batch.
    pub batch_bytes: usize,
    /// Batches outstanding.
    pub outstanding: u32,
    /// From the first append to the last acknowledgement.
    pub seconds: f64,
    /// Acknowledged batches.
    pub batches: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Acknowledged batches per second.
    pub batches_per_s: f64,
    /// Acknowledged MB (10^6 bytes) per second.
    pub mb_per_s: f64,
    /// Median latency from append to durable.
    pub p50_us: u64,
    /// The 99th percentile latency.
    pub p99_us: u64,
    /// The slowest.
    pub max_us: u64,
    /// Batches acknowledged while a checkpoint was running.
    pub checkpoint_batches: u64,
    /// The 99th percentile latency of batches acknowledged during a checkpoint.
    pub checkpoint_p99_us: u64,
    /// The 99th percentile latency of batches acknowledged outside checkpoints.
    pub quiet_p99_us: u64,
    /// CPU time of the process.
    pub cpu_s: f64,
    /// CPU seconds per 10^9 bytes.
    pub cpu_s_per_gb: f64,
    /// Write amplification: bytes written to files, including checkpoints, per accepted byte.
    pub bytes_per_byte: f64,
    /// Synced journal writes.
    pub syncs: u64,
    /// Acknowledged batches per synced write.
    pub batches_per_sync: f64,
    /// Finished checkpoints.
    pub checkpoints: u64,
    /// The number of appends that hit a capacity limit and were retried.
    pub refused: u64,
}

/// Why nothing was measured.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// The directory could not be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An append was refused for good.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// A record batch of the requested size cannot be built.
    #[error("batch size of {batch_bytes} bytes is out of range")]
    BatchBytes {
        /// The size asked for.
        batch_bytes: usize,
    },
}

/// What the journal thread counts.
struct Tally {
    batches: AtomicU64,
    failed: AtomicU64,
    last_at_us: AtomicU64,
    /// Held for one record.
    latencies: Mutex<Latencies>,
    node: Arc<Node>,
}

impl Tally {
    fn checkpoint_is_running(&self) -> bool {
        let counters = &self.node.counters;
        counters.checkpoint_is_running.load(Ordering::Relaxed)
    }
}

/// Batch latencies, split by whether a checkpoint was running at acknowledgement.
struct Latencies {
    quiet: Histogram<u64>,
    checkpoint: Histogram<u64>,
}

/// Runs the benchmark.
///
/// # Errors
/// Fails if the store cannot be opened or fails during the run.
pub fn run_bench(config: BenchConfig, env: &Env) -> BoxFuture<'_, Result<BenchReport, BenchError>> {
    Box::pin(async move {
        let batch_bytes = config.batch_bytes;
        let batch = batch_of(batch_bytes).ok_or(BenchError::BatchBytes { batch_bytes })?;
        let journal = Journal::open(config.journal.clone(), NodeId(1), env).await?;
        // A new directory starts at the first level, at which every byte is written twice.
        journal.seal(Level::NEWEST).await?;
        let mut groups = Vec::new();
        for nth in 0..u64::from(config.groups.max(1)) {
            let id = RaftGroupId(RaftGroupId::PARTITIONS_FIRST.0 + nth);
            groups.push(
                journal
                    .create_group(id, LogKind::Data, Bytes::new())
                    .await?,
            );
        }
        let before = journal.metrics();
        let cpu_before_s = cpu_seconds(env);
        let latency = Histogram::<u64>::new_with_bounds(1, LATENCY_MAX_US, 3)
            .expect("bounds are constant and in order");
        let tally = Arc::new(Tally {
            batches: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            last_at_us: AtomicU64::new(0),
            latencies: Mutex::new(Latencies {
                quiet: latency.clone(),
                checkpoint: latency,
            }),
            node: journal.node().clone(),
        });
        let began = env.clock.now();
        let refused = generate(&config, env, &groups, &batch, &tally).await;
        let after = journal.metrics();
        let cpu_s = cpu_seconds(env) - cpu_before_s;
        // The caller removes the directory, so no thread may still write to it after an error.
        journal.shutdown().await?;
        let refused = refused?;
        if tally.failed.load(Ordering::Acquire) > 0 {
            return Err(StoreError::Closed.into());
        }
        let ended = Duration::from_micros(tally.last_at_us.load(Ordering::Acquire));
        let spent = RunCost {
            seconds: ended.saturating_sub(began).as_secs_f64(),
            cpu_s,
            refused,
        };
        Ok(report(&config, &batch, &tally, &spent, &before, &after))
    })
}

/// What a run took.
struct RunCost {
    seconds: f64,
    cpu_s: f64,
    refused: u64,
}

fn report(
    config: &BenchConfig,
    batch: &StampedBatch,
    tally: &Tally,
    spent: &RunCost,
    before: &JournalMetrics,
    after: &JournalMetrics,
) -> BenchReport {
    let RunCost {
        seconds,
        cpu_s,
        refused,
    } = *spent;
    let batches = tally.batches.load(Ordering::Acquire);
    let bytes = batches * batch.size_bytes() as u64;
    let syncs = after.syncs - before.syncs;
    let written = after.journal_bytes_written + after.segment_bytes_written
        - before.journal_bytes_written
        - before.segment_bytes_written;
    let latencies = tally.latencies.lock();
    let (quiet, checkpoint) = (&latencies.quiet, &latencies.checkpoint);
    let mut latency = quiet.clone();
    latency.add(checkpoint).expect("both have the same bounds");
    BenchReport {
        groups: config.groups,
        batch_bytes: batch.size_bytes(),
        outstanding: config.outstanding,
        seconds,
        batches,
        bytes,
        batches_per_s: ratio(batches as f64, seconds),
        mb_per_s: ratio(bytes as f64 / 1e6, seconds),
        p50_us: latency.value_at_quantile(0.5),
        p99_us: latency.value_at_quantile(0.99),
        max_us: latency.max(),
        checkpoint_batches: checkpoint.len(),
        checkpoint_p99_us: checkpoint.value_at_quantile(0.99),
        quiet_p99_us: quiet.value_at_quantile(0.99),
        cpu_s,
        cpu_s_per_gb: ratio(cpu_s, bytes as f64 / 1e9),
        bytes_per_byte: ratio(written as f64, bytes as f64),
        syncs,
        batches_per_sync: ratio(batches as f64, syncs as f64),
        checkpoints: after.checkpoints - before.checkpoints,
        refused,
    }
}

/// Appends for the configured duration and waits for all acknowledgements. Returns the number of
/// refused appends.
async fn generate(
    config: &BenchConfig,
    env: &Env,
    groups: &[RaftGroupLog],
    batch: &StampedBatch,
    tally: &Arc<Tally>,
) -> Result<u64, BenchError> {
    let window = Arc::new(Semaphore::new(config.outstanding.max(1) as usize));
    let deadline = env.clock.now() + config.duration;
    let mut refused = 0;
    let mut next = vec![LogIndex(0); groups.len()];
    let mut nth = 0;
    while env.clock.now() < deadline && !config.stop.is_cancelled() {
        let permit = window.clone().acquire_owned().await;
        let permit = permit.expect("the semaphore is never closed");
        let (group, index) = (&groups[nth], next[nth]);
        let entry = Entry {
            term: Term(1),
            index,
            base_offset: Offset(-1),
            appended_at_ms: env.clock.wall_ms(),
            body: EntryBody::Data(vec![batch.clone()]),
        };
        let (clock, tally, log) = (env.clock.clone(), tally.clone(), group.clone());
        let began = clock.now();
        let done = move |result: Result<_, StoreError>| {
            if result.is_err() {
                tally.failed.fetch_add(1, Ordering::AcqRel);
                return;
            }
            let now = clock.now();
            let took_us = (now - began).as_micros();
            let took_us = u64::try_from(took_us).unwrap_or(LATENCY_MAX_US);
            let mut latencies = tally.latencies.lock();
            let of_these = match tally.checkpoint_is_running() {
                true => &mut latencies.checkpoint,
                false => &mut latencies.quiet,
            };
            of_these.saturating_record(took_us.max(1));
            drop(latencies);
            tally.batches.fetch_add(1, Ordering::AcqRel);
            let now_us = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
            tally.last_at_us.store(now_us, Ordering::Release);
            let id = LogId {
                term: Term(1),
                index,
            };
            log.applied(id, &mut Bytes::new);
            drop(permit);
        };
        match group.append(vec![entry], Box::new(done)) {
            Ok(()) => {
                next[nth] = index.next();
                nth = (nth + 1) % groups.len();
            }
            Err(AppendError::Full) => {
                refused += 1;
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
    let all = window.acquire_many(config.outstanding.max(1)).await;
    drop(all);
    Ok(refused)
}

fn batch_of(batch_bytes: usize) -> Option<StampedBatch> {
    let build = |value_bytes: usize| {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&Record {
            timestamp_ms: 0,
            key: None,
            value: Some(Bytes::from(vec![b'x'; value_bytes])),
            headers: Vec::new(),
        });
        StampedBatch::split(builder.build()).ok()
    };
    let overhead = build(0)?.size_bytes();
    build(batch_bytes.checked_sub(overhead)?)
}

/// The user and system CPU time of this process in seconds, or 0 if it is unavailable.
fn cpu_seconds(env: &Env) -> f64 {
    let usage = env.spawn.process_usage().unwrap_or_default();
    usage.cpu_time.as_secs_f64()
}

fn ratio(value: f64, by: f64) -> f64 {
    if by > 0.0 { value / by } else { 0.0 }
}
