//! Compares the contents of the logs with what was sent and acknowledged.

use std::collections::BTreeMap;
use std::ops::Range;

use floe_model::Offset;

use super::FindingCollector;
use super::final_reading::FinalReading;
use super::lives::Lives;
use crate::version_order::{KeyLog, Writer};
use crate::{Anomaly, Doubt, Key, Operation, OperationIndex, Plan, Stage, Value};

/// Finds inconsistent offsets, duplicates, lost and unseen values, and gaps. Returns the number of lost values.
pub(super) fn check(
    logs: &BTreeMap<Key, KeyLog>,
    readings: &BTreeMap<&Key, FinalReading>,
    lives: &Lives<'_>,
    plan: &Plan,
    found: &mut FindingCollector,
) -> u64 {
    let mut gone = 0;
    for (key, log) in logs {
        check_places(key, log, found);
        let reading = readings.get(key);
        gone += check_lost(key, log, reading, lives, found);
        if let Some(reading) = reading.filter(|_| plan.is_dense(key)) {
            let begin = plan.whole_logs.then_some(Offset(-1));
            let seen = lives.start(key)..reading.end;
            check_gaps(key, log, begin, &seen, lives, found);
        }
        if !is_judged(key, log, reading, lives, plan) {
            found.doubts.push(Doubt::NotDrained { key: key.clone() });
        }
        let is_hidden = |(value, writer): (Value, &Writer)| {
            writer.acknowledged.is_some()
                && log.place(value).is_none()
                && lives.may_have_trimmed(key, writer.operation)
        };
        if !lives.is_deleted(key, u64::MAX) && log.writers().any(is_hidden) {
            found
                .doubts
                .push(Doubt::PerhapsTrimmed { key: key.clone() });
        }
    }
    let unread = readings
        .iter()
        .filter(|(key, reading)| reading.end > Offset::ZERO && !logs.contains_key(**key));
    for (key, _) in unread.filter(|_| plan.whole_logs) {
        let key = (*key).clone();
        found.doubts.push(Doubt::NotDrained { key });
    }
    gone
}

/// Whether the final read reached the reported log end and accounts for every acknowledged value of the key.
fn is_judged(
    key: &Key,
    log: &KeyLog,
    reading: Option<&FinalReading>,
    lives: &Lives<'_>,
    plan: &Plan,
) -> bool {
    if lives.is_deleted(key, u64::MAX) {
        return true;
    }
    let is_read = |value, acknowledged| {
        reading.is_some_and(|reading| {
            reading.must_have(value, Some(acknowledged)) || reading.has(value)
        })
    };
    let is_short = reading
        .filter(|_| plan.is_dense(key))
        .is_some_and(|reading| {
            let begin = plan.whole_logs.then_some(Offset::ZERO);
            let reached = reading.reached.or(begin);
            reached.is_some_and(|reached| reached < reading.end)
        });
    let mut writers = log.writers();
    !is_short
        && writers.all(|(value, writer)| writer.acknowledged.is_none_or(|at| is_read(value, at)))
}

/// Checks that each offset has one value and each value has one offset.
fn check_places(key: &Key, log: &KeyLog, found: &mut FindingCollector) {
    for index in 0..log.offsets().len() {
        if let &[(offset, one), (_, two), ..] = log.values_at(index) {
            let (key, values) = (key.clone(), [one, two]);
            found.add(Anomaly::InconsistentOffset {
                key,
                offset,
                values,
            });
        }
    }
    for (value, (first, last)) in log.places() {
        if first != last {
            let offsets = [log.offsets()[first], log.offsets()[last]];
            let key = key.clone();
            found.add(Anomaly::Duplicate {
                key,
                value,
                offsets,
            });
        }
    }
}

/// Finds values that are missing although a later value was read, or although the final read had to return
/// them. Using each value's first and last index keeps the check sound when a log is already inconsistent.
fn check_lost(
    key: &Key,
    log: &KeyLog,
    reading: Option<&FinalReading>,
    lives: &Lives<'_>,
    found: &mut FindingCollector,
) -> u64 {
    let reading =
        reading.filter(|reading| reading.is_complete() || !lives.is_deleted(key, reading.ended));
    let start = lives.start(key);
    let read = log.places().filter(|(value, _)| log.is_read(*value));
    let bound = read.map(|(_, place)| place.0).max();
    let mut gone = 0;
    for (value, writer) in log.writers() {
        let last = log.place(value).map(|place| place.1);
        let offset = last.and_then(|last| log.offsets().get(last));
        let is_trimmed = match offset {
            Some(offset) => *offset < start,
            None => lives.may_have_trimmed(key, writer.operation),
        };
        if is_trimmed {
            continue;
        }
        let is_lost = writer.outcome == Stage::Ok
            && !log.is_read(value)
            && matches!((last, bound), (Some(last), Some(bound)) if last <= bound);
        let is_unseen = reading.is_some_and(|reading| {
            reading.must_have(value, writer.acknowledged) && !reading.has(value)
        });
        let writer = writer.operation;
        if is_lost {
            found.add(Anomaly::LostWrite {
                key: key.clone(),
                value,
                writer,
            });
        }
        if is_unseen {
            found.add(Anomaly::Unseen {
                key: key.clone(),
                value,
                writer,
            });
        }
        gone += u64::from(is_lost || is_unseen);
    }
    gone
}

/// Finds offset gaps after `begin`, if that is known, within the range `seen` at the end. Earlier offsets
/// were trimmed, and later ones were not read completely.
fn check_gaps(
    key: &Key,
    log: &KeyLog,
    begin: Option<Offset>,
    seen: &Range<Offset>,
    lives: &Lives<'_>,
    found: &mut FindingCollector,
) {
    let known = begin.iter().chain(log.offsets());
    for (before, after) in known.clone().zip(known.skip(1)) {
        let offsets = [*before, *after];
        let is_seen = seen.start < offsets[1] && offsets[1] < seen.end;
        if is_seen && !lives.is_gap(key, *before + 1..*after) {
            found.add(Anomaly::OffsetGap {
                key: key.clone(),
                offsets,
            });
        }
    }
}

/// Finds reads of values whose send failed, that were never sent, were sent to another log, or are uncommitted.
pub(super) fn check_reads(
    operations: &[Operation],
    logs: &BTreeMap<Key, KeyLog>,
    found: &mut FindingCollector,
) {
    for operation in operations
        .iter()
        .filter(|operation| operation.outcome == Stage::Ok)
    {
        let reader = OperationIndex(operation.invoked);
        operation.action.each_polled(|key, values| {
            let Some(log) = logs.get(key) else { return };
            for &(_, value) in values {
                match log.writer(value) {
                    None => found.add(unsent(logs, key, value, reader)),
                    Some(writer) if writer.outcome == Stage::Fail => {
                        found.add(Anomaly::AbortedRead {
                            key: key.clone(),
                            value,
                            writer: writer.operation,
                            reader,
                        });
                    }
                    Some(writer) if writer.operation == reader => {
                        found.add(Anomaly::PrecommittedRead {
                            key: key.clone(),
                            value,
                            reader,
                        });
                    }
                    Some(_) => {}
                }
            }
        });
    }
}

/// Classifies a value that was never sent to `key`. It may have been sent to another log.
fn unsent(
    logs: &BTreeMap<Key, KeyLog>,
    key: &Key,
    value: Value,
    reader: OperationIndex,
) -> Anomaly {
    let mut others = logs
        .iter()
        .filter(|(_, log)| log.writer(value).is_some())
        .map(|(other, _)| other);
    let first = others.clone().next();
    // Prefer another incarnation of the same topic, which is the most specific explanation.
    let home = others.find(|other| other.topic() == key.topic() && other.life() != key.life());
    let key = key.clone();
    match (home, first) {
        (Some(sent_to), _) => Anomaly::Resurrected {
            key,
            sent_to: sent_to.clone(),
            value,
            reader,
        },
        (None, Some(sent_to)) => Anomaly::Misplaced {
            key,
            sent_to: sent_to.clone(),
            value,
            reader,
        },
        (None, None) => Anomaly::Phantom { key, value, reader },
    }
}
