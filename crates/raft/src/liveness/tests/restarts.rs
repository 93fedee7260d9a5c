//! What a restarted replica waits for before it votes.

use super::*;

#[test]
fn a_restarted_replica_votes_once_every_reachable_peer_has_checked_its_log() {
    let mut liveness = liveness();
    liveness.open(GROUP, Some(log_end(GROUP)));
    liveness.update(GROUP, facts(None, 1), ms(0));
    assert!(!liveness.may_vote(GROUP));
    assert_eq!(liveness.logs_to_check(OTHER, 10).len(), 1);
    liveness.checked(OTHER, [GROUP].into_iter());
    assert!(liveness.logs_to_check(OTHER, 10).is_empty());
    assert!(!liveness.may_vote(GROUP));
    liveness.refused(THIRD, ms(10));
    assert!(liveness.may_vote(GROUP));
}

#[test]
fn a_restarted_replica_waits_for_a_longer_log_only_while_that_one_can_win() {
    use floe_rpc::{LogCondition, LogReport};
    let end = |index| {
        let (term, index) = (Term(1), floe_model::LogIndex(index));
        Some(floe_model::LogId { term, index })
    };
    let told = |replica, condition| {
        let mut liveness = liveness();
        liveness.open(GROUP, Some(log_end(GROUP)));
        liveness.update(GROUP, facts(None, 1), ms(0));
        let end = LogEnd {
            replica: ReplicaId(replica),
            last_log_id: end(9),
            ..log_end(GROUP)
        };
        liveness.note_peer_log(THIRD, &LogReport { end, condition });
        liveness
    };
    let mut waiting = told(3, LogCondition::Unopened);
    assert!(waiting.may_elect(GROUP, end(9), ms(0)));
    let answers = [5000, 14_999, 15_000].map(|at| waiting.may_elect(GROUP, end(8), ms(at)));
    assert_eq!(answers, [false, false, true]);
    waiting.update(GROUP, facts(Some(THIRD), 2), ms(15_000));
    assert!(!waiting.may_elect(GROUP, end(8), ms(60_000)));
    waiting.refused(THIRD, ms(60_000));
    assert!(waiting.may_elect(GROUP, end(8), ms(60_000)));
    // The other voter has restarted too, and agrees only after its own wait.
    let mut candidate = told(3, LogCondition::Intact);
    assert!(!candidate.may_start_election(GROUP, &[].into(), false, end(8), ms(5000)));
    assert!(candidate.may_start_election(GROUP, &[OTHER].into(), false, end(8), ms(15_000)));
    assert!(told(3, LogCondition::Incomplete).may_elect(GROUP, end(8), ms(0)));
    assert!(told(4, LogCondition::Intact).may_elect(GROUP, end(8), ms(0)));
}

#[test]
fn a_slow_replica_with_the_longest_log_finishes_its_election_although_peers_keep_asking() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(None, 1), ms(0));
    let disks = SlowDisks {
        latencies: [(ME, ms(500))].into(),
        avoided: [ME].into(),
        ..SlowDisks::default()
    };
    liveness.set_slow_disks(disks, ms(0));
    let mut elections = Vec::new();
    for now in (4000..9000).step_by(500).map(ms) {
        liveness.campaign_now(GROUP, now);
        if liveness.due(now, 10) == [DueAction::Campaign(GROUP)] {
            assert!(liveness.decide_candidacy(GROUP, &[OTHER].into(), false, now));
            elections.push(now);
        }
    }
    assert_eq!(elections, [ms(4000), ms(7000)]);
}

#[test]
fn a_candidate_that_has_not_checked_a_restarted_log_gets_no_vote_of_it() {
    let mut liveness = liveness();
    liveness.open(GROUP, Some(log_end(GROUP)));
    liveness.update(GROUP, facts(None, 1), ms(0));
    liveness.checked(THIRD, [GROUP].into_iter());
    liveness.refused(OTHER, ms(10));
    assert!(liveness.may_vote(GROUP));
    assert!(liveness.may_vote_for(GROUP, THIRD));
    assert!(!liveness.may_vote_for(GROUP, OTHER));
    liveness.checked(OTHER, [GROUP].into_iter());
    assert!(liveness.may_vote_for(GROUP, OTHER));
}

#[test]
fn an_answer_that_comes_after_another_one_says_nothing_of_the_log() {
    let mut liveness = liveness();
    liveness.open(GROUP, Some(log_end(GROUP)));
    let asked = liveness.logs_to_check(OTHER, 10);
    assert_eq!(liveness.still_unchecked(OTHER, &asked), [GROUP]);
    liveness.checked(OTHER, [GROUP].into_iter());
    assert!(liveness.still_unchecked(OTHER, &asked).is_empty());
    assert_eq!(liveness.still_unchecked(THIRD, &asked), [GROUP]);
    liveness.close(GROUP);
    assert!(liveness.still_unchecked(THIRD, &asked).is_empty());
}

#[test]
fn a_peer_met_later_checks_what_was_restarted_before() {
    const LATE: NodeId = NodeId(4);
    let new = RaftGroupId(1001);
    let mut liveness = liveness();
    liveness.open(GROUP, Some(log_end(GROUP)));
    liveness.open(new, None);
    for node in [OTHER, THIRD] {
        liveness.checked(node, [GROUP].into_iter());
    }
    assert!(liveness.may_vote(GROUP));
    liveness.add_peer(LATE, ms(0));
    assert!(!liveness.may_accept_from(GROUP, LATE) && liveness.may_accept_from(new, LATE));
    assert!(!liveness.may_vote(GROUP) && liveness.may_vote(new));
    assert_eq!(liveness.logs_to_check(LATE, 10), [log_end(GROUP)]);
    drop(liveness.remove_peer(LATE, ms(0)));
    assert!(liveness.may_vote(GROUP));
}

#[test]
fn a_peer_that_is_heard_and_cannot_be_asked_holds_up_no_vote_for_long() {
    let mut liveness = liveness();
    liveness.open(GROUP, Some(log_end(GROUP)));
    liveness.checked(OTHER, [GROUP].into_iter());
    let mut may_vote = Vec::new();
    for now in (0..15_000).step_by(50) {
        let is_heard = !(6000..9000).contains(&now);
        if is_heard {
            drop(liveness.detector.heard(THIRD, Incarnation(1), ms(now)));
        }
        drop(liveness.reached(OTHER, ms(now), ms(now)));
        drop(liveness.tick(ms(now)));
        may_vote.push((now, liveness.may_vote(GROUP)));
    }
    // A peer that returns gets another chance to check the log first.
    may_vote.dedup_by_key(|(_, may)| *may);
    let changes = [(0, false), (4000, true), (9000, false), (12_950, true)];
    assert_eq!(may_vote, changes);
    assert!(!liveness.may_vote_for(GROUP, THIRD));
}

#[test]
fn a_peer_that_is_removed_and_added_again_does_not_look_again() {
    let mut liveness = liveness();
    liveness.open(GROUP, Some(log_end(GROUP)));
    liveness.checked(OTHER, [GROUP].into_iter());
    drop(liveness.remove_peer(OTHER, ms(0)));
    drop(liveness.remove_peer(THIRD, ms(0)));
    liveness.add_peer(OTHER, ms(1));
    liveness.add_peer(THIRD, ms(1));
    assert!(liveness.may_accept_from(GROUP, OTHER) && !liveness.may_accept_from(GROUP, THIRD));
    assert_eq!(liveness.logs_to_check(THIRD, 10), [log_end(GROUP)]);
}

#[test]
fn a_restarted_replica_takes_nothing_from_nodes_that_it_does_not_know() {
    const UNKNOWN_NODE: NodeId = NodeId(4);
    let (new, metadata) = (RaftGroupId(1001), RaftGroupId::METADATA);
    let mut liveness = liveness();
    liveness.open(GROUP, Some(log_end(GROUP)));
    liveness.open(metadata, Some(log_end(metadata)));
    liveness.open(new, None);
    for node in [OTHER, THIRD] {
        liveness.checked(node, [GROUP, metadata].into_iter());
    }
    assert!(
        !liveness.may_accept_from(GROUP, UNKNOWN_NODE)
            && !liveness.may_vote_for(GROUP, UNKNOWN_NODE)
    );
    assert!(liveness.may_accept_from(new, UNKNOWN_NODE));
    // A node learns its peers from the metadata, so the metadata group accepts from unknown nodes.
    assert!(liveness.may_accept_from(metadata, UNKNOWN_NODE));
    liveness.add_peer(UNKNOWN_NODE, ms(0));
    assert_eq!(liveness.logs_to_check(UNKNOWN_NODE, 10), [log_end(GROUP)]);
    assert!(liveness.may_accept_from(metadata, UNKNOWN_NODE));
}
