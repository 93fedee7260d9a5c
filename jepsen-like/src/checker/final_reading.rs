//! The last reading of each log from its start to its end: what is not in it is gone.
//!
//! Invariant: only what was polled while a drain lasted counts for it. What somebody had read
//! before proves that it was there, and so that it must be there still.

use std::collections::BTreeMap;

use floe_model::Offset;

use crate::history::behind;
use crate::{Action, Key, Operation, Value};

/// One log's last reading.
pub(super) struct FinalReading {
    /// Index of the event with which it began.
    began: u64,
    /// And with which it ended.
    pub(super) ended: u64,
    /// Where the log ended, by what its leader said.
    pub(super) end: Offset,
    /// Behind the last record that it returned, if it returned any.
    pub(super) reached: Option<Offset>,
    /// What it returned, in order.
    values: Vec<Value>,
    /// What polls had returned before it began, in order.
    read_before: Vec<Value>,
}

impl FinalReading {
    /// Whether it returned a value.
    pub(super) fn has(&self, value: Value) -> bool {
        self.values.binary_search(&value).is_ok()
    }

    /// Whether the reading returned records up to the log's end. An empty reading does not count, because the
    /// log may have been deleted.
    pub(super) fn is_complete(&self) -> bool {
        self.reached == Some(self.end)
    }

    /// Whether a value had been read or, at event `acknowledged`, acknowledged before it began.
    pub(super) fn must_have(&self, value: Value, acknowledged: Option<u64>) -> bool {
        acknowledged.is_some_and(|at| at < self.began)
            || self.read_before.binary_search(&value).is_ok()
    }
}

/// The last reading of each log that was read to its end.
pub(super) fn final_readings(operations: &[Operation]) -> BTreeMap<&Key, FinalReading> {
    let mut readings: BTreeMap<&Key, FinalReading> = BTreeMap::new();
    for operation in operations {
        let (Action::Drain(ends), Some(ended)) = (&operation.action, operation.acknowledged())
        else {
            continue;
        };
        for (key, &end) in ends {
            let reading = FinalReading {
                began: operation.invoked,
                ended,
                end,
                reached: None,
                values: Vec::new(),
                read_before: Vec::new(),
            };
            readings.insert(key, reading);
        }
    }
    for operation in operations {
        let Some(completed) = operation.acknowledged() else {
            continue;
        };
        operation.action.each_polled(|key, values| {
            let Some(reading) = readings.get_mut(key) else {
                return;
            };
            let polled = values.iter().map(|(_, value)| *value);
            if completed < reading.began {
                reading.read_before.extend(polled);
            } else if operation.invoked > reading.began && completed < reading.ended {
                reading.values.extend(polled);
                let last = values.iter().map(|(offset, _)| behind(*offset, 1)).max();
                reading.reached = reading.reached.max(last);
            }
        });
    }
    for reading in readings.values_mut() {
        reading.values.sort_unstable();
        reading.read_before.sort_unstable();
    }
    readings
}
