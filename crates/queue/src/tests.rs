//! Compares the state machines with a table that has one row for each offset, and checks known faults of other queues.

#![allow(clippy::unwrap_used)]

mod order;
mod scenarios;

use std::collections::VecDeque;
use std::ops::Range;

use floe_model::{Offset, SubscriptionId, to_hex};
use proptest::prelude::{any, proptest};

use crate::*;

const ID: SubscriptionId = SubscriptionId(7);
const RULES: Rules = Rules {
    lock_ms: 100,
    deliveries_max: 4,
    locks_max: 6,
    open_max: 12,
    blocked_max: 0,
    dead_max: 3,
    backoff_ms: 10,
    backoff_max_ms: 25,
    jitter_percent: 0,
    delay_ms: 0,
    has_dead_letters: true,
    is_ordered: false,
};
const BATCH: i64 = 4;

/// What the committed steps say about one offset.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Row {
    failures: u16,
    due_ms: i64,
    /// Until then, a new leader reserves the record for its consumer.
    held_until_ms: i64,
    is_dead: bool,
    is_finished: bool,
    is_absent: bool,
    is_undecodable: bool,
    is_decided: bool,
    /// The holder and the end of its lock.
    lock: Option<(u64, i64)>,
}

struct World {
    rules: Rules,
    rows: Vec<Row>,
    key_of: fn(i64) -> Option<i64>,
    start: Offset,
    state: SharePartitions,
    leader: Delivery,
    pending: VecDeque<Step>,
    now: Now,
}

fn at(offsets: Range<i64>) -> Range<Offset> {
    Offset(offsets.start)..Offset(offsets.end)
}

impl World {
    fn new(count: usize, rules: Rules) -> Self {
        let mut state = SharePartitions::default();
        let begin = Step::Begin {
            number: 1,
            at: Offset::ZERO,
        };
        state.apply(ID, &begin, &at(0..0));
        let (leader, rows) = (
            Delivery::resume(state.get(ID).unwrap(), Now::default()),
            vec![Row::default(); count],
        );
        let mut world = Self {
            rules,
            rows,
            key_of: |_| None,
            start: Offset::ZERO,
            state,
            leader,
            pending: VecDeque::new(),
            now: Now::default(),
        };
        world.follow_rules();
        world
    }

    fn follow_rules(&mut self) {
        let end = self.end();
        self.leader.follow_order(&self.rules, self.now);
        if self.leader.has_delay(&self.rules) {
            let share = self.state.get(ID).unwrap();
            self.pending
                .extend(self.leader.follow_delay(share, end, &self.rules, self.now));
        }
    }

    fn append(&mut self) {
        let due_ms = self.now.monotonic_ms + i64::from(self.rules.delay_ms);
        self.rows.push(Row {
            due_ms,
            ..Row::default()
        });
        self.state.note_arrivals(self.end(), self.now.wall_ms);
        self.follow_rules();
    }

    fn claim(&mut self, holder: u64, offset: i64, delivery: u16) -> bool {
        let claim = Claim {
            offset: Offset(offset),
            delivery,
        };
        let claimed = self
            .leader
            .claim(Holder(holder), claim, self.end(), &self.rules, self.now);

        if claimed.is_ok() && offset >= self.start.0 {
            let row = &mut self.rows[offset as usize];
            let until_ms = self.now.monotonic_ms + i64::from(self.rules.lock_ms);
            assert!(
                !row.is_finished && !row.is_dead && !row.is_decided,
                "{row:?}"
            );
            assert_eq!(delivery, row.failures + 1);
            assert_eq!(row.lock.get_or_insert((holder, until_ms)).0, holder);
            row.due_ms = 0;
        }
        claimed.is_ok()
    }

    fn reopen(&mut self, offsets: &[i64]) -> Result<(), ReopenRefusal> {
        let before = self.leader.counts();
        let offsets = offsets.iter().copied().map(Offset).collect();
        let steps = self.leader.reopen(&offsets, &self.rules);

        assert!(steps.is_ok() || self.leader.counts() == before);
        self.pending.extend(steps?);
        Ok(())
    }

    fn end(&self) -> Offset {
        Offset(self.rows.len() as i64)
    }

    fn rows_of(&mut self, offsets: &Range<Offset>) -> &mut [Row] {
        &mut self.rows[offsets.start.0 as usize..offsets.end.0 as usize]
    }

    fn fetch(&mut self, holder: u64, records: u32, is_strict: bool) -> Vec<i64> {
        let (mut demand, mut floor, mut got) = (
            Demand::new(records, is_strict).native(is_strict),
            self.start,
            Vec::new(),
        );
        let mut is_alone = false;
        while let Some(wanted) = self.leader.wanted(floor..self.end(), &demand, &self.rules) {
            let end = Offset((wanted.end.0 + BATCH - 1) / BATCH * BATCH).min(self.end());
            let present = (wanted.start.0..end.0).filter(|it| !self.rows[*it as usize].is_absent);
            let read = Read {
                present: present.map(|it| at(it..it + 1)).collect(),
                covered: wanted.start..end,
                keys: self.read_keys(&wanted, end),
            };
            let (acquired, steps) =
                self.leader
                    .lock(Holder(holder), &read, &mut demand, &self.rules, self.now);
            self.pending.extend(steps);
            for one in acquired {
                let (now_ms, rules) = (self.now.monotonic_ms, self.rules);
                for row in self.rows_of(&one.offsets) {
                    assert!(
                        !row.is_finished && !row.is_dead && !row.is_absent,
                        "{row:?}"
                    );
                    assert!(row.lock.is_none() && row.due_ms <= now_ms, "{row:?}");
                    assert_eq!(one.delivery, row.failures + 1);
                    row.lock = Some((holder, now_ms + i64::from(rules.lock_ms)));
                }
                assert!(one.delivery <= rules.deliveries_max);
                is_alone |= one.delivery > 2 && one.delivery == rules.deliveries_max;
                (one.offsets.start.0..one.offsets.end.0).for_each(|it| self.check_order(it));
                got.extend(one.offsets.start.0..one.offsets.end.0);
            }
            floor = end;
        }
        assert!(got.is_sorted() && (!is_alone || got.len() == 1), "{got:?}");
        assert!(got.is_empty() || self.leader.counts().locked <= self.rules.locks_max);
        assert!(!is_strict || got.len() <= records as usize);
        got
    }

    fn acknowledge(&mut self, holder: u64, offsets: Range<i64>, outcome: Outcome) {
        let kept = at(offsets.start.max(self.start.0).min(offsets.end)..offsets.end);
        let is_held = self
            .rows_of(&kept)
            .iter()
            .all(|row| row.lock.is_some_and(|it| it.0 == holder));
        let one = [Acknowledgement {
            offsets: at(offsets),
            outcome,
        }];
        let outcome = one[0].outcome.clone();
        let steps = self
            .leader
            .acknowledge(Holder(holder), &one, &self.rules, self.now);
        assert_eq!(steps.is_ok(), is_held);
        let Ok(steps) = steps else { return };
        self.pending.extend(steps);
        let until_ms = self.now.monotonic_ms + i64::from(self.rules.lock_ms);
        for row in self.rows_of(&kept) {
            row.lock = (outcome == Outcome::Renew).then_some((holder, until_ms));
            row.is_decided |= outcome == Outcome::Accept;
        }
    }

    fn pass(&mut self, ms: i64) {
        self.now.monotonic_ms += ms;
        self.now.wall_ms += ms;
        self.follow_rules();
        self.pending.extend(self.leader.tick(&self.rules, self.now));
        for row in &mut self.rows {
            row.lock.take_if(|it| it.1 <= self.now.monotonic_ms);
        }
    }

    fn commit_one(&mut self) {
        let Some(step) = self.pending.pop_front() else {
            return;
        };
        let decoded = decode_steps(&encode_steps(&[(ID, step.clone())])).unwrap();
        // An entry whose outcome was unknown is repeated.
        for _ in 0..2 {
            self.state
                .apply(ID, &decoded[0].1, &(self.start..self.end()));
        }
        self.state.note_arrivals(self.end(), self.now.wall_ms);
        self.leader.committed(&step, self.now);
        match step {
            Step::Finish(offsets) => self.rows_of(&offsets).iter_mut().for_each(|row| {
                assert!(row.is_decided || row.is_absent || row.is_dead, "{row:?}");
                (row.is_finished, row.is_dead) = (true, false);
            }),
            Step::Fail {
                offsets,
                failures,
                backoff,
            } => self.rows_of(&offsets).iter_mut().for_each(|row| {
                assert_eq!(failures, row.failures + 1);
                (row.failures, row.due_ms) = (failures, backoff.until_ms);
                row.held_until_ms = 0;
            }),
            Step::Dead { offsets, .. } => self
                .rows_of(&offsets)
                .iter_mut()
                .for_each(|row| row.is_dead = true),
            Step::Reopen(offsets) => self.rows_of(&offsets).iter_mut().for_each(|row| {
                *row = Row {
                    is_absent: row.is_absent,
                    ..Row::default()
                };
            }),
            Step::Hold {
                offsets, backoff, ..
            } => {
                for row in self.rows_of(&offsets) {
                    row.held_until_ms = backoff.until_ms;
                }
            }
            Step::Delay { .. } | Step::Redriven(_) => {}
            Step::Begin { .. } | Step::Drop => unreachable!(),
        }
    }

    fn commit_all(&mut self) {
        while !self.pending.is_empty() {
            self.commit_one();
        }
    }

    fn fail_over(&mut self) {
        self.state = SharePartitions::decode(&self.state.encode()).unwrap();
        self.leader = Delivery::resume(self.state.get(ID).unwrap(), self.now);
        self.leader.take_over(self.end(), self.now);
        self.leader.trim_before(self.start);
        self.pending.clear();
        self.follow_rules();

        for row in &mut self.rows {
            row.lock = None;
            row.is_decided = false;
            row.due_ms = row.due_ms.max(row.held_until_ms);
        }
    }

    fn act(&mut self, (kind, one, other): (u8, u8, u8)) {
        let (holder, offset) = (u64::from(one % 3), i64::from(other) % self.end().0);
        let held = |row: &Row| row.lock.is_some_and(|it| it.0 == holder);
        let own = self
            .rows
            .iter()
            .position(held)
            .map_or(offset, |it| it as i64);
        let offsets = own..(own + 1 + i64::from(other % 3)).min(self.end().0);
        match kind % 24 {
            0..=4 => drop(self.fetch(holder, 1 + u32::from(other % 5), one % 2 == 0)),
            5 | 6 => self.acknowledge(holder, offsets, Outcome::Accept),
            7 | 8 => self.acknowledge(holder, offsets, Outcome::Release { delay_ms: None }),
            9 => self.acknowledge(holder, offsets, Outcome::Reject { reason: None }),
            10 => self.acknowledge(
                holder,
                offsets,
                [Outcome::Renew, Outcome::Return][usize::from(one % 2)].clone(),
            ),
            11 => self.acknowledge(holder, offset..offset + 1, Outcome::Accept),
            12 | 13 => (0..=other % 4).for_each(|_| self.commit_one()),
            14 => self.pass(i64::from(other % 120)),
            15 if one % 2 == 0 => self.fail_over(),
            15 => {
                self.pending.extend(
                    self.leader
                        .release_all(Holder(holder), &self.rules, self.now),
                );
                self.rows
                    .iter_mut()
                    .filter(|row| held(row))
                    .for_each(|row| row.lock = None);
            }
            16 => self.pending.extend(self.leader.finish_dead(at(0..offset))),
            17 => self
                .reopen(&[offset, offset + 1, offset / 2])
                .unwrap_or_default(),
            19 => self.append(),
            20 => drop(self.claim(holder, offset, u16::from(one / 3 % 3))),
            21 if one % 8 == 0 => self.pending.extend(self.leader.hand_over(self.now)),
            21 => self.pass(2_000),
            22 => self
                .leader
                .pass_unreadable(Offset(offset), &self.rules, self.now),
            18 => self.rows[offset as usize].is_absent = true,
            _ => {
                self.start = (self.start + i64::from(one % 2)).min(self.end());
                self.state.trim_before(self.start);
                self.leader.trim_before(self.start);
            }
        }
    }

    fn check(&self) {
        let (share, rows) = (
            self.state.get(ID).unwrap(),
            &self.rows[self.start.0 as usize..],
        );
        assert_eq!(
            share.lag(self.end()),
            rows.iter().filter(|it| !it.is_finished).count() as u64
        );
        let first = rows
            .iter()
            .position(|it| !it.is_finished)
            .unwrap_or(rows.len());
        assert_eq!(share.start_offset(), self.start + first as i64);
        let counts = self.leader.counts();
        assert_eq!(
            counts.locked,
            rows.iter().filter(|it| it.lock.is_some()).count() as u64
        );
        assert!(
            counts.open <= self.rules.open_max + self.rules.blocked_max + BATCH as u64,
            "{counts:?}"
        );
        let ends = rows.iter().filter_map(|it| Some(it.lock?.1));
        assert!(
            ends.min()
                .is_none_or(|end| self.leader.deadline_ms().is_some_and(|it| it <= end))
        );
    }
}

proptest! {
    #[test]
    fn every_history_agrees_with_the_table_and_can_be_drained(
        actions in proptest::collection::vec(any::<(u8, u8, u8)>(), 0..400),
        delay_ms in proptest::sample::select(vec![0, 150]),
        jitter_percent in 0..=100_u32,
    ) {
        let mut world = World::new(40, Rules { jitter_percent, delay_ms, ..RULES });
        for action in actions {
            world.act(action);
            world.check();
        }
        for _ in 0..150 {
            world.pass(200);
            world.pending.extend(world.leader.finish_dead(Offset::ZERO..world.end()));
            for offset in world.fetch(0, 5, true) {
                world.acknowledge(0, offset..offset + 1, Outcome::Accept);
            }
            world.commit_all();
        }
        assert_eq!(world.state.get(ID).unwrap().lag(world.end()), 0);
        assert_eq!(world.leader.counts(), Counts::default());
    }
}

const ROOMY: Rules = Rules {
    locks_max: 2_000,
    open_max: 20_000,
    dead_max: 1_000,
    deliveries_max: 5,
    ..RULES
};

#[test]
fn records_in_their_backoff_do_not_hold_up_new_ones_even_after_a_failover() {
    let mut world = World::new(6_000, ROOMY);
    for start in (0..5_000).step_by(1_000) {
        assert_eq!(world.fetch(0, 1_000, true).len(), 1_000);
        world.acknowledge(
            0,
            start..start + 1_000,
            Outcome::Release {
                delay_ms: Some(3_600_000),
            },
        );
    }
    world.commit_all();
    world.fail_over();
    assert_eq!(world.fetch(0, 2_000, true), Vec::from_iter(5_000..6_000));
    world.pass(3_600_000);
    assert_eq!(world.fetch(1, 1, true), [0]);
}

#[test]
fn the_backoff_doubles_up_to_its_limit() {
    let mut world = World::new(1, ROOMY);
    for backoff_ms in [10, 20, 25, 25] {
        assert_eq!(world.fetch(0, 1, true), [0]);
        world.acknowledge(0, 0..1, Outcome::Release { delay_ms: None });
        world.commit_all();
        world.pass(backoff_ms - 1);
        assert!(world.fetch(0, 1, true).is_empty());
        world.pass(1);
    }
}

#[test]
fn a_record_that_crashes_its_consumers_is_the_only_dead_one() {
    let mut world = World::new(500, ROOMY);
    for _ in 0..600 {
        let got = world.fetch(0, 500, false);
        if !got.contains(&123) {
            got.iter()
                .for_each(|&it| world.acknowledge(0, it..it + 1, Outcome::Accept));
        }
        for _ in 0..2 {
            world.pass(200);
            world.commit_all();
        }
    }
    let dead: Vec<_> = world
        .leader
        .dead()
        .map(|(offsets, it)| (offsets, it.deliveries))
        .collect();
    assert_eq!(dead, [(at(123..124), 5)]);
    assert_eq!(world.state.get(ID).unwrap().lag(world.end()), 1);
}

#[test]
fn a_huge_range_is_refused_at_once_and_a_long_reason_is_cut_between_characters() {
    let mut world = World::new(4, ROOMY);
    world.fetch(0, 4, true);
    let mut acknowledge = |offsets, outcome| {
        let one = Acknowledgement {
            offsets: at(offsets),
            outcome,
        };
        world
            .leader
            .acknowledge(Holder(0), &[one], &ROOMY, world.now)
    };
    assert_eq!(acknowledge(0..1 << 62, Outcome::Accept), Err(NotLocked));
    let steps = acknowledge(
        0..4,
        Outcome::Reject {
            reason: Some("€".repeat(100)),
        },
    )
    .unwrap();
    assert!(matches!(&steps[..], [Step::Dead { reason, .. }] if reason.len() == 198));
}

#[test]
fn steps_and_states_have_these_bytes() {
    let backoff = Backoff {
        until_ms: 9,
        length_ms: 8,
    };
    let steps = [
        Step::Begin {
            number: 3,
            at: Offset(1),
        },
        Step::Finish(at(2..5)),
        Step::Fail {
            offsets: at(5..6),
            failures: 2,
            backoff,
        },
        Step::Dead {
            offsets: at(6..7),
            failures: 1,
            reason: "x".into(),
        },
        Step::Reopen(at(3..4)),
        Step::Drop,
    ];
    let (steps, mut state) = (steps.map(|step| (ID, step)), SharePartitions::default());
    let golden = "01 06 07000302 0701040a 07020a0c021208 07030c0e010178 07040608 0705";
    assert_eq!(to_hex(&encode_steps(&steps)), golden.replace(' ', ""));
    steps[..5]
        .iter()
        .for_each(|(id, step)| state.apply(*id, step, &at(0..10)));
    let golden = "01 01 07030e 04 020400000000 060800000000 0a0c02120800 0c0e010000010178";
    assert_eq!(to_hex(&state.encode()), golden.replace(' ', ""));
}
