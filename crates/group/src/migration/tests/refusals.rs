//! Tests of which classic members can share a group with KIP-848 members.

use floe_model::Generation;

use super::client::subscription;
use super::*;
use crate::Claim;
use crate::classic::{Join, Protocol, Sync};

const PLAIN: &[u8] = b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff";
const WITH_USER_DATA: &[u8] = b"\0\0\0\0\0\x01\0\x01t\0\0\0\x01u";
const VERSION_1_WITHOUT_OWNERSHIP: &[u8] = b"\0\x01\0\0\0\x01\0\x01t\xff\xff\xff\xff";
const PARTITION_0: &[u8] = b"\0\0\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\0\xff\xff\xff\xff";
const NOTHING_WITH_USER_DATA: &[u8] = b"\0\0\0\0\0\0\0\0\0\x01u";

fn join(name: &str, assignor: &str, metadata: &[u8]) -> Join {
    Join {
        protocols: vec![Protocol {
            name: assignor.to_owned(),
            metadata: metadata.to_vec(),
        }],
        is_id_required: false,
        ..Consumer::new(Eager, None).join(member(name))
    }
}

fn sync(
    world: &mut World,
    joined: Result<Answer, MemberRefusal>,
    assignments: Vec<(MemberId, Vec<u8>)>,
) {
    let Ok(Answer::Join(reply)) = joined else {
        panic!("{joined:?}");
    };
    let sync = Sync {
        claim: Claim {
            member_id: reply.member_id,
            instance_id: None,
            generation: reply.generation,
        },
        protocol_type: None,
        protocol: None,
        assignments,
    };
    world.ask(MemberRequest::Sync(sync)).unwrap();
}

/// A stable classic group with one member.
fn group_of(join: Join, assignment: &[u8]) -> World {
    let mut world = World::new(2);
    let assignments = vec![(join.new_member_id.clone(), assignment.to_vec())];
    let joined = world.ask(MemberRequest::Join(join));
    sync(&mut world, joined, assignments);
    world
}

fn upgrade(world: &mut World) -> Result<(), MemberRefusal> {
    let join = Consumer::new(Modern, None).heartbeat(JOIN_EPOCH);
    let outcome = world.ask(MemberRequest::ConsumerHeartbeat(join)).map(drop);
    assert_eq!(
        world.group.kind() == MembershipKind::Consumer,
        outcome.is_ok()
    );
    outcome
}

#[test]
fn empty_assignments_short_subscriptions_and_the_user_data_of_standard_assignors_convert() {
    for (assignor, metadata, assignment) in [
        ("range", PLAIN, &b""[..]),
        ("sticky", VERSION_1_WITHOUT_OWNERSHIP, PARTITION_0),
        ("cooperative-sticky", WITH_USER_DATA, NOTHING_WITH_USER_DATA),
        ("custom", PLAIN, PARTITION_0),
    ] {
        let mut world = group_of(join("a", assignor, metadata), assignment);
        assert_eq!(upgrade(&mut world), Ok(()), "{assignor}");
    }
}

#[test]
fn a_group_that_the_broker_cannot_assign_stays_classic() {
    let connect = Join {
        protocol_type: "connect".to_owned(),
        ..join("a", "range", PLAIN)
    };
    for (join, assignment, obstacle) in [
        (connect, PARTITION_0, Obstacle::ProtocolType),
        (join("a", "range", b"{}"), PARTITION_0, Obstacle::Unreadable),
        (join("a", "range", PLAIN), &b"{}"[..], Obstacle::Unreadable),
        (
            join("a", "stream", WITH_USER_DATA),
            PARTITION_0,
            Obstacle::UserData,
        ),
        (
            join("a", "stream", PLAIN),
            NOTHING_WITH_USER_DATA,
            Obstacle::UserData,
        ),
    ] {
        let mut world = group_of(join, assignment);
        assert_eq!(
            upgrade(&mut world),
            Err(MemberRefusal::CannotUpgrade(obstacle))
        );
    }
}

#[test]
fn a_group_with_overlapping_assignments_stays_classic() {
    let mut world = group_of(join("a", "range", PLAIN), PARTITION_0);
    let second = world.start(Eager, None);
    world.step(second);
    world.step(second);

    let rejoin = Join {
        member_id: Some(member("a")),
        ..join("a", "range", PLAIN)
    };
    let joined = world.ask(MemberRequest::Join(rejoin));
    let ids = [member("a"), world.clients[second].id.clone().unwrap()];
    sync(
        &mut world,
        joined,
        ids.map(|id| (id, PARTITION_0.to_vec())).into(),
    );

    let refusal = MemberRefusal::CannotUpgrade(Obstacle::Overlap);
    assert_eq!(upgrade(&mut world), Err(refusal));
}

#[test]
fn a_refused_member_converts_nothing() {
    let mut world = World::of(2, &[Eager]);
    let join = Heartbeat {
        pattern: Some("(".to_owned()),
        ..Consumer::new(Modern, None).heartbeat(JOIN_EPOCH)
    };
    let answer = world.ask(MemberRequest::ConsumerHeartbeat(join));
    assert_eq!(answer, Err(MemberRefusal::InvalidPattern));
    assert_eq!(world.group.kind(), MembershipKind::Classic);
}

#[test]
fn a_mixed_group_refuses_classic_members_that_do_not_fit() {
    let mut world = World::of(2, &[Eager, Modern]);
    let connect = Join {
        protocol_type: "connect".to_owned(),
        ..join("a", "range", PLAIN)
    };
    for (join, obstacle) in [
        (connect, Obstacle::ProtocolType),
        (join("a", "range", b"{}"), Obstacle::Unreadable),
        (join("a", "stream", WITH_USER_DATA), Obstacle::UserData),
        (join("a", "sticky", PLAIN), Obstacle::NoCommonProtocol),
    ] {
        let answer = world.ask(MemberRequest::Join(join));
        assert_eq!(answer, Err(MemberRefusal::CannotMix(obstacle)));
    }

    let mut hasty = join("a", "range", PLAIN);
    hasty.client.session_timeout_ms = 1;
    let answer = world.ask(MemberRequest::Join(hasty));
    assert_eq!(answer, Err(MemberRefusal::InvalidSessionTimeout));

    // An expelled member must learn that it has lost its partitions, and nobody can act as a KIP-848 member.
    for member_id in [member("expelled"), world.clients[1].id.clone().unwrap()] {
        let claiming = Join {
            member_id: Some(member_id),
            ..join("a", "range", &subscription(&world.clients[0].holds, 1))
        };
        let answer = world.ask(MemberRequest::Join(claiming));
        assert_eq!(answer, Err(MemberRefusal::UnknownMember));
    }

    let outdated = Claim {
        generation: Generation(99),
        ..world.clients[0].claim()
    };
    let answer = world.ask(MemberRequest::Heartbeat(outdated));
    assert_eq!(answer, Err(MemberRefusal::IllegalGeneration));
}

#[test]
fn below_feature_level_18_a_group_with_members_keeps_its_protocol() {
    let mut world = World::of(2, &[Eager]);
    world.group.set_level(Level::LARGE_GROUPS.previous());
    let refusal = MemberRefusal::CannotUpgrade(Obstacle::FeatureLevel);
    assert_eq!(upgrade(&mut world), Err(refusal));

    let mut world = World::of(2, &[Modern]);
    world.group.set_level(Level::LARGE_GROUPS.previous());
    let answer = world.ask(MemberRequest::Join(join("a", "range", PLAIN)));
    assert_eq!(
        answer,
        Err(MemberRefusal::CannotMix(Obstacle::FeatureLevel))
    );
}
