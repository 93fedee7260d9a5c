//! Queues, which Kafka calls share groups: a leader locks records for one consumer at a time, and commits what becomes of
//! them to the partition's own log (ADR 77). The members are in `groups/`, and the state machines in the `queue` crate.
//!
//! Invariants:
//! - An acknowledgement is confirmed only after it is committed.
//! - Locks exist only in the leader's memory, and last as long as its epoch.
//! - A share partition without locks, backoffs, delayed and dead records has no task and no timer, and writes nothing.

pub(crate) mod acknowledgements;
mod administration;
pub(crate) mod assignment;
mod dead_letters;
mod decoded;
pub(crate) mod fetch;
mod fingerprints;
mod handover;
mod leader;
mod progress;
mod purge;
mod reading;
mod recent;
mod relay;
mod reopening;
mod report;
pub(crate) mod sessions;
mod starts;
mod subscriptions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{ShareSettings, State};
use floe_model::{Level, RaftGroupId};
use floe_queue::{Now, Rules};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use self::assignment::Assignments;
use self::decoded::DecodedBatches;
use self::leader::LeaderState;
use self::recent::RecentReads;
use self::report::Counters;
use self::sessions::Sessions;
pub(crate) use self::starts::{
    ShareStarts, include_reopened, saved_share_starts, with_share_starts,
};
use crate::core::{Core, Feature};
use crate::error::{Error, ShareError};
use crate::features::fetch::Fetching;
use crate::features::groups::Groups;
use crate::features::list_offsets::OffsetLookup;
use crate::features::produce::Producing;
use crate::partition::{Partition, PartitionEvent, Schedule};
use crate::report::budget::BudgetUsage;
use crate::report::findings::{Findings, Subject};
use crate::report::gauges::Scrape;

/// The limit on the open records of a share partition while the node's budget is exhausted.
const OPEN_OVER_BUDGET_MAX: u64 = 100;
/// An ordered queue may have this many times as many blocked records as other open ones.
const BLOCKED_PER_OPEN: u64 = 10;
/// The limit on the blocked records of a share partition while half of the node's budget is used. The other half remains
/// for queues that are not blocked, and for the ranges into which blocked records split as the others are finished.
const BLOCKED_UNDER_PRESSURE_MAX: u64 = 1_000;
const DEAD_MAX: u64 = 1_000;
/// How many partitions write dead letters, or look up their records, at a time. Each holds a few batches in memory.
const DEAD_LETTER_WRITERS: usize = 4;

/// The share partitions that this node leads, and the consumers that fetch from them.
pub(crate) struct Queues {
    core: Arc<Core>,
    fetching: Arc<Fetching>,
    offset_lookup: Arc<OffsetLookup>,
    groups: Arc<Groups>,
    producing: Arc<Producing>,
    leaders: Mutex<BTreeMap<RaftGroupId, Arc<LeaderState>>>,
    /// The partitions whose state must be compared with the metadata.
    changed: Schedule,
    /// When a lock, a backoff or a delay ends, in milliseconds of the monotonic clock.
    timers: Schedule,
    sessions: Sessions,
    decoded: Mutex<DecodedBatches>,
    recent: Mutex<RecentReads>,
    assignments: Arc<Assignments>,
    dead_letter_writers: Semaphore,
    counters: Counters,
}

impl Queues {
    pub(crate) fn new(
        core: &Arc<Core>,
        fetching: &Arc<Fetching>,
        offset_lookup: &Arc<OffsetLookup>,
        groups: &Arc<Groups>,
        producing: &Arc<Producing>,
    ) -> Arc<Self> {
        Arc::new(Self {
            core: Arc::clone(core),
            fetching: Arc::clone(fetching),
            offset_lookup: Arc::clone(offset_lookup),
            groups: Arc::clone(groups),
            producing: Arc::clone(producing),
            leaders: Mutex::default(),
            changed: Schedule::default(),
            timers: Schedule::default(),
            sessions: Sessions::default(),
            decoded: Mutex::default(),
            recent: Mutex::default(),
            assignments: Arc::default(),
            dead_letter_writers: Semaphore::new(DEAD_LETTER_WRITERS),
            counters: Counters::default(),
        })
    }

    /// Fails unless the cluster's feature level has share groups.
    fn check_level(&self) -> Result<(), Error> {
        if self.core.metadata.state().level() < Level::QUEUES {
            return Err(ShareError::BelowLevel.into());
        }
        Ok(())
    }

    fn now(&self) -> Now {
        Now {
            monotonic_ms: i64::try_from(self.core.env.clock.now().as_millis()).unwrap_or(i64::MAX),
            wall_ms: self.core.clock.wall_ms(),
        }
    }

    fn rules(&self, settings: &ShareSettings) -> Rules {
        let config = &self.core.config;
        let used_bytes = self.core.state_budgets.share_bytes();
        let is_within_budget = used_bytes < config.share_state_bytes_max as u64;
        let open_max = if is_within_budget {
            config.share_open_max
        } else {
            config.share_open_max.min(OPEN_OVER_BUDGET_MAX)
        };

        Rules {
            lock_ms: settings.lock_ms,
            deliveries_max: settings.deliveries_max,
            locks_max: settings.locks_max.into(),
            open_max,
            blocked_max: self.blocked_max(used_bytes),
            dead_max: DEAD_MAX,
            backoff_ms: settings.backoff_ms,
            backoff_max_ms: settings.backoff_max_ms,
            jitter_percent: settings.jitter_percent,
            delay_ms: settings.delay_ms,
            has_dead_letters: settings.dead_letter_topic.is_some(),
            is_ordered: settings.is_ordered,
        }
    }

    /// The limit on the blocked records of a share partition, if this much of the node's budget is used.
    fn blocked_max(&self, used_bytes: u64) -> u64 {
        let config = &self.core.config;
        let blocked_max = BLOCKED_PER_OPEN * config.share_open_max;
        if used_bytes < config.share_state_bytes_max as u64 / 2 {
            return blocked_max;
        }
        blocked_max.min(BLOCKED_UNDER_PRESSURE_MAX)
    }

    /// The leader's state of a partition, which is created at its first use in an epoch.
    fn leader_state(&self, partition: &Arc<Partition>) -> Result<Arc<LeaderState>, Error> {
        let mut leaders = self.leaders.lock();
        // The epoch is read under the lock, so that an older one never replaces a newer one.
        let epoch = partition.serving_epoch()?;
        if let Some(leader) = leaders.get(&partition.group())
            && leader.epoch == epoch
            && Arc::ptr_eq(&leader.partition, partition)
        {
            return Ok(Arc::clone(leader));
        }

        let leader = LeaderState::new(Arc::clone(partition), epoch);
        leaders.insert(partition.group(), Arc::clone(&leader));
        Ok(leader)
    }

    /// The leader's state of a partition, if it has been created. Its epoch may have ended.
    fn find_leader_state(&self, group: RaftGroupId) -> Option<Arc<LeaderState>> {
        self.leaders.lock().get(&group).cloned()
    }

    fn leader_states(&self) -> Vec<Arc<LeaderState>> {
        self.leaders.lock().values().cloned().collect()
    }
}

impl Feature for Queues {
    fn on_joined(self: Arc<Self>) {
        let core = &self.core;
        core.spawn_until_stop(subscriptions::follow_metadata(Arc::clone(&self)));
        core.spawn_until_stop(subscriptions::run(Arc::clone(&self)));
        core.spawn_until_stop(run_timers(Arc::clone(&self)));
        core.spawn_until_stop(report::backlog::run(Arc::clone(&self)));
        core.spawn_until_stop(report::letters::run(Arc::clone(&self)));
    }

    fn on_partition(&self, group: RaftGroupId, event: PartitionEvent) {
        let matters = matches!(
            event,
            PartitionEvent::Opened
                | PartitionEvent::Closed
                | PartitionEvent::LeadershipChanged
                | PartitionEvent::Command
        );
        if matters && !self.core.metadata.state().shares().is_unused() {
            self.changed.now(group);
        }
    }

    fn before_transfer(self: Arc<Self>, group: RaftGroupId) -> Option<BoxFuture<'static, ()>> {
        self.hold_records(group)
    }

    fn metrics(&self, scrape: &mut Scrape<'_>) {
        report::add_metrics(self, scrape);
    }

    fn budgets(&self, _state: &State) -> Vec<BudgetUsage> {
        report::budgets(self)
    }

    fn findings(&self, _state: &State, found: &mut Findings) {
        found.add(Subject::ClientData, report::findings(self));
    }

    fn close(&self) {
        self.leaders.lock().clear();
    }
}

/// Ends locks and backoffs. Runs until the future is dropped.
async fn run_timers(queues: Arc<Queues>) {
    loop {
        let now_ms = queues.now().monotonic_ms;
        for group in queues.timers.take_due(now_ms) {
            if let Some(leader) = queues.find_leader_state(group) {
                leader.tick(&queues);
            }
        }

        queues.timers.wait(now_ms, Duration::from_secs(3600)).await;
    }
}
