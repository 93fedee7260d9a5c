//! The order and the number of elections when many groups lose their leader.

use super::*;
use crate::liveness::priority::{BACKLOG_FROM, BATCH, RUNNING_MAX, RUNNING_MAX_BACKLOG};

/// A time at which every voter's turn has come, if the leader failed at time zero.
const OVERDUE: Duration = Duration::from_secs(2);
const WEEK: Duration = Duration::from_secs(7 * 86_400);

/// Partitions in which `first` is the first candidate after `OTHER` has failed.
pub(super) fn partitions(first: NodeId, count: usize) -> Vec<RaftGroupId> {
    let facts = facts(Some(OTHER), 1);
    let is_first = |group: &RaftGroupId| {
        let mut nodes = facts.order(*group).into_iter().map(|voter| voter.node_id);
        nodes.find(|&node| node != OTHER) == Some(first)
    };
    (1000..)
        .map(RaftGroupId)
        .filter(is_first)
        .take(count)
        .collect()
}

/// A node that follows `OTHER` in these groups, of which `busy` have just been written.
pub(super) fn following(groups: &[RaftGroupId], busy: &[RaftGroupId]) -> Liveness {
    let mut liveness = liveness();
    let claims: Vec<_> = groups.iter().map(|&group| (group, 1)).collect();
    liveness.beat(OTHER, &beat(1, 0, &claims), ms(0));

    for &group in groups {
        liveness.open(group, None);
        liveness.update(group, facts(Some(OTHER), 1), ms(0));
    }
    for &group in busy {
        liveness.note_busy(group, ms(10_000));
    }
    liveness
}

fn after_failure(groups: &[RaftGroupId], busy: &[RaftGroupId]) -> Liveness {
    let mut liveness = following(groups, busy);
    liveness.refused(OTHER, ms(0));
    liveness
}

/// Starts all elections that may start, and returns their groups in order.
fn start(liveness: &mut Liveness, running: &mut RunningActions, now: Duration) -> Vec<RaftGroupId> {
    let batches = std::iter::from_fn(|| liveness.start_batch(running, now));
    let group_of = |action| match action {
        DueAction::Campaign(group) => group,
        other => panic!("{other:?}"),
    };
    batches
        .flat_map(|batch| batch.actions)
        .map(group_of)
        .collect()
}

#[test]
fn coordinators_go_first_and_then_requested_and_busy_partitions() {
    let mut groups = partitions(ME, 300);
    let [busy, requested, both] = [groups[297], groups[298], groups[299]];
    let coordinator = RaftGroupId::offsets(7);
    groups.push(coordinator);

    let mut liveness = after_failure(&groups, &[busy, both]);
    liveness.note_requested(requested, OVERDUE);
    liveness.note_requested(both, OVERDUE);

    let started = start(&mut liveness, &mut RunningActions::default(), OVERDUE);
    assert_eq!(started[..4], [coordinator, both, requested, busy]);
    assert!((RUNNING_MAX - BATCH..=RUNNING_MAX).contains(&started.len()));
}

#[test]
fn a_backlog_runs_few_elections_and_a_requested_partition_does_not_wait_for_them() {
    let groups = partitions(ME, BACKLOG_FROM + 100);
    let mut liveness = after_failure(&groups, &[]);
    let mut running = RunningActions::default();

    let started = start(&mut liveness, &mut running, OVERDUE);
    assert_eq!(started.len(), RUNNING_MAX_BACKLOG);
    assert_eq!(liveness.next_start(&running), None);

    let waiting = *groups
        .iter()
        .find(|group| !started.contains(group))
        .unwrap();
    liveness.note_requested(waiting, OVERDUE);
    assert_eq!(liveness.next_start(&running), Some(OVERDUE));
    assert_eq!(start(&mut liveness, &mut running, OVERDUE), [waiting]);
}

#[test]
fn only_the_idle_groups_of_a_backlog_retry_later_than_usual() {
    let groups = partitions(ME, 2 * BACKLOG_FROM);
    let mut liveness = after_failure(&groups, &groups[..1]);

    for group in start(&mut liveness, &mut RunningActions::default(), OVERDUE) {
        liveness.ask_again(group, OVERDUE);
        let is_soon = liveness.groups[&group].queued <= Some(OVERDUE + 2 * ASK_AGAIN);
        assert_eq!(is_soon, group == groups[0]);
    }
}

#[test]
fn groups_that_cannot_elect_block_neither_their_own_priority_nor_a_lower_one() {
    let groups = partitions(ME, 3 * RUNNING_MAX + 3 * BATCH);
    let mut liveness = after_failure(&groups, &groups[..3 * RUNNING_MAX]);

    // No election succeeds, and each is due again in the next round.
    let mut tried = BTreeSet::new();
    for round in 1..=3_u32 {
        let started = start(
            &mut liveness,
            &mut RunningActions::default(),
            OVERDUE * round,
        );
        assert_eq!(started.len(), RUNNING_MAX + BATCH);
        tried.extend(started);
    }
    assert_eq!(tried.len(), groups.len());
}

#[test]
fn the_second_candidate_of_a_requested_partition_waits_for_the_first_only_once() {
    let groups = partitions(THIRD, 1);
    let mut liveness = after_failure(&groups, &[]);

    for now in [OVERDUE, OVERDUE + STAGGER / 2, OVERDUE + STAGGER] {
        liveness.note_requested(groups[0], now);
        assert_eq!(liveness.next_due(), Some(OVERDUE + STAGGER));
    }
}

#[test]
fn a_request_disturbs_no_leader_and_priorities_expire() {
    let mut liveness = following(&[GROUP], &[GROUP]);
    liveness.note_requested(GROUP, ms(0));
    assert_eq!(liveness.next_due(), None);

    liveness.refused(OTHER, WEEK);
    let batch = liveness.start_batch(&mut RunningActions::default(), WEEK + OVERDUE);
    assert_eq!(batch.unwrap().priority, Priority::Idle);

    liveness.close(GROUP);
    assert_eq!(liveness.next_due(), None);
}

#[test]
fn an_overdue_candidate_makes_way_for_another_one_only_once() {
    let mut liveness = after_failure(&[GROUP], &[]);
    liveness.note_other_candidate(GROUP, OVERDUE);
    assert_eq!(liveness.due(OVERDUE, 1), []);

    let later = OVERDUE + liveness.config.election_retry;
    liveness.note_other_candidate(GROUP, later);
    assert_eq!(liveness.due(later, 1), [DueAction::Campaign(GROUP)]);
}

#[test]
fn a_candidate_that_has_voted_during_its_pre_vote_starts_no_election() {
    let mut liveness = after_failure(&[GROUP], &[]);
    let agreeing = BTreeSet::from([THIRD]);
    assert!(liveness.may_start_election(GROUP, &agreeing, false, None, OVERDUE));

    liveness.update(GROUP, facts(None, 2), OVERDUE);
    assert!(!liveness.may_start_election(GROUP, &agreeing, false, None, OVERDUE));
    assert_eq!(liveness.due(2 * OVERDUE, 1), [DueAction::Campaign(GROUP)]);
}
