#![allow(clippy::unwrap_used)]

mod disks;
mod pauses;
mod priorities;
mod restarts;

use super::*;
use crate::Voter;
use floe_model::{LeaderEpoch, NodeUuid, ReplicaId, Term};
use floe_rpc::{Beat, BeatReply, Claim, LogEnd};

const ME: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);
const THIRD: NodeId = NodeId(3);
const GROUP: RaftGroupId = RaftGroupId(1000);

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

impl Liveness {
    fn heard(&mut self, node: NodeId, of: Incarnation, now: Duration) {
        let changes = self.detector.heard(node, of, now);
        drop(self.after(changes, now));
    }

    /// Up to `max` due actions of any priority, however many are running.
    fn due(&mut self, now: Duration, max: usize) -> Vec<DueAction> {
        let mut due = Vec::new();
        for priority in Priority::ALL {
            let room = max - due.len();
            due.extend(self.take_due(priority, now, room));
        }
        due
    }

    fn next_due(&self) -> Option<Duration> {
        self.next_start(&RunningActions::default())
    }
}

/// A node with two live peers that it reaches.
fn liveness() -> Liveness {
    let config = RaftConfig {
        suspect_after: ms(400),
        fence_after: ms(500),
        ..RaftConfig::new(ME)
    };
    let mut liveness = Liveness::new(&config, Incarnation(1), Rng::from_seed(1));
    for node in [OTHER, THIRD] {
        liveness.add_peer(node, ms(0));
        liveness.heard(node, Incarnation(1), ms(0));
        liveness.reached(node, ms(0), ms(0));
    }
    liveness
}

fn voter(node: NodeId) -> Voter {
    Voter {
        replica_id: ReplicaId(u64::from(node.0)),
        node_id: node,
        node_uuid: NodeUuid([node.0 as u8; 16]),
    }
}

/// The facts of a group of all three nodes.
fn facts(leader: Option<NodeId>, epoch: i32) -> RaftGroupFacts {
    let members: Vec<_> = [ME, OTHER, THIRD].map(voter).to_vec();
    RaftGroupFacts {
        replica_id: voter(ME).replica_id,
        leader,
        epoch: LeaderEpoch(epoch),
        base_term: floe_model::Term(0),
        leads: leader == Some(ME),
        may_campaign: true,
        configs: vec![members.iter().map(|member| member.replica_id).collect()],
        members,
    }
}

fn log_end(group: RaftGroupId) -> LogEnd {
    LogEnd {
        group,
        replica: voter(ME).replica_id,
        term: Term(1),
        last_log_id: None,
    }
}

fn beat(incarnation: u64, seq: u64, claims: &[(RaftGroupId, i32)]) -> Beat {
    let claims = claims.iter().map(|&(group, epoch)| Claim {
        group,
        epoch: LeaderEpoch(epoch),
    });
    Beat {
        incarnation: Incarnation(incarnation),
        seq,
        claims: claims.collect(),
        withdrawn: Vec::new(),
    }
}

/// Advances time to `now` while all peers except `dead` keep sending beats.
fn live_until(liveness: &mut Liveness, dead: Option<NodeId>, from: u64, now: u64) -> Effects {
    let mut all = Effects::default();
    for at in (from..=now).step_by(50) {
        for node in [OTHER, THIRD]
            .into_iter()
            .filter(|node| Some(*node) != dead)
        {
            liveness.heard(node, Incarnation(1), ms(at));
            liveness.reached(node, ms(at), ms(at));
        }
        let effects = liveness.tick(ms(at));
        all.health |= effects.health;
        all.fences.extend(effects.fences);
    }
    all
}

#[test]
fn a_claimed_group_has_a_leader_and_is_never_looked_at() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.beat(OTHER, &beat(1, 0, &[(GROUP, 1)]), ms(0));
    liveness.update(GROUP, facts(Some(OTHER), 1), ms(0));
    assert!(!liveness.is_leaderless(GROUP, ms(10_000)));
    assert_eq!(liveness.next_due(), None);
}

#[test]
fn a_suspected_nodes_groups_are_leaderless_and_due_at_this_nodes_turn() {
    let mut liveness = liveness();
    for id in 0..30 {
        let group = RaftGroupId(1000 + id);
        liveness.open(group, None);
        liveness.beat(OTHER, &beat(1, id, &[(group, 1)]), ms(0));
        liveness.update(group, facts(Some(OTHER), 1), ms(0));
        liveness.note_busy(group, ms(10_000));
    }
    live_until(&mut liveness, Some(OTHER), 0, 450);
    assert!(liveness.suspects(OTHER));
    let group_of = |due: DueAction| match due {
        DueAction::Campaign(group) => group,
        other => panic!("{other:?}"),
    };
    let at_once: BTreeSet<_> = liveness
        .due(ms(475), 100)
        .into_iter()
        .map(group_of)
        .collect();
    // This node campaigns first in about half of the groups, and the other survivor in the rest.
    assert!((5..25).contains(&at_once.len()), "{}", at_once.len());
    let later: BTreeSet<_> = liveness
        .due(ms(450) + 2 * STAGGER, 100)
        .into_iter()
        .map(group_of)
        .collect();
    assert_eq!(at_once.union(&later).count(), 30);
}

#[test]
fn the_groups_of_a_dead_node_spread_evenly_over_the_others() {
    const GROUPS: u64 = 1000;
    for dead in [ME, OTHER, THIRD] {
        let mut first = BTreeMap::<NodeId, u64>::new();
        for group in (1000..1000 + GROUPS).map(RaftGroupId) {
            let order = facts(Some(dead), 1).order(group);
            let candidate = order.into_iter().find(|voter| voter.node_id != dead);
            *first.entry(candidate.unwrap().node_id).or_default() += 1;
        }
        let least = first.values().min().unwrap();
        assert!(*least > GROUPS * 45 / 100, "{first:?}");
    }
}

#[test]
fn a_leader_without_a_claim_has_a_grace_and_then_is_replaced() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(None, 0), ms(0));
    liveness.update(GROUP, facts(Some(OTHER), 1), ms(0));
    assert!(!liveness.is_leaderless(GROUP, ms(299)));
    assert!(liveness.is_leaderless(GROUP, ms(300)));
    assert_eq!(liveness.due(ms(299), 10), []);
    assert_eq!(
        liveness.due(ms(300) + 2 * STAGGER + SPREAD, 10),
        [DueAction::Campaign(GROUP)]
    );
}

#[test]
fn a_withdrawn_claim_makes_the_group_leaderless() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.beat(OTHER, &beat(1, 0, &[(GROUP, 1)]), ms(0));
    liveness.update(GROUP, facts(Some(OTHER), 1), ms(0));
    let withdrawal = Beat {
        withdrawn: vec![GROUP],
        ..beat(1, 1, &[])
    };
    liveness.beat(OTHER, &withdrawal, ms(5000));
    assert!(liveness.is_leaderless(GROUP, ms(5000) + liveness.config.claim_grace));
    assert!(liveness.next_due().is_some());
}

#[test]
fn a_new_incarnation_without_the_claim_is_no_leader() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.beat(OTHER, &beat(1, 0, &[(GROUP, 1)]), ms(0));
    liveness.update(GROUP, facts(Some(OTHER), 1), ms(0));
    liveness.beat(OTHER, &beat(2, 0, &[]), ms(90));
    assert!(liveness.is_leaderless(GROUP, ms(90)));
    let due = liveness.next_due().unwrap();
    assert!(due < ms(90) + STAGGER + SPREAD);
}

#[test]
fn a_beat_of_an_older_incarnation_changes_nothing() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.beat(OTHER, &beat(2, 0, &[(GROUP, 1)]), ms(0));
    liveness.update(GROUP, facts(Some(OTHER), 1), ms(0));
    let (reply, _) = liveness.beat(OTHER, &beat(1, 0, &[]), ms(10));
    assert_eq!(reply, BeatReply::Restart);
    assert!(!liveness.is_leaderless(GROUP, ms(10)));
}

#[test]
fn the_highest_claim_wins_over_what_is_known_here() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(None, 4), ms(0));
    liveness.beat(OTHER, &beat(1, 0, &[(GROUP, 3)]), ms(0));
    assert!(liveness.is_leaderless(GROUP, ms(300)));
    liveness.beat(THIRD, &beat(1, 0, &[(GROUP, 5)]), ms(300));
    assert!(!liveness.is_leaderless(GROUP, ms(300)));
}

#[test]
fn a_leader_that_reaches_no_majority_is_fenced_and_claims_nothing() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    assert!(!liveness.update(GROUP, facts(Some(ME), 1), ms(0)));
    assert_eq!(liveness.leading(), 1);
    let mut fences = Vec::new();
    for at in (50..=600).step_by(50) {
        fences.extend(liveness.tick(ms(at)).fences);
    }
    assert_eq!(fences, [GROUP]);
    assert_eq!(liveness.leading(), 0);
    let effects = liveness.reached(OTHER, ms(650), ms(650));
    assert!(effects.fences.is_empty());
    assert_eq!(liveness.leading(), 0);
    assert_eq!(liveness.due(ms(650), 1), [DueAction::Confirm(GROUP)]);
    assert!(!liveness.confirmed(GROUP, LeaderEpoch(0)));
    assert!(liveness.confirmed(GROUP, LeaderEpoch(1)));
    assert_eq!(liveness.leading(), 1);
}

#[test]
fn a_leader_that_hears_of_a_later_one_is_fenced() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(Some(ME), 1), ms(0));
    let (_, effects) = liveness.beat(OTHER, &beat(1, 0, &[(GROUP, 2)]), ms(10));
    assert_eq!(effects.fences, [GROUP]);
    assert!(!liveness.confirmed(GROUP, LeaderEpoch(1)));
}

#[test]
fn a_stuck_leader_withdraws_until_it_moves_and_is_confirmed() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(Some(ME), 1), ms(0));
    assert_eq!(liveness.set_stuck(GROUP, true, ms(10)).fences, [GROUP]);
    assert_eq!(liveness.leading(), 0);
    liveness.set_stuck(GROUP, false, ms(20));
    assert_eq!(liveness.due(ms(20), 1), [DueAction::Confirm(GROUP)]);
    assert!(liveness.confirmed(GROUP, LeaderEpoch(1)));
}

/// One voter agrees but never votes. The other has a longer log, and stands whenever it is asked.
#[test]
fn after_a_failed_election_a_candidate_with_a_shorter_log_yields_every_other_time() {
    let mut liveness = liveness();
    let agreeing = BTreeSet::from([THIRD]);
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(Some(OTHER), 1), ms(0));
    assert!(liveness.decide_candidacy(GROUP, &agreeing, true, ms(400)));

    liveness.update(GROUP, facts(None, 2), ms(410));
    assert!(!liveness.decide_candidacy(GROUP, &agreeing, true, ms(720)));
    assert!(liveness.next_due() >= Some(ms(720) + liveness.config.claim_grace));
    assert!(liveness.decide_candidacy(GROUP, &agreeing, true, ms(2_500)));

    liveness.update(GROUP, facts(None, 3), ms(2_510));
    assert!(liveness.decide_candidacy(GROUP, &agreeing, false, ms(2_820)));
    assert!(!liveness.decide_candidacy(GROUP, &BTreeSet::new(), false, ms(3_200)));
}

#[test]
fn a_given_vote_gives_its_candidate_time() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(Some(OTHER), 1), ms(0));
    liveness.refused(OTHER, ms(1000));
    assert!(liveness.is_leaderless(GROUP, ms(1000)));
    liveness.update(GROUP, facts(None, 2), ms(1010));
    assert!(!liveness.is_leaderless(GROUP, ms(1200)));
    assert!(liveness.is_leaderless(GROUP, ms(1310)));
}

#[test]
fn a_claim_by_another_node_than_the_known_leader_keeps_the_group_in_the_queue() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(None, 1), ms(0));
    liveness.update(GROUP, facts(None, 2), ms(1000));
    liveness.beat(OTHER, &beat(1, 0, &[(GROUP, 2)]), ms(1010));
    assert!(!liveness.is_leaderless(GROUP, ms(1400)));
    for at in (1000..2000).step_by(50) {
        assert_eq!(liveness.due(ms(at), 10), []);
    }
    liveness.refused(OTHER, ms(2000));
    let due: Vec<_> = (2000..3000)
        .step_by(50)
        .flat_map(|at| liveness.due(ms(at), 10))
        .collect();
    assert!(due.contains(&DueAction::Campaign(GROUP)));
}

#[test]
fn one_reachable_voter_of_two_keeps_a_leader_serving() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(Some(ME), 1), ms(0));
    let effects = live_until(&mut liveness, Some(THIRD), 50, 2000);
    assert_eq!(effects.fences, []);
    assert!(liveness.suspects(THIRD));
}

#[test]
fn a_failed_election_is_due_again() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(None, 2), ms(0));
    let mut stood = 0;
    for at in (0..8000).step_by(10) {
        stood += liveness.due(ms(at), 10).len();
    }
    assert!((7..=17).contains(&stood), "{stood}");
}

#[test]
fn voters_that_still_hear_the_leader_are_asked_again_soon_and_then_rarely() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(Some(OTHER), 1), ms(0));
    liveness.refused(OTHER, ms(1000));
    let mut asked = Vec::new();
    for at in 1000..8000 {
        if !liveness.due(ms(at), 10).is_empty() {
            asked.push(at);
            liveness.ask_again(GROUP, ms(at));
        }
    }
    let pauses: Vec<_> = asked.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert!(pauses[0] <= 60 && pauses[1] <= 120, "{pauses:?}");
    assert!(pauses[5..].iter().all(|pause| *pause >= 300), "{pauses:?}");
}

/// A group that has never had a leader, founded on these nodes in order of preference.
fn new_group(founders: [NodeId; 3]) -> RaftGroupFacts {
    let place = |node| {
        founders
            .iter()
            .position(|founder| *founder == node)
            .unwrap() as u64
    };
    let members = founders.map(|node| Voter {
        replica_id: ReplicaId(place(node)),
        ..voter(node)
    });
    RaftGroupFacts {
        replica_id: ReplicaId(place(ME)),
        configs: vec![members.iter().map(|member| member.replica_id).collect()],
        members: members.to_vec(),
        ..facts(None, 0)
    }
}

#[test]
fn a_node_does_not_vote_for_the_replica_that_it_has_replaced() {
    let mut joint = facts(None, 1);
    let successor = Voter {
        replica_id: ReplicaId(u64::MAX),
        ..voter(ME)
    };
    joint.members.push(successor);
    let new_voters = [successor, voter(OTHER), voter(THIRD)];
    joint
        .configs
        .push(new_voters.map(|one| one.replica_id).into());
    assert!(!joint.is_majority(|node| node != THIRD));
    assert!(joint.is_majority(|node| node != ME));
}

#[test]
fn a_new_group_is_first_stood_for_by_its_preferred_leader() {
    // Use several groups, because after the first election each group has its own order of voters.
    for group in (1000..1010).map(RaftGroupId) {
        let mut liveness = liveness();
        liveness.open(group, None);
        liveness.update(group, new_group([ME, OTHER, THIRD]), ms(0));
        assert_eq!(liveness.due(ms(0), 10), [DueAction::Campaign(group)]);
    }
}

#[test]
fn a_new_group_is_stood_for_by_the_next_when_the_preferred_leader_does_not() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    let unread = RaftGroupFacts {
        members: Vec::new(),
        configs: Vec::new(),
        may_campaign: false,
        ..new_group([OTHER, ME, THIRD])
    };
    liveness.update(GROUP, unread, ms(0));
    liveness.update(GROUP, new_group([OTHER, ME, THIRD]), ms(1));
    assert_eq!(liveness.due(ms(2900), 10), []);
    assert_eq!(liveness.due(ms(3001), 10), [DueAction::Campaign(GROUP)]);
}

#[test]
fn of_a_pair_with_nothing_to_tell_the_lower_id_beats_for_both() {
    let config = RaftConfig {
        beat_interval: ms(100),
        suspect_after: ms(400),
        fence_after: ms(500),
        ..RaftConfig::new(OTHER)
    };
    let mut liveness = Liveness::new(&config, Incarnation(1), Rng::from_seed(1));
    for node in [ME, THIRD] {
        liveness.add_peer(node, ms(0));
    }
    let told = liveness.frame(PeerKnowledge::default()).1;
    assert!(liveness.must_beat(ME, told, ms(0)), "it was not heard yet");
    drop(liveness.beat(ME, &beat(1, 0, &[]), ms(0)));
    assert!(
        !liveness.detector.reaches(ME),
        "a first beat shows no answer"
    );
    drop(liveness.beat(ME, &beat(1, 1, &[]), ms(100)));
    assert!(liveness.detector.reaches(ME));
    assert!(!liveness.must_beat(ME, told, ms(200)));
    assert!(
        liveness.must_beat(THIRD, told, ms(200)),
        "we are the lower id"
    );
    assert!(
        liveness.must_beat(ME, PeerKnowledge::default(), ms(200)),
        "something to tell"
    );
    assert!(liveness.must_beat(ME, told, ms(260)), "its beats stopped");
    // The peer counts as reached from the last reply that is known to have arrived.
    for at in (100..500).step_by(50) {
        drop(liveness.tick(ms(at)));
    }
    assert!(liveness.detector.reaches(ME));
    drop(liveness.tick(ms(500)));
    assert!(!liveness.detector.reaches(ME));
}

#[test]
fn a_restarted_peers_groups_get_one_paced_heartbeat_once_they_are_open() {
    let mut liveness = liveness();
    for id in 0..10 {
        let group = RaftGroupId(1000 + id);
        liveness.open(group, None);
        liveness.update(group, facts(Some(ME), 1), ms(0));
    }
    assert_eq!(liveness.due(ms(1000), 100), []);
    liveness.heard(OTHER, Incarnation(2), ms(1000));
    assert_eq!(liveness.due(ms(2000), 100), []);

    for id in 0..10 {
        liveness.note_reopened(RaftGroupId(1000 + id), ms(2000));
    }
    let first_at = liveness.next_due().unwrap();
    let mut due = liveness.due(first_at, 100);
    assert_eq!(due.len(), 1);

    due.extend(liveness.due(first_at + ms(10), 100));
    assert_eq!(due.len(), 10);
    assert!(due.iter().all(|due| matches!(due, DueAction::Heartbeat(_))));
    assert_eq!(liveness.due(ms(5000), 100), []);
}

#[test]
fn an_idle_leader_renews_its_lease_long_before_a_day() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(Some(ME), 1), ms(0));
    let due = liveness.next_due().unwrap();
    assert!(due <= Duration::from_secs(6 * 3600));
    assert_eq!(liveness.due(due, 1), [DueAction::Heartbeat(GROUP)]);
    assert!(liveness.next_due().unwrap() > due);
}

#[test]
fn a_leader_that_a_voter_does_not_follow_sends_a_heartbeat() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(Some(ME), 1), ms(0));
    assert_eq!(liveness.due(ms(100), 10), []);
    let same = Some(LeaderEpoch(1));
    let effects = liveness.note_unaware_voter(GROUP, same, ms(100));
    assert_eq!(effects, Effects::default());
    assert_eq!(liveness.due(ms(100), 10), [DueAction::Heartbeat(GROUP)]);
    liveness.update(GROUP, facts(Some(OTHER), 2), ms(150));
    liveness.note_unaware_voter(GROUP, same, ms(200));
    assert_eq!(liveness.due(ms(200), 10), []);
}

/// The new leader cannot reach the former one and the group is idle, so a third node must inform
/// it.
#[test]
fn a_former_leader_that_claims_a_group_still_is_notified() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(Some(THIRD), 2), ms(0));
    liveness.beat(THIRD, &beat(1, 0, &[(GROUP, 2)]), ms(0));
    liveness.beat(OTHER, &beat(1, 0, &[(GROUP, 1)]), ms(10));
    assert!(!liveness.is_leaderless(GROUP, ms(10)));
    let grace = liveness.config.claim_grace;
    assert_eq!(liveness.due(ms(9) + grace, 10), []);
    let told = liveness.due(ms(10) + grace, 10);
    assert_eq!(told, [DueAction::Notify(GROUP, OTHER)]);
    let again = liveness.next_due().unwrap();
    let withdrawn = Beat {
        withdrawn: vec![GROUP],
        ..beat(1, 1, &[])
    };
    liveness.beat(OTHER, &withdrawn, ms(20) + grace);
    assert_eq!(liveness.due(again, 10), []);
    assert_eq!(liveness.next_due(), None);
}

#[test]
fn a_leader_whose_voter_has_entries_of_a_later_epoch_is_fenced_until_it_follows() {
    let mut liveness = liveness();
    liveness.open(GROUP, None);
    liveness.update(GROUP, facts(Some(ME), 1), ms(0));
    let effects = liveness.note_unaware_voter(GROUP, Some(LeaderEpoch(2)), ms(100));
    assert_eq!(effects.fences, [GROUP]);
    assert!(!liveness.confirmed(GROUP, LeaderEpoch(1)));
    // The first heartbeat gets no answer, so it is repeated.
    for _ in 0..3 {
        let due = liveness.next_due().unwrap();
        assert!(due < ms(3000), "{due:?}");
        assert_eq!(liveness.due(due, 10), [DueAction::Heartbeat(GROUP)]);
    }
    liveness.update(GROUP, facts(Some(OTHER), 2), ms(3000));
    liveness.beat(OTHER, &beat(1, 0, &[(GROUP, 2)]), ms(3000));
    assert!(!liveness.is_leaderless(GROUP, ms(3000)));
}

/// No node can connect to the former leader, but its own beats still arrive.
#[test]
fn a_former_leader_hears_of_its_successor_in_the_answer_to_its_beat() {
    for successor in [ME, THIRD] {
        let mut liveness = liveness();
        liveness.open(GROUP, None);
        let first = beat(1, 0, &[(GROUP, 1)]);
        assert_eq!(liveness.beat(OTHER, &first, ms(0)).0, BeatReply::Heard);
        liveness.update(GROUP, facts(Some(successor), 2), ms(10));
        liveness.beat(THIRD, &beat(1, 0, &[(GROUP, 2)]), ms(10));
        let claim = Claim {
            group: GROUP,
            epoch: LeaderEpoch(2),
        };
        let told = BeatReply::Succeeded(vec![claim]);
        for seq in 1..4 {
            let (reply, _) = liveness.beat(OTHER, &beat(1, seq, &[]), ms(20));
            assert_eq!(reply, told, "{successor}");
        }
        let withdrawn = Beat {
            withdrawn: vec![GROUP],
            ..beat(1, 4, &[])
        };
        let (reply, _) = liveness.beat(OTHER, &withdrawn, ms(30));
        assert_eq!(reply, BeatReply::Heard);
    }
}
