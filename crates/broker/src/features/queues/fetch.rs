//! Serves the fetch of a share consumer: reads the next records of its partitions, locks them, and waits if there are none.
//!
//! Invariants:
//! - Memory is reserved before records are read, and records are locked only after they have been read.
//! - Within a partition, a response has its batches in offset order, and each batch once.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_metadata::ShareStart;
use floe_model::{Offset, SubscriptionId};
use floe_queue::{Acquired, Demand};
use floe_record::StampedBatch;
use floe_rpc::PartitionKey;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::timeout;

use super::led::Led;
use super::sessions::{Member, ShareSession};
use super::{Queues, reading};
use crate::core::hold;
use crate::error::Error;
use crate::features::fetch::{Isolation, WAIT_MAX};

/// The size limit of a response, whatever the client asks for. The response must fit into one network frame.
const BYTES_MAX: usize = 6 << 20;
/// How much is read for each wanted record. If records are larger, a response takes several reads.
const RECORD_BYTES_GUESS: usize = 4 << 10;
/// The limit on the reads of one partition in one pass.
const READS_MAX: usize = 64;

/// A request for records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareFetch {
    /// The partitions to take them from. A partition that is named twice counts once.
    pub partitions: Vec<PartitionKey>,
    /// How many records are wanted.
    pub records_max: u32,
    /// Whether `records_max` is a strict limit. Otherwise it may be exceeded to complete a batch.
    pub is_strict: bool,
    /// The size limit of the response. The first batch is returned even if it is larger.
    pub bytes_max: u32,
    /// How long to wait for the first record.
    pub wait_ms_max: u32,
    /// Whether the consumer uses the Rust client, which reads only committed records, and by default all of them.
    pub is_native: bool,
}

/// The records that were locked in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockedRecords {
    /// The batches that contain them, which may contain other records too.
    pub batches: Vec<StampedBatch>,
    /// Their offsets, in ascending order.
    pub acquired: Vec<Acquired>,
}

/// The records or the error of each partition that has either.
pub type ShareReads = Vec<(PartitionKey, Result<LockedRecords, Error>)>;

/// A share partition of the request.
pub(super) struct Source {
    pub(super) led: Arc<Led>,
    pub(super) id: SubscriptionId,
    /// The number with which it must have begun.
    number: u64,
}

/// One attempt to fill a response.
struct Pass<'a> {
    queues: &'a Arc<Queues>,
    member: &'a Member,
    isolation: Isolation,
    /// By the node's monotonic clock.
    deadline: Duration,
    demand: Demand,
    bytes_max: usize,
    bytes: usize,
    /// The loads from the bucket that partitions wait for.
    waits: FuturesUnordered<BoxFuture<'static, ()>>,
}

impl Queues {
    /// Finds a group's share partition, or returns `None` if the group has not subscribed to the topic.
    pub(super) async fn source(
        self: &Arc<Self>,
        group: &floe_model::GroupName,
        key: PartitionKey,
    ) -> Result<Option<Source>, Error> {
        self.core.check_serving()?;
        let (partition, state) = (self.core.resolve(key).await?, self.core.metadata.state());
        let Some(subscription) = state.shares().subscription(group, &key.topic_id) else {
            return partition.serving_epoch().map(|_| None);
        };
        let (led, id, (number, _)) = (
            self.led(&partition)?,
            subscription.id,
            subscription.start_of(key.partition),
        );
        if led.load(self, id, group) < Some(number) {
            self.changed.now(partition.group());
        }
        Ok(Some(Source { led, id, number }))
    }

    /// The request's share partitions. A topic to which the group cannot subscribe yet is left out.
    async fn sources(
        self: &Arc<Self>,
        member: &Member,
        request: &ShareFetch,
        failed: &mut ShareReads,
    ) -> Vec<Source> {
        let (mut keys, mut sources) = (request.partitions.clone(), Vec::new());
        keys.sort_unstable();
        keys.dedup();
        let start = if request.is_native {
            ShareStart::Earliest
        } else {
            ShareStart::Latest
        };
        for of_topic in keys.chunk_by(|one, other| one.topic_id == other.topic_id) {
            let mut subscribed = None;
            for &key in of_topic {
                let mut found = self.source(&member.group, key).await;
                if matches!(found, Ok(None)) && subscribed.is_none() {
                    subscribed =
                        Some(Box::pin(self.subscribe(&member.group, key.topic_id, start)).await);
                    found = self.source(&member.group, key).await;
                }
                match (found, &subscribed) {
                    (Ok(None), Some(Err(error))) => failed.push((key, Err(error.clone()))),
                    (Ok(source), _) => sources.extend(source),
                    (Err(error), _) => failed.push((key, Err(error))),
                }
            }
        }
        let first = member.turn.fetch_add(1, Ordering::Relaxed) % sources.len().max(1);
        sources.rotate_left(first);
        sources
    }

    pub(crate) async fn fetch(
        self: &Arc<Self>,
        session: &ShareSession,
        request: &ShareFetch,
    ) -> ShareReads {
        let deadline = self.core.env.clock.now()
            + Duration::from_millis(request.wait_ms_max.into()).min(WAIT_MAX);
        let (member, mut reads) = (&*session.member, ShareReads::new());
        let sources = self.sources(member, request, &mut reads).await;
        let is_committed = request.is_native
            || self
                .core
                .metadata
                .state()
                .shares()
                .settings(&member.group)
                .reads_committed;
        let mut pass = Pass {
            queues: self,
            member,
            isolation: if is_committed {
                Isolation::HideAborted
            } else {
                Isolation::ReadUncommitted
            },
            deadline,
            demand: Demand::new(request.records_max, request.is_strict),
            bytes_max: BYTES_MAX
                .min(request.bytes_max as usize)
                .min(self.core.fetch_budget.share_bytes())
                .max(1),
            bytes: 0,
            waits: FuturesUnordered::new(),
        };
        pass.run(&sources, &mut reads).await;
        if reads.is_empty() && request.wait_ms_max > 0 {
            Box::pin(pass.wait(&sources, &mut reads)).await;
        }
        self.fetching.metrics.fetch_bytes.inc_by(pass.bytes as u64);
        reads
    }
}

impl Pass<'_> {
    /// Repeats the pass whenever a partition changes, until it has a result or the deadline comes.
    async fn wait(&mut self, sources: &[Source], reads: &mut ShareReads) {
        let queues = self.queues;
        let place = queues.waiters.enter(
            sources
                .iter()
                .map(|it| (it.led.partition.group(), it.id))
                .collect(),
        );
        let draining = &queues.core.draining;
        let Ok(Some(_turn)) =
            timeout(self.left(), draining.run_until_cancelled(place.line.lock())).await
        else {
            return;
        };
        while reads.is_empty() {
            self.waits = sources.iter().map(|source| watch(&source.led)).collect();
            self.waits.push(std::future::pending().boxed());
            self.run(sources, reads).await;
            let left = self.left();
            let changed = timeout(left, draining.run_until_cancelled(self.waits.next()));
            if reads.is_empty() && (left.is_zero() || !matches!(changed.await, Ok(Some(_)))) {
                return;
            }
        }
    }

    async fn run(&mut self, sources: &[Source], reads: &mut ShareReads) {
        let core = &self.queues.core;
        // No acknowledgement could be stored.
        let is_disk_full = core.has_full_disk(core.config.node_id);
        for source in sources {
            let (partition, mut locked) = (&source.led.partition, LockedRecords::default());
            let outcome = match partition.serving_epoch() {
                Ok(epoch) if epoch != source.led.epoch => Err(Error::NotLeader(None)),
                Ok(_) if is_disk_full => Ok(()),
                Ok(_) => self.take_from(source, &mut locked).await,
                Err(error) => Err(error),
            };
            match outcome {
                _ if !locked.acquired.is_empty() => reads.push((partition.key, Ok(locked))),
                Ok(()) => {}
                // A trim or an upload has overtaken the read.
                Err(Error::OffsetRemoved | Error::OffsetNotAvailable) => self.retry_soon(),
                // Other partitions may have records, and clients would repeat a failed fetch in a tight loop.
                Err(Error::StorageFailed) if RETRY_PAUSE < self.left() => self.retry_soon(),
                Err(error) => {
                    core.metrics.failed("share_fetch", &error);
                    reads.push((partition.key, Err(error)));
                }
            }
        }
    }

    fn left(&self) -> Duration {
        self.deadline
            .saturating_sub(self.queues.core.env.clock.now())
    }

    fn retry_soon(&self) {
        self.waits.push(tokio::time::sleep(RETRY_PAUSE).boxed());
    }

    fn has_room(&self) -> bool {
        !self.demand.is_met() && self.bytes < self.bytes_max
    }

    async fn take_from(
        &mut self,
        source: &Source,
        locked: &mut LockedRecords,
    ) -> Result<(), Error> {
        let (queues, Source { led, id, number }) = (self.queues, source);
        let (core, partition) = (&*queues.core, &*led.partition);
        let Some(reading) = led.reading(*id, *number).filter(|_| self.has_room()) else {
            return Ok(());
        };
        let (_turn, mut floor) = (reading.lock().await, Offset::ZERO);
        for _ in 0..READS_MAX {
            let end = match self.isolation {
                Isolation::ReadUncommitted => partition.log().high_watermark(),
                Isolation::ReadCommitted | Isolation::HideAborted => partition.last_stable_offset(),
            };
            let wanted = led.decide(queues, *id, |it, rules, _| {
                (it.wanted(floor..end, &self.demand, rules), Vec::new())
            });
            let Some((Some(wanted), _)) = wanted.filter(|_| self.has_room()) else {
                break;
            };
            let guess_bytes =
                usize::try_from(wanted.end - wanted.start).unwrap_or(0) * RECORD_BYTES_GUESS;
            let asked_bytes = guess_bytes.min(self.bytes_max - self.bytes);
            let largest_bytes = partition
                .produce_policy(&core.metadata.state())
                .limits
                .batch_bytes_max;
            let Some(memory) = self.reserve(asked_bytes.max(largest_bytes)).await else {
                break;
            };
            let (from, read) = (
                wanted.start,
                queues
                    .fetching
                    .read_range(partition, wanted, asked_bytes, self.isolation),
            );
            let batches = match read.await? {
                Ok(batches)
                    if self.bytes == 0 || size_of_all(&batches) + self.bytes <= BYTES_MAX =>
                {
                    batches
                }
                Ok(_) => break,
                Err(load) => {
                    self.waits.push(load.ended().boxed());
                    break;
                }
            };
            let (read, batches) = reading::describe(core, from, batches).await?;
            let lock = |it: &mut floe_queue::Delivery, rules: &_, now| {
                it.lock(self.member.holder, &read, &mut self.demand, rules, now)
            };
            let (acquired, _) = led.decide(queues, *id, lock).unzip();
            let acquired = acquired.unwrap_or_default();
            if !acquired.is_empty() {
                self.member.partitions.lock().insert(partition.group());
                queues.counters.note_deliveries(&acquired);
                let mut batches = reading::reduce(core, batches, &acquired).await?;
                hold(memory, &mut batches);
                self.bytes += size_of_all(&batches);
                locked.batches.append(&mut batches);
                locked.acquired.extend(acquired);
            }
            floor = read.covered.end;
        }
        Ok(())
    }

    /// Only a response without records waits for memory.
    async fn reserve(&mut self, bytes: usize) -> Option<tokio::sync::OwnedSemaphorePermit> {
        let budget = &self.queues.core.fetch_budget;
        match budget.take(None, bytes) {
            None if self.bytes == 0 => Box::pin(timeout(self.left(), budget.wait(bytes)))
                .await
                .ok(),
            memory => memory,
        }
    }
}

const RETRY_PAUSE: Duration = Duration::from_millis(100);

fn size_of_all(batches: &[StampedBatch]) -> usize {
    batches.iter().map(StampedBatch::size_bytes).sum()
}

/// Resolves when the partition gets records, changes its role or has records that are deliverable again.
fn watch(led: &Led) -> BoxFuture<'static, ()> {
    let (mut end, mut role) = (
        led.partition.log().watch_high_watermark(),
        led.partition.raft().watch_role(),
    );
    let mut changed = led.changed.subscribe();
    end.mark_unchanged();
    role.mark_unchanged();
    Box::pin(async move {
        tokio::select! {
            biased;
            _ = end.changed() => {}
            _ = changed.changed() => {}
            _ = role.changed() => {}
        }
    })
}
