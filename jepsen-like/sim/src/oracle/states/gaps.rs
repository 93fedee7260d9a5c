//! Digests a partition's state without what only some replicas can know about the gaps of a repair.
//!
//! A replica that had saved its state after a gap remembers the lost batches, and a replica that applies the gap does not.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::{Buf as _, Bytes};
use floe_model::{Offset, ProducerId};

use crate::verdict::Fnv64;

/// The number of the section with the transactions in a partition's state.
const TRANSACTIONS_SECTION: u16 = 2;
/// The end of a transaction that is still open.
const NO_END: Offset = Offset(i64::MAX);

/// The transactions that any replica lists with a first offset in a gap, as the offsets that they span for each producer.
///
/// The other replicas list such a transaction from its first remaining record, or not at all if none remains. Consumers
/// get the same records either way.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct BegunInGaps(BTreeMap<ProducerId, RangeInclusive<Offset>>);

/// An open or an aborted transaction in a state.
struct Listed {
    producer: ProducerId,
    first: Offset,
    end: Offset,
    bytes: Bytes,
}

impl Listed {
    fn new(bytes: Bytes, end: Offset) -> Self {
        Self {
            producer: producer_of(&bytes),
            first: Offset((&bytes[8..]).get_i64_le()),
            end,
            bytes,
        }
    }
}

impl BegunInGaps {
    /// Notes what one replica lists, in the order of the offsets.
    fn learn<'a>(&mut self, listed: impl Iterator<Item = &'a Listed>, gaps: &[(Offset, Offset)]) {
        let is_lost = |offset| gaps.iter().any(|gap| (gap.0..gap.1).contains(&offset));
        let mut spans = BTreeMap::new();
        for one in listed.filter(|one| is_lost(one.first)) {
            let span = spans.entry(one.producer).or_insert(one.first..=one.end);
            *span = *span.start()..=one.end;
        }

        self.0.extend(spans);
    }

    fn covers(&self, listed: &Listed) -> bool {
        let span = self.0.get(&listed.producer);
        span.is_some_and(|span| span.contains(&listed.first))
    }
}

/// Adds a partition's encoded state, without the batches before the end of `gaps` that it keeps for deduplication.
///
/// A replica that had saved its state after a gap still lists the lost batches, and the others list earlier ones instead.
/// It also knows the leader epochs of the lost offsets, so only the epochs of the remaining offsets are compared.
pub(super) fn add_around(
    digest: &mut Fnv64,
    mut state: &[u8],
    gaps: &[(Offset, Offset)],
    begun: &mut BegunInGaps,
) {
    let ends = gaps
        .iter()
        .filter(|(start, end)| start < end)
        .map(|gap| gap.1);
    let from = ends.max().unwrap_or(Offset::ZERO);
    // The version, two offsets and the log's time.
    digest.add(&state.copy_to_bytes(25));
    let mut epochs = BTreeMap::new();
    for _ in 0..state.get_u32_le() {
        let (epoch, mut first) = (state.get_i32_le(), Offset(state.get_i64_le()));
        while let Some(gap) = gaps.iter().find(|gap| (gap.0..gap.1).contains(&first)) {
            first = gap.1;
        }
        epochs.insert(first, epoch);
    }
    for (first, epoch) in epochs {
        digest.add(&first.0.to_le_bytes());
        digest.add(&epoch.to_le_bytes());
    }

    let mut later_producers = BTreeMap::new();
    for _ in 0..state.get_u32_le() {
        let producer = state.copy_to_bytes(18);
        for _ in 0..state.get_u8() {
            let batch = state.copy_to_bytes(16);
            let offset = Offset((&batch[8..]).get_i64_le());
            if offset >= from {
                later_producers.insert(producer_of(&producer), offset);
                digest.add(&producer);
                digest.add(&batch);
            }
        }
    }

    while state.has_remaining() {
        let number = state.get_u16_le();
        let len_bytes = state.get_u32_le();
        let body = state.copy_to_bytes(len_bytes as usize);

        // A replica omits this section if it is empty, so its number must not count.
        if number == TRANSACTIONS_SECTION {
            add_transactions(digest, &body, gaps, later_producers.clone(), begun);
        } else {
            digest.add(&number.to_le_bytes());
            digest.add(&body);
        }
    }
}

/// The producer id with which an encoded producer, transaction or marker begins.
fn producer_of(mut entry: &[u8]) -> ProducerId {
    ProducerId(entry.get_i64_le())
}

/// Adds the transactions, except for what only a replica that had saved its state after a gap can know:
///
/// - A transaction that began in a gap.
/// - A producer's last marker, which may be the lost batch. It certainly follows the gaps only if the producer is among
///   `later_producers`, which have their last batch after them, and has committed that batch. An abort may be an
///   operator's, which leaves the last marker as it is.
fn add_transactions(
    digest: &mut Fnv64,
    mut body: &[u8],
    gaps: &[(Offset, Offset)],
    mut later_producers: BTreeMap<ProducerId, Offset>,
    begun: &mut BegunInGaps,
) {
    let open = take_list(&mut body, 24);
    let last_markers = take_list(&mut body, 20);
    let aborted = take_list(&mut body, 24);

    let open = Vec::from_iter(open.into_iter().map(|bytes| Listed::new(bytes, NO_END)));
    let aborted = Vec::from_iter(aborted.into_iter().map(|bytes| {
        let marker = Offset((&bytes[16..]).get_i64_le());
        Listed::new(bytes, marker)
    }));
    begun.learn(aborted.iter().chain(&open), gaps);

    for one in open.iter().filter(|one| !begun.covers(one)) {
        digest.add(b"open");
        digest.add(&one.bytes);
    }

    for one in aborted.iter().chain(&open) {
        if later_producers.get(&one.producer) < Some(&one.end) {
            later_producers.remove(&one.producer);
        }
    }
    for last_marker in last_markers {
        if later_producers.contains_key(&producer_of(&last_marker)) {
            digest.add(&last_marker);
        }
    }

    for one in aborted.iter().filter(|one| !begun.covers(one)) {
        digest.add(&one.bytes);
    }
    digest.add(body);
}

fn take_list(body: &mut &[u8], entry_bytes: usize) -> Vec<Bytes> {
    let count = body.get_u32_le();
    Vec::from_iter((0..count).map(|_| body.copy_to_bytes(entry_bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GAP: (Offset, Offset) = (Offset(10), Offset(20));

    /// A producer, a first offset, and a marker's offset or an opening's time.
    type Row = [i64; 3];

    fn list(rows: &[Row]) -> Vec<u8> {
        let mut bytes = (rows.len() as u32).to_le_bytes().to_vec();
        bytes.extend(rows.iter().flatten().flat_map(|it| it.to_le_bytes()));
        bytes
    }

    /// Whether two replicas count as equal. Each has a list of open transactions, and one of aborted ones.
    fn agree(replicas: [[&[Row]; 2]; 2]) -> bool {
        let mut begun = BegunInGaps::default();
        let digests = replicas.map(|[open, aborted]| {
            let body = [list(open), list(&[]), list(aborted)].concat();
            let mut digest = Fnv64::default();
            add_transactions(&mut digest, &body, &[GAP], BTreeMap::new(), &mut begun);
            digest.0
        });
        digests[0] == digests[1]
    }

    #[test]
    fn only_an_aborted_transaction_that_began_in_a_gap_may_differ() {
        let aborted = |one: &[Row], other: &[Row]| agree([[&[], one], [&[], other]]);

        assert!(aborted(&[[7, 10, 19]], &[]));
        assert!(aborted(&[[7, 19, 30]], &[]));
        assert!(aborted(&[[7, 19, 30]], &[[7, 25, 30]]));

        assert!(!aborted(&[[7, 9, 19]], &[]));
        assert!(!aborted(&[[7, 20, 30]], &[]));
        assert!(!aborted(&[[7, 19, 30]], &[[8, 25, 30]]));
        assert!(!aborted(&[[7, 19, 30], [7, 31, 40]], &[]));
    }

    #[test]
    fn only_an_open_transaction_that_began_in_a_gap_may_differ() {
        let open = |one: &[Row], other: &[Row]| agree([[one, &[]], [other, &[]]]);

        assert!(open(&[[7, 19, 0]], &[]));
        assert!(open(&[[7, 19, 0]], &[[7, 25, 0]]));

        assert!(!open(&[[7, 20, 0]], &[]));
        assert!(!open(&[[7, 19, 0]], &[[7, 9, 0]]));
    }

    #[test]
    fn only_a_last_marker_that_a_gap_may_have_replaced_may_differ() {
        let producer = ProducerId(7);
        let is_compared = |last_batch: Option<i64>, open: &[Row], aborted: &[Row]| {
            let digests = [1_u64, 2].map(|number| {
                let mut last_markers = 1_u32.to_le_bytes().to_vec();
                last_markers.extend(producer.0.to_le_bytes());
                last_markers.extend(number.to_le_bytes());
                // The coordinator's epoch.
                last_markers.extend([0; 4]);
                let body = [list(open), last_markers, list(aborted)].concat();

                let later = BTreeMap::from_iter(last_batch.map(|at| (producer, Offset(at))));
                let mut digest = Fnv64::default();
                add_transactions(
                    &mut digest,
                    &body,
                    &[GAP],
                    later,
                    &mut BegunInGaps::default(),
                );
                digest.0
            });
            digests[0] != digests[1]
        };

        assert!(is_compared(Some(25), &[], &[]));
        assert!(is_compared(Some(25), &[], &[[7, 21, 22]]));

        assert!(!is_compared(None, &[], &[]));
        assert!(!is_compared(Some(25), &[[7, 25, 0]], &[]));
        assert!(!is_compared(Some(25), &[], &[[7, 25, 26]]));
    }
}
