//! The object store of a tiered run, with its faults.
//!
//! The faults change every half second while the run injects faults, independently of those of the machines.
//!
//! Invariant: a PUT that has begun can complete even if its node dies.

mod contents;

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_broker::RemoteConfig;
use floe_env::{Bucket, BucketError, Gate, Listing, Rng};
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};

pub use self::contents::Contents;
use crate::book::{Book, now};
use crate::plan::pick;
use crate::signals::{Phase, Recovery, Signals};

/// How long unneeded objects stay.
pub const DELETE_DELAY: Duration = Duration::from_secs(5);
const BACKUP_INTERVAL: Duration = Duration::from_secs(1);
const FAULT_LENGTH: Duration = Duration::from_millis(500);
const LATENCY_MAX: Duration = Duration::from_millis(4);
const SLOW_LATENCY_MAX: Duration = Duration::from_millis(600);
/// How late a PUT can complete, and how old a stale listing is.
const LATENESS_MAX: Duration = Duration::from_secs(2);
/// The share of the requests that a throttling store refuses.
const THROTTLED_SHARE: f64 = 0.05;
/// The number under which the tools of an operator use the store.
const OPERATOR: u32 = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    None,
    Slow,
    Down,
    DownFor(u32),
    /// One request is refused, as with 503 SlowDown.
    Throttled,
    /// A PUT or a deletion succeeds, but is reported as failed.
    ResponsesLost,
    /// A PUT is reported as failed, and succeeds later.
    PutsLate,
    ReadsCorrupt,
    ListingsStale,
}

/// The store. Clones are the same.
#[derive(Clone)]
pub struct SimBucket {
    contents: Arc<Mutex<Contents>>,
    /// The current fault, and when it ends.
    fault: Arc<Mutex<(Fault, Duration)>>,
    /// Whether it refuses some requests in every phase.
    throttles: bool,
    rng: Rng,
    signals: Signals,
}

impl SimBucket {
    /// An empty store. With `has_skew`, it does not check the ages of deleted objects.
    pub fn new(rng: Rng, book: &Book, signals: &Signals, has_skew: bool, throttles: bool) -> Self {
        Self {
            contents: Arc::new(Mutex::new(Contents::new(book, signals, has_skew))),
            fault: Arc::new(Mutex::new((Fault::None, Duration::ZERO))),
            throttles,
            rng,
            signals: signals.clone(),
        }
    }

    /// The objects.
    pub fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock()
    }

    /// The store as a node sees it while `gate` lets its process run.
    fn client(&self, node: u32, gate: Gate) -> Arc<dyn Bucket> {
        let store = self.clone();
        Arc::new(Client { store, node, gate })
    }

    /// The store as the tools of an operator see it. Their only fault is throttling.
    pub fn for_operator(&self) -> Arc<dyn Bucket> {
        self.client(OPERATOR, Gate::default())
    }

    /// Settings with which a run fills objects, folds rows, and sweeps within seconds.
    pub fn config(&self, node: u32, gate: Gate) -> RemoteConfig {
        RemoteConfig {
            bucket: Some(self.client(node, gate)),
            tiers_new_topics: true,
            upload_interval: Duration::from_millis(700),
            backup_interval: BACKUP_INTERVAL,
            delete_delay: DELETE_DELAY,
            object_bytes: pick(&self.rng, &[2 << 10, 8 << 10]),
            block_bytes: pick(&self.rng, &[700, 4 << 10]),
            fold_objects: 4,
            ..RemoteConfig::default()
        }
    }

    fn fault(&self, node: u32) -> Fault {
        if self.throttles && self.rng.chance(THROTTLED_SHARE) {
            self.signals.count_effect("requests-throttled", 1);
            return Fault::Throttled;
        }

        if node == OPERATOR
            || self.signals.phase() != Phase::Faults
            || self.signals.recovery() == Recovery::Underway
        {
            return Fault::None;
        }
        let mut current = self.fault.lock();
        if now() >= current.1 {
            let faults = [
                Fault::Slow,
                Fault::Down,
                Fault::DownFor(pick(&self.rng, &[1, 2, 3])),
                Fault::ResponsesLost,
                Fault::PutsLate,
                Fault::ReadsCorrupt,
                Fault::ListingsStale,
            ];
            let is_faulty = self.rng.chance(0.6);
            let fault = if is_faulty {
                pick(&self.rng, &faults)
            } else {
                Fault::None
            };
            self.signals.count_effect("bucket-faults", is_faulty.into());
            *current = (fault, now() + FAULT_LENGTH);
        }
        current.0
    }
}

struct Client {
    store: SimBucket,
    node: u32,
    gate: Gate,
}

impl Client {
    /// Applies `effect` when the request is sent, and returns its result after the latency.
    fn request<T: Send + 'static>(
        &self,
        effect: impl FnOnce(&mut Contents, Fault, &Rng) -> Result<T, BucketError> + Send + 'static,
    ) -> BoxFuture<'_, Result<T, BucketError>> {
        Box::pin(self.gate.clone().hold(async move {
            let (store, fault) = (&self.store, self.store.fault(self.node));
            let outcome = if fault == Fault::Down || fault == Fault::DownFor(self.node) {
                Err(BucketError::Failed("the bucket is down".to_owned()))
            } else if fault == Fault::Throttled {
                Err(BucketError::Failed("503 SlowDown".to_owned()))
            } else {
                let mut contents = store.contents();
                contents.complete_puts();
                effect(&mut contents, fault, &store.rng)
            };
            let longest = if fault == Fault::Slow {
                SLOW_LATENCY_MAX
            } else {
                LATENCY_MAX
            };
            tokio::time::sleep(store.rng.jitter(Duration::ZERO, longest)).await;
            outcome
        }))
    }
}

impl Bucket for Client {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), BucketError>> {
        let (name, bytes) = (name.to_owned(), Bytes::from(parts.concat()));
        self.request(move |contents, fault, rng| match fault {
            Fault::PutsLate => {
                contents.put_at(
                    name,
                    bytes,
                    now() + rng.jitter(Duration::ZERO, LATENESS_MAX),
                );
                Err(BucketError::TimedOut)
            }
            _ => {
                contents.put(name, bytes);
                (fault != Fault::ResponsesLost)
                    .then_some(())
                    .ok_or(BucketError::TimedOut)
            }
        })
    }

    fn get(
        &self,
        name: &str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'_, Result<Bytes, BucketError>> {
        let name = name.to_owned();
        self.request(move |contents, fault, rng| {
            let whole = contents.get(&name).ok_or(BucketError::NotFound)?;
            let within = |position: u64| {
                whole
                    .len()
                    .min(usize::try_from(position).unwrap_or(usize::MAX))
            };
            let bytes = range.map_or(whole.clone(), |it| {
                whole.slice(within(it.start)..within(it.end))
            });
            if fault != Fault::ReadsCorrupt || bytes.is_empty() {
                return Ok(bytes);
            }
            let mut bytes = bytes.to_vec();
            let place = usize::try_from(rng.below(bytes.len() as u64)).unwrap_or(0);
            bytes[place] ^= 1;
            Ok(bytes.into())
        })
    }

    fn list(&self, folder: &str) -> BoxFuture<'_, Result<Listing, BucketError>> {
        let (folder, node) = (folder.to_owned(), self.node);
        self.request(move |contents, fault, _| {
            let age = if fault == Fault::ListingsStale {
                LATENESS_MAX
            } else {
                Duration::ZERO
            };
            Ok(contents.list(&folder, now().saturating_sub(age), node))
        })
    }

    fn delete(&self, names: Vec<String>) -> BoxFuture<'_, Result<(), BucketError>> {
        let node = self.node;
        self.request(move |contents, fault, _| {
            names.iter().for_each(|name| contents.delete(name, node));
            (fault != Fault::ResponsesLost)
                .then_some(())
                .ok_or(BucketError::TimedOut)
        })
    }
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the simulated bucket")
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
