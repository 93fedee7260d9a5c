//! Unit tests of the classic protocol, and randomized simulations with pauses, lost responses and
//! coordinator failovers against the real offsets state machine.
#![allow(clippy::unwrap_used)]

mod world;

use proptest::prelude::*;
use world::{Act, World};

use super::super::{Join, JoinReply, Protocol, Sync, SyncReply};
use super::*;
use crate::offsets::Committer;
use crate::{Answer, Claim, Client, Departure, Failure, Proposal, StandaloneCommits};

pub(super) fn member(name: &str) -> MemberId {
    MemberId::new(name).unwrap()
}

pub(super) fn limits(initial_rebalance_delay_ms: u32) -> Limits {
    Limits {
        initial_rebalance_delay_ms,
        ..Limits::default()
    }
}

pub(super) fn group(initial_rebalance_delay_ms: u32) -> ClassicGroup {
    let name = GroupName::new("g").unwrap();
    ClassicGroup::new(name, Generation(0), limits(initial_rebalance_delay_ms))
}

/// A join request from an old client, which does not have to obtain a member id first.
pub(super) fn join(member_id: Option<&str>, new_member_id: &str) -> Join {
    let protocol = |name: &str| Protocol {
        name: name.to_owned(),
        metadata: b"\0\0\0\0\0\x01\0\x01t".to_vec(),
    };
    Join {
        member_id: member_id.map(member),
        new_member_id: member(new_member_id),
        client: Client {
            instance_id: None,
            client_id: "client".to_owned(),
            client_host: "/127.0.0.1".to_owned(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 30_000,
        },
        protocol_type: "consumer".to_owned(),
        protocols: vec![protocol("range"), protocol("roundrobin")],
        is_id_required: false,
        may_skip_assignment: false,
    }
}

fn instance(new_member_id: &str, instance_id: &str) -> Join {
    let mut join = join(None, new_member_id);
    join.client.instance_id = Some(instance_id.to_owned());
    join
}

pub(super) fn claim(name: &str, generation: i32) -> Claim {
    Claim {
        member_id: member(name),
        instance_id: None,
        generation: Generation(generation),
    }
}

pub(super) fn sync(name: &str, generation: i32, assignments: &[(&str, u8)]) -> Sync {
    let assignment = |&(name, byte): &(&str, u8)| (member(name), vec![byte]);
    Sync {
        claim: claim(name, generation),
        protocol_type: None,
        protocol: None,
        assignments: assignments.iter().map(assignment).collect(),
    }
}

fn asked(ticket: u64, request: MemberRequest) -> Event {
    Event::Request(Ticket(ticket), request)
}

type Reply = Result<Answer, MemberRefusal>;

/// Handles `event`, completes all resulting proposals and fences, and returns the responses.
fn settle(group: &mut ClassicGroup, now_ms: u64, event: Event) -> Vec<(u64, Reply)> {
    let mut answers = Vec::new();
    let mut events = vec![event];
    while let Some(event) = events.pop() {
        for action in group.on_event(now_ms, event) {
            match action {
                Action::Answer(Ticket(ticket), answer) => answers.push((ticket, answer)),
                Action::Propose(proposal) => {
                    let generation = match proposal {
                        Proposal::Rebalance { expected, .. } => Generation(expected.0 + 1),
                        _ => group.replication.generation(),
                    };
                    events.push(Event::ProposalCommitted(generation, BTreeMap::new()));
                }
                Action::Fence(fence) => events.push(Event::FenceApplied(fence.generation)),
                Action::ReadRecord | Action::Close => panic!("unexpected {action:?}"),
            }
        }
    }
    answers
}

fn joined(answer: &Reply) -> &JoinReply {
    match answer {
        Ok(Answer::Join(joined)) => joined,
        other => panic!("not joined: {other:?}"),
    }
}

fn heartbeat(group: &mut ClassicGroup, now_ms: u64, claim: Claim) -> Reply {
    let answers = settle(group, now_ms, asked(99, MemberRequest::Heartbeat(claim)));
    answers[0].1.clone()
}

fn refused(why: MemberRefusal) -> Vec<(u64, Reply)> {
    vec![(1, Err(why))]
}

/// A stable group of `a` and `b`, in generation 2; `a` leads.
fn group_of_two() -> ClassicGroup {
    let mut group = group(0);
    settle(
        &mut group,
        0,
        asked(1, MemberRequest::Join(join(None, "a"))),
    );
    settle(
        &mut group,
        0,
        asked(2, MemberRequest::Sync(sync("a", 1, &[("a", 1)]))),
    );
    assert_eq!(
        settle(
            &mut group,
            0,
            asked(3, MemberRequest::Join(join(None, "b")))
        ),
        []
    );
    let answers = settle(
        &mut group,
        0,
        asked(4, MemberRequest::Join(join(Some("a"), "x"))),
    );
    assert_eq!(answers.len(), 2);
    assert_eq!(
        settle(
            &mut group,
            0,
            asked(5, MemberRequest::Sync(sync("b", 2, &[])))
        ),
        []
    );
    let assignments = [("a", 7), ("b", 8)];
    let answers = settle(
        &mut group,
        0,
        asked(6, MemberRequest::Sync(sync("a", 2, &assignments))),
    );
    assert_eq!(answers.len(), 2);
    assert_eq!(group.phase, Phase::Stable);
    group
}

#[test]
fn the_leader_alone_sees_the_members_and_everybody_gets_its_assignment() {
    let mut group = group_of_two();
    let answers = settle(
        &mut group,
        0,
        asked(1, MemberRequest::Join(join(Some("b"), "x"))),
    );
    let b = joined(&answers[0].1);
    assert_eq!((b.generation, b.members.len()), (Generation(2), 0));
    assert_eq!(
        (&b.leader, b.protocol.as_str()),
        (&Some(member("a")), "range")
    );
    let answers = settle(
        &mut group,
        0,
        asked(1, MemberRequest::Sync(sync("b", 2, &[]))),
    );
    let Ok(Answer::Sync(SyncReply { assignment, .. })) = &answers[0].1 else {
        panic!("{answers:?}");
    };
    assert_eq!(assignment, &[8]);
    assert_eq!(heartbeat(&mut group, 0, claim("b", 2)), Ok(Answer::Done));
    // The leader joins again: everybody has to.
    assert_eq!(
        settle(
            &mut group,
            0,
            asked(1, MemberRequest::Join(join(Some("a"), "x")))
        ),
        []
    );
    let again = Err(MemberRefusal::RebalanceInProgress);
    assert_eq!(heartbeat(&mut group, 0, claim("b", 2)), again);
    let answers = settle(
        &mut group,
        0,
        asked(2, MemberRequest::Join(join(Some("b"), "x"))),
    );
    let a = answers.iter().find(|(ticket, _)| *ticket == 1).unwrap();
    assert_eq!(joined(&a.1).members.len(), 2);
    assert_eq!(joined(&a.1).generation, Generation(3));
}

#[test]
fn a_new_member_of_version_4_gets_an_id_first_and_an_older_one_joins_at_once() {
    let mut group = group(0);
    let first = Join {
        is_id_required: true,
        ..join(None, "a")
    };
    let answers = settle(&mut group, 0, asked(1, MemberRequest::Join(first.clone())));
    assert_eq!(answers, [(1, Ok(Answer::MemberIdRequired(member("a"))))]);
    assert_eq!(group.member_count(), 0);
    let second = Join {
        member_id: Some(member("a")),
        new_member_id: member("b"),
        ..first
    };
    let answers = settle(&mut group, 0, asked(2, MemberRequest::Join(second.clone())));
    assert_eq!(joined(&answers[0].1).member_id, member("a"));
    let unknown_member = Join {
        member_id: Some(member("z")),
        ..second
    };
    let answers = settle(&mut group, 0, asked(1, MemberRequest::Join(unknown_member)));
    assert_eq!(answers, refused(MemberRefusal::UnknownMember));
}

#[test]
fn a_promised_id_holds_the_rebalance_up_until_it_expires() {
    let mut group = group(0);
    let promised = Join {
        is_id_required: true,
        ..join(None, "slow")
    };
    settle(&mut group, 0, asked(1, MemberRequest::Join(promised)));
    assert_eq!(
        settle(
            &mut group,
            0,
            asked(2, MemberRequest::Join(join(None, "a")))
        ),
        []
    );
    assert_eq!(settle(&mut group, 9_999, Event::Tick), []);
    assert_eq!(group.next_deadline_ms(), Some(10_000));
    let answers = settle(&mut group, 10_000, Event::Tick);
    assert_eq!(joined(&answers[0].1).members.len(), 1);
}

#[test]
fn an_empty_group_gathers_members_as_long_as_more_come() {
    let mut group = group(3_000);
    assert_eq!(
        settle(
            &mut group,
            0,
            asked(1, MemberRequest::Join(join(None, "a")))
        ),
        []
    );
    assert_eq!(group.next_deadline_ms(), Some(3_000));
    assert_eq!(
        settle(
            &mut group,
            2_000,
            asked(2, MemberRequest::Join(join(None, "b")))
        ),
        []
    );
    assert_eq!(settle(&mut group, 3_000, Event::Tick), []);
    let answers = settle(&mut group, 6_000, Event::Tick);
    assert_eq!(answers.len(), 2);
    assert_eq!(group.replication.generation(), Generation(1));
}

#[test]
fn who_does_not_rejoin_or_sync_in_time_is_out() {
    let mut group = group_of_two();
    assert_eq!(
        settle(
            &mut group,
            0,
            asked(1, MemberRequest::Join(join(Some("a"), "x")))
        ),
        []
    );
    for now_ms in [9_000, 18_000, 27_000] {
        let again = Err(MemberRefusal::RebalanceInProgress);
        assert_eq!(heartbeat(&mut group, now_ms, claim("b", 2)), again);
        settle(&mut group, now_ms, Event::Tick);
    }
    let answers = settle(&mut group, 30_000, Event::Tick);
    assert_eq!(joined(&answers[0].1).members.len(), 1);
    assert_eq!(
        heartbeat(&mut group, 30_000, claim("b", 2)),
        Err(MemberRefusal::UnknownMember)
    );
    for now_ms in [39_000, 48_000, 57_000] {
        assert_eq!(
            heartbeat(&mut group, now_ms, claim("a", 3)),
            Ok(Answer::Done)
        );
    }
    settle(&mut group, 60_000, Event::Tick);
    assert_eq!((group.phase, group.member_count()), (Phase::Empty, 0));
    assert_eq!(group.replication.generation(), Generation(4));
}

#[test]
fn the_limits_on_metadata_and_assignments_rise_with_the_feature_level() {
    let mut large = join(None, "a");
    large.protocols[0].metadata = vec![0; 3 << 20];
    let large = asked(1, MemberRequest::Join(large));
    let assigning = |size_bytes: usize| {
        let mut sync = sync("a", 1, &[]);
        sync.assignments.push((member("a"), vec![0; size_bytes]));
        asked(1, MemberRequest::Sync(sync))
    };
    let too_large = refused(MemberRefusal::AssignmentsTooLarge);
    let mut group = group(0);

    group.set_level(Level::LARGE_GROUPS.previous());
    let answers = settle(&mut group, 0, large.clone());
    assert_eq!(answers, refused(MemberRefusal::GroupFull));
    group.set_level(Level::LARGE_GROUPS);
    joined(&settle(&mut group, 0, large)[0].1);

    assert_eq!(settle(&mut group, 0, assigning(5 << 20)), too_large);
    group.set_level(Level::LARGE_GROUPS.previous());
    assert_eq!(settle(&mut group, 0, assigning(1 << 20)), too_large);
    group.set_level(Level::LARGE_GROUPS);
    assert!(settle(&mut group, 0, assigning(4 << 20))[0].1.is_ok());
}

#[test]
fn a_silent_member_is_out_after_its_session() {
    let mut group = group_of_two();
    let alive = Ok(Answer::Done);
    assert_eq!(heartbeat(&mut group, 5_000, claim("a", 2)), alive);
    assert_eq!(group.next_deadline_ms(), Some(10_000));
    settle(&mut group, 10_000, Event::Tick);
    assert_eq!((group.phase, group.member_count()), (Phase::Preparing, 1));
}

#[test]
fn commits_pass_while_members_join_and_not_before_they_synced() {
    let mut group = group_of_two();
    let commit = |group: &mut ClassicGroup, claim| {
        settle(group, 0, asked(1, MemberRequest::Commit(claim, Vec::new())))
    };
    let may_commit = |name| {
        let Claim {
            member_id,
            generation,
            ..
        } = claim(name, 2);
        let committer = Committer::Classic {
            member_id,
            generation,
        };
        [(1, Ok(Answer::Commit(committer)))]
    };
    assert_eq!(commit(&mut group, claim("a", 2)), may_commit("a"));
    assert_eq!(
        commit(&mut group, claim("a", 1)),
        refused(MemberRefusal::IllegalGeneration)
    );
    assert_eq!(
        commit(&mut group, claim("z", 2)),
        refused(MemberRefusal::UnknownMember)
    );
    settle(
        &mut group,
        0,
        asked(2, MemberRequest::Join(join(Some("a"), "x"))),
    );
    assert_eq!(commit(&mut group, claim("b", 2)), may_commit("b"));
    settle(
        &mut group,
        0,
        asked(3, MemberRequest::Join(join(Some("b"), "x"))),
    );
    assert_eq!(
        commit(&mut group, claim("b", 3)),
        refused(MemberRefusal::RebalanceInProgress)
    );
    assert_eq!(
        commit(&mut group, claim("b", 2)),
        refused(MemberRefusal::IllegalGeneration)
    );
}

#[test]
fn protocols_must_agree_and_session_timeouts_be_allowed() {
    let mut group = group_of_two();
    let connect = Join {
        protocol_type: "connect".to_owned(),
        ..join(None, "c")
    };
    let other_protocol = Join {
        protocols: vec![Protocol {
            name: "mine".to_owned(),
            metadata: Vec::new(),
        }],
        ..join(None, "c")
    };
    for odd in [connect, other_protocol] {
        let answers = settle(&mut group, 0, asked(1, MemberRequest::Join(odd)));
        assert_eq!(answers, refused(MemberRefusal::InconsistentProtocol));
    }
    for session_timeout_ms in [5_999, 1_800_001] {
        let mut odd = join(None, "c");
        odd.client.session_timeout_ms = session_timeout_ms;
        let answers = settle(&mut group, 0, asked(1, MemberRequest::Join(odd)));
        assert_eq!(answers, refused(MemberRefusal::InvalidSessionTimeout));
    }
    let mut huge = join(None, "c");
    huge.client.client_id = "x".repeat(5 << 20);
    let answers = settle(&mut group, 0, asked(1, MemberRequest::Join(huge)));
    assert_eq!(answers, refused(MemberRefusal::GroupFull));
    let other = Sync {
        protocol: Some("roundrobin".to_owned()),
        ..sync("b", 2, &[])
    };
    let answers = settle(&mut group, 0, asked(1, MemberRequest::Sync(other)));
    assert_eq!(answers, refused(MemberRefusal::InconsistentProtocol));
    assert_eq!(group.phase, Phase::Stable);
}

/// A stable group of the static member `i` as `a`, in generation 1.
fn group_of_i() -> ClassicGroup {
    let mut group = group(0);
    settle(
        &mut group,
        0,
        asked(1, MemberRequest::Join(instance("a", "i"))),
    );
    settle(
        &mut group,
        0,
        asked(2, MemberRequest::Sync(sync("a", 1, &[("a", 7)]))),
    );
    group
}

#[test]
fn a_static_member_that_returns_unchanged_keeps_generation_and_assignment() {
    let mut group = group_of_i();
    let returned = Join {
        may_skip_assignment: true,
        ..instance("b", "i")
    };
    let answers = settle(&mut group, 0, asked(1, MemberRequest::Join(returned)));
    let back = joined(&answers[0].1);
    assert_eq!(
        (back.generation, &back.member_id),
        (Generation(1), &member("b"))
    );
    assert!(back.skips_assignment && back.leader == Some(member("b")));
    let former = Claim {
        instance_id: Some("i".to_owned()),
        ..claim("a", 1)
    };
    assert_eq!(
        heartbeat(&mut group, 0, former.clone()),
        Err(MemberRefusal::FencedInstance)
    );
    let answers = settle(
        &mut group,
        0,
        asked(1, MemberRequest::Commit(former, Vec::new())),
    );
    assert_eq!(answers, refused(MemberRefusal::FencedInstance));
    let answers = settle(
        &mut group,
        0,
        asked(1, MemberRequest::Sync(sync("b", 1, &[]))),
    );
    assert!(matches!(&answers[0].1, Ok(Answer::Sync(synced)) if synced.assignment == [7]));
    // A client that cannot skip the assignment is told that its old member id is the leader.
    let answers = settle(
        &mut group,
        0,
        asked(1, MemberRequest::Join(instance("c", "i"))),
    );
    assert_eq!(joined(&answers[0].1).leader, Some(member("b")));
}

#[test]
fn a_static_member_that_returns_with_other_topics_rebalances() {
    let mut group = group_of_i();
    let mut changed = instance("b", "i");
    for protocol in &mut changed.protocols {
        protocol.metadata = b"\0\0\0\0\0\x01\0\x01u".to_vec();
    }
    let answers = settle(&mut group, 0, asked(1, MemberRequest::Join(changed)));
    assert_eq!(joined(&answers[0].1).generation, Generation(2));
    assert_eq!(group.member_count(), 1);
}

#[test]
fn members_leave_by_id_or_by_instance_each_with_its_own_answer() {
    let mut group = group_of_i();
    let leaving = |member_id: Option<&str>, instance_id: Option<&str>| Departure {
        member_id: member_id.map(member),
        instance_id: instance_id.map(str::to_owned),
    };
    let all = vec![
        leaving(Some("z"), None),
        leaving(Some("z"), Some("i")),
        leaving(None, Some("j")),
        leaving(None, Some("i")),
    ];
    let answers = settle(&mut group, 0, asked(1, MemberRequest::Leave(all)));
    let outcomes = vec![
        Err(MemberRefusal::UnknownMember),
        Err(MemberRefusal::FencedInstance),
        Err(MemberRefusal::UnknownMember),
        Ok(()),
    ];
    assert_eq!(answers[0].1, Ok(Answer::Leave(outcomes)));
    assert_eq!(
        (group.phase, group.replication.generation()),
        (Phase::Empty, Generation(2))
    );
    assert_eq!(group.standalone_commits(), StandaloneCommits::Ready);
}

#[test]
fn joins_are_answered_only_when_metadata_and_the_fence_have_the_generation() {
    let mut group = group(0);
    let actions = group.on_event(0, asked(1, MemberRequest::Join(join(None, "a"))));
    assert!(matches!(
        &actions[..],
        [Action::Propose(Proposal::Rebalance { .. })]
    ));
    assert_eq!(
        group.on_event(0, asked(2, MemberRequest::Join(join(None, "b")))),
        []
    );
    let actions = group.on_event(0, Event::ProposalFailed(Failure::Unknown));
    assert_eq!((actions, group.next_deadline_ms()), (vec![], Some(100)));
    let actions = group.on_event(100, Event::Tick);
    assert_eq!(actions, [Action::ReadRecord]);
    let actions = group.on_event(100, Event::RecordRead(Record::default()));
    let [
        Action::Propose(Proposal::Rebalance {
            members, protocol, ..
        }),
    ] = &actions[..]
    else {
        panic!("{actions:?}");
    };
    let record = Record {
        generation: Generation(1),
        protocol: protocol.clone(),
        members: members.clone(),
        ..Record::default()
    };
    group.on_event(100, Event::ProposalFailed(Failure::Unknown));
    group.on_event(200, Event::Tick);
    let actions = group.on_event(200, Event::RecordRead(record));
    assert!(matches!(&actions[..], [Action::Fence(_)]));
    let actions = group.on_event(200, Event::FenceApplied(Generation(1)));
    assert!(matches!(
        &actions[..],
        [Action::Answer(Ticket(1), Ok(Answer::Join(_)))]
    ));
    assert_eq!(
        group.phase,
        Phase::Preparing,
        "the second join waited its turn"
    );
    let actions = group.on_event(200, Event::ProposalFailed(Failure::NotCoordinator));
    assert_eq!(
        actions.len(),
        2,
        "the waiting join is answered: {actions:?}"
    );
    assert_eq!(actions.last(), Some(&Action::Close));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    /// Instance ids stay unique, generations never decrease, stale commits are refused, and every
    /// request is answered exactly once.
    #[test]
    fn simulated_groups_keep_the_invariants(delay in prop_oneof![Just(0_u32), Just(3_000)], acts in prop::collection::vec(any::<Act>(), 1..150)) {
        let mut world = World::new(delay);
        for act in acts {
            world.act(act);
        }
        world.answer_everything();
    }
}
