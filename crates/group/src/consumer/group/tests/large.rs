//! Tests of the limits of large groups, and of what their changes cost.

use floe_model::limits::ENTRY_BYTES_MAX;

use super::*;
use crate::consumer::{NativeJoin, TopicPattern};
use crate::{Client, versioned};

/// Topics `t0`, `t1`, ... with `partitions` each.
fn many_topics(count: u32, partitions: u32) -> Topics {
    let shape = |number: u32| TopicShape {
        topic_id: TopicId(u128::from(number).to_be_bytes()),
        partitions,
    };
    let named = |number| (topic(&format!("t{number}")), shape(number));
    (0..count).map(named).collect()
}

fn by_pattern(name: &str, pattern: &str) -> Heartbeat {
    Heartbeat {
        topics: None,
        pattern: Some(pattern.to_owned()),
        ..join(name)
    }
}

/// A join that takes `kib` KiB of the record.
fn bulky(name: &str, kib: usize) -> Heartbeat {
    Heartbeat {
        rack: Some("r".repeat(kib << 10)),
        ..join(name)
    }
}

fn record_bytes(group: &ConsumerGroup) -> usize {
    let mut actions = Vec::new();
    group.clone().propose(&mut actions);
    let [
        Action::Propose(Proposal::Rebalance {
            members, owners, ..
        }),
    ] = &actions[..]
    else {
        panic!("no proposal");
    };
    versioned::encode(&(members, owners)).len()
}

#[test]
fn the_limit_on_subscriptions_rises_with_the_feature_level() {
    let mut group = group(&[1]);
    let full = Err(MemberRefusal::GroupFull);

    group.set_level(Level::LARGE_GROUPS.previous());
    said(&mut group, 0, bulky("a", 500)).unwrap();
    assert_eq!(said(&mut group, 0, bulky("b", 20)), full);

    group.set_level(Level::LARGE_GROUPS);
    said(&mut group, 0, bulky("b", 3_500)).unwrap();
    assert_eq!(said(&mut group, 0, bulky("c", 100)), full);
    assert_eq!(group.member_count(), 2);

    said(&mut group, 0, beat("a", -1)).unwrap();
    said(&mut group, 0, bulky("c", 100)).unwrap();
}

#[test]
fn member_ids_count_toward_the_limit() {
    let mut group = group(&[1]);
    said(&mut group, 0, bulky("a", 4_090)).unwrap();

    let long_id = |number: usize| format!("{number:0>512}");
    let admitted = (0..30).filter(|&number| said(&mut group, 0, join(&long_id(number))).is_ok());
    assert!((1..12).contains(&admitted.count()));
    assert!(record_bytes(&group) <= 4 << 20);
}

#[test]
fn a_native_group_assigns_only_the_partitions_that_fit_its_record() {
    let native_group = |topics: Topics| {
        let kind = MembershipKind::Native;
        ConsumerGroup::new(
            group_name(),
            kind,
            Generation(0),
            topics.into(),
            Limits::default(),
        )
    };
    let join = MemberRequest::NativeJoin(NativeJoin {
        member_id: member(&"m".repeat(512)),
        client: Client {
            session_timeout_ms: 10_000,
            ..Client::default()
        },
        topics: [topic("t0"), topic("t1")].into(),
        assignor: Assignor::Range,
    });
    let join = Event::Request(Ticket(1), join);

    let refused = Action::Answer(Ticket(1), Err(MemberRefusal::GroupFull));
    let mut group = native_group(many_topics(2, 9_000));
    assert_eq!(group.on_event(0, join.clone()), [refused]);

    let mut group = native_group(many_topics(1, 9_000));
    group.on_event(0, join);
    group.on_event(0, Event::TopicsChanged(many_topics(2, 9_000).into()));
    assert!((1..3_000).contains(&group.omitted_partitions()));
    assert!(record_bytes(&group) <= ENTRY_BYTES_MAX);

    // Only more room in the budget is a reason to compute the targets again.
    group.set_room(usize::MAX);
    assert!(!group.is_unsure);
}

#[test]
fn a_group_of_30_000_topics_forms_and_each_partition_stays_within_its_estimate() {
    let mut group = group_at(Generation(0), many_topics(30_000, 1));
    let first = said(&mut group, 0, by_pattern("a", "t.*")).unwrap();
    assert_eq!(first.assignment.unwrap().len(), 30_000);

    said(&mut group, 0, by_pattern("b", "t.*")).unwrap();
    assert_eq!(group.members[&member("b")].target.len(), 15_000);
    assert_eq!(group.omitted_partitions(), 0);
    assert!(record_bytes(&group) <= 30_000 * 40);
}

#[test]
fn a_thousand_members_share_30_000_partitions_that_the_first_one_had() {
    let mut group = group(&[10_000; 3]);
    let join = |number: u64| asked(number, by_pattern(&format!("m{number}"), "t.*"));
    group.on_event(0, join(0));
    for number in 1..1_000 {
        assert_eq!(group.on_event(0, join(number)), []);
    }

    let answers = settle(&mut group, 0, committed(1));
    assert_eq!(answers.iter().flatten().count(), 1_000);
    assert!(group.members.values().all(|one| one.target.len() == 30));
    assert!(record_bytes(&group) < 1 << 20);
}

#[test]
fn members_that_keep_their_partitions_keep_their_epoch_and_cause_no_proposal() {
    let mut group = group(&[2]);
    let names = ["a", "b", "c", "d"];
    for name in names {
        said(&mut group, 0, join(name)).unwrap();
    }
    let confirm = |group: &mut ConsumerGroup, name: &str| {
        let confirmation = Heartbeat {
            owned: Some(held_by(group, name)),
            ..beat(name, group.members[&member(name)].epoch)
        };
        said(group, 0, confirmation).unwrap();
    };
    for name in names.repeat(2) {
        confirm(&mut group, name);
    }
    assert_eq!(group.state(), GroupState::Stable);

    said(&mut group, 0, beat("d", -1)).unwrap();
    said(&mut group, 0, join("e")).unwrap();
    let generation = group.replication.generation();
    for name in ["a", "b", "c", "e"] {
        confirm(&mut group, name);
    }
    assert_eq!(group.replication.generation(), generation);
    assert_eq!(group.state(), GroupState::Stable);
}

#[test]
fn a_heartbeat_visits_no_other_member() {
    let mut group = group_of_two();
    // Any scan would find that this member has expired.
    let other = group.members.get_mut(&member("b")).unwrap();
    other.client.session_timeout_ms = 1;

    assert_eq!(said(&mut group, 1_000, beat("a", 2)), unchanged(2));
    assert_eq!(group.member_count(), 2);
    assert_eq!(group.next_deadline_ms(), Some(45_000));
}

#[test]
fn a_pattern_is_charged_once_while_a_member_has_it_and_a_dormant_one_never() {
    let mut group = group(&[1]);
    let dormant = TopicPattern::new("t.*").unwrap().to_dormant();
    said(&mut group, 0, join("a")).unwrap();
    let before = group.size_bytes();

    for (name, pattern, is_charged) in [
        ("b", "t.*", true),
        ("c", "t.*", false),
        ("d", "t.+", true),
        ("e", dormant.as_str(), false),
    ] {
        let beat = by_pattern(name, pattern);
        let growth = group.growth_bytes(&MemberRequest::ConsumerHeartbeat(beat.clone()));
        assert_eq!(growth > 32 << 10, is_charged, "{name}");

        let expected = group.size_bytes() + growth;
        said(&mut group, 0, beat).unwrap();
        assert_eq!(group.size_bytes(), expected, "{name}");
    }

    for name in ["b", "c", "d", "e"] {
        said(&mut group, 0, beat(name, -1)).unwrap();
    }
    assert_eq!(group.size_bytes(), before);
}
