//! Tracks which process belongs to which group, and checks that a group has read every record that it commits
//! past.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::Offset;

use crate::checker::FindingCollector;
use crate::checker::lives::Lives;
use crate::version_order::KeyLog;
use crate::{Action, Anomaly, Key, Operation};

/// What one group did with its logs.
#[derive(Default)]
struct Progress<'a> {
    /// The acknowledged commits, each with the index of its completion.
    committed: BTreeMap<&'a Key, Vec<(u64, Offset)>>,
    /// The offsets that members read, each with the index of the poll's invocation.
    read: BTreeMap<&'a Key, Vec<(Offset, u64)>>,
    /// Logs whose position was set by hand.
    reset: BTreeSet<&'a Key>,
}

/// Finds values that a group committed past before any member had read them. Groups start at the beginning of
/// each log. Members are identified by their joins. If the history has no joins, all subscribers are taken to
/// belong to the one group that commits.
///
/// A member commits either what its polls returned or the offset at which it found the group. A poll is
/// recorded before its request, and a commit's completion after its response. Every record below a commit must
/// therefore have been returned by a poll that was invoked before the commit completed.
pub(super) fn check_coverage(
    operations: &[Operation],
    logs: &BTreeMap<Key, KeyLog>,
    lives: &Lives<'_>,
    found: &mut FindingCollector,
) {
    let mut groups = Membership::of(operations);
    let mut progress: BTreeMap<&str, Progress<'_>> = BTreeMap::new();
    for operation in operations {
        match &operation.action {
            Action::Join(join) => groups.joins(operation.process, &join.group),
            Action::Poll(_) | Action::Txn(_) => {
                let Some(group) = groups.current.get(&operation.process) else {
                    continue;
                };
                let progress = progress.entry(group).or_default();
                operation.action.each_polled(|key, values| {
                    let read = progress.read.entry(key).or_default();
                    let began = operation.invoked;
                    read.extend(values.iter().map(|(offset, _)| (*offset, began)));
                });
            }
            Action::Commit { group, offsets, .. } => {
                let Some(completed) = operation.acknowledged() else {
                    continue;
                };
                let progress = progress.entry(group).or_default();
                for (key, &offset) in offsets {
                    let committed = progress.committed.entry(key).or_default();
                    committed.push((completed, offset));
                }
            }
            Action::Reset { group, offsets } => {
                let progress = progress.entry(group).or_default();
                progress.reset.extend(offsets.keys());
            }
            _ => {}
        }
    }
    for (group, progress) in progress {
        if groups.known.contains(group) {
            check_group(group, progress, logs, lives, found);
        }
    }
}

fn check_group(
    group: &str,
    mut progress: Progress<'_>,
    logs: &BTreeMap<Key, KeyLog>,
    lives: &Lives<'_>,
    found: &mut FindingCollector,
) {
    for (key, committed) in progress.committed {
        if progress.reset.contains(key) {
            continue;
        }
        let committed = advances(committed);
        let mut read = progress.read.remove(key).unwrap_or_default();
        read.sort_unstable();
        let known = logs.get(key).map_or(&[][..], KeyLog::offsets);
        let kept = known
            .iter()
            .skip_while(|offset| **offset < lives.start_of_group(group, key));
        for &offset in kept {
            let passed = committed.partition_point(|(_, committed)| *committed <= offset);
            let Some(&(passed, committed)) = committed.get(passed) else {
                break;
            };
            let first = read.partition_point(|(read, _)| *read < offset);
            let first = read.get(first).filter(|(read, _)| *read == offset);
            if first.is_none_or(|(_, began)| *began > passed) {
                found.add(Anomaly::GroupSkip {
                    group: group.to_owned(),
                    key: key.clone(),
                    offset,
                    committed,
                });
            }
        }
    }
}

/// The commits that were higher than all commits completed before them, in order.
fn advances(mut committed: Vec<(u64, Offset)>) -> Vec<(u64, Offset)> {
    committed.sort_unstable();
    let mut furthest = Offset::ZERO;
    committed.retain(|(_, offset)| {
        let is_further = *offset > furthest;
        furthest = furthest.max(*offset);
        is_further
    });
    committed
}

/// The group of each process, as it changes during a run.
#[derive(Default)]
pub(super) struct Membership<'a> {
    pub(super) current: BTreeMap<u64, &'a str>,
    /// Groups whose members are known.
    known: BTreeSet<&'a str>,
}

impl<'a> Membership<'a> {
    /// At the start, when nobody has joined.
    pub(super) fn of(operations: &'a [Operation]) -> Self {
        let mut subscribed = BTreeSet::new();
        let mut committing: BTreeSet<&str> = BTreeSet::new();
        for operation in operations {
            match &operation.action {
                Action::Join(_) => return Self::default(),
                Action::Subscribe(_) => drop(subscribed.insert(operation.process)),
                Action::Commit { group, .. } => drop(committing.insert(group)),
                _ => {}
            }
        }
        let mut membership = Self::default();
        if let (Some(group), 1) = (committing.first(), committing.len()) {
            for process in subscribed {
                membership.joins(process, group);
            }
        }
        membership
    }

    pub(super) fn joins(&mut self, process: u64, group: &'a str) {
        self.current.insert(process, group);
        self.known.insert(group);
    }
}
