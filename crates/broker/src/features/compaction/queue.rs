//! The partitions that wait for a log cleaner.
//!
//! Invariants:
//! - A partition is queued at most once, and partitions take turns pass by pass.
//! - [`CleanerActivity`](super::activity::CleanerActivity) lists exactly the queued partitions as waiting.

use std::collections::{BTreeMap, VecDeque};

use floe_journal::{CleanerRequest, RaftGroupLog};
use floe_model::RaftGroupId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Compaction;
use super::activity::WaitingPass;

#[derive(Default)]
pub(super) struct CleanerQueue {
    waiting: Mutex<Waiting>,
    pub(super) pushed: Notify,
}

#[derive(Default)]
struct Waiting {
    order: VecDeque<RaftGroupId>,
    jobs: BTreeMap<RaftGroupId, Job>,
}

/// A pass that is due.
#[derive(Clone, Copy)]
pub(super) struct Job {
    pub(super) request: CleanerRequest,
    /// The log's counter of applied bytes when the pass became due.
    pub(super) applied_bytes: u64,
    /// How much producers may add while the pass waits.
    allowance_bytes: u64,
    /// How many shares of the memory for key maps the pass begins with.
    pub(super) shares: u32,
}

impl CleanerQueue {
    /// Queues a pass. If the partition is queued already, it keeps its place and gets the new request.
    /// Producers may add `allowance_bytes` while the pass waits, however often its request is extended.
    pub(super) fn push(
        &self,
        compaction: &Compaction,
        log: &RaftGroupLog,
        request: CleanerRequest,
        allowance_bytes: u64,
    ) {
        let group = log.id();
        let queued = self.job_of(group);
        let same = queued.filter(|job| {
            job.request.before == request.before || !compaction.cleaner.is_cleaning(group)
        });

        let job = Job {
            request,
            applied_bytes: same.map_or_else(|| log.applied_bytes(), |job| job.applied_bytes),
            allowance_bytes,
            shares: same.map_or(1, |job| job.shares),
        };
        self.store(compaction, log, job);
        if queued.is_none() {
            self.waiting.lock().order.push_back(group);
        }
        self.pushed.notify_one();
    }

    /// Returns an interrupted pass to the front of the queue. What producers have added so far still counts.
    pub(super) fn put_back(&self, compaction: &Compaction, log: &RaftGroupLog, mut job: Job) {
        if let Some(newer) = self.job_of(log.id()) {
            job.request = newer.request;
            self.remove(compaction, log.id());
        }

        self.store(compaction, log, job);
        self.waiting.lock().order.push_front(log.id());
    }

    fn store(&self, compaction: &Compaction, log: &RaftGroupLog, job: Job) {
        compaction.cleaner.begin_waiting(WaitingPass {
            log: log.clone(),
            applied_bytes: job.applied_bytes,
            allowance_bytes: job.allowance_bytes,
        });
        self.waiting.lock().jobs.insert(log.id(), job);
    }

    /// The first partition that is not being cleaned. It stays in the queue.
    pub(super) fn first(&self, compaction: &Compaction) -> Option<(RaftGroupId, Job)> {
        let waiting = self.waiting.lock();
        let mut groups = waiting.order.iter().copied();
        let group = groups.find(|group| !compaction.cleaner.is_cleaning(*group))?;
        Some((group, *waiting.jobs.get(&group)?))
    }

    pub(super) fn remove(&self, compaction: &Compaction, group: RaftGroupId) {
        compaction.cleaner.end_waiting(group);

        let mut waiting = self.waiting.lock();
        if waiting.jobs.remove(&group).is_some()
            && let Some(place) = waiting.order.iter().position(|queued| *queued == group)
        {
            waiting.order.remove(place);
        }
    }

    /// Whether the partition is queued for more than its last pass has done. It is also queued during that pass.
    pub(super) fn has_work_for(&self, log: &RaftGroupLog) -> bool {
        self.job_of(log.id())
            .is_some_and(|job| log.needs_cleaning(&job.request))
    }

    fn job_of(&self, group: RaftGroupId) -> Option<Job> {
        self.waiting.lock().jobs.get(&group).copied()
    }
}
