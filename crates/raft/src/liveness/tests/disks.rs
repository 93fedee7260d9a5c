//! Leadership and elections on slow and hanging disks.

use super::*;

#[test]
fn a_slow_disk_campaigns_last_and_extends_timeouts_only_while_the_majority_needs_it() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(Some(OTHER), 1), ms(0));
    let disks = SlowDisks {
        latencies: [(ME, ms(1000))].into(),
        avoided: [ME].into(),
        ..SlowDisks::default()
    };
    liveness.set_slow_disks(disks, ms(0));
    assert_eq!(liveness.disk_patience(GROUP), Duration::ZERO);
    assert!(liveness.may_abstain(GROUP));
    assert_eq!(liveness.turn(GROUP, &liveness.groups[&GROUP]), STAGGER);

    liveness.refused(OTHER, ms(10));
    assert_eq!(liveness.disk_patience(GROUP), ms(6000));
    assert!(!liveness.may_abstain(GROUP));
    assert_eq!(liveness.due(ms(2000), 1), [DueAction::Campaign(GROUP)]);
    assert!(liveness.next_due() >= Some(ms(8000)));

    liveness.set_slow_disks(SlowDisks::default(), ms(3000));
    assert!(liveness.next_due() < Some(ms(5000)));
}

fn writes(completed: u64, completed_ms: u64, running_ms: u64) -> floe_journal::WorkTime {
    floe_journal::WorkTime {
        completed,
        completed_time: ms(completed_ms),
        running_for: ms(running_ms),
    }
}

#[test]
fn a_slow_local_write_extends_timeouts_before_any_report_arrives() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(Some(ME), 1), ms(0));
    for (at, work, patience) in [
        (150, writes(10, 100, 49), 0),
        (300, writes(10, 100, 200), 1200),
        (450, writes(11, 400, 0), 1800),
        (2400, writes(20, 410, 0), 1800),
        (2550, writes(30, 420, 0), 0),
        (5500, writes(30, 420, 2900), 17_400),
        (5650, writes(30, 420, 3050), 0),
        (9000, writes(130, 4420, 500), 3000),
    ] {
        liveness.sample_writes(work, ms(at));
        assert_eq!(liveness.disk_patience(GROUP), ms(patience), "at {at} ms");
    }
    let only_mine = SlowDisks {
        latencies: [(ME, ms(500))].into(),
        avoided: [ME].into(),
        ..SlowDisks::default()
    };
    liveness.set_slow_disks(only_mine, ms(9000));
    assert_eq!(liveness.disk_patience(GROUP), Duration::ZERO);
}

#[test]
fn on_slow_disks_a_fenced_leader_gets_time_for_its_confirmation() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.beat(OTHER, &beat(1, 0, &[(GROUP, 1)]), ms(0));
    liveness.update(GROUP, facts(Some(OTHER), 1), ms(0));
    liveness.sample_writes(writes(1, 1000, 0), ms(60_000));
    let withdrawal = Beat {
        withdrawn: vec![GROUP],
        ..beat(1, 1, &[])
    };
    liveness.beat(OTHER, &withdrawal, ms(60_000));
    assert!(!liveness.is_leaderless(GROUP, ms(63_000)));
    assert!(liveness.is_leaderless(GROUP, ms(63_300)));
}

#[test]
fn a_node_whose_disk_hangs_neither_leads_nor_votes_until_it_recovers() {
    let mut liveness = liveness();
    let limit = liveness.config.disk_hangs_after;
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(Some(ME), 1), ms(0));
    assert_eq!(liveness.set_writing_for(limit / 2, ms(5)).fences, []);
    assert_eq!(liveness.set_writing_for(limit, ms(10)).fences, [GROUP]);
    assert_eq!(liveness.leading(), 0);
    assert!(!liveness.may_vote(GROUP));
    liveness.set_writing_for(Duration::ZERO, ms(20));
    assert!(liveness.may_vote(GROUP));
    assert_eq!(liveness.due(ms(20), 1), [DueAction::Confirm(GROUP)]);
    assert!(liveness.confirmed(GROUP, LeaderEpoch(1)));
}

#[test]
fn a_node_whose_disk_hangs_yields_to_an_unreachable_voter_only_if_that_one_is_running() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(Some(ME), 1), ms(0));
    liveness.refused(THIRD, ms(5));
    let limit = liveness.config.disk_hangs_after;
    assert_eq!(liveness.set_writing_for(limit, ms(10)).fences, []);
    let effects = liveness.set_cut_off_peers([THIRD].into(), ms(20));
    assert_eq!(effects.fences, [GROUP]);
}

fn leading() -> Liveness {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(Some(ME), 1), ms(0));
    liveness
}

fn report_latency(liveness: &mut Liveness, nodes: &[NodeId], latency: Duration, now: Duration) {
    let disks = SlowDisks {
        latencies: nodes.iter().map(|&node| (node, latency)).collect(),
        ..SlowDisks::default()
    };
    liveness.set_slow_disks(disks, now);
}

/// The second in which a leader whose write never completes is fenced, given the latency that `peers` report.
fn yields_at(peers: &[NodeId], latency_ms: fn(u64) -> u64) -> Option<u64> {
    let mut liveness = leading();
    (0..600).find(|&second| {
        let now = ms(second * 1000);
        report_latency(&mut liveness, peers, ms(latency_ms(second)), now);
        liveness.set_writing_for(now, now).fences == [GROUP]
    })
}

#[test]
fn a_leader_whose_disk_hangs_yields_only_to_a_majority_that_can_write() {
    let both = [OTHER, THIRD];
    assert_eq!(yields_at(&[], |_| 0), Some(7), "no reports");
    assert_eq!(yields_at(&both, |_| 300), Some(7), "busy peers");
    assert_eq!(yields_at(&both, |_| 2000), Some(18), "slow peers");
    assert_eq!(yields_at(&both, |at| at * 1000), None);
    assert_eq!(yields_at(&[OTHER], |at| at * 1000), None);
    let probed_late = |at: u64| at.saturating_sub(4) * 1000;
    assert_eq!(yields_at(&both, probed_late), None);
    let resuming = |at| if at <= 30 { at * 1000 } else { 0 };
    assert_eq!(yields_at(&both, resuming), Some(33));
}

#[test]
fn a_stall_of_any_length_explains_missing_commits_only_if_the_majority_needs_that_disk() {
    let (mut liveness, hour) = (leading(), ms(3_600_000));
    report_latency(&mut liveness, &[ME, OTHER, THIRD], ms(1000), hour);
    assert!(!liveness.is_waiting_for_disks(GROUP, hour));
    report_latency(&mut liveness, &[OTHER, THIRD], hour, hour);
    assert!(liveness.is_waiting_for_disks(GROUP, hour));
    report_latency(&mut liveness, &[ME], hour, hour);
    assert!(!liveness.is_waiting_for_disks(GROUP, hour));
    assert!(liveness.can_others_take_over(GROUP));
    liveness.refused(THIRD, hour);
    assert!(liveness.is_waiting_for_disks(GROUP, hour));
    assert!(!liveness.can_others_take_over(GROUP));
}

#[test]
fn a_leader_does_not_yield_to_replicas_whose_journals_are_full() {
    let (mut liveness, hour) = (leading(), ms(3_600_000));
    let mut is_excused = |behind: &[NodeId]| {
        let disks = SlowDisks {
            behind: behind.iter().copied().collect(),
            ..SlowDisks::default()
        };
        liveness.set_slow_disks(disks, hour);
        liveness.is_waiting_for_disks(GROUP, hour)
    };

    assert!(is_excused(&[OTHER, THIRD]));
    assert!(is_excused(&[ME, OTHER]));
    assert!(!is_excused(&[ME]));
    assert!(!is_excused(&[OTHER]));
}
