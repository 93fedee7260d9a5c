//! Checks that a group member starts reading a newly assigned log at the group's committed offset.
//!
//! A member continues from its own position until a rebalance moves the log. After that, it must respect all
//! earlier commits. If the history has its join, these are the commits before the join. Otherwise they are
//! other members' commits before this member's last operation, and its own commits before its last poll without
//! a rebalance. Commits with an unknown outcome widen the allowed range, and a late one may have moved the
//! offset back.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::Offset;

use super::attempts::{self, Attempts};
use super::groups::Membership;
use crate::checker::FindingCollector;
use crate::checker::lives::Lives;
use crate::history::behind;
use crate::version_order::KeyLog;
use crate::{Action, Anomaly, Key, Operation, OperationIndex, Stage};

/// The commits of one group to one log. Both lists are in event order, and each entry holds the highest offset
/// so far.
#[derive(Default)]
struct Commits {
    /// By invocation, whatever came of it.
    tried: Vec<(u64, Offset)>,
    /// By completion.
    acknowledged: Vec<(u64, FurthestCommits)>,
    /// The offsets of commits with an unknown outcome.
    unsure: BTreeSet<Offset>,
}

/// The highest commit, and the highest commit by any other process.
#[derive(Clone, Copy, Default)]
struct FurthestCommits {
    offset: Offset,
    process: u64,
    by_others: Offset,
}

impl FurthestCommits {
    fn and(self, offset: Offset, process: u64) -> Self {
        if process == self.process {
            let offset = offset.max(self.offset);
            return Self { offset, ..self };
        }
        if offset > self.offset {
            return Self {
                offset,
                process,
                by_others: self.offset,
            };
        }
        let by_others = offset.max(self.by_others);
        Self { by_others, ..self }
    }

    fn without(&self, process: u64) -> Offset {
        if process == self.process {
            self.by_others
        } else {
            self.offset
        }
    }
}

type Groups<'a> = BTreeMap<(&'a str, &'a Key), Commits>;

/// What is known of a process that reads.
#[derive(Default)]
struct Reader<'a> {
    /// The event index at which the process's last operation completed.
    idle_since: u64,
    /// When its last poll ended.
    polled: u64,
    /// The last offset read, per key.
    positions: BTreeMap<&'a Key, Offset>,
    /// The event index at which each key was assigned, if the last join reported it.
    given: BTreeMap<&'a Key, u64>,
    /// Keys that another member may have owned since this one read them, each with the earliest such event.
    moved: BTreeMap<&'a Key, u64>,
}

impl<'a> Reader<'a> {
    /// Learns what an operation tells of moves.
    fn hear(&mut self, operation: &'a Operation, completed: u64) {
        if let Action::Join(join) = &operation.action {
            self.given = join.keys.iter().map(|key| (key, completed)).collect();
        }
        if matches!(operation.action, Action::Join(_) | Action::Subscribe(_)) {
            let held = self.positions.keys();
            self.moved = held.map(|key| (*key, operation.invoked)).collect();
        }
        for key in &operation.rebalanced {
            self.moved.entry(key).or_insert(self.polled);
        }
    }

    /// Records that a poll returned a key up to `last`. A rebalance during the poll may have followed the read.
    fn read(&mut self, operation: &Operation, key: &'a Key, last: Offset) {
        self.positions.insert(key, last);
        if !operation.rebalanced.contains(key) {
            self.moved.remove(key);
        }
    }

    fn finish(&mut self, operation: &Operation, completed: u64) {
        self.idle_since = completed;
        if matches!(operation.action, Action::Poll(_) | Action::Txn(_)) {
            if operation.outcome == Stage::Info {
                // The poll may have advanced the positions by an unknown amount.
                for key in self.positions.keys() {
                    self.moved.entry(key).or_insert(self.polled);
                }
            }
            self.polled = completed;
        }
    }
}

/// Finds members that start before or after every offset that their group can have committed.
pub(super) fn check(
    operations: &[Operation],
    attempts: &attempts::Groups<'_>,
    completions: &[usize],
    logs: &BTreeMap<Key, KeyLog>,
    lives: &Lives<'_>,
    found: &mut FindingCollector,
) {
    let judge = Judge {
        commits: commits(operations, completions),
        attempts,
        logs,
        lives,
    };
    let mut groups = Membership::of(operations);
    let mut readers: BTreeMap<u64, Reader<'_>> = BTreeMap::new();
    for operation in operations {
        if let Action::Join(join) = &operation.action {
            groups.joins(operation.process, &join.group);
        }
        let Some(completed) = operation.completed else {
            continue;
        };
        let reader = readers.entry(operation.process).or_default();
        reader.hear(operation, completed);
        if let Some(&group) = groups.current.get(&operation.process) {
            operation.action.each_polled(|key, values| {
                let (Some(first), Some(last)) = (values.first(), values.last()) else {
                    return;
                };
                if let Some(due) = judge.due(group, key, operation, reader, first.0) {
                    found.add(Anomaly::WrongStart {
                        group: group.to_owned(),
                        key: key.clone(),
                        reader: OperationIndex(operation.invoked),
                        offsets: [first.0, due],
                    });
                }
                reader.read(operation, key, last.0);
            });
        }
        reader.finish(operation, completed);
    }
}

/// The information that determines where a member may start.
struct Judge<'a> {
    commits: Groups<'a>,
    attempts: &'a attempts::Groups<'a>,
    logs: &'a BTreeMap<Key, KeyLog>,
    lives: &'a Lives<'a>,
}

impl Judge<'_> {
    /// The offset at which a poll should have started, or `None` if `begin` is allowed.
    fn due(
        &self,
        group: &str,
        key: &Key,
        poll: &Operation,
        reader: &Reader<'_>,
        begin: Offset,
    ) -> Option<Offset> {
        let attempts = self.attempts.get(group).and_then(|keys| keys.get(key));
        if let Some(attempts) = attempts.filter(|attempts| attempts.is_reset) {
            return self.due_by_hand(attempts, key, poll, reader, begin);
        }
        let start = self.lives.start(key);
        let before = reader.positions.get(key);
        let next = before.map_or(Offset::ZERO, |before| behind(*before, 1));
        let reads_on = begin >= next && !self.has_between(key, next.max(start), begin);
        let moved = reader.moved.get(key).copied();
        if before.is_some() && (reads_on || moved.is_none()) {
            return (!reads_on).then_some(next);
        }
        let commits = self.commits.get(&(group, key));
        let latest = commits.map_or(Offset::ZERO, |commits| {
            commits.tried_before(poll.completed.unwrap_or(u64::MAX))
        });
        let latest = latest.max(next).max(start);
        if self.has_between(key, latest, begin) {
            return Some(latest);
        }
        let commits = commits?;
        let given = reader.given.get(key).copied();
        let others = commits.done_before(given.unwrap_or(reader.idle_since));
        let all = commits.done_before(given.or(moved).unwrap_or(0));
        let earliest = others.without(poll.process).max(all.offset);
        let late = commits.unsure.range(..=begin).next_back();
        let is_set_back = late.is_some_and(|late| !self.has_between(key, *late, begin));
        (begin < earliest && !is_set_back).then_some(earliest)
    }

    /// The expected start after a reset. A reset binds a member that was assigned the log afterwards and has
    /// not read it yet.
    fn due_by_hand(
        &self,
        attempts: &Attempts,
        key: &Key,
        poll: &Operation,
        reader: &Reader<'_>,
        begin: Offset,
    ) -> Option<Offset> {
        let given = reader.given.get(key);
        let given = given.filter(|_| !reader.positions.contains_key(key))?;
        let reset = attempts.last_reset(*given)?;
        let known = self.logs.get(key).map_or(&[][..], KeyLog::offsets);
        let before = known.partition_point(|offset| *offset < begin);
        let before = known[..before].last();
        // What was trimmed is passed over.
        let kept = before.filter(|before| **before >= self.lives.start(key));
        let from = kept.map_or(Offset::ZERO, |before| behind(*before, 1));
        let is_right = attempts.may_stand(from..=begin, Some(reset), poll.completed?);
        (!is_right).then_some(reset.offset)
    }

    /// Whether a known record stands in `from..to`.
    fn has_between(&self, key: &Key, from: Offset, to: Offset) -> bool {
        let known = self.logs.get(key).map_or(&[][..], KeyLog::offsets);
        let next = known.partition_point(|offset| *offset < from);
        known.get(next).is_some_and(|offset| *offset < to)
    }
}

fn commits<'a>(operations: &'a [Operation], completions: &[usize]) -> Groups<'a> {
    let mut groups = Groups::new();
    for operation in operations {
        let Action::Commit { group, offsets, .. } = &operation.action else {
            continue;
        };
        if operation.outcome == Stage::Fail {
            continue;
        }
        for (key, offset) in offsets {
            let commits = groups.entry((group, key)).or_default();
            let before = commits.tried.last();
            let before = before.map_or(Offset::ZERO, |(_, before)| *before);
            commits.tried.push((operation.invoked, before.max(*offset)));
            if operation.outcome == Stage::Info {
                commits.unsure.insert(*offset);
            }
        }
    }
    let completed = completions
        .iter()
        .filter_map(|place| operations.get(*place));
    for operation in completed {
        let (Action::Commit { group, offsets, .. }, Some(at)) =
            (&operation.action, operation.completed)
        else {
            continue;
        };
        for (key, offset) in offsets {
            let done = &mut groups.entry((group, key)).or_default().acknowledged;
            let before = done
                .last()
                .map_or(FurthestCommits::default(), |(_, before)| *before);
            done.push((at, before.and(*offset, operation.process)));
        }
    }
    groups
}

impl Commits {
    /// The highest offset that any commit had attempted before event `index`.
    fn tried_before(&self, index: u64) -> Offset {
        let count = self.tried.partition_point(|(at, _)| *at < index);
        let last = count.checked_sub(1).and_then(|last| self.tried.get(last));
        last.map_or(Offset::ZERO, |(_, offset)| *offset)
    }

    /// The highest commits that had succeeded before event `index`.
    fn done_before(&self, index: u64) -> FurthestCommits {
        let count = self.acknowledged.partition_point(|(at, _)| *at < index);
        let last = count
            .checked_sub(1)
            .and_then(|last| self.acknowledged.get(last));
        last.map_or(FurthestCommits::default(), |(_, furthest)| *furthest)
    }
}
