//! This node's use of one source: its client, its rate limit, and the fetches that its partitions share.
//!
//! Invariant: each broker of the source has at most one shared fetch in flight.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use floe_env::Env;
use floe_kafka_client::{
    Error, FetchLimits, Fetched, PartitionError, Source, SourcePartition, Sources,
};
use floe_model::{LeaderEpoch, MirrorName, Offset};
use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, oneshot, watch};

use super::Mirroring;

const FETCH_BYTES: usize = 4 << 20;
const PARTITION_BYTES: usize = 1 << 20;
const WAIT_MAX: Duration = Duration::from_millis(500);
/// How long a fetch waits for the partitions that are still busy, and at first also at the source.
const GATHER_TIME: Duration = Duration::from_millis(4);
/// How much of the rate that went unused may be made up for.
const BURST: Duration = Duration::from_millis(500);

/// The records of one partition, and the memory of the response that had them.
pub(super) type Received = (Fetched, Arc<OwnedSemaphorePermit>);
/// An epoch of the source, and the offset at which it ends.
type EpochEnd = (LeaderEpoch, Offset);
type Reply<T> = oneshot::Sender<Result<T, PartitionError>>;

pub(super) struct Link {
    pub(super) name: MirrorName,
    pub(super) source: Source,
    lanes: Mutex<BTreeMap<Arc<str>, Arc<Lane>>>,
    /// When the rate allows the next fetch, by the monotonic clock.
    free_at: Mutex<Duration>,
}

/// The requests for one broker. Each partition has at most one.
#[derive(Default)]
struct Requests {
    seats: usize,
    fetches: Vec<((SourcePartition, Offset), Reply<Received>)>,
    checks: Vec<((SourcePartition, LeaderEpoch), Reply<EpochEnd>)>,
}

impl Requests {
    fn count(&self) -> usize {
        self.fetches.len() + self.checks.len()
    }
}

type Lane = watch::Sender<Requests>;

/// A partition's part in the fetches from its leader at the source.
pub(super) struct Seat {
    lane: Arc<Lane>,
    pub(super) partition: SourcePartition,
    /// The connection of the first fetch, with which the partition has checked its source.
    checked: OnceLock<u64>,
}

impl Seat {
    /// Fails if the broker may have restarted since the first fetch, because it could have done so with other records.
    pub(super) async fn fetch(&self, from: Offset) -> Result<Received, PartitionError> {
        let (reply, response) = oneshot::channel();
        self.lane
            .send_modify(|it| it.fetches.push(((self.partition.clone(), from), reply)));
        let received = response.await.unwrap_or(Err(PartitionError::NoLeader))?;
        let connection = received.0.connection;
        match connection <= *self.checked.get_or_init(|| connection) {
            true => Ok(received),
            false => Err(PartitionError::Reconnected),
        }
    }

    /// See [`Source::epoch_ends`].
    pub(super) async fn epoch_end(&self, epoch: LeaderEpoch) -> Result<EpochEnd, PartitionError> {
        let (reply, response) = oneshot::channel();
        self.lane
            .send_modify(|it| it.checks.push(((self.partition.clone(), epoch), reply)));
        response.await.unwrap_or(Err(PartitionError::NoLeader))
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.lane.send_modify(|it| it.seats -= 1);
    }
}

impl Link {
    pub(super) fn new(name: &MirrorName, sources: &Arc<dyn Sources>, env: &Env) -> Arc<Self> {
        Arc::new(Self {
            name: name.clone(),
            source: Source::new(name.clone(), Arc::clone(sources), env.clone()),
            lanes: Mutex::default(),
            free_at: Mutex::default(),
        })
    }

    pub(super) fn seat(
        self: &Arc<Self>,
        mirroring: &Arc<Mirroring>,
        partition: SourcePartition,
    ) -> Seat {
        let (mut lanes, addr) = (self.lanes.lock(), &partition.leader.addr);
        let lane = lanes.entry(Arc::clone(addr)).or_insert_with(|| {
            let lane = Arc::new(Lane::default());
            mirroring.core.spawn_until_stop(Arc::clone(self).serve(
                Arc::clone(mirroring),
                Arc::clone(addr),
                Arc::clone(&lane),
            ));
            lane
        });
        lane.send_modify(|it| it.seats += 1);
        Seat {
            lane: Arc::clone(lane),
            partition,
            checked: OnceLock::new(),
        }
    }

    /// Runs until the broker has no partitions left.
    async fn serve(self: Arc<Self>, mirroring: Arc<Mirroring>, addr: Arc<str>, lane: Arc<Lane>) {
        let (mut changes, mut wait) = (lane.subscribe(), GATHER_TIME);
        loop {
            drop(changes.wait_for(|it| it.count() > 0 || it.seats == 0).await);
            {
                let mut lanes = self.lanes.lock();
                if lane.borrow().seats == 0 {
                    lanes.remove(&addr);
                    return;
                }
            }
            let is_complete = tokio::time::timeout(
                GATHER_TIME,
                changes.wait_for(|it| it.count() >= it.seats).map(drop),
            )
            .await
            .is_ok();
            let (mut fetches, mut checks) = Default::default();
            lane.send_modify(|it| {
                (fetches, checks) = (
                    std::mem::take(&mut it.fetches),
                    std::mem::take(&mut it.checks),
                )
            });
            fetches.retain(|it| !it.1.is_closed());
            // A long poll would keep the other partitions waiting.
            let poll = if is_complete && checks.is_empty() {
                WAIT_MAX
            } else {
                wait
            };
            if !checks.is_empty() {
                let (wanted, replies): (Vec<_>, Vec<_>) = checks.into_iter().unzip();
                answer(replies, self.source.epoch_ends(&addr, &wanted).await);
            }
            let (wanted, replies): (Vec<_>, Vec<_>) = fetches.into_iter().unzip();
            let outcome = match self.fetch(&mirroring, &addr, &wanted, poll).await {
                Err(Error::TooLarge(_)) if wanted.len() > 1 => {
                    for (one, reply) in wanted.chunks(1).zip(replies) {
                        answer(
                            vec![reply],
                            self.fetch(&mirroring, &addr, one, Duration::ZERO).await,
                        );
                    }
                    continue;
                }
                outcome => outcome,
            };
            let has_records = outcome
                .iter()
                .flatten()
                .flatten()
                .any(|it| !it.0.records.is_empty());
            wait = if has_records || is_complete {
                GATHER_TIME
            } else {
                WAIT_MAX.min(wait * 2)
            };
            answer(replies, outcome);
        }
    }

    /// Fetches within the mirror's rate, the source's quota and the node's memory.
    pub(super) async fn fetch(
        &self,
        mirroring: &Mirroring,
        addr: &str,
        wanted: &[(SourcePartition, Offset)],
        wait: Duration,
    ) -> Result<Vec<Result<Received, PartitionError>>, Error> {
        if wanted.is_empty() {
            return Ok(Vec::new());
        }
        let (clock, free_at) = (&mirroring.core.env.clock, *self.free_at.lock());
        if let Some(pause) = free_at.checked_sub(clock.now()) {
            tokio::time::sleep(pause).await;
        }
        let rate = mirroring
            .core
            .metadata
            .state()
            .mirrors()
            .get(&self.name)
            .and_then(|it| it.rate);
        let bytes = rate
            .map_or(FETCH_BYTES, |rate| {
                usize::try_from(rate / 8).unwrap_or(FETCH_BYTES)
            })
            .clamp(1, FETCH_BYTES);
        let limits = FetchLimits {
            wait,
            bytes,
            partition_bytes: bytes.min(PARTITION_BYTES),
        };
        let response = self
            .source
            .fetch(addr, wanted, limits, &|bytes| {
                mirroring.memory.wait(bytes).boxed()
            })
            .await?;
        let bytes: usize = response
            .partitions
            .iter()
            .flatten()
            .map(|it| it.records.len())
            .sum();
        let (now, mut free_at) = (clock.now(), self.free_at.lock());
        if let Some(rate) = rate {
            *free_at = (*free_at).max(now.saturating_sub(BURST))
                + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
        }
        if !response.throttle.is_zero() {
            *free_at = (*free_at).max(now + response.throttle);
        }
        let memory = Arc::new(response.memory);
        Ok(response
            .partitions
            .into_iter()
            .map(|it| Ok((it?, Arc::clone(&memory))))
            .collect())
    }
}

fn answer<T>(replies: Vec<Reply<T>>, outcome: Result<Vec<Result<T, PartitionError>>, Error>) {
    // A partition may have stopped waiting.
    match outcome {
        Ok(results) => replies
            .into_iter()
            .zip(results)
            .for_each(|(reply, it)| drop(reply.send(it))),
        Err(error) => replies
            .into_iter()
            .for_each(|reply| drop(reply.send(Err(error.clone().into())))),
    }
}
