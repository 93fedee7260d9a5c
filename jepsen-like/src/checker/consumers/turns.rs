//! Finds two members that alternately commit to one log although neither saw a rebalance.
//!
//! If generations are known, joins show who owns each log. A client library that hides generations only reports
//! which keys a rebalance moved, at the end of the next poll. A member that commits before and after another
//! member must have lost and regained the log, so its next poll must report a rebalance.

use std::collections::BTreeMap;

use crate::checker::FindingCollector;
use crate::checker::replay::replay;
use crate::{Action, Anomaly, Key, Operation, OperationIndex, Stage};

/// An acknowledged commit.
#[derive(Clone, Copy)]
struct Commit {
    process: u64,
    invoked: u64,
    completed: u64,
}

/// A group's most recently invoked commit to a log, and the most recent one by a different member.
#[derive(Default)]
struct LatestCommits {
    any: Option<Commit>,
    other: Option<Commit>,
}

impl LatestCommits {
    fn add(&mut self, commit: Commit) {
        let is_newer = |known: &Commit| known.invoked < commit.invoked;
        match self.any {
            Some(any) if any.process != commit.process => {
                if is_newer(&any) {
                    (self.any, self.other) = (Some(commit), Some(any));
                } else if self.other.as_ref().is_none_or(is_newer) {
                    self.other = Some(commit);
                }
            }
            any if any.as_ref().is_none_or(is_newer) => self.any = Some(commit),
            _ => {}
        }
    }

    fn of_another(&self, process: u64) -> Option<Commit> {
        let any = self.any.filter(|any| any.process != process);
        any.or(self.other)
    }
}

/// What one member has done since it last saw a rebalance.
#[derive(Default)]
struct Member<'a> {
    commits: BTreeMap<&'a Key, Commit>,
    /// Logs to which another member committed in between. Each is an anomaly unless the next poll reports a
    /// rebalance.
    suspects: BTreeMap<&'a Key, Anomaly>,
}

#[derive(Default)]
struct Groups<'a> {
    members: BTreeMap<u64, Member<'a>>,
    latest: BTreeMap<(&'a str, &'a Key), LatestCommits>,
}

/// Finds logs that two members own at the same time.
pub(super) fn check(operations: &[Operation], completions: &[usize], found: &mut FindingCollector) {
    let mut groups = Groups::default();
    replay(
        operations,
        completions,
        &mut groups,
        |groups, operation| {
            each_commit(operation, |group, key, commit| {
                if groups.members.contains_key(&commit.process) {
                    groups.latest.entry((group, key)).or_default().add(commit);
                }
            });
        },
        |groups, operation| groups.follow(operation, found),
    );
}

/// Visits each log of an acknowledged commit whose generation is unknown.
fn each_commit<'a>(operation: &'a Operation, mut visit: impl FnMut(&'a str, &'a Key, Commit)) {
    if let (
        Action::Commit {
            group,
            generation: 0,
            offsets,
        },
        Some(completed),
    ) = (&operation.action, operation.acknowledged())
    {
        let commit = Commit {
            process: operation.process,
            invoked: operation.invoked,
            completed,
        };
        for key in offsets.keys() {
            visit(group, key, commit);
        }
    }
}

impl<'a> Groups<'a> {
    fn follow(&mut self, operation: &'a Operation, found: &mut FindingCollector) {
        if let Action::Join(_) = &operation.action {
            self.members.insert(operation.process, Member::default());
        }
        let Some(member) = self.members.get_mut(&operation.process) else {
            return;
        };
        for key in &operation.rebalanced {
            member.commits.remove(key);
            member.suspects.remove(key);
        }
        if matches!(operation.action, Action::Poll(_)) && operation.outcome != Stage::Info {
            let suspects = std::mem::take(&mut member.suspects);
            suspects.into_values().for_each(|shared| found.add(shared));
        }
        let latest = &self.latest;
        each_commit(operation, |group, key, commit| {
            let Some(before) = member.commits.insert(key, commit) else {
                return;
            };
            let latest = latest.get(&(group, key));
            let other = latest.and_then(|latest| latest.of_another(commit.process));
            if let Some(other) = other.filter(|other| other.invoked > before.completed) {
                let shared = Anomaly::SharedAssignment {
                    group: group.to_owned(),
                    key: key.clone(),
                    generation: 0,
                    joins: [before.invoked, other.invoked].map(OperationIndex),
                };
                member.suspects.insert(key, shared);
            }
        });
    }
}
