//! Exact histories of throttled retries, jitter, delays, handovers and redrives.

use floe_model::{PartitionIndex, TopicId, TopicIdPartition};

use super::*;

const RELEASE: Outcome = Outcome::Release { delay_ms: None };
const HOUR_MS: i64 = 3_600_000;
const DELAYED: Rules = Rules {
    delay_ms: 60_000,
    ..ROOMY
};

impl World {
    /// Fetches as a Kafka client, and commits one outcome for all records. Returns how many there were.
    fn poll(&mut self, outcome: &Outcome) -> usize {
        let got = self.fetch(0, 512, false);
        for &offset in &got {
            self.acknowledge(0, offset..offset + 1, outcome.clone());
        }
        self.commit_all();
        got.len()
    }
}

fn without_backoff(records: usize, deliveries_max: u16) -> World {
    World::new(
        records,
        Rules {
            deliveries_max,
            backoff_ms: 0,
            ..ROOMY
        },
    )
}

#[test]
fn retries_have_the_batch_sizes_of_kafka() {
    let cases = [
        (512, 2, vec![512, 512, 0]),
        (
            100,
            5,
            [&[100, 100, 100, 50][..], &[1; 50], &[50], &[1; 50], &[0]].concat(),
        ),
        (500, 10, [&[500; 5][..], &[250, 125, 62, 31, 1]].concat()),
        (
            512,
            10,
            [
                &[512; 5][..],
                &[256, 128, 64, 32],
                &[1; 32],
                &[32],
                &[1; 32],
                &[64, 32],
            ]
            .concat(),
        ),
    ];

    for (records, deliveries_max, expected) in cases {
        let mut world = without_backoff(records, deliveries_max);
        let sizes: Vec<_> = expected.iter().map(|_| world.poll(&RELEASE)).collect();
        assert_eq!(sizes, expected);
    }
}

#[test]
fn scattered_retries_come_in_two_halves_without_new_records_also_after_a_failover() {
    let mut world = without_backoff(200, 5);
    for row in world.rows.iter_mut().step_by(2) {
        row.is_absent = true;
    }
    for _ in 0..3 {
        world.poll(&RELEASE);
    }

    world.fail_over();
    world.append();
    assert_eq!([(); 3].map(|()| world.poll(&Outcome::Accept)), [50, 50, 1]);
}

#[test]
fn a_native_consumer_gets_the_second_of_two_deliveries_alone() {
    let mut world = without_backoff(4, 2);
    world.poll(&RELEASE);

    assert_eq!(world.fetch(0, 4, true), [0]);
}

#[test]
fn jitter_spreads_one_release_over_the_last_part_of_the_backoff() {
    let rules = Rules {
        backoff_ms: 1_000,
        backoff_max_ms: 1_000,
        jitter_percent: 40,
        ..ROOMY
    };
    let mut world = World::new(500, rules);
    world.fetch(0, 500, true);
    world.acknowledge(0, 0..500, RELEASE);
    assert_eq!(world.pending.len(), 16);
    world.commit_all();

    let [early, first, second] = [599, 200, 201].map(|ms| {
        world.pass(ms);
        world.poll(&Outcome::Accept)
    });
    assert_eq!((early, first + second), (0, 500));
    assert!(first > 0 && second > 0);
}

#[test]
fn a_delay_continues_across_failovers_and_needs_one_timer() {
    let mut world = World::new(0, DELAYED);
    world.commit_all();
    for _ in 0..2 {
        world.append();
        world.pass(20_000);
        world.fail_over();
    }

    assert!(!world.leader.is_drained(world.end() + 1));
    for due_ms in [60_000, 80_000] {
        assert!(world.leader.is_drained(world.end()));
        world.pass(due_ms - 1 - world.now.monotonic_ms);
        assert_eq!(world.leader.deadline_ms(), Some(due_ms));
        assert_eq!(world.poll(&Outcome::Accept), 0);

        world.pass(1);
        assert!(!world.leader.is_drained(world.end()));
        assert_eq!(world.poll(&Outcome::Accept), 1);
    }

    world.pass(7 * 24 * HOUR_MS);
    assert_eq!(world.leader.deadline_ms(), None);
    assert!(world.pending.is_empty());
}

#[test]
fn a_clock_that_was_ahead_does_not_prolong_a_delay() {
    let mut world = World::new(0, DELAYED);
    world.commit_all();
    world.now.wall_ms += 1_000 * HOUR_MS;
    world.append();
    world.now.wall_ms -= 1_000 * HOUR_MS;
    world.fail_over();

    assert_eq!(world.poll(&Outcome::Accept), 0);
    world.pass(60_000);
    assert_eq!(world.poll(&Outcome::Accept), 1);
}

#[test]
fn removing_the_delay_frees_the_records_and_the_state() {
    let mut world = World::new(3, DELAYED);
    assert_eq!(world.poll(&Outcome::Accept), 0);

    world.rules = ROOMY;
    world.pass(0);
    world.commit_all();
    assert_eq!(world.state, World::new(3, ROOMY).state);
    assert_eq!(world.poll(&Outcome::Accept), 3);
}

#[test]
fn after_a_handover_only_claims_get_the_running_jobs_until_the_hold_ends() {
    let mut world = World::new(
        4,
        Rules {
            lock_ms: 30_000,
            ..ROOMY
        },
    );
    world.fetch(0, 3, true);
    world.pending.extend(world.leader.hand_over(world.now));
    assert!(world.fetch(1, 9, true).is_empty());
    world.acknowledge(0, 0..1, Outcome::Accept);
    world.commit_all();
    world.fail_over();

    assert_eq!(world.fetch(1, 9, true), [3]);
    assert_eq!(
        [0, 1, 1, 3].map(|it| world.claim(0, it, 1)),
        [false, true, true, false]
    );
    assert!(!world.claim(0, 2, 2));

    world.pass(5_000);
    assert_eq!(world.fetch(1, 9, true), [2]);
}

#[test]
fn a_purge_after_a_handover_waits_for_the_claim_or_the_end_of_the_hold() {
    for (is_claimed, purged) in [(true, 3), (false, 4)] {
        let mut world = World::new(4, ROOMY);
        world.fetch(0, 1, true);
        world.pending.extend(world.leader.hand_over(world.now));
        world.commit_all();
        world.fail_over();
        assert_eq!(world.leader.purge(Offset(4)), (None, Vec::new()));

        if is_claimed {
            assert!(world.claim(0, 0, 1));
        } else {
            world.pass(5_000);
        }
        assert_eq!(world.leader.purge(Offset(4)).0, Some(purged));
        assert_eq!(world.leader.counts().locked, u64::from(is_claimed));
    }
}

#[test]
fn a_claim_after_a_crash_leaves_the_earlier_records_to_others() {
    let mut world = World::new(4, ROOMY);
    world.fetch(0, 3, true);
    world.fail_over();

    assert!(world.claim(0, 2, 1));
    assert!(!world.claim(0, i64::MAX, 1));
    assert_eq!(world.fetch(1, 9, true), [0, 1, 3]);
}

#[test]
fn only_finished_offsets_below_the_start_are_ignored() {
    let mut world = World::new(6, ROOMY);
    world.fetch(0, 6, true);
    world.acknowledge(0, 0..2, Outcome::Accept);
    world.acknowledge(0, 4..5, Outcome::Accept);
    world.commit_all();

    let mut accept = |offsets| {
        let one = Acknowledgement {
            offsets: at(offsets),
            outcome: Outcome::Accept,
        };
        world
            .leader
            .acknowledge_from_start(Holder(0), &[one], &ROOMY, world.now)
    };
    assert_eq!(accept(0..1), Ok(Vec::new()));
    assert_eq!(accept(0..6), Err(NotLocked));
    assert_eq!(accept(0..4), Ok(vec![Step::Finish(at(2..4))]));
}

#[test]
fn a_trim_counts_the_records_whose_failure_is_being_committed() {
    let mut world = World::new(3, ROOMY);
    world.fetch(0, 3, true);
    world.acknowledge(0, 0..1, Outcome::Accept);
    world.acknowledge(0, 1..3, RELEASE);

    assert_eq!(world.leader.trim_before(Offset(3)), 2);
}

fn position(partition: u32) -> RedrivePosition {
    let letters = TopicIdPartition {
        topic_id: TopicId([1; 16]),
        partition: PartitionIndex(partition),
    };
    RedrivePosition {
        letters,
        last_letter: Offset(5),
        pass: 2,
    }
}

#[test]
fn a_redrive_that_is_repeated_at_any_moment_reopens_its_record_once() {
    let redrive = |world: &mut World| {
        let steps = world
            .leader
            .redrive(&[Offset(0)].into(), position(0), &ROOMY);
        steps.map(|steps| world.pending.extend(steps))
    };
    let mut world = World::new(1, ROOMY);
    world.poll(&Outcome::Accept);

    redrive(&mut world).unwrap();
    assert_eq!(redrive(&mut world), Err(ReopenRefusal::Settling));
    world.fail_over();

    for expected in [[1, 0], [0, 0]] {
        for deliveries in expected {
            redrive(&mut world).unwrap();
            world.commit_all();
            assert_eq!(world.poll(&Outcome::Accept), deliveries);
        }
        world.fail_over();
    }
}

#[test]
fn a_reset_keeps_the_newest_redrive_positions() {
    let mut world = World::new(0, ROOMY);
    world
        .pending
        .extend((0..20).map(position).map(Step::Redriven));
    world.commit_all();
    world.state.apply(
        ID,
        &Step::Begin {
            number: 2,
            at: Offset::ZERO,
        },
        &at(0..0),
    );
    world.fail_over();

    let is_kept = |it: &u32| {
        world
            .leader
            .is_redriven(position(*it).letters, 2, Offset(5))
    };
    assert!((0..20).filter(is_kept).eq(12..20));
}

#[test]
fn the_steps_and_the_history_of_level_17_have_these_bytes() {
    let hold = Step::Hold {
        offsets: at(0..1),
        failures: 2,
        backoff: Backoff::starting(1, 8),
    };
    let steps = [
        hold,
        Step::Delay { length_ms: 9 },
        Step::Redriven(position(3)),
    ]
    .map(|it| (ID, it));
    let id = "01".repeat(16);
    let golden = format!("01 03 07060002021208 070709 0708{id}030a02");
    assert_eq!(to_hex(&encode_steps(&steps)), golden.replace(' ', ""));

    let mut state = World::new(0, ROOMY).state;
    for (_, step) in &steps {
        state.apply(ID, step, &at(0..4));
    }
    state.note_arrivals(Offset(4), 6);
    let golden = format!("01 01 070102 01 000202120800  01 01 07 09 00 01080c 01{id}030a02");
    assert_eq!(to_hex(&state.encode()), golden.replace(' ', ""));
}
