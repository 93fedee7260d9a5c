#![allow(clippy::unwrap_used)]

use std::sync::atomic::{AtomicI64, Ordering};

use super::*;

const DAY_MS: i64 = 86_400_000;
const START_MS: i64 = 1_800_000_000_000;

/// A machine's clocks, moved by hand.
#[derive(Default)]
struct HandClock {
    passed_ms: AtomicI64,
    skew_ms: AtomicI64,
}

impl HandClock {
    fn pass(&self, ms: i64) {
        self.passed_ms.fetch_add(ms, Ordering::Relaxed);
    }

    fn jump(&self, ms: i64) {
        self.skew_ms.fetch_add(ms, Ordering::Relaxed);
    }
}

impl Clock for HandClock {
    fn now(&self) -> Duration {
        Duration::from_millis(self.passed_ms.load(Ordering::Relaxed).unsigned_abs())
    }

    fn wall_ms(&self) -> i64 {
        let passed_ms = self.passed_ms.load(Ordering::Relaxed);
        START_MS + passed_ms + self.skew_ms.load(Ordering::Relaxed)
    }
}

fn clock() -> (Arc<HandClock>, ClusterClock) {
    let machine = Arc::new(HandClock::default());
    let clock = ClusterClock::new(machine.clone());
    (machine, clock)
}

#[test]
fn of_three_clocks_the_one_that_is_off_goes_by_the_others() {
    let (machine, clock) = clock();
    clock.compare(&[3 * DAY_MS, -9_999]);
    assert_eq!(clock.wall_ms(), START_MS, "another one is off");
    assert_eq!(clock.verdict(), Verdict::Right);

    machine.jump(3 * DAY_MS);
    machine.pass(1_000);
    assert_eq!(clock.wall_ms(), START_MS + 1_000, "before anybody is asked");
    clock.compare(&[-3 * DAY_MS, -3 * DAY_MS + 20]);
    assert_eq!(clock.wall_ms(), START_MS + 1_020);
    assert_eq!(clock.deletion_time().wall_ms, START_MS + 1_020);
    assert!(clock.deletion_time().is_of_majority);
    assert_eq!(clock.verdict(), Verdict::Wrong);

    machine.jump(-3 * DAY_MS);
    clock.compare(&[0, 20]);
    assert_eq!(clock.verdict(), Verdict::Right);
}

#[test]
fn of_two_clocks_each_node_keeps_its_own_and_deletes_by_the_earlier() {
    let (machine, clock) = clock();
    clock.compare(&[DAY_MS]);
    assert_eq!(clock.wall_ms(), START_MS);
    assert_eq!(clock.deletion_time().wall_ms, START_MS);
    assert_eq!(clock.verdict(), Verdict::Right);
    machine.jump(2 * DAY_MS);
    clock.compare(&[-DAY_MS]);
    assert_eq!(clock.wall_ms(), START_MS + 2 * DAY_MS);
    assert_eq!(clock.deletion_time().wall_ms, START_MS + DAY_MS);
    assert!(!clock.deletion_time().is_of_majority);
    assert_eq!(clock.verdict(), Verdict::Disputed);
}

#[test]
fn two_against_two_are_no_majority() {
    let (_, clock) = clock();
    clock.compare(&[0, -DAY_MS, -DAY_MS]);
    assert_eq!(clock.wall_ms(), START_MS);
    assert_eq!(clock.deletion_time().wall_ms, START_MS - DAY_MS);
    clock.compare(&[-DAY_MS, -DAY_MS, -DAY_MS]);
    assert_eq!(clock.wall_ms(), START_MS - DAY_MS);
}

#[test]
fn a_node_alone_has_only_its_own_clock() {
    let (machine, clock) = clock();
    clock.compare(&[DAY_MS, DAY_MS]);
    clock.compare(&[]);
    assert!(!clock.knows_others());
    machine.jump(DAY_MS);
    assert_eq!(clock.wall_ms(), START_MS + DAY_MS);
    assert_eq!(clock.deletion_time().wall_ms, START_MS + DAY_MS);
}

#[test]
fn a_jump_is_corrected_at_once_and_told_once() {
    let (machine, clock) = clock();
    let mut comparison = Comparison::begun_by(&clock);
    assert_eq!(comparison.advance(&clock, &[0, 0]), None);
    machine.jump(-3 * DAY_MS);
    assert_eq!(clock.wall_ms(), START_MS);
    // For a few seconds, the known offsets of the other clocks still date from before the jump.
    assert_eq!(comparison.advance(&clock, &[0, 0]), Some(Verdict::Wrong));
    for second in 1..20 {
        machine.pass(1_000);
        let offset_ms = if second < 9 { 0 } else { 3 * DAY_MS };
        assert_eq!(comparison.advance(&clock, &[offset_ms; 2]), None);
        assert_eq!(clock.wall_ms(), START_MS + second * 1_000);
    }
    assert_eq!(comparison.advance(&clock, &[]), None, "nobody is heard");
    machine.jump(3 * DAY_MS);
    machine.pass(REPORTED_AGAIN_WITHIN.as_millis().try_into().unwrap());
    assert_eq!(comparison.advance(&clock, &[0, 0]), Some(Verdict::Right));
    assert_eq!(comparison.advance(&clock, &[0, 0]), None);
}

#[test]
fn how_far_a_clock_is_off_is_told_and_whether_anybody_knows() {
    let difference = |offsets_ms: &[i64]| {
        let (_, clock) = clock();
        clock.compare(offsets_ms);
        let found = clock.difference();
        found.map(|found| (found.ahead_ms, found.is_disputed))
    };
    assert_eq!(difference(&[3 * DAY_MS, 5]), None, "another one is off");
    assert_eq!(difference(&[DAY_MS, DAY_MS]), Some((-DAY_MS, false)));
    assert_eq!(difference(&[-DAY_MS]), Some((DAY_MS, true)));
}

#[test]
fn the_bounds_stay_right_when_the_nodes_that_overruled_a_slow_clock_fall_silent() {
    let (machine, clock) = clock();
    let bounds = || {
        let bounds = clock.bounds();
        [bounds.earliest_ms - START_MS, bounds.latest_ms - START_MS]
    };
    machine.jump(-DAY_MS);
    clock.compare(&[DAY_MS]);
    assert_eq!(bounds(), [-DAY_MS, 0], "either clock may be right");
    clock.compare(&[DAY_MS, DAY_MS]);
    assert_eq!(bounds(), [0, 0]);
    machine.pass(5);
    clock.compare(&[DAY_MS]);
    assert_eq!(bounds(), [5, 5]);
    clock.compare(&[]);
    assert_eq!(bounds(), [5 - DAY_MS, 5]);
}

#[test]
fn the_bounds_ignore_a_fast_peer_that_a_majority_has_overruled() {
    let (_, clock) = clock();
    clock.compare(&[0, DAY_MS]);
    clock.compare(&[DAY_MS]);
    assert_eq!(clock.bounds().latest_ms, START_MS);
}
