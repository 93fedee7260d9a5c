//! Combines the requests of all partitions that are copied from one broker.
//!
//! Invariants:
//! - Each broker of the source has at most one shared fetch in flight.
//! - A fetch that the quota has refused is repeated, and its partitions do not notice.

use std::sync::Arc;
use std::time::Duration;

use floe_kafka_client::{Error, FetchOptions, PartitionError, Purpose, SourcePartition, Wait};
use floe_model::{Backoff, LeaderEpoch, Offset};
use futures::FutureExt as _;
use tokio::sync::{oneshot, watch};

use super::order::{FetchOrder, FetchOutcome};
use super::{INSPECTING, Link, Received, Results};
use crate::features::mirror::Mirroring;

const POLL_MAX: Duration = Duration::from_millis(500);
/// How long a fetch waits for the partitions that are still busy, and at first also at the source.
const GATHER_TIME: Duration = Duration::from_millis(4);
const COPYING: FetchOptions = FetchOptions {
    purpose: Purpose::Copying,
    ..INSPECTING
};

pub(super) type RequestQueue = watch::Sender<Requests>;
type Reply<T> = oneshot::Sender<Result<T, PartitionError>>;

/// The requests for one broker. Each partition has at most one.
#[derive(Default)]
pub(super) struct Requests {
    /// The number of partitions that are copied from the broker.
    pub(super) readers: usize,
    pub(super) fetches: Vec<Fetch>,
    pub(super) checks: Vec<EpochCheck>,
}

pub(super) struct Fetch {
    pub(super) partition: SourcePartition,
    pub(super) from: Offset,
    /// Whether the previous response has shown that the offset is the end of the log.
    pub(super) is_at_end: bool,
    pub(super) reply: Reply<Served>,
}

pub(super) struct Served {
    pub(super) received: Received,
    /// Otherwise, other partitions may have left no room in the response.
    pub(super) had_turn: bool,
}

pub(super) struct EpochCheck {
    pub(super) partition: SourcePartition,
    pub(super) epoch: LeaderEpoch,
    pub(super) reply: Reply<(LeaderEpoch, Offset)>,
}

impl Requests {
    fn count(&self) -> usize {
        self.fetches.len() + self.checks.len()
    }
}

impl Link {
    /// Adds a reader to the queue of a broker, and starts its task if it is the first one.
    pub(super) fn add_reader(
        self: &Arc<Self>,
        mirroring: &Arc<Mirroring>,
        addr: &Arc<str>,
    ) -> Arc<RequestQueue> {
        let mut queues = self.queues.lock();
        let queue = queues.entry(Arc::clone(addr)).or_insert_with(|| {
            let queue = Arc::new(RequestQueue::default());
            let fetcher = Fetcher {
                mirroring: Arc::clone(mirroring),
                link: Arc::clone(self),
                addr: Arc::clone(addr),
                queue: Arc::clone(&queue),
                order: FetchOrder::default(),
                short_poll: Backoff::new(GATHER_TIME, POLL_MAX),
            };
            mirroring.core.spawn_until_stop(fetcher.run());
            queue
        });

        queue.send_modify(|requests| requests.readers += 1);
        Arc::clone(queue)
    }
}

/// The task that serves the request queue of one broker.
struct Fetcher {
    mirroring: Arc<Mirroring>,
    link: Arc<Link>,
    addr: Arc<str>,
    queue: Arc<RequestQueue>,
    order: FetchOrder,
    /// The wait of a fetch that lacks some partitions, which a long poll would delay.
    short_poll: Backoff,
}

impl Fetcher {
    /// Runs until the broker has no partitions left.
    async fn run(mut self) {
        let mut changes = self.queue.subscribe();
        loop {
            drop(
                changes
                    .wait_for(|requests| requests.count() > 0 || requests.readers == 0)
                    .await,
            );
            if self.leave_if_unused() {
                return;
            }

            self.link.pause(&self.mirroring, &self.addr).await;
            let gathering = changes
                .wait_for(|requests| requests.count() >= requests.readers)
                .map(drop);
            let has_all = tokio::time::timeout(GATHER_TIME, gathering).await.is_ok();

            let requests = self.take_requests();
            let is_complete = has_all && requests.checks.is_empty();
            self.check_epochs(requests.checks).await;
            self.fetch(requests.fetches, is_complete).await;
        }
    }

    fn leave_if_unused(&self) -> bool {
        let mut queues = self.link.queues.lock();
        let is_unused = self.queue.borrow().readers == 0;
        if is_unused {
            queues.remove(&self.addr);
        }
        is_unused
    }

    fn take_requests(&self) -> Requests {
        let mut taken = Requests::default();
        self.queue.send_modify(|requests| {
            taken.fetches.append(&mut requests.fetches);
            taken.checks.append(&mut requests.checks);
        });

        taken.fetches.retain(|fetch| !fetch.reply.is_closed());
        taken
            .fetches
            .sort_by_cached_key(|fetch| self.order.position(&fetch.partition));
        taken
    }

    async fn check_epochs(&self, checks: Vec<EpochCheck>) {
        if checks.is_empty() {
            return;
        }

        let wanted: Vec<_> = checks
            .iter()
            .map(|check| (check.partition.clone(), check.epoch))
            .collect();
        let outcome = self.link.source.epoch_ends(&self.addr, &wanted).await;
        let results = outcome.unwrap_or_else(|error| vec![Err(error.into()); checks.len()]);

        for (check, result) in checks.into_iter().zip(results) {
            drop(check.reply.send(result));
        }
    }

    /// Sends one request for all `fetches`. It may be a long poll only if `is_complete` says that no partition is left out.
    async fn fetch(&mut self, fetches: Vec<Fetch>, is_complete: bool) {
        if fetches.is_empty() {
            return;
        }

        let mut options = COPYING;
        if fetches.iter().all(|fetch| fetch.is_at_end) {
            options.wait = Wait::ForRecords(if is_complete {
                POLL_MAX
            } else {
                self.short_poll.delay()
            });
        }

        if is_complete {
            self.short_poll.reset();
        } else {
            self.short_poll.grow();
        }

        let wanted: Vec<_> = fetches
            .iter()
            .map(|fetch| (fetch.partition.clone(), fetch.from))
            .collect();
        let outcome = self
            .link
            .attempt(&self.mirroring, &self.addr, &wanted, options)
            .await;
        match outcome {
            Ok(Some(results)) => self.answer(fetches, Ok(results)),
            // The quota has refused the request, so the partitions join the next one.
            Ok(None) => self
                .queue
                .send_modify(|requests| requests.fetches.extend(fetches)),
            Err(Error::TooLarge(_)) if fetches.len() > 1 => self.fetch_singly(fetches).await,
            Err(error) => self.answer(fetches, Err(error)),
        }
    }

    /// Finds out which partition has a batch that is too large.
    async fn fetch_singly(&mut self, fetches: Vec<Fetch>) {
        for fetch in fetches {
            let wanted = [(fetch.partition.clone(), fetch.from)];
            let outcome = self
                .link
                .fetch_with(&self.mirroring, &self.addr, &wanted, COPYING)
                .await;
            self.answer(vec![fetch], outcome);
        }
    }

    /// Gives each partition its part of the response, and moves those that were served to the back of the order.
    fn answer(&mut self, fetches: Vec<Fetch>, outcome: Result<Results, Error>) {
        let results = outcome.unwrap_or_else(|error| vec![Err(error.into()); fetches.len()]);

        let mut outcomes = Vec::new();
        for (fetch, result) in fetches.iter().zip(&results) {
            let outcome = match result {
                Ok(received) if received.fetched.has_batch() => FetchOutcome::Records,
                Ok(received) if fetch.from < received.fetched.stable => FetchOutcome::Empty,
                Ok(_) | Err(_) => FetchOutcome::NotNeeded,
            };
            outcomes.push((&fetch.partition, outcome));
        }

        if outcomes
            .iter()
            .any(|(_, outcome)| *outcome == FetchOutcome::Records)
        {
            self.short_poll.reset();
        }
        let had_turns = self.order.record(&outcomes);

        // A partition may have stopped waiting.
        for ((fetch, result), had_turn) in fetches.into_iter().zip(results).zip(had_turns) {
            let served = result.map(|received| Served { received, had_turn });
            drop(fetch.reply.send(served));
        }
    }
}
