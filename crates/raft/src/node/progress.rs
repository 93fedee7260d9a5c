//! Fences leaders whose entries make no progress, so that they stop serving.
//!
//! A leader's replication connection or write-ahead log can hang while its liveness messages still get through, and it
//! may be unable to read what a follower lacks. Its peers would then keep treating it as a healthy leader although
//! nothing commits. Only groups with unanswered proposals or an *unready* leader, which has not committed its first entry,
//! are checked, so idle groups cost nothing.
//!
//! Invariant: an unready leader is not fenced while a follower catches up, because its successor would begin again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_model::{LeaderEpoch, RaftGroupId};

use super::core::NodeCore;
use crate::disk;
use crate::replica::Replica;

/// How often the groups with unanswered proposals are checked. It is a quarter of `STUCK_AFTER`, which is precise
/// enough for that limit.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A leader counts as stuck if it has unanswered proposals and applies nothing for this long. That is twice the time
/// for which a follower with a fast disk waits for an append.
const STUCK_AFTER: Duration = Duration::from_secs(2);
const _: () = assert!(POLL_INTERVAL.as_millis() < STUCK_AFTER.as_millis());
/// Replaces `STUCK_AFTER` for an unready leader, because thousands of elections can end at once.
const STUCK_AFTER_ELECTION: Duration = Duration::from_secs(5);
/// Replaces `STUCK_AFTER` while the disk or a network link to a peer is saturated. Appends then wait in queues for
/// many seconds, and an election would only discard that work.
const STUCK_AFTER_SATURATED: Duration = Duration::from_secs(30);
/// A link or the disk counts as saturated for this long after its last slow request. Slow requests complete seconds
/// apart, and the state must last from one to the next.
const SATURATED_FOR: Duration = Duration::from_secs(15);

/// How long a leader may go without applying anything.
fn patience(now: Duration, saturated_at: Option<Duration>) -> Duration {
    match saturated_at.is_some_and(|at| now < at + SATURATED_FOR) {
        true => STUCK_AFTER_SATURATED,
        false => STUCK_AFTER,
    }
}

/// When the disk was last saturated. A journal that `is_behind` writes little, which does not end a saturation.
fn saturated_at(
    before: Option<Duration>,
    is_saturated: bool,
    is_behind: bool,
    now: Duration,
) -> Option<Duration> {
    let was_saturated = before.is_some_and(|at| now < at + SATURATED_FOR);
    if is_saturated || (is_behind && was_saturated) {
        Some(now)
    } else {
        before
    }
}

/// Keeps the time in which this process did not run from counting as time without progress.
fn excuse_own_pause(marks: &mut BTreeMap<RaftGroupId, ProgressMark>, slept: Duration) {
    if slept <= 2 * POLL_INTERVAL {
        return;
    }

    for mark in marks.values_mut() {
        mark.since += slept.saturating_sub(POLL_INTERVAL);
    }
}

impl NodeCore {
    /// Registers a group as having unanswered proposals or an unready leader.
    pub(crate) fn note_waiting(&self, replica: &Replica) {
        if !replica.signals.watched.swap(true, Ordering::AcqRel) {
            self.waiting.lock().insert(replica.spec.group);
            self.waiting_wake.notify_one();
        }
    }

    /// Whether the replica waits for no commit.
    pub(super) fn is_quiet(&self, replica: &Replica) -> bool {
        replica.budget.available_permits() >= self.config.group_proposal_bytes
            && !replica.signals.is_unready.load(Ordering::SeqCst)
    }
}

/// The values that change when a leader makes progress.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Progress {
    epoch: LeaderEpoch,
    applied: u64,
    /// How far the followers have caught up, if the leader is unready.
    caught_up: Option<u64>,
}

impl Progress {
    fn of(replica: &Replica) -> Self {
        let epoch = replica.role.borrow().epoch;
        let is_unready = replica.signals.is_unready.load(Ordering::SeqCst);
        Self {
            epoch,
            applied: replica.signals.applied_count(),
            caught_up: is_unready.then(|| replica.acknowledged.caught_up(epoch.term())),
        }
    }
}

/// A group's progress, and the time when it last changed.
#[derive(Clone, Copy)]
struct ProgressMark {
    progress: Progress,
    since: Duration,
    /// When slow disks last explained the lack of progress.
    excused_at: Duration,
    stuck: bool,
}

pub(crate) async fn watch_progress(core: Arc<NodeCore>) {
    let mut marks = BTreeMap::new();
    let mut disk_saturated_at = None;

    loop {
        if core.waiting.lock().is_empty() {
            tokio::select! {
                () = core.stop.cancelled() => return,
                () = core.waiting_wake.notified() => {}
            }
        }

        let slept_at = core.now();
        let before_bytes = core.journal.written_bytes();
        tokio::select! {
            () = core.stop.cancelled() => return,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }

        let now = core.now();
        excuse_own_pause(&mut marks, now.saturating_sub(slept_at));

        // The followers take the same load, and their reported latencies omit the journal's pauses.
        let work = core.journal.disk_work();
        let is_loaded = disk::is_loaded(work.journal_bytes - before_bytes, POLL_INTERVAL);
        let is_saturated = is_loaded && core.liveness.lock().write_latency().is_some();
        disk_saturated_at = saturated_at(disk_saturated_at, is_saturated, work.is_behind, now);
        let limit = patience(now, core.links.saturated_at().max(disk_saturated_at));

        let waiting: Vec<_> = core.waiting.lock().iter().copied().collect();
        for group in waiting {
            check_progress(&core, group, limit, &mut marks);
        }
    }
}

fn check_progress(
    core: &NodeCore,
    group: RaftGroupId,
    limit: Duration,
    marks: &mut BTreeMap<RaftGroupId, ProgressMark>,
) {
    let now = core.now();
    let replica = core.replica(group);
    let Some(replica) = replica.filter(|replica| !replica.is_stopped()) else {
        core.waiting.lock().remove(&group);
        marks.remove(&group);
        return;
    };

    let progress = Progress::of(&replica);
    let mark = marks.entry(group).or_insert(ProgressMark {
        progress,
        since: now,
        excused_at: now,
        stuck: false,
    });
    let quiet = core.is_quiet(&replica);
    if quiet || mark.progress != progress {
        mark.progress = progress;
        mark.since = now;
    }

    let usual = match progress.caught_up {
        Some(_) => STUCK_AFTER_ELECTION,
        None => STUCK_AFTER,
    };
    let limit = limit.max(usual + core.liveness.lock().disk_patience(group));
    let waited = now.saturating_sub(mark.since);
    if !waited.is_zero() && core.liveness.lock().is_waiting_for_disks(group, waited) {
        mark.excused_at = now;
    }

    let stuck = waited >= limit && now >= mark.excused_at + STUCK_AFTER;
    if stuck != std::mem::replace(&mut mark.stuck, stuck) {
        if stuck {
            tracing::warn!(%group, "entries are not being committed; suspending leadership");
        }
        let effects = core.liveness.lock().set_stuck(group, stuck, now);
        core.carry_out(&effects);
        core.queue_wake.notify_one();
    }

    if quiet && !stuck {
        marks.remove(&group);
        core.waiting.lock().remove(&group);
        replica.signals.watched.store(false, Ordering::Release);
        // A proposal or an election may have come after the last check but before `watched` was cleared above, so
        // check again.
        if !core.is_quiet(&replica) {
            core.note_waiting(&replica);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_waits_longer_only_while_a_link_keeps_delivering_slowly() {
        let at = Duration::from_secs(100);
        assert_eq!(patience(at, None), STUCK_AFTER);
        assert_eq!(patience(at + STUCK_AFTER, Some(at)), STUCK_AFTER_SATURATED);
        assert_eq!(patience(at + SATURATED_FOR, Some(at)), STUCK_AFTER);
    }

    #[test]
    fn a_pause_of_the_process_counts_as_one_poll_without_progress() {
        let since = Duration::from_secs(100);
        let mark = ProgressMark {
            progress: Progress {
                epoch: LeaderEpoch::default(),
                applied: 0,
                caught_up: None,
            },
            since,
            excused_at: since,
            stuck: false,
        };
        let waited_after = |slept| {
            let mut marks = BTreeMap::from([(RaftGroupId::METADATA, mark)]);
            excuse_own_pause(&mut marks, slept);
            (since + slept).saturating_sub(marks[&RaftGroupId::METADATA].since)
        };

        assert_eq!(waited_after(2 * POLL_INTERVAL), 2 * POLL_INTERVAL);
        assert_eq!(waited_after(10 * STUCK_AFTER), POLL_INTERVAL);
    }

    #[test]
    fn a_full_journal_prolongs_a_saturation_but_begins_none() {
        let mut saturated = saturated_at(None, true, false, Duration::ZERO);
        let mut idle = None;

        for now in (1..100).map(Duration::from_secs) {
            saturated = saturated_at(saturated, false, true, now);
            idle = saturated_at(idle, false, true, now);

            assert_eq!(patience(now, saturated), STUCK_AFTER_SATURATED);
            assert_eq!(patience(now, idle), STUCK_AFTER);
        }
    }
}
