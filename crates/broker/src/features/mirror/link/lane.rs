//! Combines the requests of all partitions that are copied from one broker.
//!
//! Invariants:
//! - Each broker of the source has at most one shared fetch in flight.
//! - A fetch that the quota has refused is repeated, and its partitions do not notice.

use std::sync::Arc;
use std::time::Duration;

use floe_kafka_client::{Error, FetchOptions, PartitionError, Purpose, SourcePartition, Wait};
use floe_model::{LeaderEpoch, Offset};
use futures::FutureExt as _;
use tokio::sync::{oneshot, watch};

use super::turns::{Share, Turns};
use super::{INSPECTING, Link, Received, Results};
use crate::features::mirror::Mirroring;

const POLL_MAX: Duration = Duration::from_millis(500);
/// How long a fetch waits for the partitions that are still busy, and at first also at the source.
const GATHER_TIME: Duration = Duration::from_millis(4);
const COPYING: FetchOptions = FetchOptions {
    purpose: Purpose::Copying,
    ..INSPECTING
};

pub(super) type Lane = watch::Sender<Requests>;
type Reply<T> = oneshot::Sender<Result<T, PartitionError>>;

/// The requests for one broker. Each partition has at most one.
#[derive(Default)]
pub(super) struct Requests {
    pub(super) seats: usize,
    pub(super) fetches: Vec<Fetch>,
    pub(super) checks: Vec<EpochCheck>,
}

pub(super) struct Fetch {
    pub(super) wanted: (SourcePartition, Offset),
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
    pub(super) wanted: (SourcePartition, LeaderEpoch),
    pub(super) reply: Reply<(LeaderEpoch, Offset)>,
}

impl Requests {
    fn count(&self) -> usize {
        self.fetches.len() + self.checks.len()
    }
}

impl Link {
    /// Adds a seat to the lane of a broker, and starts its task if it is the first one.
    pub(super) fn join_lane(
        self: &Arc<Self>,
        mirroring: &Arc<Mirroring>,
        addr: &Arc<str>,
    ) -> Arc<Lane> {
        let mut lanes = self.lanes.lock();
        let lane = lanes.entry(Arc::clone(addr)).or_insert_with(|| {
            let lane = Arc::new(Lane::default());
            let fetcher = Fetcher {
                mirroring: Arc::clone(mirroring),
                link: Arc::clone(self),
                addr: Arc::clone(addr),
                lane: Arc::clone(&lane),
                turns: Turns::default(),
                short_poll: GATHER_TIME,
            };
            mirroring.core.spawn_until_stop(fetcher.run());
            lane
        });

        lane.send_modify(|it| it.seats += 1);
        Arc::clone(lane)
    }
}

/// The task of a lane.
struct Fetcher {
    mirroring: Arc<Mirroring>,
    link: Arc<Link>,
    addr: Arc<str>,
    lane: Arc<Lane>,
    turns: Turns,
    /// The wait of a fetch that lacks some partitions, which a long poll would delay.
    short_poll: Duration,
}

impl Fetcher {
    /// Runs until the broker has no partitions left.
    async fn run(mut self) {
        let mut changes = self.lane.subscribe();
        loop {
            drop(changes.wait_for(|it| it.count() > 0 || it.seats == 0).await);
            if self.leave_if_unused() {
                return;
            }

            self.link.pause(&self.mirroring, &self.addr).await;
            let gathering = changes.wait_for(|it| it.count() >= it.seats).map(drop);
            let has_all = tokio::time::timeout(GATHER_TIME, gathering).await.is_ok();

            let requests = self.take_requests();
            let is_complete = has_all && requests.checks.is_empty();
            self.check_epochs(requests.checks).await;
            self.fetch(requests.fetches, is_complete).await;
        }
    }

    fn leave_if_unused(&self) -> bool {
        let mut lanes = self.link.lanes.lock();
        let is_unused = self.lane.borrow().seats == 0;
        if is_unused {
            lanes.remove(&self.addr);
        }
        is_unused
    }

    fn take_requests(&self) -> Requests {
        let mut taken = Requests::default();
        self.lane.send_modify(|it| {
            taken.fetches.append(&mut it.fetches);
            taken.checks.append(&mut it.checks);
        });

        taken.fetches.retain(|it| !it.reply.is_closed());
        taken
            .fetches
            .sort_by_cached_key(|it| self.turns.place(&it.wanted.0));
        taken
    }

    async fn check_epochs(&self, checks: Vec<EpochCheck>) {
        if checks.is_empty() {
            return;
        }

        let wanted: Vec<_> = checks.iter().map(|it| it.wanted.clone()).collect();
        let outcome = self.link.source.epoch_ends(&self.addr, &wanted).await;
        let results = outcome.unwrap_or_else(|error| vec![Err(error.into()); checks.len()]);

        for (check, result) in checks.into_iter().zip(results) {
            drop(check.reply.send(result));
        }
    }

    async fn fetch(&mut self, fetches: Vec<Fetch>, is_complete: bool) {
        if fetches.is_empty() {
            return;
        }

        let mut options = COPYING;
        if fetches.iter().all(|it| it.is_at_end) {
            options.wait = Wait::ForRecords(if is_complete {
                POLL_MAX
            } else {
                self.short_poll
            });
        }
        self.short_poll = if is_complete {
            GATHER_TIME
        } else {
            POLL_MAX.min(self.short_poll * 2)
        };

        let wanted: Vec<_> = fetches.iter().map(|it| it.wanted.clone()).collect();
        let outcome = self
            .link
            .attempt(&self.mirroring, &self.addr, &wanted, options)
            .await;
        match outcome {
            Ok(Some(results)) => self.answer(fetches, Ok(results)),
            Ok(None) => self.lane.send_modify(|it| it.fetches.extend(fetches)),
            Err(Error::TooLarge(_)) if fetches.len() > 1 => self.fetch_singly(fetches).await,
            Err(error) => self.answer(fetches, Err(error)),
        }
    }

    /// Finds out which partition has a batch that is too large.
    async fn fetch_singly(&mut self, fetches: Vec<Fetch>) {
        for fetch in fetches {
            let wanted = std::slice::from_ref(&fetch.wanted);
            let outcome = self
                .link
                .fetch_with(&self.mirroring, &self.addr, wanted, COPYING)
                .await;
            self.answer(vec![fetch], outcome);
        }
    }

    fn answer(&mut self, fetches: Vec<Fetch>, outcome: Result<Results, Error>) {
        let results = outcome.unwrap_or_else(|error| vec![Err(error.into()); fetches.len()]);

        let mut shares = Vec::new();
        for (fetch, result) in fetches.iter().zip(&results) {
            let (partition, from) = &fetch.wanted;
            let share = match result {
                Ok((fetched, _)) if fetched.has_batch() => Share::Records,
                Ok((fetched, _)) if *from < fetched.stable => Share::Nothing,
                Ok(_) | Err(_) => Share::NotNeeded,
            };
            shares.push((partition, share));
        }

        if shares.iter().any(|it| it.1 == Share::Records) {
            self.short_poll = GATHER_TIME;
        }
        let had_turns = self.turns.record(&shares);

        // A partition may have stopped waiting.
        for ((fetch, result), had_turn) in fetches.into_iter().zip(results).zip(had_turns) {
            drop(
                fetch
                    .reply
                    .send(result.map(|received| Served { received, had_turn })),
            );
        }
    }
}
