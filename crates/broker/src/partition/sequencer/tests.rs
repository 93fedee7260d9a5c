#![allow(clippy::unwrap_used)]

use bytes::Bytes;
use floe_model::limits::ENTRY_BATCHES_MAX;
use floe_model::{ProducerEpoch, Sequence};
use floe_record::{BatchBuilder, Compression, Record};
use proptest::prelude::*;
use tokio::sync::Semaphore;

use super::*;
use crate::partition::producer::Producers;
use crate::partition::{NodeLoad, ProducerAccount};

const NOW: std::time::Duration = std::time::Duration::from_secs(100);
const EPOCH: LeaderEpoch = LeaderEpoch(3);

fn permit() -> Arc<ProduceMemory> {
    let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
    Arc::new(Arc::<ProducerAccount>::default().charge(permit, 1, NodeLoad::new(Default::default)))
}

fn new_batch(records: i32, sequence: Option<i32>) -> NewBatch {
    new_batch_of(&Bytes::from_static(b"v"), records, sequence)
}

/// A batch with one record that is large enough to be proposed alone.
fn large_batch(sequence: i32) -> NewBatch {
    new_batch_of(&vec![0; GATHERED_BYTES_MIN].into(), 1, Some(sequence))
}

fn new_batch_of(value: &Bytes, records: i32, sequence: Option<i32>) -> NewBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    if let Some(sequence) = sequence {
        builder.producer(ProducerId(1), ProducerEpoch(0), Sequence(sequence));
    }
    for _ in 0..records {
        builder.push(&Record {
            timestamp_ms: 0,
            key: None,
            value: Some(value.clone()),
            headers: Vec::new(),
        });
    }
    let batch = StampedBatch::split(builder.build()).unwrap();
    let identity = BatchIdentity::of(&batch.header());
    NewBatch {
        batch,
        identity,
        acks: Acks::Quorum,
        admitted: permit(),
    }
}

fn waiting(sequenced: Result<SequencedBatch, Error>) -> Answer {
    match sequenced.unwrap() {
        SequencedBatch::Pending(answer) => answer,
        SequencedBatch::Duplicate(position) => panic!("a duplicate of the batch at {position:?}"),
    }
}

fn outcome(answer: &mut Answer) -> Option<Result<i64, Error>> {
    let told = answer.try_recv().ok()?;
    Some(told.map(|position| position.base_offset.0))
}

#[test]
fn what_waits_while_an_entry_is_in_flight_shares_the_next_one() {
    let (mut sequencer, none) = (Sequencer::default(), Producers::default());
    sequencer.enter(EPOCH, NOW).unwrap();
    let mut answers = Vec::new();
    let mut entries = Vec::new();
    for _ in 0..5 {
        answers.push(waiting(sequencer.append(new_batch(2, None), &none, NOW)));
        entries.extend(sequencer.next_entry(NOW));
    }
    assert_eq!(entries.len(), 1);
    assert_eq!(entries[0].batches.len(), 1);
    sequencer.committed(&entries[0].ids, Offset(0), EPOCH);
    let shared = sequencer.next_entry(NOW).unwrap();
    assert_eq!(shared.batches.len(), 4);
    assert_eq!(outcome(&mut answers[1]), None, "its entry is in flight");
    sequencer.committed(&shared.ids, Offset(2), EPOCH);
    let told: Vec<_> = answers[2..].iter_mut().map(outcome).collect();
    assert_eq!(told, [Some(Ok(4)), Some(Ok(6)), Some(Ok(8))]);
}

#[test]
fn entries_that_are_full_do_not_wait_for_each_other() {
    let (mut sequencer, none) = (Sequencer::default(), Producers::default());
    sequencer.enter(EPOCH, NOW).unwrap();
    let mut entries = Vec::new();
    for _ in 0..(ENTRIES_IN_FLIGHT_MAX + 1) * ENTRY_BATCHES_MAX {
        waiting(sequencer.append(new_batch(1, None), &none, NOW));
    }
    while let Some(entry) = sequencer.next_entry(NOW) {
        entries.push(entry.batches.len());
    }
    assert_eq!(entries, [ENTRY_BATCHES_MAX; ENTRIES_IN_FLIGHT_MAX]);
}

#[test]
fn a_duplicate_of_an_uncommitted_batch_gets_the_same_offset() {
    let (mut sequencer, none) = (Sequencer::default(), Producers::default());
    sequencer.enter(EPOCH, NOW).unwrap();
    let mut first = waiting(sequencer.append(new_batch(1, Some(0)), &none, NOW));
    let entry = sequencer.next_entry(NOW).unwrap();
    let mut again = waiting(sequencer.append(new_batch(1, Some(0)), &none, NOW));
    assert!(sequencer.next_entry(NOW).is_none(), "nothing new to append");
    sequencer.committed(&entry.ids, Offset(40), EPOCH);
    assert_eq!(outcome(&mut first), Some(Ok(40)));
    assert_eq!(outcome(&mut again), Some(Ok(40)));
}

#[test]
fn a_batch_is_next_though_entries_before_it_are_told_out_of_order() {
    let (mut sequencer, mut applied) = (Sequencer::default(), Producers::default());
    sequencer.enter(EPOCH, NOW).unwrap();
    let mut entries = Vec::new();
    let mut answers = Vec::new();
    for sequence in 0..2 {
        let sequenced = sequencer.append(large_batch(sequence), &applied, NOW);
        answers.push(waiting(sequenced));
        entries.push(sequencer.next_entry(NOW).unwrap());
    }
    for sequence in 0..2 {
        let identity = new_batch(1, Some(sequence)).identity.unwrap();
        applied.record(&identity, Offset(sequence.into()), 0);
    }
    sequencer.committed(&entries[1].ids, Offset(1), EPOCH);
    answers.push(waiting(sequencer.append(
        new_batch(1, Some(2)),
        &applied,
        NOW,
    )));
    let again = sequencer
        .append(new_batch(1, Some(0)), &applied, NOW)
        .unwrap();
    assert!(matches!(again, SequencedBatch::Duplicate(at) if at.base_offset == Offset(0)));
    sequencer.committed(&entries[0].ids, Offset(0), EPOCH);
    let told: Vec<_> = answers.iter_mut().map(outcome).collect();
    assert_eq!(told, [Some(Ok(0)), Some(Ok(1)), None]);
}

#[test]
fn a_refusal_takes_everything_behind_it_along() {
    let (mut sequencer, none) = (Sequencer::default(), Producers::default());
    sequencer.enter(EPOCH, NOW).unwrap();
    let mut first = waiting(sequencer.append(new_batch(1, Some(0)), &none, NOW));
    let entry = sequencer.next_entry(NOW).unwrap();
    let mut second = waiting(sequencer.append(new_batch(1, Some(1)), &none, NOW));
    sequencer.refused(
        &entry.ids,
        &Error::Retry(RetryCause::WriteBacklog),
        EPOCH,
        NOW,
    );
    assert_eq!(
        outcome(&mut first),
        Some(Err(Error::Retry(RetryCause::WriteBacklog)))
    );
    assert_eq!(
        outcome(&mut second),
        Some(Err(Error::Retry(RetryCause::WriteBacklog)))
    );
    sequencer.enter(EPOCH, NOW).unwrap();
    let third = sequencer
        .append(new_batch(1, Some(2)), &none, NOW)
        .unwrap_err();
    assert_eq!(
        third,
        Error::Retry(RetryCause::EarlierBatchMissing),
        "it would be behind a gap"
    );
    waiting(sequencer.append(new_batch(1, Some(0)), &none, NOW));
}

#[test]
fn an_unknown_outcome_closes_the_epoch_and_a_new_one_forgets_the_overlay() {
    let (mut sequencer, none) = (Sequencer::default(), Producers::default());
    sequencer.enter(EPOCH, NOW).unwrap();
    let mut first = waiting(sequencer.append(new_batch(1, Some(0)), &none, NOW));
    let entry = sequencer.next_entry(NOW).unwrap();
    sequencer.unknown(&entry.ids, &Error::Timeout, EPOCH, NOW);
    assert_eq!(outcome(&mut first), Some(Err(Error::Timeout)));
    assert_eq!(
        sequencer.enter(EPOCH, NOW),
        Err(Error::Retry(RetryCause::EarlierWriteFailed))
    );
    let next = LeaderEpoch(EPOCH.0 + 1);
    sequencer.enter(next, NOW).unwrap();
    waiting(sequencer.append(new_batch(1, Some(0)), &none, NOW));
    assert_eq!(sequencer.next_entry(NOW).unwrap().epoch, next);
}

#[test]
fn acks_leader_is_told_at_the_own_disk_and_quorum_at_the_commit() {
    let (mut sequencer, none) = (Sequencer::default(), Producers::default());
    sequencer.enter(EPOCH, NOW).unwrap();
    let early = NewBatch {
        acks: Acks::Leader,
        ..new_batch(2, None)
    };
    let mut early = waiting(sequencer.append(early, &none, NOW));
    let entry = sequencer.next_entry(NOW).unwrap();
    sequencer.locally_durable(&entry.ids, Offset(7), EPOCH);
    assert_eq!(outcome(&mut early), Some(Ok(7)));
    sequencer.committed(&entry.ids, Offset(7), EPOCH);
    assert!(sequencer.accepted.is_empty());
}

#[test]
fn an_epoch_that_is_over_is_not_entered_again() {
    let (mut sequencer, none) = (Sequencer::default(), Producers::default());
    sequencer.enter(EPOCH, NOW).unwrap();
    waiting(sequencer.append(new_batch(1, Some(0)), &none, NOW));
    assert_eq!(
        sequencer.enter(LeaderEpoch(EPOCH.0 - 1), NOW),
        Err(Error::Retry(RetryCause::LeaderEpochChanged))
    );
    let again = sequencer.append(new_batch(1, Some(0)), &none, NOW);
    assert!(
        matches!(again, Ok(SequencedBatch::Pending(_))),
        "it is still on its way"
    );
    assert_eq!(sequencer.next_entry(NOW).unwrap().batches.len(), 1);
}

#[test]
fn who_lets_go_answers_at_once_and_waits_for_what_is_in_flight() {
    let (mut sequencer, none) = (Sequencer::default(), Producers::default());
    sequencer.enter(EPOCH, NOW).unwrap();
    let mut first = waiting(sequencer.append(new_batch(1, Some(0)), &none, NOW));
    let entry = sequencer.next_entry(NOW).unwrap();
    let mut second = waiting(sequencer.append(new_batch(1, Some(1)), &none, NOW));
    sequencer.fail_pending(NOW);
    assert_eq!(outcome(&mut first), Some(Err(Error::Timeout)));
    assert_eq!(outcome(&mut second), Some(Err(Error::NotLeader(None))));
    assert_eq!(
        sequencer.enter(EPOCH, NOW),
        Err(Error::Retry(RetryCause::EarlierWriteFailed))
    );
    sequencer.committed(&entry.ids, Offset(0), EPOCH);
    sequencer.enter(EPOCH, NOW).unwrap();
}

#[derive(Clone, Debug)]
enum Step {
    Send,
    Retry(usize),
    Propose,
    Commit,
    Refuse,
    Lose,
}

fn steps() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => Just(Step::Send),
        2 => (0..4_usize).prop_map(Step::Retry),
        4 => Just(Step::Propose),
        3 => Just(Step::Commit),
        1 => Just(Step::Refuse),
        1 => Just(Step::Lose),
    ]
}

/// A log that one idempotent producer writes through leaders that come and go.
#[derive(Default)]
struct World {
    sequencer: Sequencer,
    producers: Producers,
    epoch: i32,
    in_flight: VecDeque<NextEntry>,
    /// The base sequence of each batch in the log. Its index is its offset.
    log: Vec<i32>,
    sent: i32,
    answers: Vec<(i32, Answer)>,
}

impl World {
    fn send(&mut self, sequence: i32) -> Option<Error> {
        if let Err(code) = self.sequencer.enter(LeaderEpoch(self.epoch), NOW) {
            return Some(code);
        }
        match self
            .sequencer
            .append(new_batch(1, Some(sequence)), &self.producers, NOW)
        {
            Ok(SequencedBatch::Duplicate(position)) => {
                let at = usize::try_from(position.base_offset.0).unwrap();
                assert_eq!(self.log[at], sequence, "a duplicate names another batch");
                None
            }
            Ok(SequencedBatch::Pending(answer)) => {
                self.answers.push((sequence, answer));
                None
            }
            Err(code) => Some(code),
        }
    }

    fn append(&mut self, entry: &NextEntry) -> Offset {
        let base = Offset(i64::try_from(self.log.len()).unwrap());
        for batch in &entry.batches {
            let identity = BatchIdentity::of(&batch.header()).unwrap();
            let offset = Offset(i64::try_from(self.log.len()).unwrap());
            self.producers.record(&identity, offset, 0);
            self.log.push(identity.base_sequence.0);
        }
        base
    }

    /// The leader fails. A prefix of its entries in flight is in the log, but it does not know which.
    fn lose(&mut self) {
        let entries = std::mem::take(&mut self.in_flight);
        let kept = entries.len() / 2;
        for entry in entries.iter().take(kept) {
            self.append(entry);
        }
        for entry in entries {
            self.sequencer
                .unknown(&entry.ids, &Error::Timeout, entry.epoch, NOW);
        }
        self.epoch += 1;
    }

    fn step(&mut self, step: &Step) {
        match step {
            Step::Send => {
                if self.send(self.sent).is_none() {
                    self.sent += 1;
                }
            }
            Step::Retry(back) => {
                let back = i32::try_from(*back).unwrap();
                let _ = self.send((self.sent - 1 - back).max(0));
                self.sent = self.sent.max(1);
            }
            Step::Propose => {
                let Some(entry) = self.sequencer.next_entry(NOW) else {
                    return;
                };
                if entry.epoch == LeaderEpoch(self.epoch) {
                    self.in_flight.push_back(entry);
                } else {
                    // Raft refuses entries that were sequenced in another epoch.
                    let moved = Error::NotLeader(None);
                    self.sequencer.refused(&entry.ids, &moved, entry.epoch, NOW);
                }
            }
            Step::Commit => {
                if let Some(entry) = self.in_flight.pop_front() {
                    let base = self.append(&entry);
                    self.sequencer.committed(&entry.ids, base, entry.epoch);
                }
            }
            // Only the newest proposal can be refused: earlier ones are in the log already.
            Step::Refuse => {
                if let Some(entry) = self.in_flight.pop_back() {
                    let busy = Error::Retry(RetryCause::WriteBacklog);
                    self.sequencer.refused(&entry.ids, &busy, entry.epoch, NOW);
                }
            }
            Step::Lose => self.lose(),
        }
    }

    fn check(&mut self) {
        let in_order: Vec<i32> = (0..i32::try_from(self.log.len()).unwrap()).collect();
        assert_eq!(
            self.log, in_order,
            "doubled, lost in between or out of order"
        );
        for (sequence, answer) in &mut self.answers {
            if let Some(Ok(offset)) = outcome(answer) {
                assert_eq!(self.log[usize::try_from(offset).unwrap()], *sequence);
            }
        }
    }
}

proptest! {
    /// Despite retries, refusals and leader failures, the log has every batch once and in order, and every
    /// response has the batch's real offset.
    #[test]
    fn the_log_has_each_batch_once_and_in_order(steps in prop::collection::vec(steps(), 0..120), is_distant: bool) {
        let mut world = World::default();
        if is_distant {
            // Time stands still here, so only a pace without intervals lets entries overlap.
            world.sequencer.pace.set_round_trip(Duration::from_millis(20));
            world.sequencer.pace.note_latency(Duration::ZERO);
        }
        for step in &steps {
            world.step(step);
            world.check();
        }
    }
}

#[test]
fn a_second_batch_never_overtakes_the_first_of_a_new_producer() {
    let (mut sequencer, none) = (Sequencer::default(), Producers::default());
    sequencer.enter(EPOCH, NOW).unwrap();
    let early = sequencer
        .append(new_batch(1, Some(1)), &none, NOW)
        .unwrap_err();
    assert_eq!(
        early,
        Error::Retry(RetryCause::EarlierBatchMissing),
        "to be tried again, no gap"
    );
    waiting(sequencer.append(new_batch(1, Some(0)), &none, NOW));
    waiting(sequencer.append(new_batch(1, Some(1)), &none, NOW));
}

#[test]
fn a_delayed_first_batch_is_not_overtaken_when_room_comes_and_goes() {
    let (mut sequencer, none) = (Sequencer::default(), Producers::default());
    sequencer.enter(EPOCH, NOW).unwrap();
    let mut refusal = |room, sequence, after_s| {
        sequencer.room.producers = room;
        let now = NOW + std::time::Duration::from_secs(after_s);
        let batch = new_batch(1, Some(sequence));
        sequencer.append(batch, &none, now).err()
    };
    for after_s in [0, 40, 80] {
        assert_eq!(
            refusal(0, 0, after_s),
            Some(Error::Retry(RetryCause::TooManyProducers))
        );
        assert_eq!(
            refusal(1, 1, after_s),
            Some(Error::Retry(RetryCause::EarlierBatchMissing))
        );
    }
    assert_eq!(refusal(1, 0, 81), None);
    assert_eq!(refusal(0, 1, 81), None, "it is known by now");
}

#[test]
fn a_forgotten_producer_goes_on_where_it_was() {
    let (mut sequencer, none) = (Sequencer::default(), Producers::default());
    sequencer.enter(EPOCH, NOW).unwrap();
    let first_try = sequencer
        .append(new_batch(1, Some(70)), &none, NOW)
        .unwrap_err();
    assert_eq!(first_try, Error::Retry(RetryCause::EarlierBatchMissing));
    let later = NOW + std::time::Duration::from_secs(120);
    waiting(sequencer.append(new_batch(1, Some(70)), &none, later));
}

#[test]
fn batches_beyond_the_allowance_stay_queued_until_the_excess_is_paid_off() {
    let (mut sequencer, none) = (Sequencer::default(), Producers::default());
    sequencer.enter(EPOCH, NOW).unwrap();
    let third = i32::try_from(GATHERED_BYTES_MIN / 3).unwrap();
    sequencer.allow(Some(third));
    let _first = waiting(sequencer.append(large_batch(0), &none, NOW));
    assert!(sequencer.next_entry(NOW).is_some());
    let _second = waiting(sequencer.append(large_batch(1), &none, NOW));
    for _ in 0..3 {
        assert!(sequencer.next_entry(NOW).is_none());
        sequencer.allow(Some(third));
    }
    assert!(sequencer.next_entry(NOW).is_some());
    let _third = waiting(sequencer.append(large_batch(2), &none, NOW));
    assert!(sequencer.next_entry(NOW).is_none());
    sequencer.allow(None);
    assert!(sequencer.next_entry(NOW).is_some());
}

#[cfg(debug_assertions)]
#[test]
#[should_panic(expected = "does not continue")]
fn a_debug_build_notices_a_sequence_gap_in_the_queue() {
    let mut sequencer = Sequencer::default();
    sequencer.enter(EPOCH, NOW).unwrap();

    let _first = sequencer.accept(new_batch(1, Some(0)));
    let _third = sequencer.accept(new_batch(1, Some(2)));
}

#[cfg(debug_assertions)]
#[test]
#[should_panic(expected = "could overtake a failed one")]
fn a_debug_build_notices_a_batch_that_is_queued_after_a_failure() {
    let mut sequencer = Sequencer::default();
    sequencer.enter(EPOCH, NOW).unwrap();
    sequencer.fail_pending(NOW);

    let _late = sequencer.accept(new_batch(1, None));
}
