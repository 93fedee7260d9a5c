//! Checks that an unacknowledged batch from an idempotent producer is stored either completely and in order, or
//! not at all.

use std::collections::BTreeMap;

use floe_model::Offset;

use super::FindingCollector;
use super::final_reading::FinalReading;
use crate::history::behind;
use crate::version_order::KeyLog;
use crate::{Action, Anomaly, Key, Operation, OperationIndex, Stage, Value};

/// Finds those that are there in parts.
pub(super) fn check(
    operations: &[Operation],
    logs: &BTreeMap<Key, KeyLog>,
    readings: &BTreeMap<&Key, FinalReading>,
    found: &mut FindingCollector,
) {
    for operation in operations {
        let Action::Produce(batch) = &operation.action else {
            continue;
        };
        let is_unheard = operation.outcome == Stage::Info && batch.offset.is_none();
        let Some(log) = logs.get(&batch.key).filter(|_| is_unheard) else {
            continue;
        };
        let end = readings.get(&batch.key).map(|reading| reading.end);
        if let Some(offsets) = torn(&batch.values, log, end) {
            found.add(Anomaly::TornBatch {
                key: batch.key.clone(),
                writer: OperationIndex(operation.invoked),
                offsets,
            });
        }
    }
}

/// For the first misplaced or missing value: its expected offset, based on the first value found, and its
/// actual offset.
fn torn(values: &[Value], log: &KeyLog, end: Option<Offset>) -> Option<[Offset; 2]> {
    let mut known = (0..).zip(values);
    let base = known.find_map(|(place, value)| Some(log.offset_of(*value)?.0 - place))?;
    // A batch is committed atomically, so the log cannot end inside it.
    let is_cut = |due: Offset| end.is_some_and(|end| end.0 > base && end <= due);
    (0..).zip(values).find_map(|(place, value)| {
        let due = behind(Offset(base), place);
        let here = match log.place(*value) {
            Some(_) => log.offset_of(*value).filter(|here| *here != due)?,
            // An unread value is evidence only if its offset is impossible, taken by another value, or cut off.
            None if due < Offset::ZERO || log.index(due).is_some() || is_cut(due) => due,
            None => return None,
        };
        Some([due, here])
    })
}
