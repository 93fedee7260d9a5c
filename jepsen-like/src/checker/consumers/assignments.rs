//! Checks the assignments of consumer groups.
//!
//! Invariants:
//! - In each generation, a log is assigned to at most one member.
//! - A member reads only the logs that are assigned to it.
//! - A member's generation never decreases.

use std::collections::{BTreeMap, BTreeSet};

use crate::checker::FindingCollector;
use crate::{Action, Anomaly, Join, Key, Operation, OperationIndex, Protocol, Stage};

/// All assignments so far.
#[derive(Default)]
struct Assignments<'a> {
    /// The first known owner of each log in each generation of each group.
    owners: BTreeMap<(&'a str, &'a Key, i64), (&'a str, OperationIndex)>,
    /// The highest generation that each process has reached as a member.
    reached: BTreeMap<(u64, &'a str, &'a str), (i64, OperationIndex)>,
    /// The assignment of each process, if its last join reported one.
    given: BTreeMap<u64, Assignment<'a>>,
}

/// What one join gave.
struct Assignment<'a> {
    join: &'a Join,
    keys: BTreeSet<&'a Key>,
    operation: OperationIndex,
}

/// Finds logs that two members own in one generation, reads of logs that were given to others, and
/// members whose generation falls.
pub(super) fn check(operations: &[Operation], found: &mut FindingCollector) {
    let mut assignments = Assignments::default();
    for operation in operations {
        match &operation.action {
            Action::Join(join) if operation.outcome == Stage::Ok => {
                let index = OperationIndex(operation.invoked);
                assignments.check_owners(join, index, found);
                assignments.check_generation(join, operation.process, index, found);
                assignments.give(join, operation.process, index);
            }
            // The process's assignment is now unknown, or it reads without a group.
            Action::Join(_) | Action::Subscribe(_) | Action::Assign(_) => {
                assignments.given.remove(&operation.process);
            }
            Action::Poll(_) | Action::Txn(_) if operation.outcome == Stage::Ok => {
                assignments.check_reads(operation, found);
            }
            _ => {}
        }
    }
}

impl<'a> Assignments<'a> {
    fn check_owners(
        &mut self,
        join: &'a Join,
        index: OperationIndex,
        found: &mut FindingCollector,
    ) {
        for key in &join.keys {
            let here = (&*join.group, key, join.generation);
            let owner = self.owners.entry(here).or_insert((&join.member, index));
            let (member, first) = *owner;
            if member != join.member {
                found.add(Anomaly::SharedAssignment {
                    group: join.group.clone(),
                    key: key.clone(),
                    generation: join.generation,
                    joins: [first, index],
                });
            }
        }
    }

    /// Checks that a member's generation never falls. A process asks again only after an answer, and a
    /// group's generations grow even across a deletion. Only KIP-848 groups are judged, where a coordinator
    /// refuses an epoch that it does not know. In other groups a deposed coordinator may briefly answer from
    /// stale memory, though it accepts no commit in that generation.
    fn check_generation(
        &mut self,
        join: &'a Join,
        process: u64,
        index: OperationIndex,
        found: &mut FindingCollector,
    ) {
        if join.generation <= 0 || join.protocol != Some(Protocol::Consumer) {
            return;
        }
        let here = (join.generation, index);
        let reached = self.reached.entry((process, &join.group, &join.member));
        let reached = reached.or_insert(here);
        if reached.0 > here.0 {
            found.add(Anomaly::GenerationRegression {
                group: join.group.clone(),
                member: join.member.clone(),
                joins: [reached.1, index],
                generations: [reached.0, here.0],
            });
        } else {
            *reached = here;
        }
    }

    fn give(&mut self, join: &'a Join, process: u64, operation: OperationIndex) {
        let keys = join.keys.iter().collect();
        let given = Assignment {
            join,
            keys,
            operation,
        };
        self.given.insert(process, given);
    }

    /// Checks that a poll returns only assigned logs. A member that knows its generation records each
    /// assignment before it polls. A client library that prefetches may return records from before a rebalance,
    /// and marks that with `rb` or with generation 0.
    fn check_reads(&self, operation: &Operation, found: &mut FindingCollector) {
        let given = self.given.get(&operation.process);
        let Some(given) = given.filter(|given| given.join.generation > 0) else {
            return;
        };
        operation.action.each_polled(|key, values| {
            let is_given = given.keys.contains(key) || operation.rebalanced.contains(key);
            if !is_given && !values.is_empty() {
                found.add(Anomaly::ForeignRead {
                    group: given.join.group.clone(),
                    key: key.clone(),
                    generation: given.join.generation,
                    join: given.operation,
                    reader: OperationIndex(operation.invoked),
                });
            }
        });
    }
}
