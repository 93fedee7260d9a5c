//! Checks the batches that readers and replicas report: they have no offset gaps, their append times never
//! decrease, and their bytes are the same everywhere.

use std::collections::BTreeMap;

use floe_model::Offset;

use super::FindingCollector;
use crate::history::behind;
use crate::{Action, Anomaly, Batch, Key, Operation, OperationIndex, Replica, Stage};

/// Batches by base offset, each with the first operation that saw it.
type StoredBatches<'a> = BTreeMap<Offset, (&'a Batch, OperationIndex)>;

/// Merges the batches of all reads and replicas. They report only committed batches, so all belong to the same
/// log.
pub(super) fn stored_batches(operations: &[Operation]) -> BTreeMap<&Key, StoredBatches<'_>> {
    let mut stored: BTreeMap<&Key, StoredBatches<'_>> = BTreeMap::new();
    for operation in operations
        .iter()
        .filter(|operation| operation.outcome == Stage::Ok)
    {
        let (key, batches) = match &operation.action {
            Action::Batches { key, batches } => (key, batches),
            Action::Replica(replica) => (&replica.key, &replica.batches),
            _ => continue,
        };
        let stored = stored.entry(key).or_default();
        for batch in batches {
            let index = OperationIndex(operation.invoked);
            stored.entry(batch.base_offset).or_insert((batch, index));
        }
    }
    stored
}

/// Finds offset gaps and decreasing append times within one read or replica.
pub(super) fn check(operations: &[Operation], dense_offsets: bool, found: &mut FindingCollector) {
    for operation in operations
        .iter()
        .filter(|operation| operation.outcome == Stage::Ok)
    {
        match &operation.action {
            Action::Batches { key, batches } => {
                if dense_offsets {
                    let mut next = batches
                        .first()
                        .map_or(Offset::ZERO, |first| first.base_offset);
                    for batch in batches {
                        check_next(key, &mut next, batch, found);
                    }
                }
                check_times(key, batches, found);
            }
            Action::Replica(replica) => {
                if dense_offsets {
                    check_replica(replica, found);
                }
                check_times(&replica.key, &replica.batches, found);
            }
            _ => {}
        }
    }
}

fn check_next(key: &Key, next: &mut Offset, batch: &Batch, found: &mut FindingCollector) {
    if batch.base_offset != *next {
        found.add(Anomaly::OffsetGap {
            key: key.clone(),
            offsets: [*next, batch.base_offset],
        });
    }
    *next = end(batch);
}

/// Finds batches whose bytes differ between two reads, or between a read and a replica. Committed data must be
/// identical everywhere and at all times.
pub(super) fn check_bytes(operations: &[Operation], found: &mut FindingCollector) {
    let mut first = Readings::new();
    for operation in operations
        .iter()
        .filter(|operation| operation.outcome == Stage::Ok)
    {
        let Action::Batches { key, batches } = &operation.action else {
            continue;
        };
        let index = OperationIndex(operation.invoked);
        for batch in batches {
            first
                .entry((key, batch.base_offset))
                .or_insert((batch, index));
            check_same(key, batch, index, &first, found);
        }
    }
    for operation in operations
        .iter()
        .filter(|operation| operation.outcome == Stage::Ok)
    {
        if let Action::Replica(replica) = &operation.action {
            let batches = replica.batches.iter();
            for batch in batches.filter(|batch| batch.base_offset < replica.committed) {
                let index = OperationIndex(operation.invoked);
                check_same(&replica.key, batch, index, &first, found);
            }
        }
    }
}

/// The batches that were read, each with the first operation that read it.
type Readings<'a> = BTreeMap<(&'a Key, Offset), (&'a Batch, OperationIndex)>;

fn check_same(
    key: &Key,
    batch: &Batch,
    index: OperationIndex,
    first: &Readings<'_>,
    found: &mut FindingCollector,
) {
    let Some((known, reader)) = first.get(&(key, batch.base_offset)) else {
        return;
    };
    if (known.count, known.crc) != (batch.count, batch.crc) {
        found.add(Anomaly::RewrittenBatch {
            key: key.clone(),
            offset: batch.base_offset,
            operations: [*reader, index],
        });
    }
}

/// Checks that a replica holds every batch that it reports as committed.
fn check_replica(replica: &Replica, found: &mut FindingCollector) {
    let mut next = replica.start;
    if let Some(first) = replica.batches.first() {
        // Logs are trimmed by offset but stored in batches, so the first batch may begin before the log start.
        next = next.min(first.base_offset);
    }
    for batch in &replica.batches {
        check_next(&replica.key, &mut next, batch, found);
    }
    if next < replica.committed {
        found.add(Anomaly::OffsetGap {
            key: replica.key.clone(),
            offsets: [next, replica.committed],
        });
    }
}

fn check_times(key: &Key, batches: &[Batch], found: &mut FindingCollector) {
    let timed = |batch: &Batch| Some((batch.base_offset, batch.appended_at_ms?));
    let mut before: Option<(Offset, i64)> = None;
    for (offset, at_ms) in batches.iter().filter_map(timed) {
        if let Some((earlier, before_ms)) = before.filter(|(_, before_ms)| at_ms < *before_ms) {
            found.add(Anomaly::TimestampRegression {
                key: key.clone(),
                offsets: [earlier, offset],
                appended_at_ms: [before_ms, at_ms],
            });
        }
        before = Some((offset, at_ms));
    }
}

/// The offset behind a batch.
pub(super) fn end(batch: &Batch) -> Offset {
    behind(batch.base_offset, i64::from(batch.count))
}

/// Compares each snapshot of a replica with the longest one. Committed data must be identical on all replicas,
/// whenever they were inspected.
pub(super) fn check_replicas(operations: &[Operation], found: &mut FindingCollector) {
    let mut looks: BTreeMap<&Key, Vec<(&Replica, OperationIndex)>> = BTreeMap::new();
    for operation in operations
        .iter()
        .filter(|operation| operation.outcome == Stage::Ok)
    {
        if let Action::Replica(replica) = &operation.action {
            let looks = looks.entry(&replica.key).or_default();
            looks.push((replica, OperationIndex(operation.invoked)));
        }
    }
    for (key, looks) in looks {
        // Use the longest snapshot as the reference, because it overlaps most of the others.
        let longest = looks
            .iter()
            .max_by_key(|(replica, _)| replica.committed - replica.start);
        let Some(&(longest, first)) = longest else {
            continue;
        };
        for (replica, second) in looks {
            if let Some(offset) = divergence(longest, replica) {
                found.add(Anomaly::ReplicaDivergence {
                    key: key.clone(),
                    offset,
                    nodes: [longest.node, replica.node],
                    operations: [first, second],
                });
            }
        }
    }
}

/// The first offset at which two replicas differ where both are committed.
fn divergence(one: &Replica, two: &Replica) -> Option<Offset> {
    let start = one.start.max(two.start);
    let committed = one.committed.min(two.committed);
    let shared = |replica: &Replica| -> Vec<(Offset, u32, u32)> {
        let batches = replica.batches.iter();
        let inside = batches.filter(|batch| end(batch) > start && batch.base_offset < committed);
        inside
            .map(|batch| (batch.base_offset, batch.count, batch.crc))
            .collect()
    };
    let (one, two) = (shared(one), shared(two));
    let differs = one.iter().zip(&two).find(|(one, two)| one != two);
    match differs {
        Some((one, two)) => Some(one.0.min(two.0)),
        // One of the two replicas has no more batches.
        None => {
            let longer = if one.len() > two.len() { &one } else { &two };
            longer.get(one.len().min(two.len())).map(|batch| batch.0)
        }
    }
}
