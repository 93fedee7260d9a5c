//! Records what one cluster has acknowledged, and checks its backups against that.
//!
//! A violation starts with the name of its rule:
//! - `loss-unreported`: a report states a loss, and more records from before the backup are missing.
//! - `record-missing`: an acknowledged record is absent or altered, although the report names its offset as restored.
//! - `aborted-visible`: a record of a transaction that was never committed can be read.
//! - `input-skipped`: an application has passed an input that has no output, and the operator has not accepted that.

use std::collections::{BTreeMap, BTreeSet};

use floe_broker::RestoredPartition;
use floe_client::{Ack, Offset};

use super::{
    ARCHIVE, BALANCES, DEAD_LETTERS, INBOX, INVOICES, Id, Inventory, ORDERS, Place, RESULTS, TASKS,
};

/// Hosts take turns within a simulation step, so their clocks do not order events that are closer than this.
const CLOCK_TOLERANCE_MS: i64 = 4;

/// Each input topic, with topics of which one must have its output.
const FLOWS: [(&str, &[&str]); 4] = [
    (ORDERS, &[INVOICES]),
    (ORDERS, &[BALANCES]),
    (TASKS, &[RESULTS, DEAD_LETTERS]),
    (INBOX, &[ARCHIVE]),
];

/// The records that a cluster must have.
#[derive(Default)]
pub struct Ledger {
    records: BTreeMap<Place, BTreeMap<Offset, Acknowledged>>,
    /// The highest offset up to which a trim of the inbox was requested.
    trimmed_before: Offset,
    /// The inputs that earlier restores have skipped.
    excused: BTreeSet<Id>,
}

struct Acknowledged {
    id: Id,
    at_ms: i64,
}

/// The inputs of one partition that were passed without an output.
struct Skipped {
    place: Place,
    outputs: &'static [&'static str],
    inputs: BTreeMap<Offset, Id>,
}

impl Ledger {
    pub(super) fn acknowledged(&mut self, topic: &'static str, ack: &Ack, id: Id, at_ms: i64) {
        let place = Place {
            topic,
            partition: ack.partition.0,
        };
        self.records
            .entry(place)
            .or_default()
            .insert(ack.offset, Acknowledged { id, at_ms });
    }

    /// Sets the records that a partition has had from the beginning.
    pub(super) fn require(&mut self, place: Place, ids: &BTreeMap<Offset, Id>) {
        let records = ids
            .iter()
            .map(|(&offset, &id)| (offset, Acknowledged { id, at_ms: 0 }));
        self.records.insert(place, records.collect());
    }

    pub(super) fn trim_requested(&mut self, before: Offset) {
        self.trimmed_before = self.trimmed_before.max(before);
    }

    /// The ledger of a cluster that was restored from a backup of this one, and has the contents `found`.
    pub fn inherited(&self, report: &[RestoredPartition], found: &Inventory) -> Self {
        let mut next = Self {
            excused: self.excused.clone(),
            ..Self::default()
        };
        for skipped in self.skipped(report, found) {
            next.excused.extend(skipped.inputs.values());
        }

        for (place, log) in &found.logs {
            next.require(*place, &log.ids);
        }
        next
    }

    /// Checks the report of a backup that began at `began_ms`.
    pub fn check_report(&self, report: &[RestoredPartition], began_ms: i64) -> Vec<String> {
        let mut violations = Vec::new();

        for (place, records) in &self.records {
            let Some(entry) = entry_of(report, *place) else {
                violations.push(format!("loss-unreported: the report omits {place}"));
                continue;
            };
            let Some(lost) = entry.lost_offsets else {
                continue;
            };

            let missing = records
                .iter()
                .filter(|(_, record)| record.at_ms + CLOCK_TOLERANCE_MS < began_ms)
                .filter(|(offset, _)| {
                    !entry.offsets.contains(offset) && !self.is_trimmed(*place, **offset)
                })
                .count();
            if missing as u64 > lost {
                violations.push(format!(
                    "loss-unreported: {place} has the offsets {}..{} and reports {lost} as lost, but lacks {missing} records",
                    entry.offsets.start, entry.offsets.end
                ));
            }
        }
        violations
    }

    /// Checks that a cluster has the records that the report names.
    pub fn check_records(&self, report: &[RestoredPartition], found: &Inventory) -> Vec<String> {
        let mut violations = Vec::new();

        for (place, log) in &found.logs {
            if log.shows_aborted {
                violations.push(format!("aborted-visible: in {place}"));
            }

            let Some((entry, records)) = entry_of(report, *place).zip(self.records.get(place))
            else {
                continue;
            };
            let mut named = records
                .iter()
                .filter(|(offset, _)| entry.offsets.contains(offset));
            if let Some((offset, _)) =
                named.find(|(offset, it)| log.ids.get(offset) != Some(&it.id))
            {
                violations.push(format!("record-missing: {place}@{offset}"));
            }
        }
        violations
    }

    /// Checks that no application is ahead of its output.
    pub fn check_outputs(&self, report: &[RestoredPartition], found: &Inventory) -> Vec<String> {
        let describe = |Skipped {
                            place,
                            outputs,
                            inputs,
                        }| {
            let offsets: Vec<i64> = inputs.keys().map(|offset| offset.0).collect();
            format!(
                "input-skipped: {place} resumes at {}, but its offsets {offsets:?} have no output in {}",
                found.positions[&place],
                outputs.join(" or ")
            )
        };
        self.skipped(report, found)
            .into_iter()
            .map(describe)
            .collect()
    }

    fn skipped(&self, report: &[RestoredPartition], found: &Inventory) -> Vec<Skipped> {
        let mut all = Vec::new();

        for (input, outputs) in FLOWS {
            let processed = found.ids_in(outputs);
            for (&place, position) in found
                .positions
                .iter()
                .filter(|(place, _)| place.topic == input)
            {
                let mut inputs = found.logs[&place].ids.clone();
                let records = self.records.get(&place).into_iter().flatten();
                let deleted_before = entry_of(report, place).map_or(*position, deleted_before);
                let trimmed = records.filter(|(offset, _)| {
                    **offset < deleted_before && self.is_trimmed(place, **offset)
                });
                inputs.extend(trimmed.map(|(offset, record)| (*offset, record.id)));

                inputs.retain(|offset, id| {
                    offset < position && !processed.contains(id) && !self.excused.contains(id)
                });
                if !inputs.is_empty() {
                    all.push(Skipped {
                        place,
                        outputs,
                        inputs,
                    });
                }
            }
        }
        all
    }

    fn is_trimmed(&self, place: Place, offset: Offset) -> bool {
        place.topic == INBOX && offset < self.trimmed_before
    }
}

/// The offset below which a report counts records as deleted. A partition without restored records starts after its lost ones.
fn deleted_before(entry: &RestoredPartition) -> Offset {
    if !entry.offsets.is_empty() {
        return entry.offsets.start;
    }

    match entry.lost_offsets {
        Some(lost) => Offset(entry.offsets.start.0.saturating_sub_unsigned(lost)),
        None => Offset::ZERO,
    }
}

fn entry_of(report: &[RestoredPartition], place: Place) -> Option<&RestoredPartition> {
    report
        .iter()
        .find(|it| it.topic.as_str() == place.topic && it.partition.0 == place.partition)
}
