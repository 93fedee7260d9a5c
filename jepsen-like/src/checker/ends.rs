//! Finds log ends that are impossibly high. Every record that is reported as committed, or is read, must have
//! been sent before.
//!
//! A record that was sent after a response must lie beyond the log end in that response. A whole log with dense
//! offsets also cannot have more records than were sent to it, apart from a repair's gaps: a producer may have repeated
//! an unacknowledged batch that lay there.

use std::collections::BTreeMap;

use floe_model::Offset;

use super::{FindingCollector, batches};
use crate::history::behind;
use crate::version_order::KeyLog;
use crate::{Action, Anomaly, Key, Operation, OperationIndex, Plan, Stage};

/// Stands for a place that nobody knows.
const ANYWHERE: Offset = Offset(i64::MAX);

/// For each value, in the order of sending: the event index of its first send, and the lowest offset of any
/// value that was sent then or later.
#[derive(Default)]
struct Growth(Vec<(u64, Offset)>);

impl Growth {
    fn of(log: &KeyLog) -> Self {
        let writers = log.writers();
        let possible = writers.filter(|(_, writer)| writer.outcome != Stage::Fail);
        let sent = possible.map(|(value, writer)| {
            let place = log.place(value).map(|(_, last)| log.offsets()[last]);
            (writer.operation.0, place.unwrap_or(ANYWHERE))
        });
        let mut sent: Vec<(u64, Offset)> = sent.collect();
        sent.sort_unstable();
        let mut first = ANYWHERE;
        for (_, offset) in sent.iter_mut().rev() {
            first = first.min(*offset);
            *offset = first;
        }
        Self(sent)
    }

    /// The highest end offset that the log can have had at event `index`. `lost` is the number of offsets in gaps, if
    /// the records can be counted.
    fn end_at(&self, index: u64, lost: Option<i64>) -> Offset {
        let count = self.0.partition_point(|(sent, _)| *sent < index);
        let later = self.0.get(count).map_or(ANYWHERE, |(_, offset)| *offset);
        let all = lost.and_then(|lost| i64::try_from(count).ok()?.checked_add(lost));
        later.min(all.map_or(ANYWHERE, Offset))
    }
}

/// Finds high watermarks, timestamp lookups and batches that lie beyond the possible log end.
pub(super) fn check(
    operations: &[Operation],
    logs: &BTreeMap<Key, KeyLog>,
    plan: &Plan,
    found: &mut FindingCollector,
) {
    let is_counted = plan.whole_logs && plan.dense_offsets;
    let mut growths: BTreeMap<&Key, Growth> = BTreeMap::new();
    let mut lost: BTreeMap<&Key, i64> = BTreeMap::new();
    for operation in operations {
        let Some(completed) = operation.acknowledged() else {
            continue;
        };
        if let Action::Loss(loss) = &operation.action {
            for (key, gaps) in &loss.gaps {
                let sizes = gaps.iter().map(|(from, to)| to.0.saturating_sub(from.0));
                let total = lost.entry(key).or_default();
                *total = sizes.fold(*total, i64::saturating_add);
            }
        }
        for (key, end) in ends(&operation.action) {
            // A transaction is recorded after its records were appended, so its invocation bounds nothing.
            if plan.is_transactional(key) {
                continue;
            }
            let growth = growths
                .entry(key)
                .or_insert_with(|| logs.get(key).map(Growth::of).unwrap_or_default());
            let lost = is_counted.then(|| lost.get(key).copied().unwrap_or(0));
            let possible = growth.end_at(completed, lost);
            if end > possible {
                found.add(Anomaly::BeyondTheEnd {
                    key: key.clone(),
                    operation: OperationIndex(operation.invoked),
                    offsets: [end, possible],
                });
            }
        }
    }
}

/// The minimum end offset of each log that a response implies.
fn ends(action: &Action) -> Vec<(&Key, Offset)> {
    match action {
        Action::Watermarks(told) => {
            let told = told.iter();
            told.map(|(key, told)| (key, told.high)).collect()
        }
        Action::Times(times) => {
            let last = |(key, times)| {
                let times: &Vec<(i64, Option<Offset>)> = times;
                let last = times.iter().filter_map(|(_, offset)| *offset).max();
                Some((key, behind(last?, 1)))
            };
            times.iter().filter_map(last).collect()
        }
        Action::Replica(replica) => vec![(&replica.key, replica.committed)],
        Action::Batches { key, batches } => {
            let last = batches.iter().map(batches::end).max();
            last.map(|end| (key, end)).into_iter().collect()
        }
        _ => Vec::new(),
    }
}
