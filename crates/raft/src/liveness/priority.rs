//! Orders the election queue by priority, and limits how many of its actions run at a time (ADR 22).
//!
//! A failed node can leave thousands of groups without a leader, of which clients need only a few at once.
//!
//! Invariants:
//! - An action never waits for one of a lower priority.
//! - Every priority may always run one batch, and its groups take turns. Groups that cannot elect a leader therefore
//!   never block the others.
//! - A group is queued at most once, and a raised priority expires by itself.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_model::RaftGroupId;

use super::{DueAction, Liveness, RaftGroupView};

/// How many actions start together. One request per peer covers the pre-votes of all of them.
pub(super) const BATCH: usize = 16;
/// This many concurrent elections keep the nodes' journals busy. If thousands ran at once, all would finish late.
pub(super) const RUNNING_MAX: usize = 128;
/// Replaces `RUNNING_MAX` for a long backlog of groups without writes. It occupies the CPU for seconds, during which
/// every beat and every append waits for a step of each running election.
pub(super) const RUNNING_MAX_BACKLOG: usize = 48;
/// Up to this many groups are elected so soon that restraint would only delay them.
pub(super) const BACKLOG_FROM: usize = 2000;
/// Each group of a backlog delays the retries by this much, so that their cost per second stops growing with it.
const RETRY_DELAY_PER_GROUP: Duration = Duration::from_micros(100);
/// How long a client's request counts. Kafka's clients repeat theirs within a second.
const REQUESTED_FOR: Duration = Duration::from_secs(5);

/// How urgently a group needs its leader, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priority {
    /// The metadata and the offsets partitions.
    Cluster,
    /// This is separate because a single client can request every partition.
    BusyAndRequested,
    /// A client is waiting for the leader.
    Requested,
    /// The group is new or has recently been written.
    Busy,
    Idle,
}

const PRIORITIES: usize = 5;

impl Priority {
    pub(super) const ALL: [Self; PRIORITIES] = [
        Self::Cluster,
        Self::BusyAndRequested,
        Self::Requested,
        Self::Busy,
        Self::Idle,
    ];

    pub(super) fn of(group: RaftGroupId, view: &RaftGroupView, now: Duration) -> Self {
        if group < RaftGroupId::PARTITIONS_FIRST {
            return Self::Cluster;
        }

        let is_busy = now < view.busy_until || view.facts.is_new();
        let is_requested = now < view.requested_until;
        match (is_busy, is_requested) {
            (true, true) => Self::BusyAndRequested,
            (false, true) => Self::Requested,
            (true, false) => Self::Busy,
            (false, false) => Self::Idle,
        }
    }
}

/// For each priority, the groups whose leadership is in doubt, ordered by the time of their next check.
#[derive(Default)]
pub(super) struct ElectionQueue([BTreeSet<(Duration, RaftGroupId)>; PRIORITIES]);

impl ElectionQueue {
    /// Moves the next check of `group` to the time `at`, with the priority that the group has now.
    pub(super) fn schedule(
        &mut self,
        group: RaftGroupId,
        view: &mut RaftGroupView,
        at: Duration,
        now: Duration,
    ) {
        self.cancel(group, view);
        view.queued = Some(at);
        self.0[Priority::of(group, view, now) as usize].insert((at, group));
    }

    pub(super) fn cancel(&mut self, group: RaftGroupId, view: &mut RaftGroupView) {
        view.awaits_leader = false;
        if let Some(at) = view.queued.take() {
            for checks in &mut self.0 {
                checks.remove(&(at, group));
            }
        }
    }

    pub(super) fn contains(&self, group: RaftGroupId, at: Duration) -> bool {
        self.0.iter().any(|checks| checks.contains(&(at, group)))
    }

    pub(super) fn first(&self, priority: Priority) -> Option<(Duration, RaftGroupId)> {
        self.0[priority as usize].first().copied()
    }

    /// Removes the first group of this priority if its check is due.
    pub(super) fn pop_due(&mut self, priority: Priority, now: Duration) -> Option<RaftGroupId> {
        let (_, group) = self.first(priority).filter(|&(at, _)| at <= now)?;
        self.0[priority as usize].pop_first();
        Some(group)
    }

    /// The checks that are due at `earliest` or later.
    pub(super) fn due_from(&self, earliest: Duration) -> Vec<(Duration, RaftGroupId)> {
        let first = (earliest, RaftGroupId(0));
        let later = self.0.iter().flat_map(|checks| checks.range(first..));
        later.copied().collect()
    }

    /// How much later than usual a failed attempt of `group` is repeated.
    pub(super) fn retry_delay(
        &self,
        group: RaftGroupId,
        view: &RaftGroupView,
        now: Duration,
    ) -> Duration {
        let backlog = self.backlog(Priority::of(group, view, now));
        RETRY_DELAY_PER_GROUP.saturating_mul(u32::try_from(backlog).unwrap_or(u32::MAX))
    }

    /// The number of groups beyond [`BACKLOG_FROM`]. Groups with writes never count, because they must not slow down.
    fn backlog(&self, priority: Priority) -> usize {
        match priority {
            Priority::Cluster | Priority::BusyAndRequested | Priority::Busy => 0,
            Priority::Requested | Priority::Idle => {
                self.0[priority as usize].len().saturating_sub(BACKLOG_FROM)
            }
        }
    }
}

/// The number of running actions of each priority.
#[derive(Default)]
pub(crate) struct RunningActions([usize; PRIORITIES]);

impl RunningActions {
    pub(crate) fn finish(&mut self, priority: Priority, count: usize) {
        self.0[priority as usize] -= count;
    }
}

/// Actions that start together.
pub(crate) struct ActionBatch {
    pub(crate) priority: Priority,
    pub(crate) actions: Vec<DueAction>,
}

impl Liveness {
    /// Returns the most urgent actions that are due and may start, and adds them to `running`.
    pub(crate) fn start_batch(
        &mut self,
        running: &mut RunningActions,
        now: Duration,
    ) -> Option<ActionBatch> {
        for priority in Priority::ALL {
            if !self.has_room(priority, running) {
                continue;
            }

            let actions = self.take_due(priority, now, BATCH);
            if !actions.is_empty() {
                running.0[priority as usize] += actions.len();
                return Some(ActionBatch { priority, actions });
            }
        }
        None
    }

    /// When another batch may start if no running action finishes first.
    pub(crate) fn next_start(&self, running: &RunningActions) -> Option<Duration> {
        let due = Priority::ALL.into_iter().zip(self.due_times());
        let with_room = due.filter(|&(priority, _)| self.has_room(priority, running));
        with_room.filter_map(|(_, at)| at).min()
    }

    /// When the next action of each priority is due.
    pub(crate) fn due_times(&self) -> [Option<Duration>; PRIORITIES] {
        Priority::ALL.map(|priority| {
            let checks = self.queue.first(priority).into_iter();
            let actions = checks.chain(self.first_heartbeat(priority));
            actions.map(|(at, _)| at).min()
        })
    }

    fn has_room(&self, priority: Priority, running: &RunningActions) -> bool {
        let limit = match self.queue.backlog(priority) {
            0 => RUNNING_MAX,
            _ => RUNNING_MAX_BACKLOG,
        };
        let index = priority as usize;
        let at_least_as_urgent: usize = running.0[..=index].iter().sum();

        running.0[index] < BATCH || at_least_as_urgent + BATCH <= limit
    }

    /// Records that `group` has been written, and counts as busy until the given time.
    pub(crate) fn note_busy(&mut self, group: RaftGroupId, until: Duration) {
        if let Some(view) = self.groups.get_mut(&group) {
            view.busy_until = until;
        }
    }

    /// Records that a client is waiting for the leader of `group`. This never starts an election that would not happen
    /// anyway.
    pub(crate) fn note_requested(&mut self, group: RaftGroupId, now: Duration) {
        let Some(view) = self.groups.get(&group) else {
            return;
        };
        let check_at = self.check_after_request(group, view, now);

        if let Some(view) = self.groups.get_mut(&group) {
            view.requested_until = now + REQUESTED_FOR;
            if let Some(at) = check_at {
                self.queue.schedule(group, view, at, now);
            }
        }
        self.check_invariants(group);
    }

    pub(crate) fn is_requested(&self, group: RaftGroupId, now: Duration) -> bool {
        let view = self.groups.get(&group);
        view.is_some_and(|view| now < view.requested_until)
    }

    /// The time to which a client's request moves the group's next check, if it changes anything.
    fn check_after_request(
        &self,
        group: RaftGroupId,
        view: &RaftGroupView,
        now: Duration,
    ) -> Option<Duration> {
        let queued = view.queued?;
        if now < view.requested_until {
            return None;
        }

        let goes_first = view.facts.leads || view.longer_logs.is_awaited;
        let turn = match goes_first {
            true => Duration::ZERO,
            false => self.turn(group, view),
        };

        // The other voters learn of the request at the same moment. If all are overdue, they must take turns again.
        if queued <= now || view.awaits_leader {
            return Some(now + turn);
        }

        // An election may be running, so only the delay that a backlog has added is dropped.
        let retry_max = 2 * (self.config.election_retry + self.patience_for(view));
        Some(queued.min(now + turn + retry_max))
    }
}
