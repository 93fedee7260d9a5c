//! Checks offset commits: a commit from an old generation must fail, and an acknowledged commit must not be
//! lost.
//!
//! A reset moves offsets back on purpose. Once a reset is invoked, the highest commit binds only up to the
//! reset's offset, and commits that are concurrent with the reset prove nothing.

use std::collections::BTreeMap;

use floe_model::Offset;

use super::attempts::{self, Attempts};
use super::generations::Generations;
use crate::checker::FindingCollector;
use crate::checker::lives::Lives;
use crate::checker::replay::replay;
use crate::{Action, Anomaly, Key, Operation, OperationIndex, Positions, Stage};

/// Stands for no position.
const NOWHERE: Offset = Offset(-1);

/// What is known for certain about a group's offset in one log.
#[derive(Default)]
struct CertainPosition {
    /// The furthest acknowledged commit.
    offset: Option<(Offset, OperationIndex)>,
    /// Commits invoked before this event may have been undone by a reset.
    reset_until: u64,
    /// The offset of a reset with an unknown outcome. It may still apply, so no higher offset is certain.
    ceiling: Option<Offset>,
}

type GroupPositions<'a> = BTreeMap<&'a str, BTreeMap<&'a Key, CertainPosition>>;

/// What had certainly happened.
#[derive(Default)]
struct Groups<'a> {
    positions: GroupPositions<'a>,
    generations: Generations<'a>,
}

/// Finds commits that succeeded although a newer generation had taken over before their invocation, commits and
/// lookups below an acknowledged commit, and offsets that no client can have set. With `whole_logs`, groups
/// have no commits from before the history.
pub(super) fn check(
    operations: &[Operation],
    attempts: &attempts::Groups<'_>,
    completions: &[usize],
    lives: &Lives<'_>,
    whole_logs: bool,
    found: &mut FindingCollector,
) {
    let resets: Vec<&Operation> = operations
        .iter()
        .filter(|operation| matches!(operation.action, Action::Reset { .. }))
        .collect();
    let mut judge = Judge {
        resets,
        attempts,
        whole_logs,
        lives,
        found,
    };
    let mut groups = Groups::default();
    replay(
        operations,
        completions,
        &mut groups,
        |groups, operation| {
            groups.generations.learn(operation);
            advance(&mut groups.positions, operation);
        },
        |groups, operation| match &operation.action {
            Action::Reset { group, offsets } if operation.outcome != Stage::Fail => {
                set_back(&mut groups.positions, operation, group, offsets);
            }
            Action::Commit {
                group,
                generation,
                offsets,
            } if operation.outcome == Stage::Ok => {
                judge.commit(groups, operation, group, *generation, offsets);
            }
            Action::Committed { group, offsets } if operation.outcome == Stage::Ok => {
                judge.reading(&groups.positions, operation, group, offsets);
            }
            _ => {}
        },
    );
}

fn advance<'a>(groups: &mut GroupPositions<'a>, operation: &'a Operation) {
    if matches!(operation.action, Action::Reset { .. }) {
        return;
    }
    for (group, offsets) in attempts::set_by(operation) {
        let keys = groups.entry(group).or_default();
        for (key, &offset) in offsets {
            let furthest = keys.entry(key).or_default();
            if operation.invoked >= furthest.reset_until {
                let offset = furthest
                    .ceiling
                    .map_or(offset, |ceiling| offset.min(ceiling));
                if furthest.offset.is_none_or(|(before, _)| before < offset) {
                    furthest.offset = Some((offset, OperationIndex(operation.invoked)));
                }
            }
        }
    }
}

fn set_back<'a>(
    groups: &mut GroupPositions<'a>,
    operation: &Operation,
    group: &'a str,
    offsets: &'a Positions,
) {
    let keys = groups.entry(group).or_default();
    for (key, &offset) in offsets {
        let furthest = keys.entry(key).or_default();
        if let Some((before, _)) = &mut furthest.offset {
            *before = offset.min(*before);
        }
        match operation
            .completed
            .filter(|_| operation.outcome == Stage::Ok)
        {
            Some(completed) => furthest.reset_until = completed.max(furthest.reset_until),
            None => {
                let ceiling = furthest.ceiling.map_or(offset, |known| known.min(offset));
                furthest.ceiling = Some(ceiling);
            }
        }
    }
}

/// Compares each successful operation with what was certain at its invocation.
struct Judge<'a> {
    resets: Vec<&'a Operation>,
    attempts: &'a attempts::Groups<'a>,
    whole_logs: bool,
    lives: &'a Lives<'a>,
    found: &'a mut FindingCollector,
}

impl Judge<'_> {
    fn commit(
        &mut self,
        groups: &Groups<'_>,
        operation: &Operation,
        group: &str,
        generation: i64,
        offsets: &Positions,
    ) {
        let positions = groups.positions.get(group);
        let newer = |key| {
            let generations = &groups.generations;
            generations.newer(group, key, operation.process, generation)
        };
        for (key, &offset) in offsets {
            if let Some((newest, newer)) = newer(key) {
                self.found.add(Anomaly::ZombieCommit {
                    group: group.to_owned(),
                    key: key.clone(),
                    writer: OperationIndex(operation.invoked),
                    newer,
                    generations: [generation, newest],
                });
            } else if let Some(before) = positions.and_then(|keys| keys.get(key)) {
                self.offset(before, operation, group, key, offset);
            }
        }
    }

    fn reading(
        &mut self,
        groups: &GroupPositions<'_>,
        operation: &Operation,
        group: &str,
        offsets: &Positions,
    ) {
        let known = groups.get(group);
        for (key, before) in known.into_iter().flatten() {
            let offset = offsets.get(key).copied();
            // Offsets go with their topic.
            let completed = operation.completed.unwrap_or(u64::MAX);
            let is_deleted = self.lives.is_deleted(key, completed);
            if is_deleted && offset.is_none() {
                continue;
            }
            let offset = offset.unwrap_or(NOWHERE);
            if is_deleted || !self.offset(before, operation, group, key, offset) {
                self.source(operation, group, key, offset);
            }
        }
        for (key, &offset) in offsets {
            if !known.is_some_and(|known| known.contains_key(key)) {
                self.source(operation, group, key, offset);
            }
        }
    }

    /// Checks that some commit or reset can have put the group at the offset that was read.
    fn source(&mut self, operation: &Operation, group: &str, key: &Key, offset: Offset) {
        let keys = self.attempts.get(group);
        if keys.is_none() && !self.whole_logs {
            // If the history has no commit or reset of this group, the offset may predate the history.
            return;
        }
        let (began, ended) = (operation.invoked, operation.completed.unwrap_or(u64::MAX));
        let attempts = keys.and_then(|keys| keys.get(key));
        let reset = attempts.and_then(|attempts| attempts.last_reset(began));
        if attempts.is_some_and(|attempts| attempts.may_stand(offset..=offset, reset, ended)) {
            return;
        }
        let (group, key) = (group.to_owned(), key.clone());
        let operation = OperationIndex(operation.invoked);
        if let Some(reset) = reset {
            self.found.add(Anomaly::LostReset {
                group,
                key,
                reset: reset.operation,
                operation,
                offsets: [reset.offset, offset],
            });
            return;
        }
        let is_set = |attempts: &Attempts| attempts.first_done.is_some_and(|done| done < began);
        // For a log without a commit, the lookup may return the log's start.
        let is_whole = self.whole_logs || self.lives.is_created(&key);
        if offset > Offset::ZERO && (is_whole || attempts.is_some_and(is_set)) {
            self.found.add(Anomaly::PhantomCommit {
                group,
                key,
                offset,
                operation,
            });
        }
    }

    /// Compares an offset with the highest acknowledged one. Returns `true` if it is lower.
    fn offset(
        &mut self,
        before: &CertainPosition,
        operation: &Operation,
        group: &str,
        key: &Key,
        offset: Offset,
    ) -> bool {
        let Some((furthest, writer)) = before.offset.filter(|(known, _)| offset < *known) else {
            return false;
        };
        if self.is_reset_meanwhile(operation, group, key) {
            return false;
        }
        self.found.add(Anomaly::CommitRegression {
            group: group.to_owned(),
            key: key.clone(),
            writer,
            operation: OperationIndex(operation.invoked),
            offsets: [furthest, offset],
        });
        true
    }

    /// Whether a reset was invoked while `operation` was in progress.
    fn is_reset_meanwhile(&self, operation: &Operation, of: &str, key: &Key) -> bool {
        let span = operation.invoked..operation.completed.unwrap_or(u64::MAX);
        self.resets.iter().any(|reset| {
            let is_of_key = matches!(&reset.action, Action::Reset { group, offsets }
                if group == of && offsets.contains_key(key));
            is_of_key && span.contains(&reset.invoked)
        })
    }
}
