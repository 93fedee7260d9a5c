//! Checks that metadata is linearizable, separately for each register and each topic name.

use std::collections::BTreeMap;

use super::FindingCollector;
use super::linear::{Call, Outcome, search};
use crate::{Access, Action, Anomaly, Doubt, Operation, OperationIndex, Stage, TopicChange};

/// Searches for a linearization of the accesses to each register. A topic name is a register that holds the
/// topic's current incarnation.
pub(super) fn check(operations: &[Operation], found: &mut FindingCollector) {
    let mut registers: BTreeMap<String, Vec<Call>> = BTreeMap::new();
    for operation in operations {
        let (name, access) = match &operation.action {
            Action::Register { name, access } => (name.clone(), access.clone()),
            Action::Topic {
                change,
                topic,
                incarnation,
            } => (format!("topic {topic}"), life(*change, *incarnation)),
            _ => continue,
        };
        if operation.outcome != Stage::Fail {
            registers.entry(name).or_default().push(Call {
                operation: OperationIndex(operation.invoked),
                completed: operation.acknowledged(),
                access,
            });
        }
    }
    for (name, calls) in registers {
        match search(&calls) {
            Outcome::Linearizable => {}
            Outcome::Refuted {
                operation,
                concurrent,
            } => found.add(Anomaly::NotLinearizable {
                name,
                operation,
                concurrent,
            }),
            Outcome::Exhausted => found.doubts.push(Doubt::SearchExhausted { name }),
        }
    }
}

/// Models a topic change as a compare-and-set: creation requires a free name, and deletion requires this
/// incarnation.
fn life(change: TopicChange, incarnation: u64) -> Access {
    let (from, to) = match change {
        TopicChange::Create => (None, Some(incarnation)),
        TopicChange::Delete => (Some(incarnation), None),
    };
    Access::Cas {
        from,
        to,
        applied: true,
    }
}
