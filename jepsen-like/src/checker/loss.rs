//! Splits a history at each `loss`, so that only the reported loss is excused.
//!
//! A recovery may reuse offsets, and may set groups back, so the operations before and after it cannot be checked as
//! one history. The part before it is checked as it is. The part after it inherits, as plain sends, everything that
//! was written before: a value that must have survived keeps its offset, and any other has an unknown outcome.
//!
//! Invariants:
//! - A value is excused only if it was sent before the loss, and its offset is reported as lost. The values of a
//!   transaction are also excused if its marker or its coordinator's decision can be among the reported losses.
//! - A value whose send or transaction failed must never be read, before or after the loss.
//! - A group resumes at the offsets of its first lookup after the loss, which are checked against its earlier commits.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::Offset;

use super::FindingCollector;
use crate::history::behind;
use crate::version_order::{KeyLog, key_logs};
use crate::{Action, Anomaly, Key, Loss, Operation, OperationIndex, Positions, SentValue, Stage};

/// The offsets at which each group resumed after a loss.
pub(super) type Resumed = BTreeMap<String, Positions>;

/// The operations between two losses, and what they inherit from earlier ones.
pub(super) struct Era {
    pub(super) operations: Vec<Operation>,
    pub(super) resumed: Resumed,
}

/// Splits a history. Returns nothing if it has no loss.
pub(super) fn eras(operations: &[Operation], found: &mut FindingCollector) -> Vec<Era> {
    let mut losses = operations
        .iter()
        .filter_map(|operation| match &operation.action {
            Action::Loss(loss) if operation.outcome == Stage::Ok => Some((operation.invoked, loss)),
            _ => None,
        })
        .peekable();
    if losses.peek().is_none() {
        return Vec::new();
    }
    let (mut rest, mut resumed, mut eras) = (operations.to_vec(), Resumed::new(), Vec::new());
    for (at, loss) in losses {
        let mut after = rest.split_off(rest.partition_point(|operation| operation.invoked < at));
        let before = Era {
            operations: rest.iter().map(|one| cut_off(one, at)).collect(),
            resumed,
        };
        resumed = resume_groups(&before.operations, &mut after, loss, found);
        let survivors = Survivors::of(&rest, &before.operations, loss);
        let inherited = rest.iter().filter_map(|one| survivors.inherit(one, at));
        let inherited: Vec<Operation> = inherited.chain(after).collect();
        rest = inherited;
        eras.push(before);
    }
    eras.push(Era {
        operations: rest,
        resumed,
    });
    eras
}

/// An operation as it was known at event `at`. Its later results may describe the log after the loss.
fn cut_off(operation: &Operation, at: u64) -> Operation {
    let mut operation = operation.clone();
    if operation.completed.is_some_and(|completed| completed > at) {
        (operation.completed, operation.completed_ns) = (None, None);
        operation.outcome = Stage::Info;
        match &mut operation.action {
            Action::Send(sends) => sends.iter_mut().for_each(|sent| sent.offset = None),
            Action::Produce(batch) => batch.offset = None,
            Action::Poll(polled) => polled.clear(),
            _ => {}
        }
    }
    operation
}

/// Decides which of the values from before a loss must still be there.
struct Survivors<'a> {
    loss: &'a Loss,
    logs: BTreeMap<Key, KeyLog>,
    /// The transactional id of each process.
    ids: BTreeMap<u64, &'a str>,
    /// The offsets that each transactional id has written in each log.
    written: BTreeMap<(&'a str, &'a Key), BTreeSet<Offset>>,
}

impl<'a> Survivors<'a> {
    fn of(operations: &'a [Operation], known: &[Operation], loss: &'a Loss) -> Self {
        let mut survivors = Self {
            loss,
            logs: key_logs(known),
            ids: BTreeMap::new(),
            written: BTreeMap::new(),
        };
        for operation in operations {
            if let Action::Init(id) = &operation.action {
                survivors.ids.insert(operation.process, id);
            } else if let Some(&id) = survivors.ids.get(&operation.process) {
                operation.action.each_sent(|key, _, offset| {
                    let written = survivors.written.entry((id, key)).or_default();
                    written.extend(offset);
                });
            }
        }
        survivors
    }

    /// What the era after the loss at event `at` must know of an earlier operation.
    fn inherit(&self, operation: &Operation, at: u64) -> Option<Operation> {
        if matches!(operation.action, Action::Topic { .. } | Action::Loss(_)) {
            return Some(operation.clone());
        }
        let mut sends = Vec::new();
        operation.action.each_sent(|key, value, offset| {
            let log = self.logs.get(key);
            let is_read = log.is_some_and(|log| log.is_read(value));
            let writer = log.and_then(|log| log.writer(value));
            let is_written = operation.outcome_of(offset) == Stage::Ok
                || writer.is_some_and(|writer| writer.outcome == Stage::Ok);
            let offset = offset.or_else(|| log?.offset_of(value));
            let survives = |offset: &Offset| {
                (is_written || is_read) && !self.is_excused(operation, key, *offset, is_read)
            };
            sends.push(SentValue {
                key: key.clone(),
                value,
                offset: offset.filter(survives),
            });
        });
        (!sends.is_empty()).then(|| Operation {
            completed: Some(operation.completed.unwrap_or(at).max(at)),
            // The order of its process was checked in its own era.
            process: u64::MAX - operation.invoked,
            outcome: match operation.outcome {
                Stage::Fail => Stage::Fail,
                _ => Stage::Info,
            },
            action: Action::Send(sends),
            error: None,
            rebalanced: Vec::new(),
            ..*operation
        })
    }

    fn is_excused(&self, writer: &Operation, key: &Key, offset: Offset, is_read: bool) -> bool {
        if !matches!(writer.action, Action::Txn(_)) {
            return self.loss.touches(key, &(offset..behind(offset, 1)));
        }
        let (mut first, mut last) = (offset, offset);
        writer.action.each_sent(|other, _, offset| {
            if let Some(offset) = offset.filter(|_| other == key) {
                (first, last) = (first.min(offset), last.max(offset));
            }
        });
        // The marker precedes the next record of the same transactional id.
        let id = self.ids.get(&writer.process);
        let written = id.and_then(|id| self.written.get(&(*id, key)));
        let next = written.and_then(|written| written.range(behind(last, 1)..).next());
        let may_lack_marker = next.is_none() && !is_read;
        let end = next.copied().unwrap_or(Offset(i64::MAX));
        self.loss.touches(key, &(first..end)) || (self.loss.coordinators && may_lack_marker)
    }
}

/// Checks the first lookup of each group after a loss, and turns it into the commit from which the group continues.
fn resume_groups(
    before: &[Operation],
    after: &mut [Operation],
    loss: &Loss,
    found: &mut FindingCollector,
) -> Resumed {
    let mut resumed = Resumed::new();
    for lookup in after.iter_mut().filter(|one| one.outcome == Stage::Ok) {
        let Action::Committed { group, offsets } = &lookup.action else {
            continue;
        };
        if resumed.contains_key(group) {
            continue;
        }
        let index = OperationIndex(lookup.invoked);
        Commits::of(before, group).check(group, offsets, index, loss, found);
        resumed.insert(group.clone(), offsets.clone());
        lookup.action = Action::Commit {
            group: group.clone(),
            generation: 0,
            offsets: offsets.clone(),
        };
    }
    resumed
}

/// The commits of one group before a loss.
#[derive(Default)]
struct Commits<'a> {
    tried: BTreeSet<(&'a Key, Offset)>,
    /// The offset that each log had at least, and the operation that set it.
    certain: BTreeMap<&'a Key, (Offset, OperationIndex)>,
}

impl<'a> Commits<'a> {
    fn of(operations: &'a [Operation], group: &str) -> Self {
        let mut commits = Self::default();
        for operation in operations.iter().filter(|one| one.outcome != Stage::Fail) {
            let set = super::consumers::set_by(operation).filter(|(of, _)| *of == group);
            for (key, &offset) in set.flat_map(|(_, offsets)| offsets) {
                commits.tried.insert((key, offset));
                let here = (offset, OperationIndex(operation.invoked));
                if matches!(operation.action, Action::Reset { .. }) {
                    commits.certain.remove(key);
                } else if operation.outcome == Stage::Ok {
                    let certain = commits.certain.entry(key).or_insert(here);
                    *certain = here.max(*certain);
                }
            }
        }
        commits
    }

    fn check(
        &self,
        group: &str,
        offsets: &Positions,
        operation: OperationIndex,
        loss: &Loss,
        found: &mut FindingCollector,
    ) {
        for (key, &offset) in offsets {
            let (group, end) = (group.to_owned(), loss.ends.get(key).copied());
            let mut higher = self.tried.range((key, offset)..=(key, Offset(i64::MAX)));
            let is_lowered = end == Some(offset) && higher.next().is_some();
            if let Some(end) = end.filter(|end| offset > *end) {
                found.add(Anomaly::GroupSkip {
                    group,
                    key: key.clone(),
                    offset: end,
                    committed: offset,
                });
            } else if offset > Offset::ZERO && !is_lowered && !self.tried.contains(&(key, offset)) {
                found.add(Anomaly::PhantomCommit {
                    group,
                    key: key.clone(),
                    offset,
                    operation,
                });
            }
        }
        for (&key, &(certain, writer)) in self.certain.iter().filter(|_| !loss.coordinators) {
            let least = loss.ends.get(key).map_or(certain, |end| certain.min(*end));
            let offset = offsets.get(key).copied().unwrap_or(Offset(-1));
            if offset < least {
                found.add(Anomaly::CommitRegression {
                    group: group.to_owned(),
                    key: key.clone(),
                    writer,
                    operation,
                    offsets: [least, offset],
                });
            }
        }
    }
}
