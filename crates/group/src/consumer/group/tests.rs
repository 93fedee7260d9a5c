//! Unit tests of KIP-848 groups, and randomized simulations with pauses, lost responses and
//! coordinator failovers against the real offsets state machine.
#![allow(clippy::unwrap_used)]

mod large;
mod targets;
mod world;

use std::collections::BTreeSet;

use floe_model::{PartitionIndex, TopicId, TopicName};
use proptest::prelude::*;
use world::{Act, World};

use super::super::HeartbeatReply;
use super::*;
use crate::{Assignor, Failure, StandaloneCommits, TopicShape};

pub(super) fn member(name: &str) -> MemberId {
    MemberId::new(name).unwrap()
}

pub(super) fn topic(name: &str) -> TopicName {
    TopicName::new(name).unwrap()
}

pub(super) fn at(topic: u8, partition: u32) -> TopicIdPartition {
    TopicIdPartition {
        topic_id: TopicId([topic; 16]),
        partition: PartitionIndex(partition),
    }
}

/// Partitions of topic 1.
fn parts(indexes: &[u32]) -> BTreeSet<TopicIdPartition> {
    indexes.iter().map(|&index| at(1, index)).collect()
}

/// Topics `t1`, `t2`, ... with these numbers of partitions.
pub(super) fn topics(partitions: &[u32]) -> Topics {
    let shape = |(place, &partitions): (usize, &u32)| {
        let number = place as u8 + 1;
        let topic_id = TopicId([number; 16]);
        (
            topic(&format!("t{number}")),
            TopicShape {
                topic_id,
                partitions,
            },
        )
    };
    partitions.iter().enumerate().map(shape).collect()
}

pub(super) fn group_name() -> GroupName {
    GroupName::new("g").unwrap()
}

pub(super) fn group_at(generation: Generation, topics: Topics) -> ConsumerGroup {
    let (kind, limits) = (MembershipKind::Consumer, Limits::default());
    ConsumerGroup::new(group_name(), kind, generation, topics.into(), limits)
}

fn group(partitions: &[u32]) -> ConsumerGroup {
    group_at(Generation(0), topics(partitions))
}

/// A heartbeat that says nothing new.
pub(super) fn beat(name: &str, member_epoch: i32) -> Heartbeat {
    Heartbeat {
        member_id: member(name),
        member_epoch,
        instance_id: None,
        rack: None,
        client_id: "client".to_owned(),
        client_host: "/127.0.0.1".to_owned(),
        rebalance_timeout_ms: None,
        session_timeout_ms: None,
        topics: None,
        pattern: None,
        assignor: None,
        owned: None,
    }
}

pub(super) fn join(name: &str) -> Heartbeat {
    Heartbeat {
        rebalance_timeout_ms: Some(30_000),
        topics: Some([topic("t1")].into()),
        owned: Some(BTreeSet::new()),
        ..beat(name, 0)
    }
}

fn holding(name: &str, member_epoch: i32, indexes: &[u32]) -> Heartbeat {
    Heartbeat {
        owned: Some(parts(indexes)),
        ..beat(name, member_epoch)
    }
}

pub(super) type Reply = Result<HeartbeatReply, MemberRefusal>;

pub(super) fn reply(answer: Result<Answer, MemberRefusal>) -> Reply {
    match answer? {
        Answer::ConsumerHeartbeat(reply) => Ok(reply),
        other => panic!("not to a heartbeat: {other:?}"),
    }
}

/// The metadata record that results from committing `proposal`.
fn recorded(proposal: &Proposal) -> Record {
    let Proposal::Rebalance {
        expected,
        kind: MembershipKind::Consumer,
        protocol,
        members,
        ..
    } = proposal
    else {
        panic!("{proposal:?}");
    };
    Record {
        generation: Generation(expected.0 + 1),
        protocol: protocol.clone(),
        members: members.clone(),
        ..Record::default()
    }
}

pub(super) fn asked(ticket: u64, beat: Heartbeat) -> Event {
    Event::Request(Ticket(ticket), MemberRequest::ConsumerHeartbeat(beat))
}

fn committed(generation: i32) -> Event {
    Event::ProposalCommitted(Generation(generation), BTreeMap::new())
}

fn answer(ticket: u64, reply: Reply) -> Action {
    Action::Answer(Ticket(ticket), reply.map(Answer::ConsumerHeartbeat))
}

/// Handles `event`, completes all resulting proposals and fences, and returns the responses.
fn settle(group: &mut ConsumerGroup, now_ms: u64, event: Event) -> Vec<Reply> {
    let mut answers = Vec::new();
    let mut events = vec![event];
    while let Some(event) = events.pop() {
        for action in group.on_event(now_ms, event) {
            match action {
                Action::Answer(_, answer) => answers.push(reply(answer)),
                Action::Propose(proposal) => {
                    let generation = recorded(&proposal).generation;
                    events.push(Event::ProposalCommitted(generation, BTreeMap::new()));
                }
                Action::Fence(fence) => events.push(Event::FenceApplied(fence.generation)),
                Action::ReadRecord | Action::Close => panic!("unexpected {action:?}"),
            }
        }
    }
    answers
}

fn said(group: &mut ConsumerGroup, now_ms: u64, beat: Heartbeat) -> Reply {
    let mut answers = settle(group, now_ms, asked(1, beat));
    assert_eq!(answers.len(), 1);
    answers.remove(0)
}

fn told(member_epoch: i32, indexes: &[u32]) -> Reply {
    Ok(HeartbeatReply {
        member_epoch,
        assignment: Some(parts(indexes)),
    })
}

fn unchanged(member_epoch: i32) -> Reply {
    Ok(HeartbeatReply {
        member_epoch,
        assignment: None,
    })
}

/// `a` and `b` share four partitions of `t1`; both in epoch 2.
fn group_of_two() -> ConsumerGroup {
    let mut group = group(&[4]);
    assert_eq!(said(&mut group, 0, join("a")), told(1, &[0, 1, 2, 3]));
    assert_eq!(said(&mut group, 0, join("b")), told(2, &[]));
    let Ok(HeartbeatReply {
        member_epoch: 1,
        assignment: Some(kept),
    }) = said(&mut group, 0, holding("a", 1, &[0, 1, 2, 3]))
    else {
        panic!("a was to give up two");
    };
    assert_eq!(kept.len(), 2);
    let freed = Heartbeat {
        owned: Some(kept.clone()),
        ..beat("a", 1)
    };
    assert_eq!(said(&mut group, 0, freed), unchanged(2));
    let Ok(HeartbeatReply {
        member_epoch: 2,
        assignment: Some(gained),
    }) = said(&mut group, 0, beat("b", 2))
    else {
        panic!("b was to get two");
    };
    assert!(kept.is_disjoint(&gained));
    let confirmed = Heartbeat {
        owned: Some(gained),
        ..beat("b", 2)
    };
    assert_eq!(said(&mut group, 0, confirmed), unchanged(2));
    assert_eq!(group.state(), GroupState::Stable);
    group
}

fn held_by(group: &ConsumerGroup, name: &str) -> BTreeSet<TopicIdPartition> {
    group.members[&member(name)].assigned.clone()
}

#[test]
fn a_join_adds_the_predicted_memory_and_a_heartbeat_adds_none() {
    let mut group = group(&[40]);
    let by_pattern = Heartbeat {
        pattern: Some("t.*".to_owned()),
        rack: Some("east".to_owned()),
        ..join("b")
    };
    for beat in [join("a"), by_pattern] {
        let request = MemberRequest::ConsumerHeartbeat(beat.clone());
        let (before, growth) = (group.size_bytes(), group.growth_bytes(&request));
        let epoch = said(&mut group, 0, beat.clone()).unwrap().member_epoch;
        assert_eq!(group.size_bytes(), before + growth);
        let next = self::beat(beat.member_id.as_str(), epoch);
        assert_eq!(
            group.growth_bytes(&MemberRequest::ConsumerHeartbeat(next)),
            0
        );
        assert_eq!(group.growth_bytes(&request), 0);
    }
}

#[test]
fn without_room_a_group_keeps_its_partitions_and_assigns_new_ones_later() {
    let mut group = group(&[2]);
    let targets = |group: &ConsumerGroup| -> BTreeSet<_> {
        let members = group.describe().members.into_iter();
        members.flat_map(|member| member.target).collect()
    };
    said(&mut group, 0, join("a")).unwrap();
    group.set_room(0);
    settle(&mut group, 0, Event::TopicsChanged(topics(&[1000]).into()));
    assert_eq!(targets(&group), parts(&[0, 1]));
    said(&mut group, 0, join("b")).unwrap();
    assert_eq!(targets(&group), parts(&[0, 1]));
    let before = group.size_bytes();
    group.set_room(10_000);
    settle(&mut group, 0, Event::Tick);
    assert!((9_000..=10_000).contains(&(group.size_bytes() - before)));
    group.set_room(1 << 20);
    settle(&mut group, 0, Event::Tick);
    assert_eq!(targets(&group).len(), 1000);
}

#[test]
fn a_partition_is_handed_over_only_when_its_holder_says_it_gave_it_up() {
    let mut group = group(&[2]);
    assert_eq!(said(&mut group, 0, join("a")), told(1, &[0, 1]));
    assert_eq!(said(&mut group, 0, join("b")), told(2, &[]));
    let Ok(HeartbeatReply {
        assignment: Some(kept),
        ..
    }) = said(&mut group, 0, holding("a", 1, &[0, 1]))
    else {
        panic!("nothing to give up");
    };
    // Member `b` receives nothing until `a` confirms that it released the revoked partitions.
    assert_eq!(said(&mut group, 0, holding("a", 1, &[0, 1])), told(1, &[1]));
    assert_eq!(said(&mut group, 0, beat("a", 1)), told(1, &[1]));
    assert_eq!(said(&mut group, 0, beat("b", 2)), unchanged(2));
    assert_eq!(group.state(), GroupState::Reconciling);
    let freed = Heartbeat {
        owned: Some(kept.clone()),
        ..beat("a", 1)
    };
    assert_eq!(said(&mut group, 0, freed), unchanged(2));
    let rest: BTreeSet<_> = parts(&[0, 1]).difference(&kept).copied().collect();
    let expected = Ok(HeartbeatReply {
        member_epoch: 2,
        assignment: Some(rest),
    });
    assert_eq!(said(&mut group, 0, beat("b", 2)), expected);
    assert_eq!(group.state(), GroupState::Stable);
}

#[test]
fn a_changed_assignment_is_repeated_until_the_member_reports_it() {
    let mut group = group(&[2]);
    said(&mut group, 0, join("a")).unwrap();
    said(&mut group, 0, join("b")).unwrap();
    said(&mut group, 0, holding("a", 1, &[0, 1])).unwrap();

    for _ in 0..3 {
        assert_eq!(said(&mut group, 0, beat("a", 1)), told(1, &[1]));
    }
    assert_eq!(said(&mut group, 0, holding("a", 1, &[1])), unchanged(2));
    assert_eq!(said(&mut group, 0, beat("a", 2)), unchanged(2));

    for _ in 0..3 {
        assert_eq!(said(&mut group, 0, beat("b", 2)), told(2, &[0]));
    }
    assert_eq!(said(&mut group, 0, holding("b", 2, &[0])), unchanged(2));
    assert_eq!(said(&mut group, 0, beat("b", 2)), unchanged(2));
}

#[test]
fn nothing_is_revoked_from_a_member_that_is_still_taking_its_partitions() {
    let mut group = group(&[2]);
    assert_eq!(said(&mut group, 0, join("a")), told(1, &[0, 1]));
    said(&mut group, 0, join("b")).unwrap();

    assert_eq!(said(&mut group, 0, holding("a", 1, &[])), told(1, &[0, 1]));
    assert_eq!(said(&mut group, 0, beat("a", 1)), told(1, &[0, 1]));
    assert_eq!(said(&mut group, 0, beat("b", 2)), unchanged(2));

    assert_eq!(said(&mut group, 0, holding("a", 1, &[0, 1])), told(1, &[1]));
    assert_eq!(said(&mut group, 0, holding("a", 1, &[1])), unchanged(2));
    assert_eq!(said(&mut group, 0, beat("b", 2)), told(2, &[0]));
}

#[test]
fn a_member_that_cannot_take_its_partitions_does_not_block_their_revocation() {
    let mut group = group(&[2]);
    said(&mut group, 0, join("a")).unwrap();
    said(&mut group, 0, join("b")).unwrap();
    let mut deleted = group.clone();

    let empty = || holding("a", 1, &[]);
    assert_eq!(said(&mut group, 29_999, empty()), told(1, &[0, 1]));
    assert_eq!(said(&mut group, 30_000, empty()), told(2, &[1]));

    settle(&mut deleted, 0, Event::TopicsChanged(topics(&[]).into()));
    assert_eq!(said(&mut deleted, 0, empty()), told(3, &[]));
}

#[test]
fn a_partition_that_is_being_revoked_is_described_under_the_member_that_still_holds_it() {
    let mut group = group(&[2]);
    said(&mut group, 0, join("a")).unwrap();
    said(&mut group, 0, join("b")).unwrap();
    assert_eq!(said(&mut group, 0, holding("a", 1, &[0, 1])), told(1, &[1]));

    let members = group.describe().members;
    assert_eq!(members[0].assigned, parts(&[0, 1]));
    assert_eq!(members[0].target, parts(&[1]));
    assert_eq!(members[1].assigned, parts(&[]));
}

#[test]
fn a_member_that_revokes_twice_in_one_epoch_frees_nothing_until_that_epoch_ends() {
    let mut group = group(&[6]);
    let confirm = |group: &mut ConsumerGroup| {
        let confirmation = Heartbeat {
            owned: Some(held_by(group, "a")),
            ..beat("a", 1)
        };
        said(group, 0, confirmation).unwrap().member_epoch
    };
    said(&mut group, 0, join("a")).unwrap();
    said(&mut group, 0, join("b")).unwrap();
    said(&mut group, 0, beat("a", 1)).unwrap();
    said(&mut group, 0, join("c")).unwrap();

    assert_eq!(confirm(&mut group), 1);
    said(&mut group, 0, beat("b", 2)).unwrap();
    assert_eq!(held_by(&group, "b"), parts(&[]));

    assert!(confirm(&mut group) > 1);
    let epoch = group.members[&member("b")].epoch;
    said(&mut group, 0, beat("b", epoch)).unwrap();
    let moved = Vec::from_iter(held_by(&group, "b"));
    assert_eq!(moved.len(), 2);
    assert_eq!(
        group.commit_epoch(&member("a"), 1, &moved[..1]),
        Err(MemberRefusal::StaleMemberEpoch)
    );
}

#[test]
fn members_that_join_while_a_decision_is_on_its_way_share_the_next_one() {
    let mut group = group(&[6]);
    let arrive =
        |group: &mut ConsumerGroup, ticket, name| group.on_event(0, asked(ticket, join(name)));
    assert!(matches!(
        arrive(&mut group, 1, "a")[..],
        [Action::Propose(_)]
    ));
    assert_eq!(arrive(&mut group, 2, "b"), []);
    assert_eq!(arrive(&mut group, 3, "c"), []);
    let fence = group.on_event(0, committed(1));
    assert!(matches!(&fence[..], [Action::Fence(fence)] if fence.members.len() == 1));
    let next = group.on_event(0, Event::FenceApplied(Generation(1)));
    let [Action::Answer(Ticket(1), Ok(_)), Action::Propose(proposal)] = &next[..] else {
        panic!("{next:?}");
    };
    assert_eq!(recorded(proposal).members.len(), 3);
    group.on_event(0, committed(2));
    assert_eq!(
        group.on_event(0, Event::FenceApplied(Generation(2))).len(),
        2
    );
}

#[test]
fn an_epoch_that_is_not_the_current_one_is_fenced_except_for_one_lost_answer() {
    let mut group = group_of_two();
    let kept = held_by(&group, "a");
    let ahead = said(&mut group, 0, beat("a", 9));
    assert_eq!(ahead, Err(MemberRefusal::FencedMemberEpoch));
    let late = Heartbeat {
        owned: Some(kept.clone()),
        ..beat("a", 1)
    };
    let again = Ok(HeartbeatReply {
        member_epoch: 2,
        assignment: Some(kept),
    });
    assert_eq!(said(&mut group, 0, late), again);
    // The previous epoch is refused if the member reports extra partitions or omits its owned
    // partitions.
    let zombie = said(&mut group, 0, holding("a", 1, &[0, 1, 2, 3]));
    assert_eq!(zombie, Err(MemberRefusal::FencedMemberEpoch));
    let silent = said(&mut group, 0, beat("a", 1));
    assert_eq!(silent, Err(MemberRefusal::FencedMemberEpoch));
    let unknown_member = said(&mut group, 0, beat("z", 2));
    assert_eq!(unknown_member, Err(MemberRefusal::UnknownMember));
    let nonsense = said(&mut group, 0, beat("a", -3));
    assert_eq!(nonsense, Err(MemberRefusal::Invalid));
}

#[test]
fn a_join_that_is_repeated_changes_nothing_and_one_of_a_fenced_member_gives_a_new_epoch() {
    let mut group = group(&[2]);
    assert_eq!(said(&mut group, 0, join("a")), told(1, &[0, 1]));
    assert_eq!(said(&mut group, 0, join("a")), told(1, &[0, 1]));
    assert_eq!(said(&mut group, 0, join("b")), told(2, &[]));
    said(&mut group, 0, holding("a", 1, &[0, 1])).unwrap();
    let kept: Vec<_> = held_by(&group, "a")
        .iter()
        .map(|id| id.partition.0)
        .collect();
    assert_eq!(said(&mut group, 0, holding("a", 1, &kept)), unchanged(2));
    let Ok(back) = said(&mut group, 0, join("a")) else {
        panic!("not let in again");
    };
    assert!(back.member_epoch > 2, "{back:?}");
    let old = group.check_epoch(&member("a"), 2);
    assert_eq!(old, Err(MemberRefusal::StaleMemberEpoch));
    assert_eq!(group.check_epoch(&member("a"), back.member_epoch), Ok(()));
}

#[test]
fn a_member_commits_in_a_former_epoch_what_it_has_had_since_then_and_nothing_else() {
    let mut group = group(&[2]);
    assert_eq!(said(&mut group, 0, join("a")), told(1, &[0, 1]));
    assert_eq!(said(&mut group, 0, join("b")), told(2, &[]));
    let kept = said(&mut group, 0, holding("a", 1, &[0, 1]))
        .unwrap()
        .assignment;
    let kept: Vec<_> = kept.unwrap().into_iter().collect();
    let given_up = parts(&[0, 1]).into_iter().find(|id| !kept.contains(id));
    let given_up = [given_up.unwrap()];
    // A member can still commit offsets for a partition that is being revoked.
    assert_eq!(group.commit_epoch(&member("a"), 1, &given_up), Ok(1));
    let freed = holding("a", 1, &[kept[0].partition.0]);
    assert_eq!(said(&mut group, 0, freed), unchanged(2));
    assert_eq!(group.commit_epoch(&member("a"), 1, &kept), Ok(2));
    let stale = Err(MemberRefusal::StaleMemberEpoch);
    assert_eq!(group.commit_epoch(&member("a"), 1, &given_up), stale);
    let both = [kept[0], given_up[0]];
    assert_eq!(group.commit_epoch(&member("a"), 1, &both), stale);
    // A partition that returns to its earlier owner must not accept commits from the earlier
    // ownership.
    said(&mut group, 0, beat("b", -1)).unwrap();
    let all = said(&mut group, 0, beat("a", 2)).unwrap();
    assert_eq!(all.assignment, Some(parts(&[0, 1])));
    let now = all.member_epoch;
    assert_eq!(group.commit_epoch(&member("a"), 1, &kept), Ok(now));
    assert_eq!(group.commit_epoch(&member("a"), 2, &given_up), stale);
    assert_eq!(group.commit_epoch(&member("a"), now + 1, &kept), stale);
    assert_eq!(group.commit_epoch(&member("a"), 0, &kept), stale);
    // A member that rejoins with the same id cannot commit with its earlier epoch.
    let back = said(&mut group, 0, join("a")).unwrap();
    assert_eq!(group.commit_epoch(&member("a"), now, &kept), stale);
    assert_eq!(
        group.commit_epoch(&member("a"), back.member_epoch, &both),
        Ok(back.member_epoch)
    );
}

#[test]
fn a_silent_member_is_out_after_its_session_and_one_that_gives_nothing_up_after_its_time() {
    let mut group = group(&[2]);
    assert_eq!(said(&mut group, 0, join("a")), told(1, &[0, 1]));
    assert_eq!(said(&mut group, 0, join("b")), told(2, &[]));
    said(&mut group, 0, holding("a", 1, &[0, 1])).unwrap();
    assert_eq!(group.next_deadline_ms(), Some(30_000));
    for now_ms in [10_000, 20_000, 29_999] {
        assert_eq!(
            said(&mut group, now_ms, holding("a", 1, &[0, 1])),
            told(1, &[1])
        );
        assert_eq!(said(&mut group, now_ms, beat("b", 2)), unchanged(2));
    }
    assert_eq!(settle(&mut group, 30_000, Event::Tick), []);
    let out = said(&mut group, 30_000, holding("a", 1, &[0, 1]));
    assert_eq!(out, Err(MemberRefusal::UnknownMember));
    assert_eq!(said(&mut group, 30_000, beat("b", 2)), told(4, &[0, 1]));
    assert_eq!(group.next_deadline_ms(), Some(75_000));
    settle(&mut group, 75_000, Event::Tick);
    assert_eq!(group.state(), GroupState::Empty);
    assert_eq!(group.standalone_commits(), StandaloneCommits::Ready);
}

#[test]
fn a_static_member_that_left_to_come_back_is_replaced_and_finds_what_it_left() {
    let mut group = group(&[4]);
    let fixed = |name: &str, epoch| Heartbeat {
        instance_id: Some("i".to_owned()),
        ..match epoch {
            0 => join(name),
            _ => beat(name, epoch),
        }
    };
    assert_eq!(said(&mut group, 0, fixed("a", 0)), told(1, &[0, 1, 2, 3]));
    let unreleased = said(&mut group, 0, fixed("b", 0));
    assert_eq!(unreleased, Err(MemberRefusal::UnreleasedInstance));
    assert_eq!(said(&mut group, 0, fixed("a", -2)), unchanged(-2));
    let away = group.check_epoch(&member("a"), -2);
    assert_eq!(away, Err(MemberRefusal::StaleMemberEpoch));
    // Others get nothing of it meanwhile.
    assert_eq!(said(&mut group, 0, join("c")), told(3, &[]));
    assert_eq!(said(&mut group, 0, beat("c", 3)), unchanged(3));
    let Ok(back) = said(&mut group, 0, fixed("b", 0)) else {
        panic!("not let in");
    };
    assert_eq!(back.assignment.unwrap(), held_by(&group, "b"));
    assert_eq!(held_by(&group, "b").len(), 2);
    let former = said(&mut group, 0, fixed("a", 1));
    assert_eq!(former, Err(MemberRefusal::FencedInstance));
    let unknown = group.check_epoch(&member("a"), 1);
    assert_eq!(unknown, Err(MemberRefusal::UnknownMember));
    assert_eq!(
        said(&mut group, 0, beat("c", -2)),
        Err(MemberRefusal::Invalid)
    );
}

#[test]
fn a_static_member_that_does_not_come_back_is_out_after_its_session() {
    let mut group = group(&[2]);
    let fixed = Heartbeat {
        instance_id: Some("i".to_owned()),
        ..join("a")
    };
    said(&mut group, 0, fixed.clone()).unwrap();
    said(&mut group, 0, join("b")).unwrap();
    let away = Heartbeat {
        member_epoch: -2,
        ..fixed
    };
    said(&mut group, 1_000, away).unwrap();
    said(&mut group, 30_000, beat("b", 2)).unwrap();
    settle(&mut group, 46_000, Event::Tick);
    assert_eq!(group.member_count(), 1);
    let Ok(HeartbeatReply { assignment, .. }) = said(&mut group, 46_000, beat("b", 2)) else {
        panic!("refused");
    };
    assert_eq!(assignment, Some(parts(&[0, 1])));
}

#[test]
fn a_proposal_of_unknown_outcome_is_found_out_before_anybody_hears_of_it() {
    let mut group = group(&[1]);
    let event = asked(1, join("a"));
    let [Action::Propose(proposal)] = &group.on_event(0, event)[..] else {
        panic!("no proposal");
    };
    let proposal = proposal.clone();
    assert_eq!(
        group.on_event(0, Event::ProposalFailed(Failure::Unknown)),
        []
    );
    assert_eq!(group.next_deadline_ms(), Some(100));
    assert_eq!(group.on_event(100, Event::Tick), [Action::ReadRecord]);
    let absent = Record::default();
    let again = group.on_event(100, Event::RecordRead(absent));
    assert_eq!(again, [Action::Propose(proposal.clone())]);
    let there = recorded(&proposal);
    let fence = group.on_event(100, Event::RecordRead(there.clone()));
    assert!(matches!(fence[..], [Action::Fence(_)]));
    group.on_event(100, Event::FenceFailed(Failure::Unknown));
    assert!(matches!(
        group.on_event(200, Event::Tick)[..],
        [Action::Fence(_)]
    ));
    let answered = group.on_event(200, Event::FenceApplied(Generation(1)));
    assert_eq!(answered, [answer(1, told(1, &[0]))]);
    // Another's record: nothing more of this coordinator.
    group.on_event(200, asked(2, join("b")));
    let foreign = Record {
        generation: Generation(7),
        ..there
    };
    let closed = group.on_event(300, Event::RecordRead(foreign));
    let refused = answer(2, Err(MemberRefusal::NotCoordinator));
    assert_eq!(closed, [refused, Action::Close]);
}

#[test]
fn a_restored_group_goes_on_where_it_was() {
    let mut group = group_of_two();
    let mut actions = Vec::new();
    group.propose(&mut actions);
    let [Action::Propose(proposal)] = &actions[..] else {
        panic!("{actions:?}");
    };
    let record = Record {
        generation: Generation(7),
        ..recorded(proposal)
    };
    let mut restored = group_at(Generation(7), topics(&[4]));
    let actions = restored.restore(50_000, record);
    let [Action::Fence(fence)] = &actions[..] else {
        panic!("{actions:?}");
    };
    assert_eq!(fence.members[&member("a")], 2);
    let early = restored.on_event(50_000, asked(1, beat("a", 2)));
    assert_eq!(early, []);
    let loading = restored.check_epoch(&member("a"), 2);
    assert_eq!(loading, Err(MemberRefusal::Loading));
    let ready = restored.on_event(60_000, Event::FenceApplied(Generation(7)));
    assert_eq!(ready, [answer(1, unchanged(2))]);
    assert_eq!(restored.state(), GroupState::Stable);
    assert_eq!(restored.next_deadline_ms(), Some(105_000));
    assert_eq!(held_by(&restored, "b"), held_by(&group, "b"));
}

proptest! {
    #[test]
    fn no_two_members_that_may_commit_hold_a_partition_and_all_get_theirs(
        acts in proptest::collection::vec(any::<[u8; 3]>(), 1..160),
    ) {
        let mut world = World::new();
        for bytes in acts {
            world.act(Act::from(bytes));
            world.check();
        }
        world.calm_down();
    }
}
