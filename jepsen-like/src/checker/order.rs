//! Checks the order of one process's reads and writes, within an operation and across operations.
//!
//! A consumer with a manual assignment must follow the log without gaps from poll to poll. A rebalance may move
//! a group member's position, so this file checks members only within a poll and merely counts their jumps
//! between polls. `starts` checks where a member may resume.

use std::collections::BTreeMap;

use floe_model::Offset;

use super::FindingCollector;
use super::lives::Lives;
use crate::version_order::KeyLog;
use crate::{Action, Anomaly, Key, Operation, OperationIndex, Stage, Value};

/// Left-out values that a finding names.
const SKIPPED_MAX: usize = 8;

/// A process's mode of reading and its positions.
#[derive(Default)]
struct Reader<'a> {
    is_member: bool,
    /// The last offset read, per key.
    positions: BTreeMap<&'a Key, Offset>,
}

/// Skipped and repeated reads.
pub(super) fn check_polls(
    operations: &[Operation],
    logs: &BTreeMap<Key, KeyLog>,
    lives: &Lives<'_>,
    found: &mut FindingCollector,
) {
    let mut readers: BTreeMap<u64, Reader<'_>> = BTreeMap::new();
    for operation in operations {
        match &operation.action {
            Action::Poll(_) | Action::Txn(_) if operation.outcome == Stage::Info => {
                // The poll may have advanced the positions by an unknown amount.
                readers.entry(operation.process).or_default().positions = BTreeMap::new();
            }
            _ if operation.outcome != Stage::Ok => {}
            Action::Assign(keys) => {
                let reader = readers.entry(operation.process).or_default();
                reader.is_member = false;
                reader.positions.retain(|key, _| keys.contains(key));
            }
            Action::Subscribe(_) => {
                let reader = readers.entry(operation.process).or_default();
                (reader.is_member, reader.positions) = (true, BTreeMap::new());
            }
            Action::Join(_) => {
                readers.entry(operation.process).or_default().is_member = true;
            }
            Action::Poll(_) | Action::Txn(_) => {
                let reader = readers.entry(operation.process).or_default();
                check_operation(operation, logs, lives, reader, found);
            }
            _ => {}
        }
    }
}

/// Checks the polls of one operation. A transaction can contain several.
fn check_operation<'a>(
    operation: &'a Operation,
    logs: &BTreeMap<Key, KeyLog>,
    lives: &Lives<'_>,
    reader: &mut Reader<'a>,
    found: &mut FindingCollector,
) {
    let mut positions: BTreeMap<&Key, Offset> = BTreeMap::new();
    operation.action.each_polled(|key, values| {
        let (Some(log), Some(last)) = (logs.get(key), values.last()) else {
            return;
        };
        let step = Step {
            log,
            start: lives.start(key),
            key,
            reader: OperationIndex(operation.invoked),
        };
        let mut before = positions.insert(key, last.0);
        if before.is_none()
            && let Some(position) = reader.positions.get(key)
        {
            step.across([*position, values[0].0], reader.is_member, found);
        }
        for &(offset, _) in values {
            let from = before.replace(offset);
            // While a rebalance moves a key, even one poll may jump.
            if let (Some(from), false) = (from, operation.rebalanced.contains(key)) {
                step.within([from, offset], found);
            }
        }
    });
    reader.positions.extend(positions);
}

/// From one read to the next.
struct Step<'a> {
    log: &'a KeyLog,
    /// The log start. Earlier records were trimmed at some time, so a poll may skip them.
    start: Offset,
    key: &'a Key,
    reader: OperationIndex,
}

impl Step<'_> {
    fn within(&self, offsets: [Offset; 2], found: &mut FindingCollector) {
        let (key, reader) = (|| self.key.clone(), self.reader);
        match self.distance(offsets) {
            1 => {}
            2.. => found.add(Anomaly::InternalPollSkip {
                key: key(),
                reader,
                offsets,
                skipped: self.skipped(offsets),
            }),
            _ => found.add(Anomaly::InternalNonmonotonicPoll {
                key: key(),
                reader,
                offsets,
            }),
        }
    }

    fn across(&self, offsets: [Offset; 2], is_member: bool, found: &mut FindingCollector) {
        let (key, reader) = (|| self.key.clone(), self.reader);
        match (self.distance(offsets), is_member) {
            (1, _) => {}
            (2.., true) => found.observations.subscribed_poll_skips += 1,
            (_, true) => found.observations.subscribed_nonmonotonic_polls += 1,
            (2.., false) => found.add(Anomaly::PollSkip {
                key: key(),
                reader,
                offsets,
                skipped: self.skipped(offsets),
            }),
            (_, false) => found.add(Anomaly::NonmonotonicPoll {
                key: key(),
                reader,
                offsets,
            }),
        }
    }

    /// The distance between two offsets that were read, counting only offsets that were observed and not
    /// trimmed.
    fn distance(&self, [before, after]: [Offset; 2]) -> i64 {
        let index = |offset| self.log.index(offset).unwrap_or_default();
        let (from, to) = (index(before), index(after));
        let kept = self
            .log
            .offsets()
            .partition_point(|known| *known < self.start);
        let from = if from < to {
            from.max(kept.min(to).saturating_sub(1))
        } else {
            from
        };
        i64::try_from(to).unwrap_or(i64::MAX) - i64::try_from(from).unwrap_or(i64::MAX)
    }

    fn skipped(&self, [before, after]: [Offset; 2]) -> Vec<Value> {
        let index = |offset| self.log.index(offset).unwrap_or_default();
        let between = index(before) + 1..index(after);
        let values = between.flat_map(|index| self.log.values_at(index));
        values.map(|(_, value)| *value).take(SKIPPED_MAX).collect()
    }
}

/// Finds sends of one process, and values of one send, that are stored out of order.
pub(super) fn check_sends(
    operations: &[Operation],
    logs: &BTreeMap<Key, KeyLog>,
    found: &mut FindingCollector,
) {
    let mut last: BTreeMap<(u64, &Key), (OperationIndex, Offset)> = BTreeMap::new();
    for operation in operations
        .iter()
        .filter(|operation| operation.outcome != Stage::Fail)
    {
        let writer = OperationIndex(operation.invoked);
        // A batch may be resent after later ones, and its sequence number determines its position.
        if matches!(operation.action, Action::Produce(_)) {
            continue;
        }
        if operation.outcome == Stage::Info {
            check_unheard(operation, logs, found);
        }
        let is_certain = operation.outcome == Stage::Ok;
        operation.action.each_sent(|key, value, offset| {
            let place = || logs.get(key).filter(|_| is_certain)?.offset_of(value);
            // If the acknowledgement had no offset, use the offset at which the value was read.
            let Some(offset) = offset.or_else(place) else {
                return;
            };
            let Some((earlier, before)) = last.insert((operation.process, key), (writer, offset))
            else {
                return;
            };
            let (key, offsets) = (key.clone(), [before, offset]);
            match (earlier == writer, before < offset) {
                (true, true) => {
                    let gap = logs.get(&key).and_then(|log| {
                        Some(log.index(offset)?.saturating_sub(log.index(before)?))
                    });
                    let is_skip = gap.is_some_and(|gap| gap > 1);
                    found.observations.internal_send_skips += u64::from(is_skip);
                }
                (false, true) => {}
                (true, false) => found.add(Anomaly::InternalNonmonotonicSend {
                    key,
                    writer,
                    offsets,
                }),
                (false, false) => found.add(Anomaly::NonmonotonicSend {
                    key,
                    writer,
                    offsets,
                }),
            }
        });
    }
}

/// Checks the order of the unacknowledged values of one send. They were given up together, so none was resent
/// after another. A value that is followed by an acknowledged one is exempt, because it may have arrived
/// late.
fn check_unheard(
    operation: &Operation,
    logs: &BTreeMap<Key, KeyLog>,
    found: &mut FindingCollector,
) {
    let mut last: BTreeMap<&Key, Offset> = BTreeMap::new();
    operation.action.each_sent(|key, value, offset| {
        if offset.is_some() {
            last.remove(key);
            return;
        }
        let Some(offset) = logs.get(key).and_then(|log| log.offset_of(value)) else {
            return;
        };
        let before = last.insert(key, offset);
        if let Some(before) = before.filter(|before| offset < *before) {
            found.add(Anomaly::InternalNonmonotonicSend {
                key: key.clone(),
                writer: OperationIndex(operation.invoked),
                offsets: [before, offset],
            });
        }
    });
}
