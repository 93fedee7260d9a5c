//! Tests of how subscriptions and assignors determine the target assignment.

use super::*;

#[test]
fn a_pattern_takes_in_topics_that_come_later() {
    let mut group = group(&[1]);
    let all = Heartbeat {
        topics: None,
        pattern: Some("t[0-9]".to_owned()),
        ..join("a")
    };
    assert_eq!(said(&mut group, 0, all), told(1, &[0]));
    settle(&mut group, 0, Event::TopicsChanged(topics(&[1, 1]).into()));
    let both = Ok(HeartbeatReply {
        member_epoch: 2,
        assignment: Some([at(1, 0), at(2, 0)].into()),
    });
    assert_eq!(said(&mut group, 0, beat("a", 1)), both);
    assert_eq!(said(&mut group, 0, beat("a", 2)), both);
    let confirmed = Heartbeat {
        owned: Some(held_by(&group, "a")),
        ..beat("a", 2)
    };
    assert_eq!(said(&mut group, 0, confirmed), unchanged(2));

    // A change to a topic without subscribers does not start a new epoch.
    settle(&mut group, 0, Event::TopicsChanged(topics(&[1, 1]).into()));
    assert_eq!(said(&mut group, 0, beat("a", 2)), unchanged(2));
    let bad = Heartbeat {
        pattern: Some("(".to_owned()),
        ..beat("a", 2)
    };
    assert_eq!(said(&mut group, 0, bad), Err(MemberRefusal::InvalidPattern));
    assert!(group.is_subscribed("t7") && !group.is_subscribed("orders"));
}

#[test]
fn most_members_choose_the_way_to_assign() {
    let mut group = group(&[5]);
    let ranged = |name| Heartbeat {
        assignor: Some(Assignor::Range),
        ..join(name)
    };
    said(&mut group, 0, join("a")).unwrap();
    assert_eq!(group.describe().assignor, Some(Assignor::StickyCooperative));
    said(&mut group, 0, ranged("b")).unwrap();
    assert_eq!(group.describe().assignor, Some(Assignor::Range));
    let target = |name: &str| group.members[&member(name)].target.clone();
    assert_eq!(
        (target("a"), target("b")),
        (parts(&[0, 1, 2]), parts(&[3, 4]))
    );
}

#[test]
fn ranges_follow_the_instance_ids_of_static_members() {
    let mut group = group(&[4]);
    let fixed = |name, instance: &str| Heartbeat {
        assignor: Some(Assignor::Range),
        instance_id: Some(instance.to_owned()),
        ..join(name)
    };
    said(&mut group, 0, fixed("a", "second")).unwrap();
    said(&mut group, 0, fixed("b", "first")).unwrap();
    let target = |name: &str| group.members[&member(name)].target.clone();
    assert_eq!((target("a"), target("b")), (parts(&[2, 3]), parts(&[0, 1])));
}
