//! Checks exactly-once processing: each record below a group's last offset was consumed by exactly one committed
//! transaction.
//!
//! A group that commits offsets in transactions starts at the beginning of each log, and commits in no other way.

use std::collections::BTreeMap;

use super::Outcomes;
use crate::checker::FindingCollector;
use crate::{Anomaly, Key, Operation, OperationIndex, Stage, Value};

/// The records that one group may have consumed, each with the first transaction that certainly did.
type Consumed<'a> = BTreeMap<(&'a Key, Value), Option<OperationIndex>>;

pub(super) fn check(
    transactions: &[&Operation],
    outcomes: &Outcomes<'_>,
    found: &mut FindingCollector,
) {
    let mut groups: BTreeMap<&str, Consumed<'_>> = BTreeMap::new();
    for &transaction in transactions {
        let index = OperationIndex(transaction.invoked);
        for (group, offsets) in transaction.action.transactional_offsets() {
            let consumed = groups.entry(group).or_default();
            let outcome = outcomes.of(transaction);
            if outcome == Stage::Fail {
                continue;
            }
            transaction.action.each_polled(|key, values| {
                let passed = values
                    .iter()
                    .filter(|(offset, _)| Some(offset) < offsets.get(key));
                for &(_, value) in passed {
                    let first = consumed.entry((key, value)).or_default();
                    match (*first, outcome) {
                        (None, Stage::Ok) => *first = Some(index),
                        (Some(earlier), Stage::Ok) if earlier != index => {
                            found.add(Anomaly::ProcessedTwice {
                                key: key.clone(),
                                value,
                                operations: [earlier, index],
                            });
                        }
                        _ => {}
                    }
                }
            });
        }
    }
    for (group, consumed) in &groups {
        check_skipped(group, consumed, outcomes, found);
    }
}

/// Finds records below the group's last offsets that no transaction can have consumed.
fn check_skipped(
    group: &str,
    consumed: &Consumed<'_>,
    outcomes: &Outcomes<'_>,
    found: &mut FindingCollector,
) {
    let Some(&(operation, offsets)) = outcomes.lookups.get(group) else {
        return;
    };
    for (key, end) in offsets {
        let Some(log) = outcomes.logs.get(key) else {
            continue;
        };
        let passed = log.offsets().partition_point(|offset| offset < end);
        for &(offset, value) in (0..passed).flat_map(|index| log.values_at(index)) {
            if offset >= outcomes.lives.start_of_group(group, key)
                && !consumed.contains_key(&(key, value))
            {
                found.add(Anomaly::ProcessedNever {
                    key: key.clone(),
                    value,
                    operation,
                });
            }
        }
    }
}
