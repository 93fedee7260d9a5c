//! Tracks data that was removed on purpose: trimmed prefixes of logs, deleted topics, and the gaps of a repair.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use floe_model::Offset;

use super::FindingCollector;
use super::loss::Resumed;
use crate::{Action, Anomaly, Key, Operation, OperationIndex, Stage, TopicChange};

/// Where logs began and ended.
#[derive(Default)]
pub(super) struct Lives<'a> {
    /// The furthest start that a leader named.
    starts: BTreeMap<&'a Key, Offset>,
    /// For each log: the highest end offset that a leader had reported, at each event where one did.
    ends: BTreeMap<&'a Key, Vec<(u64, Offset)>>,
    /// The event index of the first attempt to create each incarnation of a topic.
    creations: BTreeMap<String, u64>,
    /// The event index of the first attempt to delete each incarnation of a topic.
    deletions: BTreeMap<String, u64>,
    /// The reported gaps of each log, in order.
    gaps: BTreeMap<&'a Key, BTreeSet<(Offset, Offset)>>,
    resumed: Resumed,
}

impl<'a> Lives<'a> {
    /// With `whole_logs`, nothing is trimmed, so a reported log start does not excuse missing records.
    pub(super) fn of(operations: &'a [Operation], whole_logs: bool, resumed: Resumed) -> Self {
        let mut lives = Self {
            resumed,
            ..Self::default()
        };
        for operation in operations
            .iter()
            .filter(|operation| operation.outcome != Stage::Fail)
        {
            match &operation.action {
                Action::Watermarks(told) if operation.outcome == Stage::Ok && !whole_logs => {
                    for (key, told) in told {
                        let start = lives.starts.entry(key).or_insert(told.start);
                        *start = told.start.max(*start);
                        let at = operation.completed.unwrap_or(u64::MAX);
                        lives.ends.entry(key).or_default().push((at, told.high));
                    }
                }
                Action::Topic {
                    change: TopicChange::Create,
                    topic,
                    incarnation,
                } => {
                    let life = format!("{topic}#{incarnation}");
                    lives.creations.entry(life).or_insert(operation.invoked);
                }
                Action::Topic {
                    change: TopicChange::Delete,
                    topic,
                    incarnation,
                } => {
                    // A topic with only one incarnation may appear without its number.
                    for life in [format!("{topic}#{incarnation}"), topic.clone()] {
                        lives.deletions.entry(life).or_insert(operation.invoked);
                    }
                }
                Action::Loss(loss) => {
                    for (key, gaps) in &loss.gaps {
                        lives.gaps.entry(key).or_default().extend(gaps);
                    }
                }
                _ => {}
            }
        }
        for ends in lives.ends.values_mut() {
            ends.sort_unstable();
            let mut furthest = Offset::ZERO;
            for (_, end) in ends {
                furthest = furthest.max(*end);
                *end = furthest;
            }
        }
        lives
    }

    /// The first offset that must still be there.
    pub(super) fn start(&self, key: &Key) -> Offset {
        self.starts.get(key).copied().unwrap_or(Offset::ZERO)
    }

    /// The first offset that a group has to read.
    pub(super) fn start_of_group(&self, group: &str, key: &Key) -> Offset {
        let resumed = self.resumed.get(group).and_then(|offsets| offsets.get(key));
        self.start(key)
            .max(resumed.copied().unwrap_or(Offset::ZERO))
    }

    /// Whether reported gaps cover all of these offsets.
    pub(super) fn is_gap(&self, key: &Key, offsets: Range<Offset>) -> bool {
        let gaps = self.gaps.get(key).into_iter().flatten();
        let covered = gaps.fold(offsets.start, |next, (from, to)| match *from <= next {
            true => next.max(*to),
            false => next,
        });
        covered >= offsets.end
    }

    /// Whether a value with an unknown offset, sent at event `began`, may have been trimmed. Its offset is at
    /// least every log end that was reported before then.
    pub(super) fn may_have_trimmed(&self, key: &Key, began: OperationIndex) -> bool {
        let ends = self.ends.get(key).map_or(&[][..], |ends| ends);
        let count = ends.partition_point(|(at, _)| *at < began.0);
        let before = count.checked_sub(1).and_then(|last| ends.get(last));
        before.map_or(Offset::ZERO, |(_, end)| *end) < self.start(key)
    }

    /// Whether the log began in the history.
    pub(super) fn is_created(&self, key: &Key) -> bool {
        self.creations.contains_key(key.life())
    }

    /// Whether the log may have been deleted before event `index`.
    pub(super) fn is_deleted(&self, key: &Key, index: u64) -> bool {
        let deleted = self.deletions.get(key.life());
        deleted.is_some_and(|deleted| *deleted < index)
    }
}

/// Finds values that were acknowledged or read before their topic's creation was invoked. A log whose name has
/// no incarnation is exempt, because it may predate the history.
pub(super) fn check_births(
    operations: &[Operation],
    lives: &Lives<'_>,
    found: &mut FindingCollector,
) {
    if lives.creations.is_empty() {
        return;
    }
    for operation in operations {
        let Some(completed) = operation.completed else {
            continue;
        };
        let mut check = |key: &Key, value| {
            let creation = lives.creations.get(key.life());
            if let Some(&creation) = creation.filter(|creation| completed < **creation) {
                found.add(Anomaly::BeforeCreation {
                    key: key.clone(),
                    value,
                    operation: OperationIndex(operation.invoked),
                    creation: OperationIndex(creation),
                });
            }
        };
        operation.action.each_sent(|key, value, offset| {
            if operation.outcome_of(offset) == Stage::Ok {
                check(key, value);
            }
        });
        operation.action.each_polled(|key, values| {
            values.iter().for_each(|(_, value)| check(key, *value));
        });
    }
}
