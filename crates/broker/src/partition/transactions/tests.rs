#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};

use floe_model::TransactionOutcome::{Abort, Commit};
use floe_model::{
    LeaderEpoch, LogIndex, Offset, ProducerEpoch, ProducerId, Sequence, Term, TransactionMarker,
    TransactionNumber, TransactionOutcome,
};
use floe_record::{
    BatchBuilder, Compression, Entry, EntryBody, Record, StampedBatch, marker_batch, read_marker,
};
use proptest::prelude::*;

use super::{AbortedList, AbortedTransaction, Transactions};
use crate::partition::producer::{IDLE_STEP_MAX_MS, PRODUCER_EXPIRATION_MS};
use crate::partition::{CompactionMarks, Control, PartitionState, snapshot};

/// A batch with one record.
pub(in crate::partition) fn batch(
    id: i64,
    epoch: i16,
    sequence: i32,
    is_transactional: bool,
) -> StampedBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.producer(ProducerId(id), ProducerEpoch(epoch), Sequence(sequence));
    if is_transactional {
        builder.transactional();
    }
    builder.push(&Record::default());
    StampedBatch::split(builder.build()).unwrap()
}

pub(in crate::partition) fn marker(
    id: i64,
    epoch: i16,
    number: u64,
    outcome: TransactionOutcome,
) -> TransactionMarker {
    TransactionMarker {
        producer_id: ProducerId(id),
        producer_epoch: ProducerEpoch(epoch),
        number: TransactionNumber(number),
        outcome,
        coordinator_epoch: LeaderEpoch(4),
    }
}

/// Applies the next entry, and returns it with its offsets.
pub(in crate::partition) fn apply(
    state: &mut PartitionState,
    at_ms: i64,
    body: EntryBody,
) -> Entry {
    let mut entry = Entry {
        term: Term(1),
        index: LogIndex(0),
        base_offset: Offset(-1),
        appended_at_ms: at_ms,
        body,
    };
    entry.stamp_offsets(state.next_offset);
    state.apply(&entry);
    entry
}

fn write(state: &mut PartitionState, id: i64) {
    apply(state, 9, EntryBody::Data(vec![batch(id, 0, 0, true)]));
}

fn end(state: &mut PartitionState, marker: &TransactionMarker) {
    apply(state, 9, EntryBody::Data(vec![marker_batch(marker, 0)]));
}

fn control(state: &mut PartitionState, control: &Control) {
    apply(state, 9, EntryBody::Control(control.encode()));
}

fn stable(state: &PartitionState) -> i64 {
    state.last_stable_offset(state.next_offset).0
}

#[test]
fn a_state_that_omits_aborts_has_these_bytes_and_keeps_saying_so() {
    let mut state = PartitionState::default();
    for number in 1..=2 {
        write(&mut state, 1);
        end(&mut state, &marker(1, 0, number, Abort));
    }
    let saved = snapshot::encode_omitting(&state, Offset(3));
    let last_abort = [1_i64, 2, 3].map(i64::to_le_bytes).concat();
    let section = [&[3, 0, 8, 0, 0, 0][..], &2_i64.to_le_bytes()].concat();
    assert!(saved.ends_with(&[&[1, 0, 0, 0][..], &last_abort, &section].concat()));
    let mut restored = snapshot::decode(&saved).unwrap();
    assert_eq!(snapshot::encode(&restored), saved);
    let earlier = snapshot::decode_aborted(&snapshot::encode(&state)).unwrap();
    restored.transactions.aborted.restore_omitted(&earlier);
    assert_eq!(snapshot::encode(&restored), snapshot::encode(&state));
}

#[test]
fn the_oldest_open_transaction_holds_the_last_stable_offset() {
    let mut state = PartitionState::default();
    for id in [1, 2, 1] {
        write(&mut state, id);
    }
    assert_eq!(stable(&state), 0);
    end(&mut state, &marker(1, 0, 1, Commit));
    assert_eq!(stable(&state), 1);
    assert_eq!(state.last_stable_offset(Offset(0)), Offset(0));
    control(&mut state, &Control::TrimBefore(Offset(3)));
    assert_eq!(stable(&state), 3, "it is never below the log start");
    end(&mut state, &marker(2, 0, 1, Abort));
    assert_eq!(stable(&state), 5);
}

#[test]
fn an_aborted_transaction_is_kept_until_its_marker_is_deleted() {
    let mut state = PartitionState::default();
    write(&mut state, 1);
    end(&mut state, &marker(1, 0, 1, Abort));
    end(&mut state, &marker(2, 0, 1, Abort));
    let expected = AbortedTransaction {
        producer_id: ProducerId(1),
        first_offset: Offset(0),
        marker_offset: Offset(1),
    };
    control(&mut state, &Control::TrimBefore(Offset(1)));
    assert!(state.transactions.aborted.iter().eq([&expected]));
    control(&mut state, &Control::TrimBefore(Offset(2)));
    assert!(state.transactions.aborted.is_empty());
}

#[test]
fn a_marker_never_lowers_the_epoch_or_the_last_ended_transaction() {
    let mut state = PartitionState::default();
    end(&mut state, &marker(1, i16::MAX, 7, Commit));
    end(&mut state, &marker(1, 3, 0, Abort));
    let id = ProducerId(1);
    assert_eq!(state.transactions.last_ended(id), TransactionNumber(7));
    assert_eq!(state.producers.get(id).unwrap().epoch.0, i16::MAX);
}

#[test]
fn a_producer_expires_only_without_an_open_transaction() {
    let mut state = PartitionState::default();
    let pass_a_day = |state: &mut PartitionState| {
        for _ in 0..=PRODUCER_EXPIRATION_MS / IDLE_STEP_MAX_MS {
            let at_ms = state.log_time_ms + IDLE_STEP_MAX_MS;
            apply(state, at_ms, EntryBody::Blank);
        }
    };
    write(&mut state, 1);
    pass_a_day(&mut state);
    assert_eq!(state.open_epoch(ProducerId(1)), Some(ProducerEpoch(0)));
    end(&mut state, &marker(1, 0, 1, Commit));
    pass_a_day(&mut state);
    assert!(state.producers.get(ProducerId(1)).is_none());
    assert!(state.transactions.is_empty());
    assert_eq!(snapshot::encode(&state)[0], 1, "no section is left");
}

#[test]
fn compaction_stops_at_an_open_transaction_and_lets_each_replica_forget_aborts() {
    let mut state = PartitionState::default();
    for (number, other) in [(1, 2), (2, 3)] {
        write(&mut state, 1);
        write(&mut state, other);
        end(&mut state, &marker(1, 0, number, Abort));
    }
    end(&mut state, &marker(2, 0, 1, Commit));
    let marks = CompactionMarks {
        before: Offset(99),
        tombstones_before: Offset(0),
    };
    control(&mut state, &Control::CleanBefore(marks));
    assert_eq!(state.compaction.before, Offset(4));

    let mut cleaned = state.clone();
    cleaned.forget_compacted_aborts(Offset(2));
    assert_eq!(
        cleaned.transactions.aborted.len(),
        2,
        "a marker is in the log"
    );
    cleaned.forget_compacted_aborts(Offset(99));
    assert_eq!(cleaned.transactions.aborted.len(), 1);
    assert_eq!(
        snapshot::encode_replicated(&cleaned),
        snapshot::encode_replicated(&state)
    );
}

#[test]
fn the_transactional_section_has_these_bytes() {
    let mut state = PartitionState::default();
    write(&mut state, 7);
    write(&mut state, 8);
    end(&mut state, &marker(7, 1, 258, Abort));
    let section = [
        &[2, 0, 80, 0, 0, 0][..],
        &1_u32.to_le_bytes(),
        &[8_i64, 1, 9].map(i64::to_le_bytes).concat()[..],
        &1_u32.to_le_bytes(),
        &[7_i64, 258].map(i64::to_le_bytes).concat()[..],
        &4_i32.to_le_bytes(),
        &1_u32.to_le_bytes(),
        &[7_i64, 0, 2].map(i64::to_le_bytes).concat()[..],
    ]
    .concat();
    let bytes = snapshot::encode(&state);
    let section_at = bytes.len() - section.len();
    assert_eq!((bytes[0], &bytes[section_at..]), (2, &section[..]));
    for length in 0..80 {
        assert_eq!(Transactions::decode(&section[6..6 + length]), None);
    }
    assert_eq!(snapshot::decode(&bytes), Ok(state));
}

/// The offsets that Kafka's Java consumer returns from one `read_committed` response.
fn consume(batches: &[StampedBatch], listed: &[AbortedTransaction]) -> Vec<Offset> {
    let (mut listed, mut skipped) = (listed.iter().peekable(), BTreeSet::new());
    let mut returned = Vec::new();
    for batch in batches {
        let header = batch.header();
        while let Some(next) = listed.next_if(|next| next.first_offset < batch.next_offset()) {
            skipped.insert(next.producer_id);
        }
        if read_marker(batch).is_some_and(|marker| marker.outcome == Abort) {
            skipped.remove(&header.producer_id);
        }
        let is_aborted = header.is_transactional() && skipped.contains(&header.producer_id);
        if !is_aborted && !header.is_control() {
            returned.push(header.base_offset);
        }
    }
    returned
}

/// Checks that both kinds of committed reads return `expected` if each response has `count` batches.
fn check_reads(log: &[StampedBatch], aborted: &AbortedList, count: usize, expected: &[Offset]) {
    let (mut listing, mut hiding) = (Vec::new(), Vec::new());
    for response in log.chunks(count) {
        listing.extend(consume(response, &aborted.listed_for(response)));
        let mut response = response.to_vec();
        aborted.hide_in(&mut response);
        hiding.extend(consume(&response, &[]));
    }
    assert_eq!(listing, expected);
    assert_eq!(hiding, expected);
}

#[derive(Clone, Debug)]
enum Step {
    Plain,
    Write(i64),
    End(i64, TransactionOutcome),
    Trim(i64),
    Restart,
}

fn steps() -> impl Strategy<Value = Step> {
    prop_oneof![
        1 => Just(Step::Plain),
        8 => (0..3_i64).prop_map(Step::Write),
        2 => (0..3_i64).prop_map(|id| Step::End(id, Commit)),
        2 => (0..3_i64).prop_map(|id| Step::End(id, Abort)),
        1 => (0..12_i64).prop_map(Step::Trim),
        1 => Just(Step::Restart),
    ]
}

/// A partition, and a model that tracks the fate of every record.
#[derive(Default)]
struct History {
    state: PartitionState,
    log: Vec<StampedBatch>,
    open: BTreeMap<i64, Vec<Offset>>,
    committed: BTreeSet<Offset>,
}

impl History {
    fn take(&mut self, step: &Step) {
        let offset = self.state.next_offset;
        let next = match *step {
            Step::Plain => {
                self.committed.insert(offset);
                batch(9, 0, 0, false)
            }
            Step::Write(id) => {
                self.open.entry(id).or_default().push(offset);
                batch(id, 0, 0, true)
            }
            Step::End(id, outcome) => {
                let written = self.open.remove(&id).filter(|_| outcome == Commit);
                self.committed.extend(written.unwrap_or_default());
                marker_batch(&marker(id, 0, offset.0.cast_unsigned() + 1, outcome), 0)
            }
            Step::Trim(before) => {
                return control(&mut self.state, &Control::TrimBefore(Offset(before)));
            }
            Step::Restart => {
                let restored = snapshot::decode(&snapshot::encode(&self.state)).unwrap();
                assert_eq!(restored, self.state);
                self.state = restored;
                return;
            }
        };
        let entry = apply(&mut self.state, 9, EntryBody::Data(vec![next]));
        self.log.extend_from_slice(entry.batches());
    }
}

proptest! {
    /// Readers of committed records get exactly those, wherever responses end and however far the cleaner has come.
    #[test]
    fn committed_reads_agree_with_a_replay(
        steps in prop::collection::vec(steps(), 1..60),
        count in 1..12_usize,
        compacted_before in 0..40_i64,
    ) {
        let (mut history, mut last) = (History::default(), 0);
        for step in &steps {
            history.take(step);
            let state = &history.state;
            let oldest = history.open.values().map(|offsets| offsets[0]).min();
            let expected = oldest.unwrap_or(state.next_offset).max(state.log_start_offset);
            prop_assert_eq!(stable(state), expected.0);
            prop_assert!(expected.0 >= last);
            last = expected.0;
        }
        let History { state, mut log, committed, .. } = history;
        let readable = state.log_start_offset..Offset(last);
        log.retain(|batch| readable.contains(&batch.base_offset()));
        let expected: Vec<_> = committed.range(readable).copied().collect();
        check_reads(&log, &state.transactions.aborted, count, &expected);

        log.retain(|batch| {
            batch.base_offset().0 >= compacted_before || committed.contains(&batch.base_offset())
        });
        check_reads(&log, &state.transactions.aborted, count, &expected);
    }
}
