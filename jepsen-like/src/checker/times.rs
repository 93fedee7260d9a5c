//! Checks timestamp lookups: the result for a time never changes, and a later time never returns a lower
//! offset.

use std::collections::BTreeMap;
use std::ops::Bound;

use floe_model::Offset;

use super::FindingCollector;
use super::lives::Lives;
use super::replay::replay;
use crate::{Action, Anomaly, Key, Operation, OperationIndex, Stage};

/// Stands for nothing that was found.
const NOTHING: Offset = Offset(-1);

/// The times whose offset is higher than that of all earlier times, each with the lookup that returned it.
type KnownTimes = BTreeMap<i64, (Offset, OperationIndex)>;

/// Finds results that contradict another result of the same request or of an earlier one.
pub(super) fn check(
    operations: &[Operation],
    completions: &[usize],
    lives: &Lives<'_>,
    found: &mut FindingCollector,
) {
    let mut answers: BTreeMap<&Key, KnownTimes> = BTreeMap::new();
    replay(
        operations,
        completions,
        &mut answers,
        |answers, operation| {
            if let Action::Times(times) = &operation.action {
                let index = OperationIndex(operation.invoked);
                for (key, times) in times {
                    let known = answers.entry(key).or_default();
                    for (at_ms, offset) in found_for(times) {
                        learn(known, at_ms, offset, index);
                    }
                }
            }
        },
        |answers, operation| {
            if let (Action::Times(times), Stage::Ok) = (&operation.action, operation.outcome) {
                for (key, times) in times {
                    let question = Question {
                        key,
                        start: lives.start(key),
                        operation: OperationIndex(operation.invoked),
                    };
                    question.compare(times, answers.get(key), found);
                }
            }
        },
    );
}

fn found_for(times: &[(i64, Option<Offset>)]) -> impl Iterator<Item = (i64, Offset)> {
    let found = times.iter();
    found.filter_map(|&(at_ms, offset)| Some((at_ms, offset?)))
}

fn learn(known: &mut KnownTimes, at_ms: i64, offset: Offset, operation: OperationIndex) {
    let before = known.range(..=at_ms).next_back();
    if before.is_some_and(|(_, (before, _))| *before >= offset) {
        return;
    }
    known.insert(at_ms, (offset, operation));
    let covered = known.range((Bound::Excluded(at_ms), Bound::Unbounded));
    let covered = covered.take_while(|(_, (later, _))| *later <= offset);
    let covered: Vec<i64> = covered.map(|(later_ms, _)| *later_ms).collect();
    for later_ms in covered {
        known.remove(&later_ms);
    }
}

/// One log in one question.
struct Question<'a> {
    key: &'a Key,
    /// The log start. Earlier records were trimmed, so lookups no longer return them.
    start: Offset,
    operation: OperationIndex,
}

impl Question<'_> {
    fn compare(
        &self,
        times: &[(i64, Option<Offset>)],
        known: Option<&KnownTimes>,
        found: &mut FindingCollector,
    ) {
        let mut own = KnownTimes::new();
        for (at_ms, offset) in found_for(times) {
            learn(&mut own, at_ms, offset, self.operation);
        }
        for &(at_ms, offset) in times {
            for known in known.into_iter().chain([&own]) {
                self.check_answer(at_ms, offset, known, found);
            }
        }
    }

    fn check_answer(
        &self,
        at_ms: i64,
        offset: Option<Offset>,
        known: &KnownTimes,
        found: &mut FindingCollector,
    ) {
        let earlier = known.range(..=at_ms).next_back();
        let later = known.range(at_ms..).next();
        let is_before =
            |(_, (known, _)): &(&i64, &(Offset, _))| offset.is_some_and(|offset| offset < *known);
        let is_behind = |(_, (known, _)): &(&i64, &(Offset, _))| {
            *known >= self.start && offset.is_none_or(|offset| offset > *known)
        };
        let contradicted = earlier.filter(is_before).or(later.filter(is_behind));
        if let Some((&known_ms, &(known, earlier))) = contradicted {
            found.add(Anomaly::TimeLookupRegression {
                key: self.key.clone(),
                operations: [earlier, self.operation],
                times_ms: [known_ms, at_ms],
                offsets: [known, offset.unwrap_or(NOTHING)],
            });
        }
    }
}
