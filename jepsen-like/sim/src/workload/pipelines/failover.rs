//! Checks the failover of a mirror with the rules of a restore.
//!
//! The mirror's source has one input and one output. A group, a queue and a trimming application all read that input,
//! so it takes the place of the input of each pipeline.

use std::collections::BTreeMap;
use std::ops::Range;

use floe_broker::RestoredPartition;
use floe_client::{Offset, PartitionIndex, TopicName};

use super::inventory::Log;
use super::{
    ARCHIVE, BALANCES, INBOX, INVOICES, Id, Inventory, Ledger, ORDERS, Place, RESULTS, TASKS,
};

/// A partition on both sides of a mirror.
pub struct Mirrored {
    /// What the source has acknowledged, and compaction cannot remove.
    pub written: BTreeMap<Offset, Id>,
    /// The offsets that the status named as copied before the failover.
    pub reported: Range<Offset>,
    /// What the standby has afterwards.
    pub found: BTreeMap<Offset, Id>,
}

/// The standby after a failover.
pub struct Failover {
    pub input: Mirrored,
    pub output: Mirrored,
    pub group_offset: Offset,
    pub queue_start: Offset,
    /// The log start offset of the input at the source.
    pub trimmed_before: Offset,
}

impl Failover {
    /// Returns the violations of the [`Ledger`]'s rules.
    pub fn check(&self) -> Vec<String> {
        let mut ledger = Ledger::default();
        let mut found = Inventory::default();
        let mut report = Vec::new();

        let inputs = [ORDERS, TASKS, INBOX].map(|topic| (topic, &self.input));
        let outputs = [INVOICES, BALANCES, RESULTS, ARCHIVE].map(|topic| (topic, &self.output));
        for (topic, partition) in inputs.into_iter().chain(outputs) {
            let place = Place::first_of(topic);
            ledger.require(place, &partition.written);
            found.logs.insert(
                place,
                Log {
                    ids: partition.found.clone(),
                    shows_aborted: false,
                },
            );
            report.push(RestoredPartition {
                topic: TopicName::new(topic).expect("a valid name"),
                partition: PartitionIndex(0),
                offsets: partition.reported.clone(),
                unreadable_offsets: 0,
                // No record before the reported offsets is excused as lost.
                lost_offsets: Some(0),
                reported_at_ms: None,
            });
        }

        ledger.trim_requested(self.trimmed_before);
        found.positions = BTreeMap::from([
            (Place::first_of(ORDERS), self.group_offset),
            (Place::first_of(TASKS), self.queue_start),
            (Place::first_of(INBOX), self.input.reported.start),
        ]);

        let mut violations = ledger.check_records(&report, &found);
        violations.extend(ledger.check_outputs(&report, &found));
        violations
    }
}
