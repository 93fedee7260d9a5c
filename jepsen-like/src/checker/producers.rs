//! Checks idempotent producers: each sequence number is stored once and in order, and a fenced epoch never
//! succeeds.

use std::collections::BTreeMap;

use floe_model::{Offset, ProducerEpoch, ProducerId, Sequence};

use super::FindingCollector;
use super::batches::{self, stored_batches};
use super::replay::replay;
use crate::version_order::KeyLog;
use crate::{Action, Anomaly, Identity, Key, Operation, OperationIndex, Produce, Stage};

/// Sequences count up to `i32::MAX` and then from 0 again.
const SEQUENCES: i64 = 1 << 31;
/// The first sequence number of every producer epoch in every log.
const FIRST: Sequence = Sequence(0);

/// The sequence that follows `count` records.
fn after(sequence: Sequence, count: i64) -> Sequence {
    let next = (i64::from(sequence.0) + count) % SEQUENCES;
    Sequence(i32::try_from(next).unwrap_or(0))
}

/// How far `sequence` lies ahead of `expected`; negative if it lies behind.
fn ahead(expected: Sequence, sequence: Sequence) -> i64 {
    let distance = (i64::from(sequence.0) - i64::from(expected.0)).rem_euclid(SEQUENCES);
    if distance < SEQUENCES / 2 {
        distance
    } else {
        distance - SEQUENCES
    }
}

/// One producer's last batch in a log.
struct LastBatch {
    epoch: ProducerEpoch,
    next: Sequence,
    offset: Offset,
}

impl LastBatch {
    /// Before the first batch of an epoch.
    fn none(epoch: ProducerEpoch) -> Self {
        Self {
            epoch,
            next: FIRST,
            offset: Offset(-1),
        }
    }
}

/// Checks the sequence numbers of the stored batches. Unless the log is whole, a producer's first batch may
/// have any sequence number, because earlier batches may have been trimmed.
pub(super) fn check_batches(
    operations: &[Operation],
    whole_logs: bool,
    found: &mut FindingCollector,
) {
    for (key, batches) in stored_batches(operations) {
        let mut producers: BTreeMap<ProducerId, LastBatch> = BTreeMap::new();
        // Every batch from the start of the log up to this offset is known.
        let mut known = Offset::ZERO;
        for (offset, (batch, operation)) in batches {
            if offset == known {
                known = batches::end(batch);
            }
            let Some(identity) = batch.producer.filter(|of| of.producer_id.0 >= 0) else {
                continue;
            };
            let here = LastBatch {
                epoch: identity.epoch,
                next: after(identity.sequence, i64::from(batch.count)),
                offset,
            };
            let last = match producers.insert(identity.producer_id, here) {
                Some(last) => last,
                None if whole_logs && offset < known => LastBatch::none(identity.epoch),
                None => continue,
            };
            if identity.epoch < last.epoch {
                found.add(Anomaly::ZombieProduce {
                    key: key.clone(),
                    producer: identity.producer_id,
                    writer: operation,
                    newer: operation,
                    epochs: [identity.epoch, last.epoch],
                });
                continue;
            }
            let next = if identity.epoch == last.epoch {
                last.next
            } else {
                FIRST
            };
            compare(key, identity, next, [last.offset, offset], found);
        }
    }
}

/// Compares a batch's sequence number with the expected one.
fn compare(
    key: &Key,
    identity: Identity,
    next: Sequence,
    offsets: [Offset; 2],
    found: &mut FindingCollector,
) {
    let (producer, epoch, sequences) = (
        identity.producer_id,
        identity.epoch,
        [next, identity.sequence],
    );
    match ahead(next, identity.sequence) {
        0 => {}
        1.. => found.add(Anomaly::SequenceGap {
            key: key.clone(),
            producer,
            epoch,
            offset: offsets[1],
            sequences,
        }),
        _ => found.add(Anomaly::SequenceRepeat {
            key: key.clone(),
            producer,
            epoch,
            offsets,
            sequences,
        }),
    }
}

/// The newest epoch acknowledged, per log and producer.
type NewestEpochs<'a> = BTreeMap<(&'a Key, ProducerId), (ProducerEpoch, OperationIndex)>;

/// Checks the acknowledgements: no epoch succeeds after a newer one has, and the offsets of one epoch's batches
/// agree with their sequence numbers.
pub(super) fn check_acknowledged(
    operations: &[Operation],
    completions: &[usize],
    logs: &BTreeMap<Key, KeyLog>,
    whole_logs: bool,
    found: &mut FindingCollector,
) {
    let mut newest = NewestEpochs::new();
    replay(
        operations,
        completions,
        &mut newest,
        |newest, operation| {
            if let Action::Produce(batch) = &operation.action {
                let here = (batch.producer.epoch, OperationIndex(operation.invoked));
                let known = newest.entry((&batch.key, batch.producer.producer_id));
                let known = known.or_insert(here);
                if known.0 < here.0 {
                    *known = here;
                }
            }
        },
        |newest, operation| {
            let Action::Produce(batch) = &operation.action else {
                return;
            };
            let known = newest.get(&(&batch.key, batch.producer.producer_id));
            if let (Stage::Ok, Some(&(epoch, newer))) = (operation.outcome, known)
                && batch.producer.epoch < epoch
            {
                found.add(Anomaly::ZombieProduce {
                    key: batch.key.clone(),
                    producer: batch.producer.producer_id,
                    writer: OperationIndex(operation.invoked),
                    newer,
                    epochs: [batch.producer.epoch, epoch],
                });
            }
        },
    );
    check_sequences(operations, logs, whole_logs, found);
}

/// Batches of one producer, epoch and log that may be in the log.
type Run<'a> = BTreeMap<Sequence, Vec<&'a Produce>>;

fn check_sequences(
    operations: &[Operation],
    logs: &BTreeMap<Key, KeyLog>,
    whole_logs: bool,
    found: &mut FindingCollector,
) {
    let mut runs: BTreeMap<(&Key, ProducerId, ProducerEpoch), Run<'_>> = BTreeMap::new();
    for operation in operations
        .iter()
        .filter(|operation| operation.outcome != Stage::Fail)
    {
        if let Action::Produce(batch) = &operation.action {
            let producer = batch.producer;
            let run = runs.entry((&batch.key, producer.producer_id, producer.epoch));
            let run = run.or_default();
            run.entry(producer.sequence).or_default().push(batch);
        }
    }
    // The last producer with an epoch that is certainly in the log. Its later epochs are entirely in the
    // history.
    let mut former = None;
    for ((key, producer, epoch), run) in runs {
        let log = logs.get(key);
        let is_known = whole_logs || former == Some((key, producer));
        let begin = is_known.then(|| LastBatch::none(epoch));
        check_run(&run, log, begin, found);
        let mut batches = run.values().flatten();
        if batches.any(|batch| place_of(batch, log).is_some()) {
            former = Some((key, producer));
        }
    }
}

/// A batch's offset. For an unacknowledged batch, it is the offset at which the batch was read.
fn place_of(batch: &Produce, log: Option<&KeyLog>) -> Option<Offset> {
    batch
        .offset
        .or_else(|| log?.offset_of(*batch.values.first()?))
}

/// The batches in sequence order. Sequence numbers wrap around, so the first batch is the one after the widest
/// gap.
fn in_order<'a, 'b>(run: &'b Run<'a>) -> impl Iterator<Item = &'b Vec<&'a Produce>> {
    let sequences: Vec<i64> = run.keys().map(|sequence| i64::from(sequence.0)).collect();
    let before = sequences.last().into_iter().chain(&sequences);
    let holes = before.zip(&sequences);
    let hole =
        |(_, (before, next)): &(usize, (&i64, &i64))| (*next - *before).rem_euclid(SEQUENCES);
    let first = holes.enumerate().max_by_key(hole);
    let first = first.map_or(0, |(place, _)| place);
    run.values().skip(first).chain(run.values().take(first))
}

/// Checks the batches of one producer epoch. `last` is the furthest point that stored or possibly stored
/// batches reach, and starts as the state before these batches if that is known.
fn check_run(
    run: &Run<'_>,
    log: Option<&KeyLog>,
    mut last: Option<LastBatch>,
    found: &mut FindingCollector,
) {
    for batches in in_order(run) {
        let mut placed: Option<(&Produce, Offset)> = None;
        for &batch in batches {
            let Some(offset) = batch.offset else { continue };
            match placed {
                Some((first, known)) if known != offset => {
                    let sequence = first.producer.sequence;
                    let next = after(sequence, first.values.len() as i64);
                    compare(&batch.key, batch.producer, next, [known, offset], found);
                }
                Some(_) => {}
                None => placed = Some((batch, offset)),
            }
        }
        let Some(&any) = batches.first() else {
            continue;
        };
        let placed = placed.or_else(|| Some((any, place_of(any, log)?)));
        let next = after(any.producer.sequence, any.values.len() as i64);
        let is_beyond = |last: &LastBatch| ahead(last.next, any.producer.sequence) > 0;
        if placed.is_none() && last.as_ref().is_some_and(is_beyond) {
            // A batch after a sequence gap cannot have been stored.
            continue;
        }
        if let (Some((batch, offset)), Some(last)) = (placed, &last) {
            let identity = batch.producer;
            if is_beyond(last) {
                compare(
                    &batch.key,
                    identity,
                    last.next,
                    [last.offset, offset],
                    found,
                );
            } else if offset < last.offset {
                compare(&batch.key, identity, next, [last.offset, offset], found);
            }
        }
        let offset = placed.map(|(_, offset)| offset);
        let known = last.as_ref().map_or(Offset::ZERO, |last| last.offset);
        // A batch that may be in the log can fill a sequence gap, but proves nothing about offsets.
        if last.is_some() || placed.is_some() {
            last = Some(LastBatch {
                epoch: any.producer.epoch,
                next,
                offset: offset.unwrap_or(known).max(known),
            });
        }
    }
}
