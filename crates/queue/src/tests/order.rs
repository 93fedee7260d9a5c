//! Ordered queues: random histories in which every delivery is compared with the table, and exact ones for each rule.

use super::*;

const RELEASE: Outcome = Outcome::Release { delay_ms: None };
const ORDERED: Rules = Rules {
    is_ordered: true,
    blocked_max: 1_000,
    ..ROOMY
};

impl World {
    fn keyed(count: usize, rules: Rules, key_of: fn(i64) -> Option<i64>) -> Self {
        Self {
            key_of,
            ..Self::new(count, rules)
        }
    }

    /// The keys that a read of `wanted` finds, if the leader asks for them.
    pub(super) fn read_keys(&self, wanted: &Range<Offset>, end: Offset) -> Option<Keys> {
        let start = self.leader.first_unknown_key(wanted)?;
        let mut keys = Keys {
            offsets: start..end,
            ..Keys::default()
        };

        for offset in start.0..end.0 {
            let row = &self.rows[offset as usize];
            if row.is_undecodable {
                keys.undecodable.push(at(offset..offset + 1));
            } else if let Some(key) = (self.key_of)(offset)
                && !row.is_absent
            {
                keys.keyed.push(KeyedRecord {
                    key: KeyHash::of(&key.to_be_bytes()),
                    offset: Offset(offset),
                });
            }
        }
        Some(keys)
    }

    /// Asserts that the earlier records with the key of a delivered one are finished, or are gone and not running.
    pub(super) fn check_order(&self, delivered: i64) {
        let key = (self.key_of)(delivered);
        if key.is_none() || !self.rules.is_ordered {
            return;
        }

        for earlier in (self.start.0..delivered).filter(|it| (self.key_of)(*it) == key) {
            let row = &self.rows[earlier as usize];
            assert!(
                row.is_finished || (row.is_absent && row.lock.is_none()),
                "{delivered} overtakes {earlier}: {row:?}"
            );
        }
    }

    fn set_ordered(&mut self, is_ordered: bool) {
        self.rules.is_ordered = is_ordered;
        self.pass(0);
    }

    fn fetch_all(&mut self) -> Vec<i64> {
        self.fetch(0, 2_000, true)
    }

    fn settle(&mut self, offset: i64, outcome: Outcome) {
        self.acknowledge(0, offset..offset + 1, outcome);
        self.commit_all();
    }
}

fn two_keys(offset: i64) -> Option<i64> {
    Some(offset % 2)
}

proptest! {
    #[test]
    fn no_history_lets_a_record_overtake_its_key_and_each_can_be_drained(
        actions in proptest::collection::vec(any::<(u8, u8, u8)>(), 0..400),
        delay_ms in proptest::sample::select(vec![0, 150]),
        is_switched in any::<bool>(),
    ) {
        let rules = Rules { is_ordered: true, blocked_max: 9, delay_ms, ..RULES };
        let mut world = World::keyed(40, rules, |it| (it % 7 != 3).then_some(it * it % 5));
        for action in actions {
            if is_switched && action.0 >= 240 {
                world.set_ordered(action.1 % 2 == 0);
            }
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
        assert_eq!(world.leader.key_bytes(), 0);
    }
}

#[test]
fn a_successor_waits_for_the_commit_the_retry_and_the_dead_letter() {
    let mut world = World::keyed(6, ORDERED, |it| (it < 4).then_some(0));
    assert_eq!(world.fetch_all(), [0, 4, 5]);

    world.acknowledge(0, 0..1, Outcome::Accept);
    assert!(world.fetch_all().is_empty());
    world.commit_all();
    assert_eq!(world.fetch_all(), [1]);

    world.settle(1, RELEASE);
    assert!(world.fetch_all().is_empty());
    world.pass(10);
    assert_eq!(world.fetch_all(), [1]);

    world.settle(1, Outcome::Reject { reason: None });
    assert!(world.fetch_all().is_empty());
    world.pending.extend(world.leader.finish_dead(at(1..2)));
    world.commit_all();
    assert_eq!(world.fetch_all(), [2]);
}

#[test]
fn a_new_leader_waits_for_claims_and_reads_the_keys_of_claimed_and_waiting_records() {
    let mut world = World::keyed(9, ORDERED, |it| Some(it % 3));
    assert_eq!(world.fetch_all(), [0, 1, 2]);
    let delay_ms = Some(60_000);
    world.settle(0, Outcome::Release { delay_ms });

    world.fail_over();
    world.pass(99);
    assert!(world.fetch_all().is_empty());
    assert_eq!(world.leader.purge(world.end()).0, None);
    assert!(world.claim(1, 1, 1));

    world.pass(1);
    assert_eq!(world.fetch_all(), [2]);
}

#[test]
fn a_new_leader_without_unfinished_records_delivers_at_once() {
    let mut world = World::keyed(1, ORDERED, two_keys);
    assert_eq!(world.fetch_all(), [0]);
    world.settle(0, Outcome::Accept);

    world.fail_over();
    world.append();
    assert_eq!(world.fetch_all(), [1]);
}

#[test]
fn a_job_can_be_claimed_beyond_more_blocked_records_than_may_be_open() {
    let rules = Rules {
        open_max: 10,
        ..ORDERED
    };
    let mut world = World::keyed(101, rules, |it| Some(it / 100));
    assert_eq!(world.fetch_all(), [0, 100]);

    world.fail_over();
    assert!(world.claim(0, 100, 1));
}

#[test]
fn a_running_job_that_compaction_has_removed_stays_ahead_of_its_successor() {
    let mut world = World::keyed(2, ORDERED, |_| Some(0));
    assert_eq!(world.fetch_all(), [0]);
    world.rows[0].is_absent = true;

    world.fail_over();
    world.pass(60);
    assert!(world.claim(0, 0, 1));
    world.pass(60);
    assert!(world.fetch_all().is_empty());

    world.settle(0, RELEASE);
    assert_eq!(world.fetch_all(), [1]);
}

#[test]
fn a_record_whose_key_cannot_be_read_is_delivered_alone() {
    let mut world = World::keyed(3, ORDERED, Some);
    world.rows[1].is_undecodable = true;

    for offset in 0..3 {
        assert_eq!(world.fetch_all(), [offset]);
        assert!(world.fetch_all().is_empty());
        world.settle(offset, Outcome::Accept);
    }
}

#[test]
fn at_the_limit_on_blocked_records_other_keys_and_redrives_wait() {
    let rules = Rules {
        blocked_max: 20,
        ..ORDERED
    };
    let mut world = World::keyed(23, rules, |it| Some(i64::from(it % 22 != 0)));
    assert_eq!(world.fetch_all(), [0, 1]);
    world.settle(0, Outcome::Accept);

    assert!(world.fetch_all().is_empty());
    assert_eq!(world.reopen(&[0]), Err(ReopenRefusal::Full));
    let longest = LongestKey {
        first_offset: Offset(1),
        successors: 20,
    };
    assert_eq!(world.leader.longest_key(), Some(longest));

    world.settle(1, Outcome::Accept);
    assert_eq!(world.fetch_all(), [2, 22]);
}

#[test]
fn a_redriven_record_precedes_the_waiting_ones_of_its_key_but_not_the_running_one() {
    let mut world = World::keyed(3, ORDERED, |_| Some(0));
    assert_eq!(world.fetch_all(), [0]);
    world.settle(0, Outcome::Accept);
    assert_eq!(world.fetch_all(), [1]);

    world.reopen(&[0, 2]).unwrap();
    world.commit_all();
    assert_eq!(world.fetch_all(), [0]);

    world.settle(1, Outcome::Accept);
    assert!(world.fetch_all().is_empty());
    world.settle(0, Outcome::Accept);
    assert_eq!(world.fetch_all(), [2]);
}

#[test]
fn switching_the_setting_applies_to_the_next_deliveries() {
    let mut world = World::keyed(8, ORDERED, two_keys);
    world.set_ordered(false);
    assert_eq!(world.fetch(0, 3, true), [0, 1, 2]);

    world.set_ordered(true);
    world.settle(1, Outcome::Accept);
    world.settle(2, Outcome::Accept);
    assert_eq!(world.fetch_all(), [3]);

    world.set_ordered(false);
    assert_eq!(world.fetch_all(), [4, 5, 6, 7]);
    assert_eq!(world.leader.key_bytes(), 0);
}

#[test]
fn a_trim_releases_the_next_record_and_a_purge_takes_the_blocked_ones() {
    let mut world = World::keyed(8, ORDERED, two_keys);
    assert_eq!(world.fetch_all(), [0, 1]);

    world.start = Offset(3);
    assert_eq!(world.leader.trim_before(world.start), 3);
    assert_eq!(world.fetch_all(), [3, 4]);

    let (count, steps) = world.leader.purge(world.end());
    assert_eq!((count, steps), (Some(3), vec![Step::Finish(at(5..8))]));
}
