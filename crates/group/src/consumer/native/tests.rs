//! Unit tests of native groups, and randomized simulations with pauses, lost responses and
//! coordinator failovers against the real offsets state machine.
#![allow(clippy::unwrap_used)]

mod world;

use floe_model::{GroupName, MembershipKind, PartitionIndex, PartitionOwner, TopicId};
use proptest::prelude::*;
use world::{Act, World};

use super::super::Limits;
use super::*;
use crate::{
    Event, Failure, GroupState, MemberRequest, Membership, Proposal, Record, StandaloneCommits,
    Ticket, TopicShape, Topics,
};

pub(super) fn topics(partitions: u32) -> Topics {
    let shape = TopicShape {
        topic_id: TopicId([1; 16]),
        partitions,
    };
    Topics::from_iter([(TopicName::new("t").unwrap(), shape)])
}

pub(super) fn id(index: u32) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: TopicId([1; 16]),
        partition: PartitionIndex(index),
    }
}

pub(super) fn member(name: &str) -> MemberId {
    MemberId::new(name).unwrap()
}

pub(super) fn join(name: &str, assignor: Assignor) -> NativeJoin {
    NativeJoin {
        member_id: member(name),
        client: Client {
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 30_000,
            ..Client::default()
        },
        topics: topics(1).keys().cloned().collect(),
        assignor,
    }
}

pub(super) fn asked(request: MemberRequest) -> Event {
    Event::Request(Ticket(1), request)
}

fn sticky(name: &str) -> Event {
    let join = join(name, Assignor::StickyCooperative);
    asked(MemberRequest::NativeJoin(join))
}

fn heartbeat(name: &str, generation: i32, held: &[u32]) -> Event {
    asked(MemberRequest::NativeHeartbeat(NativeHeartbeat {
        member_id: member(name),
        generation: Generation(generation),
        held: held.iter().copied().map(id).collect(),
    }))
}

fn leave(name: &str) -> Event {
    asked(MemberRequest::NativeLeave(member(name)))
}

fn refused(why: MemberRefusal) -> Action {
    Action::Answer(Ticket(1), Err(why))
}

pub(super) fn group_at(generation: i32, partitions: u32) -> ConsumerGroup {
    let (name, generation) = (GroupName::new("g").unwrap(), Generation(generation));
    let (topics, limits) = (topics(partitions), Limits::default());
    ConsumerGroup::new(
        name,
        MembershipKind::Native,
        generation,
        topics.into(),
        limits,
    )
}

fn group(partitions: u32) -> ConsumerGroup {
    group_at(0, partitions)
}

/// A proposed rebalance.
#[derive(Clone, Debug)]
struct Rebalance {
    expected: Generation,
    protocol: String,
    members: BTreeMap<MemberId, MemberRecord>,
    owners: BTreeMap<TopicIdPartition, MemberId>,
}

fn proposal(actions: &[Action]) -> Rebalance {
    match actions {
        [
            ..,
            Action::Propose(Proposal::Rebalance {
                expected,
                kind: MembershipKind::Native,
                protocol,
                members,
                owners,
            }),
        ] => Rebalance {
            expected: *expected,
            protocol: protocol.clone(),
            members: members.clone(),
            owners: owners.clone(),
        },
        other => panic!("no proposal in {other:?}"),
    }
}

/// Who owns a partition, and the token that proves it.
fn owner(group: &ConsumerGroup, index: u32) -> Option<(MemberId, FencingToken)> {
    let id = id(index);
    let mut members = group.members.iter();
    let (owner, _) = members.find(|(_, member)| member.assigned.contains(&id))?;
    Some((owner.clone(), group.replication.tokens()[&id]))
}

/// Commits and fences a proposal; the token of partition i is 100 * generation + i.
fn complete(group: &mut ConsumerGroup, now_ms: u64, proposal: &Rebalance) -> Vec<Action> {
    let generation = Generation(proposal.expected.0 + 1);
    let token = |(id, member): (&TopicIdPartition, &MemberId)| {
        let kept = owner(group, id.partition.0).filter(|(owner, _)| owner == member);
        let new = generation.0.unsigned_abs() * 100 + id.partition.0;
        (
            *id,
            kept.map_or(FencingToken(new.into()), |(_, token)| token),
        )
    };
    let tokens = proposal.owners.iter().map(token).collect();
    let actions = group.on_event(now_ms, Event::ProposalCommitted(generation, tokens));
    assert!(matches!(&actions[..], [Action::Fence(f)] if f.generation == generation));
    group.on_event(now_ms, Event::FenceApplied(generation))
}

fn assigned(actions: &[Action]) -> (i32, Vec<u32>) {
    match &actions[0] {
        Action::Answer(
            Ticket(1),
            Ok(Answer::NativeHeartbeat(NativeHeartbeatReply {
                generation,
                partitions,
                ..
            })),
        ) => (
            generation.0,
            partitions.keys().map(|id| id.partition.0).collect(),
        ),
        other => panic!("not an assignment: {other:?}"),
    }
}

/// A group in which `a` owns both partitions, in generation 1.
fn group_of_a() -> ConsumerGroup {
    let mut group = group(2);
    assert_eq!(group.on_event(0, sticky("a")).len(), 1);
    let actions = group.on_event(200, Event::Tick);
    complete(&mut group, 200, &proposal(&actions));
    assert_eq!(
        assigned(&group.on_event(200, heartbeat("a", 0, &[]))),
        (1, vec![0, 1])
    );
    group
}

#[test]
fn joins_gather_and_members_hear_only_what_is_fenced() {
    let mut group = group(2);
    let joined = Answer::NativeJoin(NativeJoinReply {
        generation: Generation(0),
        heartbeat_interval_ms: 500,
    });
    let joined = Action::Answer(Ticket(1), Ok(joined));
    assert_eq!(group.on_event(0, sticky("a")), [joined]);
    group.on_event(150, sticky("b"));
    assert_eq!(group.next_deadline_ms(), Some(200));
    let actions = group.on_event(200, Event::Tick);
    let proposed = proposal(&actions);
    assert_eq!(proposed.members.len(), 2);
    assert_eq!(proposed.protocol, "sticky-cooperative");
    let tokens = proposed
        .owners
        .keys()
        .map(|&id| (id, FencingToken(7)))
        .collect();
    let committed = Event::ProposalCommitted(Generation(1), tokens);
    assert!(matches!(
        group.on_event(210, committed)[..],
        [Action::Fence(_)]
    ));
    assert_eq!(
        assigned(&group.on_event(211, heartbeat("a", 0, &[]))),
        (0, vec![])
    );
    assert_eq!(group.state(), GroupState::PreparingRebalance);
    group.on_event(212, Event::FenceApplied(Generation(1)));
    assert_eq!(group.state(), GroupState::Stable);
    assert_eq!(
        assigned(&group.on_event(213, heartbeat("a", 0, &[]))),
        (1, vec![0])
    );
    assert_eq!(
        assigned(&group.on_event(213, heartbeat("b", 0, &[]))),
        (1, vec![1])
    );
}

#[test]
fn a_partition_moves_only_after_its_holder_gave_it_up() {
    let mut group = group_of_a();
    group.on_event(1000, sticky("b"));
    assert_eq!(group.on_event(1200, Event::Tick), []);
    // The owner is told to release a partition but still reports holding it.
    assert_eq!(
        assigned(&group.on_event(1250, heartbeat("a", 1, &[0, 1]))),
        (1, vec![1])
    );
    let actions = group.on_event(1300, heartbeat("a", 1, &[1]));
    let proposed = proposal(&actions);
    let owners: Vec<_> = proposed.owners.values().map(MemberId::as_str).collect();
    assert_eq!(owners, ["b", "a"]);
    complete(&mut group, 1300, &proposed);
    let tokens = [0, 1].map(|index| owner(&group, index).unwrap().1.0);
    assert_eq!(tokens, [200, 101]);
    assert_eq!(
        assigned(&group.on_event(1301, heartbeat("b", 0, &[]))),
        (2, vec![0])
    );
}

#[test]
fn a_heartbeat_from_before_a_partition_was_heard_of_does_not_give_it_up() {
    let mut group = group_of_a();
    group.on_event(1000, sticky("b"));
    assert_eq!(group.on_event(1200, Event::Tick), []);
    // This heartbeat was delayed since generation 0, so its empty partition list is not a release.
    assert_eq!(group.on_event(1250, heartbeat("a", 0, &[])).len(), 1);
    let actions = group.on_event(1250, heartbeat("a", 1, &[1]));
    assert_eq!(proposal(&actions).owners[&id(0)], member("b"));
}

#[test]
fn a_partition_on_its_way_to_another_is_not_named_to_its_former_holder() {
    let mut group = group_of_a();
    group.on_event(1000, sticky("b"));
    group.on_event(1200, Event::Tick);
    let actions = group.on_event(1300, heartbeat("a", 1, &[1]));
    let proposed = proposal(&actions);
    // The partition's target is its old owner again, but the metadata may already assign it to `b`.
    let left = Action::Answer(Ticket(1), Ok(Answer::Done));
    assert_eq!(group.on_event(1310, leave("b")), [left]);
    assert_eq!(
        assigned(&group.on_event(1320, heartbeat("a", 1, &[1]))),
        (1, vec![1])
    );
    let actions = complete(&mut group, 1330, &proposed);
    assert_eq!(
        proposal(&actions)
            .owners
            .values()
            .filter(|o| o.as_str() == "a")
            .count(),
        2
    );
}

#[test]
fn naming_a_partition_again_takes_back_that_it_was_given_up() {
    let mut group = group_of_a();
    group.on_event(1000, sticky("b"));
    assert_eq!(
        assigned(&group.on_event(1010, heartbeat("a", 1, &[0, 1]))),
        (1, vec![1])
    );
    assert_eq!(
        assigned(&group.on_event(1020, heartbeat("a", 1, &[1]))),
        (1, vec![1])
    );
    group.on_event(1030, leave("b"));
    assert_eq!(
        assigned(&group.on_event(1040, heartbeat("a", 1, &[1]))),
        (1, vec![0, 1])
    );
    group.on_event(1050, sticky("c"));
    // Member `a` holds both partitions again, so the new member has to wait.
    let actions = group.on_event(1300, Event::Tick);
    assert_eq!(actions, []);
    let actions = group.on_event(1310, heartbeat("a", 1, &[1]));
    assert_eq!(proposal(&actions).owners[&id(0)], member("c"));
}

#[test]
fn a_slow_holder_delays_the_others_only_shortly_and_is_out_after_its_rebalance_timeout() {
    let mut group = group_of_a();
    group.on_event(1000, sticky("b"));
    let actions = group.on_event(1500, Event::Tick);
    let proposed = proposal(&actions);
    assert_eq!(proposed.members.len(), 2);
    assert!(proposed.owners.values().all(|owner| owner.as_str() == "a"));
    complete(&mut group, 1500, &proposed);
    for now_ms in (2000..31_000).step_by(1000) {
        let actions = group.on_event(now_ms, heartbeat("a", 2, &[0, 1]));
        assert_eq!((assigned(&actions), actions.len()), ((2, vec![1]), 1));
        group.on_event(now_ms, heartbeat("b", 2, &[]));
    }
    assert_eq!(group.next_deadline_ms(), Some(31_000));
    let actions = group.on_event(31_000, Event::Tick);
    assert_eq!(
        proposal(&actions).members.keys().collect::<Vec<_>>(),
        [&member("b")]
    );
    let out = refused(MemberRefusal::UnknownMember);
    assert_eq!(group.on_event(31_001, heartbeat("a", 2, &[0, 1])), [out]);
}

#[test]
fn a_silent_member_is_out_and_its_partitions_go_at_once() {
    let mut group = group_of_a();
    assert_eq!(group.on_event(10_199, Event::Tick), []);
    assert_eq!(group.next_deadline_ms(), Some(10_200));
    let actions = group.on_event(10_200, Event::Tick);
    let proposed = proposal(&actions);
    assert!(proposed.members.is_empty() && proposed.owners.is_empty());
    complete(&mut group, 10_200, &proposed);
    assert_eq!(
        (group.state(), group.replication().generation()),
        (GroupState::Empty, Generation(2))
    );
    assert_eq!(group.standalone_commits(), StandaloneCommits::Ready);
}

#[test]
fn an_unknown_outcome_is_read_and_adopted_or_proposed_again() {
    for was_applied in [false, true] {
        let mut group = group(1);
        group.on_event(0, sticky("a"));
        let actions = group.on_event(200, Event::Tick);
        let proposed = proposal(&actions);
        assert_eq!(
            group.on_event(300, Event::ProposalFailed(Failure::Unknown)),
            []
        );
        assert_eq!(group.on_event(400, Event::Tick), [Action::ReadRecord]);
        let owned = PartitionOwner {
            member_id: member("a"),
            token: FencingToken(9),
        };
        let record = match was_applied {
            false => Record::default(),
            true => Record {
                generation: Generation(1),
                protocol: proposed.protocol.clone(),
                members: proposed.members.clone(),
                owners: BTreeMap::from([(id(0), owned)]),
                ..Record::default()
            },
        };
        let actions = group.on_event(500, Event::RecordRead(record));
        match was_applied {
            false => assert_eq!(proposal(&actions).owners, proposed.owners),
            true => assert!(matches!(actions[..], [Action::Fence(_)])),
        }
    }
}

#[test]
fn another_coordinator_closes_the_group() {
    for event in [
        Event::ProposalFailed(Failure::NotCoordinator),
        Event::RecordRead(Record {
            generation: Generation(5),
            ..Record::default()
        }),
    ] {
        let mut group = group(1);
        group.on_event(0, sticky("a"));
        group.on_event(200, Event::Tick);
        assert_eq!(group.on_event(300, event), [Action::Close]);
        let gone = || vec![refused(MemberRefusal::NotCoordinator)];
        assert_eq!(group.on_event(301, heartbeat("a", 0, &[])), gone());
        assert_eq!(group.on_event(301, sticky("b")), gone());
        assert_eq!(group.next_deadline_ms(), None);
    }
}

#[test]
fn a_new_coordinator_fences_first_and_grants_a_full_session() {
    let former = group_of_a();
    let members = former.members.iter();
    let owned = |index| {
        let (member_id, token) = owner(&former, index).unwrap();
        (id(index), PartitionOwner { member_id, token })
    };
    let record = Record {
        generation: Generation(1),
        members: members
            .map(|(id, member)| (id.clone(), member.native_record()))
            .collect(),
        owners: [0, 1].map(owned).into(),
        ..Record::default()
    };
    let mut group = group_at(1, 2);
    let actions = group.restore(50_000, record);
    assert!(matches!(&actions[..], [Action::Fence(f)] if f.generation == Generation(1)));
    let loading = refused(MemberRefusal::Loading);
    assert_eq!(
        group.on_event(50_100, heartbeat("a", 1, &[0, 1])),
        [loading]
    );
    assert_eq!(
        group.on_event(50_200, Event::FenceFailed(Failure::Unknown)),
        []
    );
    assert!(matches!(
        group.on_event(50_300, Event::Tick)[..],
        [Action::Fence(_)]
    ));
    // A full session timeout passes while the coordinator is still loading.
    group.on_event(64_000, Event::Tick);
    assert_eq!(
        group.on_event(65_000, Event::FenceApplied(Generation(1))),
        []
    );
    assert_eq!(group.next_deadline_ms(), Some(75_000));
    assert_eq!(
        assigned(&group.on_event(66_000, heartbeat("a", 1, &[0, 1]))),
        (1, vec![0, 1])
    );
    assert_eq!(group.state(), GroupState::Stable);
    assert_eq!(
        [0, 1].map(|index| owner(&group, index)),
        [0, 1].map(|index| owner(&former, index))
    );
}

#[test]
fn a_static_member_that_comes_back_takes_its_partitions_over() {
    let mut group = group(2);
    let named = |name: &str, instance: &str| {
        let mut join = join(name, Assignor::StickyCooperative);
        join.client.instance_id = Some(instance.to_owned());
        asked(MemberRequest::NativeJoin(join))
    };
    group.on_event(0, named("a1", "a"));
    group.on_event(0, named("b1", "b"));
    let actions = group.on_event(200, Event::Tick);
    complete(&mut group, 200, &proposal(&actions));
    // The id sorts after "b1", so only its instance id can give it the previous partition.
    group.on_event(300, named("x2", "a"));
    let out = refused(MemberRefusal::UnknownMember);
    assert_eq!(group.on_event(301, heartbeat("a1", 1, &[0])), [out]);
    let actions = group.on_event(500, Event::Tick);
    assert_eq!(proposal(&actions).owners[&id(0)], member("x2"));
    complete(&mut group, 500, &proposal(&actions));
    assert_eq!(owner(&group, 0).unwrap().1, FencingToken(200));
}

#[test]
fn commits_from_outside_wait_for_an_empty_fence() {
    let mut group = group(1);
    assert_eq!(group.standalone_commits(), StandaloneCommits::Pending);
    let actions = group.on_event(0, Event::PrepareStandalone);
    complete(&mut group, 0, &proposal(&actions));
    assert_eq!(group.standalone_commits(), StandaloneCommits::Ready);
    assert_eq!(group.on_event(1, Event::PrepareStandalone), []);
    group.on_event(1, sticky("a"));
    assert_eq!(group.standalone_commits(), StandaloneCommits::HasMembers);
}

#[test]
fn joins_that_make_no_sense_are_refused() {
    let mut group = group_of_a();
    let refused = refused(MemberRefusal::Invalid);
    let range = asked(MemberRequest::NativeJoin(join("b", Assignor::Range)));
    let actions = group.on_event(300, range);
    assert_eq!(actions[0], refused);
    let mut zero = join("b", Assignor::StickyCooperative);
    zero.client.session_timeout_ms = 0;
    let zero = asked(MemberRequest::NativeJoin(zero));
    assert_eq!(group.on_event(300, zero), [refused]);
    // A retry of a join changes nothing.
    assert_eq!(group.on_event(300, sticky("a")).len(), 1);
    assert_eq!(
        (group.state(), group.handover.gather_until_ms),
        (GroupState::Stable, None)
    );
}

#[test]
fn new_partitions_are_assigned_and_those_of_a_deleted_topic_go() {
    let mut group = group_of_a();
    let actions = group.on_event(300, Event::TopicsChanged(topics(3).into()));
    complete(&mut group, 300, &proposal(&actions));
    assert_eq!(
        assigned(&group.on_event(301, heartbeat("a", 1, &[0, 1]))),
        (2, vec![0, 1, 2])
    );
    let actions = group.on_event(400, Event::TopicsChanged(Topics::default().into()));
    assert!(proposal(&actions).owners.is_empty());
    assert_eq!(
        assigned(&group.on_event(401, heartbeat("a", 2, &[0, 1, 2]))),
        (2, vec![])
    );
}

#[test]
fn a_deleted_group_goes_on_counting() {
    let mut group = group_at(41, 1);
    group.on_event(0, sticky("a"));
    let actions = group.on_event(200, Event::Tick);
    assert_eq!(proposal(&actions).expected, Generation(41));
}

#[test]
fn the_time_to_give_partitions_up_starts_when_a_new_coordinator_has_loaded() {
    let mut world = World::new(Assignor::Range);
    let before = [Act::Join(0), Act::Join(1), Act::Pass(200), Act::Arrive];
    let failed_over = Act::FailOver { is_arriving: false };
    let loading = [failed_over, Act::Grow, Act::Grow, Act::Pass(29_500)];
    before
        .into_iter()
        .chain(loading)
        .for_each(|act| world.act(act));
    world.settle();
}

#[test]
fn golden_bytes_of_a_subscription() {
    let mut member = Member::new(0);
    member.topics = topics(1).keys().cloned().collect();
    for (assignor, golden) in [
        (Assignor::Range, "0101017400"),
        (Assignor::StickyCooperative, "0101017401"),
    ] {
        member.assignor = Some(assignor);
        let record = member.native_record();
        assert_eq!(floe_model::to_hex(&record.subscription), golden);
        let restored = Member::restored_native(&record, 0).unwrap();
        assert_eq!(
            (restored.topics, restored.assignor),
            (member.topics.clone(), Some(assignor))
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2000, ..ProptestConfig::default() })]

    #[test]
    fn random_worlds_are_safe_and_settle(
        is_range in any::<bool>(),
        acts in proptest::collection::vec(any::<Act>(), 1..150),
    ) {
        let assignor = if is_range { Assignor::Range } else { Assignor::StickyCooperative };
        let mut world = World::new(assignor);
        for act in acts {
            world.act(act);
        }
        world.settle();
    }
}
