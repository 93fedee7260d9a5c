//! Tracks the generations of groups, their logs and their members, to decide which commits come too late.
//!
//! In some groups the members advance one at a time, and a member may commit in its old generation until it
//! learns of the new one. Such a commit is too late only if its log has been reassigned, or if every possible
//! sender has advanced: the process itself or, if it never joined, all members of that generation. A KIP-848
//! member may even commit in an old epoch for a log that it has held ever since (KIP-1251). When a classic group
//! converts to KIP-848, its members keep their logs, and their generation becomes their epoch.
//!
//! In a classic group, the coordinator announces a generation only after it has stopped accepting commits from
//! all others. A commit is therefore too late if any member had completed a join of a later generation before
//! the commit was invoked. This also holds during a rebalance, for static members, and for a group that was
//! deleted and recreated. A commit from outside the group has no generation and is never too late.

use std::collections::BTreeMap;

use crate::{Action, Join, Key, Operation, OperationIndex, Protocol};

/// A generation, and how it became known.
pub(super) type KnownGeneration = (i64, OperationIndex);

/// What is certain of all groups.
#[derive(Default)]
pub(super) struct Generations<'a> {
    /// With the process that reached it.
    logs: BTreeMap<(&'a str, &'a Key), (KnownGeneration, u64)>,
    /// For KIP-848 members: the generation since which a process has held each log without interruption.
    kept: BTreeMap<(&'a str, u64), BTreeMap<&'a Key, i64>>,
    /// The last join of each process, while that was a classic one.
    classic_joins: BTreeMap<(&'a str, u64), &'a Join>,
    members: BTreeMap<(&'a str, &'a str), KnownGeneration>,
    processes: BTreeMap<(&'a str, u64), KnownGeneration>,
    crowds: BTreeMap<(&'a str, i64), Crowd>,
    /// The newest generation of each group that is known to be classic.
    classic: BTreeMap<&'a str, KnownGeneration>,
}

/// The members whose newest generation this is.
#[derive(Default)]
struct Crowd {
    count: usize,
    /// The generation that the last member to leave this one has joined.
    next: Option<KnownGeneration>,
}

impl<'a> Generations<'a> {
    /// Updates the generations from a successful commit or join.
    pub(super) fn learn(&mut self, operation: &'a Operation) {
        let index = OperationIndex(operation.invoked);
        match &operation.action {
            Action::Commit {
                group,
                generation,
                offsets,
            } => {
                for key in offsets.keys() {
                    // Others may commit for a member.
                    let holder = self.logs.get(&(&**group, key)).map(|&(_, holder)| holder);
                    let holder = holder.filter(|&one| self.since(group, key, one).is_some());
                    let whose = holder.unwrap_or(operation.process);
                    self.reach(group, key, (*generation, index), whose);
                }
            }
            Action::Join(join) => self.join(join, operation.process, index),
            _ => {}
        }
    }

    fn join(&mut self, join: &'a Join, process: u64, index: OperationIndex) {
        let (group, here) = (&*join.group, (join.generation, index));
        for key in &join.keys {
            self.reach(group, key, here, process);
        }
        raise(&mut self.processes, (group, process), here);
        if join.protocol == Some(Protocol::Consumer) {
            let kept = self.kept.entry((group, process)).or_default();
            if let Some(classic) = self.classic_joins.remove(&(group, process)) {
                kept.extend(classic.keys.iter().map(|key| (key, classic.generation)));
            }
            kept.retain(|key, _| join.keys.contains(key));
            for key in &join.keys {
                kept.entry(key).or_insert(join.generation);
            }
        }
        if join.protocol == Some(Protocol::Classic) {
            raise(&mut self.classic, group, here);
            self.kept.remove(&(group, process));
            self.classic_joins.insert((group, process), join);
        }
        let before = self.members.get(&(group, &*join.member)).copied();
        if !raise(&mut self.members, (group, &join.member), here) {
            return;
        }
        self.crowds.entry((group, here.0)).or_default().count += 1;
        if let Some((left, _)) = before {
            let crowd = self.crowds.entry((group, left)).or_default();
            crowd.count -= 1;
            crowd.next = Some(here);
        }
    }

    fn reach(&mut self, group: &'a str, key: &'a Key, here: KnownGeneration, process: u64) {
        let known = self.logs.get(&(group, key));
        if known.is_none_or(|(before, _)| before.0 < here.0) {
            self.logs.insert((group, key), (here, process));
        }
    }

    /// Since which generation a member of a KIP-848 group has had a log without a break.
    fn since(&self, group: &str, key: &Key, process: u64) -> Option<i64> {
        self.kept.get(&(group, process))?.get(key).copied()
    }

    /// Returns the evidence, if any, that a commit to `key` in `generation` is too late.
    pub(super) fn newer(
        &self,
        group: &str,
        key: &Key,
        process: u64,
        generation: i64,
    ) -> Option<KnownGeneration> {
        let of_log = self.logs.get(&(group, key)).copied();
        let is_member = self.processes.contains_key(&(group, process));
        let is_kept = of_log.is_some_and(|(_, holder)| {
            let since = self.since(group, key, holder);
            (holder == process || !is_member) && since.is_some_and(|since| since <= generation)
        });
        let of_log = of_log.filter(|_| !is_kept);
        let of_others = || {
            let crowd = self.crowds.get(&(group, generation))?;
            crowd.next.filter(|_| crowd.count == 0)
        };
        let of_process = self.processes.get(&(group, process)).copied();
        let of_members = of_process.or_else(of_others).filter(|_| !is_kept);
        let of_group = self.classic.get(group).filter(|_| generation > 0).copied();
        let reached = [of_log.map(|(reached, _)| reached), of_members, of_group];
        let newer = reached.into_iter().flatten();
        newer.filter(|newer| newer.0 > generation).max()
    }
}

/// Stores the generation if it is newer than the known one, and returns whether it was.
fn raise<K: Ord>(known: &mut BTreeMap<K, KnownGeneration>, of: K, here: KnownGeneration) -> bool {
    let is_newer = known.get(&of).is_none_or(|before| before.0 < here.0);
    if is_newer {
        known.insert(of, here);
    }
    is_newer
}
