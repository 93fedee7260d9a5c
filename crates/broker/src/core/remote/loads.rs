//! Downloads and verifies the footers and blocks that readers ask for.
//!
//! Invariants:
//! - A load reserves its memory before its request, and needed loads get memory in the order of their arrival.
//! - Content enters the cache only after its checksum has been verified.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_env::{Bucket, BucketError, Env};
use floe_model::{Backoff, Offset, RaftGroupId};
use floe_remote::{BlockInfo, Footer, FormatError, RemoteObject};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::cache::{Cache, CachedObject, Content, Key, LoadedFooter, NotLoaded, Part, Urgency};
use crate::config::NodeConfig;
use crate::core::byte_budget::ByteBudget;

const REQUESTS_MAX: usize = 32;
/// The limit on cached parts and waiting loads together.
const ENTRIES_MAX: usize = 8192;
/// How long requests must fail before readers get an error.
const FAILING_MAX: Duration = Duration::from_secs(30);
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// How often a load that lacks memory looks for content to evict.
const EVICTION_INTERVAL: Duration = Duration::from_millis(20);
/// A decoded footer is somewhat larger than its bytes, and both exist while it is decoded.
const FOOTER_MEMORY_FACTOR: usize = 3;

/// The deadline for a request that transfers `size_bytes`. It allows for a rate of 256 KiB/s.
pub(crate) fn request_timeout(size_bytes: u64) -> Duration {
    Duration::from_secs(10 + (size_bytes >> 18))
}

/// Why a part could not be loaded.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(transparent)]
    Format(#[from] FormatError),
}

impl LoadError {
    /// Whether the bucket works, and the object itself is missing, archived or damaged.
    pub(crate) fn is_of_object(&self) -> bool {
        match self {
            Self::Bucket(error) => error.is_of_object(),
            Self::Format(_) => true,
        }
    }
}

/// The latest load that made readers fail.
#[derive(Clone)]
pub(crate) struct FailedLoad {
    pub(crate) group: RaftGroupId,
    pub(crate) object: RemoteObject,
    pub(crate) error: LoadError,
    pub(crate) at: Duration,
}

/// What to download, and how to verify it. `block` is `None` for a footer.
struct Download {
    key: Key,
    range: Range<u64>,
    block: Option<BlockInfo>,
    /// The footer that describes the block.
    footer: Option<Arc<Footer>>,
}

impl Download {
    fn memory_bytes(&self) -> usize {
        match self.block {
            Some(block) => block.size_bytes as usize,
            None => self.key.object.footer_bytes as usize * FOOTER_MEMORY_FACTOR,
        }
    }
}

/// The node's downloads and their cache.
pub(crate) struct RemoteReads {
    bucket: Option<Arc<dyn Bucket>>,
    cache: Mutex<Cache>,
    pub(crate) memory: ByteBudget,
    /// Held by the needed load that is next in line for memory.
    turn: tokio::sync::Mutex<()>,
    requests: Semaphore,
    failure: Mutex<Option<FailedLoad>>,
    pub(crate) downloaded_bytes: Counter,
    pub(crate) failed_downloads: Counter,
    env: Env,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl RemoteReads {
    pub(in crate::core) fn new(
        config: &NodeConfig,
        env: &Env,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            bucket: config.remote.bucket.clone(),
            cache: Mutex::default(),
            memory: ByteBudget::new(config.remote.cache_bytes_max),
            turn: tokio::sync::Mutex::default(),
            requests: Semaphore::new(REQUESTS_MAX),
            failure: Mutex::default(),
            downloaded_bytes: Counter::default(),
            failed_downloads: Counter::default(),
            env: env.clone(),
            tasks: tasks.clone(),
            stop: stop.clone(),
        })
    }

    pub(super) fn footer(
        self: &Arc<Self>,
        group: RaftGroupId,
        object: RemoteObject,
        urgency: Urgency,
    ) -> Result<LoadedFooter, NotLoaded> {
        let download = Download {
            key: Key {
                group,
                object,
                part: Part::Footer,
            },
            range: object.footer_range(),
            block: None,
            footer: None,
        };

        match self.request(download, urgency)? {
            Content::Footer(loaded) => Ok(loaded),
            Content::Block(_) => Err(NotLoaded::failed()),
        }
    }

    pub(super) fn block(
        self: &Arc<Self>,
        footer: &Arc<Footer>,
        number: usize,
        urgency: Urgency,
    ) -> Result<Bytes, NotLoaded> {
        let download = Download {
            key: Key {
                group: footer.group,
                object: footer.object,
                part: Part::Block(number),
            },
            range: footer.block_range(number),
            block: Some(*footer.blocks.get(number).ok_or_else(NotLoaded::failed)?),
            footer: Some(Arc::clone(footer)),
        };

        match self.request(download, urgency)? {
            Content::Block(block) => Ok(block),
            Content::Footer(..) => Err(NotLoaded::failed()),
        }
    }

    /// See [`Cache::object_at`].
    pub(super) fn object_at(&self, group: RaftGroupId, offset: Offset) -> Option<CachedObject> {
        self.cache.lock().object_at(group, offset)
    }

    pub(super) fn release(&self, group: RaftGroupId, object: RemoteObject, part: Part) {
        self.cache.lock().release(&Key {
            group,
            object,
            part,
        });
    }

    /// Makes a replica that is being opened look its objects up in its own manifest.
    pub(crate) fn note_opened(&self, group: RaftGroupId) {
        self.cache.lock().note_opened(group);
    }

    /// Frees the content that nobody has used for a while.
    pub(crate) fn remove_unused(&self) {
        self.cache.lock().remove_unused(self.env.clock.now());
    }

    /// Whether the node has a bucket, and no download is known to be failing.
    pub(crate) fn is_working(&self) -> bool {
        self.bucket.is_some() && self.failure.lock().is_none()
    }

    pub(crate) fn latest_failure(&self) -> Option<FailedLoad> {
        self.failure.lock().clone()
    }

    /// Returns a part from the cache, or starts to load it.
    fn request(
        self: &Arc<Self>,
        download: Download,
        urgency: Urgency,
    ) -> Result<Content, NotLoaded> {
        let mut cache = self.cache.lock();
        let now = self.env.clock.now();
        if let Some(found) = cache.get(&download.key, urgency, now) {
            return found;
        }

        let bucket = self.bucket.clone().ok_or_else(NotLoaded::failed)?;
        if cache.len() >= ENTRIES_MAX && !cache.evict_for(urgency, now) {
            return Err(NotLoaded::later());
        }

        // Reading ahead uses only spare capacity. A needed load waits for its memory in its task.
        let mut memory = None;
        if urgency == Urgency::Ahead {
            if self.turn.try_lock().is_err() || self.requests.available_permits() == 0 {
                return Err(NotLoaded::later());
            }
            memory = self.take_memory(&mut cache, &download, urgency);
            if memory.is_none() {
                return Err(NotLoaded::later());
            }
        }

        let load = cache.begin(download.key, download.footer.clone(), urgency, now);
        drop(cache);

        self.spawn_load(bucket, download, memory);
        Err(NotLoaded {
            load: Some(load),
            has_failed: false,
        })
    }

    fn spawn_load(
        self: &Arc<Self>,
        bucket: Arc<dyn Bucket>,
        download: Download,
        memory: Option<OwnedSemaphorePermit>,
    ) {
        let reads = Arc::clone(self);
        let load = async move { reads.load(&*bucket, &download, memory).await };
        let task = self.stop.clone().run_until_cancelled_owned(load);

        // The task tracker joins the task.
        drop(self.env.spawn.task(self.tasks.track_future(task)));
    }

    /// Reserves the memory for a download, and evicts less wanted content if necessary.
    fn take_memory(
        &self,
        cache: &mut Cache,
        download: &Download,
        urgency: Urgency,
    ) -> Option<OwnedSemaphorePermit> {
        loop {
            let memory = self.memory.take(download.memory_bytes());
            if memory.is_some() || !cache.evict_for(urgency, self.env.clock.now()) {
                return memory;
            }
        }
    }

    /// Returns `None` if the load has been given up meanwhile.
    async fn wait_for_memory(&self, download: &Download) -> Option<OwnedSemaphorePermit> {
        let _turn = self.turn.lock().await;

        loop {
            let now = self.env.clock.now();
            if self.cache.lock().give_up_if_unused(&download.key, now) {
                return None;
            }

            let memory = self.take_memory(&mut self.cache.lock(), download, Urgency::Needed);
            if memory.is_some() {
                return memory;
            }
            tokio::time::sleep(EVICTION_INTERVAL).await;
        }
    }

    /// Repeats a download until it succeeds or nobody needs it.
    async fn load(
        &self,
        bucket: &dyn Bucket,
        download: &Download,
        mut reserved: Option<OwnedSemaphorePermit>,
    ) {
        let began_at = self.env.clock.now();
        let backoff = Backoff::new(RETRY_MIN, RETRY_MAX);

        for attempt in 0_u32.. {
            let memory = match reserved.take() {
                Some(memory) => Some(memory),
                None => self.wait_for_memory(download).await,
            };
            let Some(memory) = memory else { return };

            let error = match self.download(bucket, download).await {
                Ok(content) => {
                    self.record_success(&download.key, content, memory);
                    return;
                }
                Err(error) => error,
            };
            drop(memory);
            self.failed_downloads.inc();

            // The first bad response may have been damaged in transit.
            let is_object_lost = error.is_of_object() && attempt > 0;
            let now = self.env.clock.now();
            if is_object_lost || now >= began_at + FAILING_MAX {
                self.record_failure(&download.key, error, now);
            }

            tokio::time::sleep(backoff.delay_after(attempt)).await;
        }
    }

    fn record_success(&self, key: &Key, content: Content, memory: OwnedSemaphorePermit) {
        let now = self.env.clock.now();
        self.cache.lock().finish(key, content, memory, now);

        // Any success ends an outage of the bucket, but it says nothing about another object.
        let mut failure = self.failure.lock();
        if let Some(failed) = &*failure
            && (!failed.error.is_of_object() || failed.object == key.object)
        {
            *failure = None;
        }
    }

    fn record_failure(&self, key: &Key, error: LoadError, at: Duration) {
        *self.failure.lock() = Some(FailedLoad {
            group: key.group,
            object: key.object,
            error,
            at,
        });
        self.cache.lock().mark_failed(key);
    }

    async fn download(
        &self,
        bucket: &dyn Bucket,
        download: &Download,
    ) -> Result<Content, LoadError> {
        let _request = self.requests.acquire().await;

        let Key { group, object, .. } = download.key;
        let range = download.range.clone();
        let timeout = request_timeout(range.end - range.start);
        let bytes =
            tokio::time::timeout(timeout, bucket.get(&object.name(group), Some(range))).await;
        let bytes = bytes.unwrap_or(Err(BucketError::TimedOut))?;
        self.downloaded_bytes.inc_by(bytes.len() as u64);

        if let Some(block) = download.block {
            block.verify(&bytes)?;
            return Ok(Content::Block(bytes));
        }

        let mut footer = Footer::decode_of(group, &object, &bytes)?;
        let manifest = std::mem::take(&mut footer.manifest);
        Ok(Content::Footer(LoadedFooter {
            footer: footer.into(),
            manifest: manifest.into(),
        }))
    }
}
