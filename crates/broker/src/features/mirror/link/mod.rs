//! This node's use of one source: its client, its limits, and the fetches that its partitions share (ADR 95).
//!
//! Invariants:
//! - Every fetch keeps to the mirror's rate, the quota of its broker and the node's memory.
//! - A fetch that may be below the end of a log gives the source time for a slow read.

mod fetcher;
mod gap;
mod order;
mod rate_limiter;
mod reader;

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_env::Env;
use floe_kafka_client::{
    Copied, Error, FetchOptions, Fetched, OpenTransactions, PartitionError, Purpose, Source,
    SourcePartition, Sources, Wait, copy_committed,
};
use floe_model::{MirrorName, Offset};
use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use self::fetcher::RequestQueue;
use self::rate_limiter::{FETCH_BYTES, PARTITION_BYTES, RateLimiter};
pub(super) use self::reader::PartitionReader;
use super::Mirroring;

/// Converting more than this would hold up the other tasks of the thread.
const INLINE_BYTES_MAX: usize = 256 << 10;
/// In the mirror's intervals. That is five minutes, like a consumer's `metadata.max.age.ms`.
const BROKERS_AGE_MAX: u32 = 60;
const INSPECTING: FetchOptions = FetchOptions {
    purpose: Purpose::Inspecting,
    wait: Wait::ForRead,
    bytes: FETCH_BYTES,
    partition_bytes: PARTITION_BYTES,
};

/// The records of one partition, and the memory of the response that had them.
#[derive(Clone)]
pub(super) struct Received {
    pub(super) fetched: Fetched,
    pub(super) memory: Arc<OwnedSemaphorePermit>,
}

/// The result for each partition of a fetch.
type Results = Vec<Result<Received, PartitionError>>;

pub(super) struct Link {
    pub(super) name: MirrorName,
    pub(super) source: Source,
    queues: Mutex<BTreeMap<Arc<str>, Arc<RequestQueue>>>,
    limiter: Mutex<RateLimiter>,
}

impl Link {
    pub(super) fn new(name: &MirrorName, sources: &Arc<dyn Sources>, env: &Env) -> Arc<Self> {
        Arc::new(Self {
            name: name.clone(),
            source: Source::new(name.clone(), Arc::clone(sources), env.clone()),
            queues: Mutex::default(),
            limiter: Mutex::default(),
        })
    }

    /// Fetches apart from the copying partitions. It does not wait for new records.
    pub(super) async fn fetch(
        &self,
        mirroring: &Mirroring,
        addr: &str,
        wanted: &[(SourcePartition, Offset)],
    ) -> Result<Results, Error> {
        self.fetch_with(mirroring, addr, wanted, INSPECTING).await
    }

    /// Like [`Self::fetch`], for one batch of one partition.
    pub(super) async fn fetch_first(
        &self,
        mirroring: &Mirroring,
        partition: &SourcePartition,
        from: Offset,
    ) -> Result<Received, PartitionError> {
        let wanted = [(partition.clone(), from)];
        // A response has its first batch whatever the limits are.
        let options = FetchOptions {
            partition_bytes: 1,
            ..INSPECTING
        };

        let mut results = self
            .fetch_with(mirroring, &partition.leader.addr, &wanted, options)
            .await?;
        results.pop().unwrap_or(Err(PartitionError::NoLeader))
    }

    /// Repeats a fetch until the source's quota admits it.
    async fn fetch_with(
        &self,
        mirroring: &Mirroring,
        addr: &str,
        wanted: &[(SourcePartition, Offset)],
        options: FetchOptions,
    ) -> Result<Results, Error> {
        if wanted.is_empty() {
            return Ok(Vec::new());
        }

        loop {
            self.pause(mirroring, addr).await;
            if let Some(results) = Box::pin(self.attempt(mirroring, addr, wanted, options)).await? {
                return Ok(results);
            }
        }
    }

    /// Waits until the rate and the broker's quota allow a fetch.
    async fn pause(&self, mirroring: &Mirroring, addr: &str) {
        let free_at = self.limiter.lock().free_at(addr);
        let pause = free_at.saturating_sub(mirroring.core.env.clock.now());
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }

    /// Sends one fetch, after [`Self::pause`]. Returns `None` if the quota has refused it.
    async fn attempt(
        &self,
        mirroring: &Mirroring,
        addr: &str,
        wanted: &[(SourcePartition, Offset)],
        mut options: FetchOptions,
    ) -> Result<Option<Results>, Error> {
        let core = &mirroring.core;
        let rate = core
            .metadata
            .state()
            .mirrors()
            .get(&self.name)
            .and_then(|mirror| mirror.rate);
        options.bytes = options
            .bytes
            .min(self.limiter.lock().fetch_bytes(addr, rate));
        options.partition_bytes = options.partition_bytes.min(options.bytes);

        let response = self
            .source
            .fetch(addr, wanted, options, &|bytes| {
                mirroring.memory.wait(bytes).boxed()
            })
            .await?;

        let now = core.env.clock.now();
        let mut limiter = self.limiter.lock();
        let Some(partitions) = response.partitions else {
            limiter.note_refusal(addr, response.throttle, now)?;
            return Ok(None);
        };

        limiter.note_response(addr, response.throttle, now);
        if let Some(rate) = rate {
            let bytes = partitions
                .iter()
                .flatten()
                .map(|fetched| fetched.records.len())
                .sum();
            limiter.charge(bytes, rate, now);
        }

        let memory = Arc::new(response.memory);
        let with_memory = |fetched| Received {
            fetched,
            memory: Arc::clone(&memory),
        };
        let results = partitions.into_iter().map(|result| result.map(with_memory));
        Ok(Some(results.collect()))
    }
}

/// Keeps the brokers of each source known, so that a node can begin to copy while the bootstrap brokers are down. Runs
/// until the future is dropped.
pub(super) async fn learn_brokers(mirroring: Arc<Mirroring>) {
    let core = &mirroring.core;
    let interval = core.config.mirror.interval;

    loop {
        mirroring.await_any_mirror().await;

        let names = Vec::from_iter(core.metadata.state().mirrors().names().cloned());
        for name in names {
            // The leaders and the controller report a source that fails.
            if let Ok(link) = mirroring.link(&name) {
                drop(link.source.layout(BROKERS_AGE_MAX * interval).await);
            }
        }
        tokio::time::sleep(interval).await;
    }
}

impl Mirroring {
    /// Runs [`copy_committed`], on another thread if that can take long.
    pub(super) async fn convert(
        &self,
        fetched: Fetched,
        end: Offset,
        from: Offset,
        open: OpenTransactions,
    ) -> Result<Copied, crate::error::Error> {
        // A batch in which the source's log starts is decompressed, as are wrappers, to a size that is not known here.
        let may_decompress = from > end || fetched.has_old_format();
        if fetched.records.len() <= INLINE_BYTES_MAX && !may_decompress {
            return Ok(copy_committed(&fetched, end, from, open));
        }

        let threads = if may_decompress {
            &self.core.decoders
        } else {
            &self.core.env.spawn
        };
        let converted = threads.blocking(move || copy_committed(&fetched, end, from, open));
        converted
            .await
            .map_err(|_| crate::error::Error::ShuttingDown)
    }
}
