//! Tests of groups that change their protocol while they have members.
#![allow(clippy::unwrap_used)]

mod client;
mod refusals;
mod world;

use floe_model::{MemberId, TopicId, TopicName};
use proptest::prelude::*;

use self::client::Style::{Consumer as Modern, Cooperative, Eager};
use self::client::{Consumer, Partitions, REBALANCE_MS, Step, Style};
use self::world::World;
use super::*;
use crate::offsets::OffsetsRefusal;
use crate::{Answer, Departure, MemberDescription};

fn member(name: &str) -> MemberId {
    MemberId::new(name).unwrap()
}

fn topic(name: &str) -> TopicName {
    TopicName::new(name).unwrap()
}

fn described(world: &World, who: usize) -> Option<MemberDescription> {
    let id = world.clients[who].id.as_ref().unwrap();
    let mut members = world.group.describe().members.into_iter();
    members.find(|one| one.member_id == id.as_str())
}

fn run_until(world: &mut World, is_done: impl Fn(&World) -> bool) {
    for _ in 0..20 {
        for who in 0..world.clients.len() {
            if is_done(world) {
                return;
            }
            world.step(who);
        }
    }
    panic!("{:#?}", world.clients);
}

/// Lets time pass while only these clients are active.
fn run_only(world: &mut World, active: &[usize], ms: u64) {
    for _ in 0..ms / 1_000 {
        for &who in active {
            world.clients[who].release();
            world.step(who);
        }
        world.pass(1_000);
        world.flush();
    }
}

#[test]
fn the_coordinator_may_fail_at_every_step_of_a_rolling_change_in_both_directions() {
    let fleet = [(Eager, Some("i")), (Cooperative, None), (Eager, None)];

    for step in 0.. {
        let mut world = World::new(5);
        for (style, instance_id) in fleet {
            world.start(style, instance_id);
        }
        world.settle();

        world.steps_to_failure = Some(step);
        for is_upgrade in [true, false] {
            for (who, (style, instance_id)) in fleet.into_iter().enumerate() {
                world.close(who);
                let style = if is_upgrade { Modern } else { style };
                world.clients[who] = Consumer::new(style, instance_id);
                world.settle();
            }
        }

        if world.steps_to_failure.is_some() {
            assert!(step > 40, "only {step} steps");
            return;
        }
    }
}

#[test]
fn nobody_receives_what_a_cooperative_member_holds_between_its_two_rounds() {
    let mut world = World::of(4, &[Cooperative]);
    let second = world.start(Cooperative, None);
    run_until(&mut world, |world| world.clients[0].told.len() == 2);
    assert_eq!(world.clients[0].holds.len(), 4);

    let modern = world.start(Modern, None);
    run_only(&mut world, &[modern, second], 5_000);
    assert_eq!(world.group.kind(), MembershipKind::Consumer);
    assert_eq!(world.clients[modern].holds, Partitions::new());
    assert_eq!(world.clients[second].holds, Partitions::new());

    world.settle();
}

#[test]
fn a_group_is_upgraded_only_after_its_rebalance() {
    let mut world = World::of(4, &[Eager]);
    let second = world.start(Eager, None);
    world.step(second);
    world.step(second);

    let join = Consumer::new(Modern, None).heartbeat(JOIN_EPOCH);
    let join = MemberRequest::ConsumerHeartbeat(join);
    assert_eq!(world.ask(join.clone()), Err(MemberRefusal::Loading));

    world.settle();
    let predicted = world.group.size_bytes() + world.group.growth_bytes(&join);
    world.ask(join).unwrap();
    assert_eq!(world.group.size_bytes(), predicted);
    assert!(described(&world, second).unwrap().is_classic);
}

#[test]
fn classic_members_keep_range_until_the_group_is_classic_again() {
    let mut world = World::of(4, &[Eager, Eager, Modern]);
    world.close(2);

    let waiting = world.group.describe();
    assert_eq!(waiting.kind, MembershipKind::Consumer);
    assert_eq!(waiting.assignor, Some(crate::Assignor::Range));

    world.settle();
    assert_eq!(world.group.kind(), MembershipKind::Classic);
}

#[test]
fn the_first_leader_after_a_downgrade_sees_one_generation() {
    let mut world = World::of(2, &[Modern, Cooperative, Cooperative, Cooperative]);
    assert_ne!(world.clients[1].epoch, world.clients[3].epoch);

    world.close(0);
    let list = |client: &Consumer| match &client.step {
        Step::Sync(members) if !members.is_empty() => Some(members.clone()),
        _ => None,
    };
    run_until(&mut world, |world| {
        world.clients.iter().find_map(list).is_some()
    });

    let members = world.clients.iter().find_map(list).unwrap();
    let generations: Vec<_> = members
        .iter()
        .map(|one| one.metadata.last_chunk::<4>())
        .collect();
    assert_eq!(generations, [generations[0]; 3]);
}

#[test]
fn a_commit_that_crosses_the_fence_of_an_upgrade_succeeds_when_it_is_checked_again() {
    let mut world = World::of(2, &[Eager]);
    let owner = world.clients[0].clone();
    let delayed = world.committer(owner.claim(), &owner.holds).unwrap();

    let modern = world.start(Modern, None);
    world.send(modern);
    let early = world.committer(owner.claim(), &owner.holds);
    assert_eq!(early, Err(MemberRefusal::Loading));
    world.flush();

    let kind = MembershipKind::Consumer;
    assert_eq!(
        world.apply(delayed),
        Err(OffsetsRefusal::WrongKind { kind })
    );
    let again = world.committer(owner.claim(), &owner.holds).unwrap();
    assert_eq!(world.apply(again), Ok(()));

    world.settle();
    let late = world.committer(owner.claim(), &owner.holds);
    assert_eq!(late, Err(MemberRefusal::IllegalGeneration));
}

#[test]
fn a_commit_succeeds_until_the_fence_of_a_downgrade_and_never_after_it() {
    let mut world = World::of(2, &[Eager, Modern]);
    world.close(1);
    run_until(&mut world, |world| {
        world.group.kind() == MembershipKind::Classic
    });

    let owner = world.clients[0].clone();
    let committer = world.committer(owner.claim(), &owner.holds).unwrap();
    assert_eq!(world.apply(committer.clone()), Ok(()));

    world.settle();
    let kind = MembershipKind::Classic;
    assert_eq!(
        world.apply(committer),
        Err(OffsetsRefusal::WrongKind { kind })
    );
    let again = world.committer(owner.claim(), &owner.holds);
    assert_eq!(again, Err(MemberRefusal::IllegalGeneration));
}

#[test]
fn the_successor_of_a_static_classic_member_inherits_at_once_and_fences_it() {
    let mut world = World::of(4, &[Eager]);
    let old = world.start(Eager, Some("i"));
    world.settle();
    let former = world.clients[old].clone();
    world.close(old);

    let successor = world.start(Modern, Some("i"));
    world.step(successor);
    assert_eq!(world.clients[successor].holds, former.holds);
    assert_eq!(world.group.member_count(), 2);

    let fenced = MemberRefusal::FencedInstance;
    assert_eq!(
        world.ask(MemberRequest::Heartbeat(former.claim())),
        Err(fenced)
    );
    assert_eq!(world.committer(former.claim(), &former.holds), Err(fenced));
}

#[test]
fn a_static_successor_of_either_protocol_replaces_the_whole_subscription() {
    for style in [Eager, Modern] {
        let mut world = World::of(2, &[Modern]);
        let beat = |member_epoch| {
            MemberRequest::ConsumerHeartbeat(Heartbeat {
                topics: None,
                pattern: Some("x.*".to_owned()),
                ..Consumer::new(Modern, Some("i")).heartbeat(member_epoch)
            })
        };
        world.ask(beat(JOIN_EPOCH)).unwrap();
        world.ask(beat(consumer::STATIC_LEAVE_EPOCH)).unwrap();
        assert!(world.group.is_subscribed("x1"));

        let successor = world.start(style, Some("i"));
        world.step(successor);
        assert!(!world.group.is_subscribed("x1"));
        assert_eq!(described(&world, successor).unwrap().target.len(), 1);
    }
}

#[test]
fn the_group_is_downgraded_when_its_last_kip_848_member_leaves_expires_or_is_removed() {
    let leaves = |world: &mut World| world.close(1);
    let expires = |world: &mut World| drop(world.clients[1].close());
    let is_removed = |world: &mut World| {
        drop(world.clients[1].close());
        let departure = Departure {
            member_id: world.clients[1].id.clone(),
            instance_id: None,
        };
        let removed = world.ask(MemberRequest::Leave(vec![departure]));
        assert_eq!(removed, Ok(Answer::Leave(vec![Ok(())])));
    };

    let ends: [fn(&mut World); 3] = [leaves, expires, is_removed];
    for end in ends {
        let mut world = World::of(2, &[Cooperative, Modern]);
        end(&mut world);
        world.settle();
        assert_eq!(world.group.describe().kind, MembershipKind::Classic);
    }
}

#[test]
fn an_expelled_member_that_returns_after_the_downgrade_is_told_to_rejoin() {
    let mut world = World::of(2, &[Eager, Modern]);
    run_only(&mut world, &[0], 60_000);
    assert_eq!(world.group.kind(), MembershipKind::Classic);

    let stale = world.clients[1].heartbeat(world.clients[1].epoch);
    let answer = world.ask(MemberRequest::ConsumerHeartbeat(stale));
    assert_eq!(answer, Err(MemberRefusal::UnknownMember));
    world.settle();
}

#[test]
fn a_static_member_that_misses_the_rebalance_of_a_downgrade_is_removed() {
    let mut world = World::of(2, &[Eager, Modern]);
    let absent = world.start(Eager, Some("i"));
    world.clients[absent].session_timeout_ms = 300_000;
    world.settle();
    world.close(1);
    run_until(&mut world, |world| {
        world.group.kind() == MembershipKind::Classic
    });

    run_only(&mut world, &[0], u64::from(REBALANCE_MS) + 3_000);
    assert_eq!(world.group.member_count(), 1);
    assert_eq!(world.clients[0].holds.len(), 2);
}

#[test]
fn a_classic_session_of_five_minutes_survives_a_failover() {
    let mut world = World::of(2, &[Modern]);
    let patient = world.start(Eager, None);
    world.clients[patient].session_timeout_ms = 300_000;
    world.settle();

    world.fail_over();
    run_only(&mut world, &[0], 299_000);
    assert!(described(&world, patient).is_some());
    run_only(&mut world, &[0], 2_000);
    assert_eq!(described(&world, patient), None);
}

#[test]
fn a_classic_member_that_heartbeats_but_does_not_rejoin_is_removed() {
    let mut world = World::of(2, &[Eager]);
    let modern = world.start(Modern, None);
    let heartbeat = MemberRequest::Heartbeat(world.clients[0].claim());

    for _ in 0..REBALANCE_MS / 1_000 {
        world.step(modern);
        assert_eq!(
            world.ask(heartbeat.clone()),
            Err(MemberRefusal::RebalanceInProgress)
        );
        world.pass(1_000);
    }
    assert_eq!(world.ask(heartbeat), Err(MemberRefusal::UnknownMember));
}

#[test]
fn a_classic_member_whose_partitions_stay_does_not_rejoin() {
    let mut world = World::of(1, &[Eager, Modern]);
    let owner = world.clients[0].claim();
    world.start(Modern, None);
    world.settle();
    assert_eq!(world.ask(MemberRequest::Heartbeat(owner)), Ok(Answer::Done));
}

#[test]
fn an_issued_member_id_counts_until_it_expires() {
    let mut world = World::of(2, &[Modern]);
    let before = world.group.size_bytes();
    let absent = world.start(Eager, None);
    world.step(absent);
    assert!(world.group.size_bytes() > before);

    run_only(&mut world, &[0], 31_000);
    assert_eq!(world.group.size_bytes(), before);
    world.step(absent);
    assert_eq!(world.clients[absent].id, None);
}

#[test]
fn a_cooperative_member_releases_a_re_created_topic_in_its_old_epoch() {
    let mut world = World::of(1, &[Cooperative, Modern]);
    let old = world.clients[0].clone();
    world.change_topic(|shape| shape.topic_id = TopicId([2; 16]));
    world.flush();

    // The coordinator recognizes a position in the deleted topic by the epoch of its commit (ADR 68).
    run_until(&mut world, |world| world.clients[0].told.is_empty());
    assert_eq!(world.clients[0].epoch, old.epoch);

    world.settle();
    assert!(world.clients[0].holds.is_disjoint(&old.holds));
}

#[test]
fn a_classic_member_rejoins_with_a_new_epoch_when_the_coordinator_has_reset_its_position() {
    let mut world = World::of(1, &[Eager, Modern]);
    let old = world.clients[0].claim();
    world.event(Event::Rejoin(old.generation));
    world.flush();

    let answer = world.ask(MemberRequest::Heartbeat(old.clone()));
    assert_eq!(answer, Err(MemberRefusal::RebalanceInProgress));
    run_only(&mut world, &[0], 3_000);
    assert!(world.clients[0].epoch > old.generation.0);
    let answer = world.ask(MemberRequest::Heartbeat(world.clients[0].claim()));
    assert_eq!(answer, Ok(Answer::Done));
}

const CLIENTS: usize = 4;

/// The first client is static. It is never cooperative, because a classic group keeps a static member that misses a
/// rebalance, which then still holds partitions that have moved.
fn random_client(who: usize, how: u8) -> Consumer {
    let style: Style = [Modern, Eager, Cooperative][usize::from(how) % 3];
    match (who, style) {
        (0, Cooperative) => Consumer::new(Eager, Some("i")),
        (0, _) => Consumer::new(style, Some("i")),
        _ => Consumer::new(style, None),
    }
}

fn act(world: &mut World, [kind, who, how]: [u8; 3]) {
    let who = usize::from(who) % CLIENTS;
    match kind % 32 {
        0..=4 => world.send(who),
        5..=11 => world.step(who),
        12..=17 => world.deliver(!how.is_multiple_of(8), how % 8 > 1),
        18..=23 => world.round(),
        24 => world.clients[who].release(),
        25 => world.clients[who] = random_client(who, how),
        26 | 27 => {
            world.close(who);
            world.clients[who] = random_client(who, how);
        }
        28 => world.pass(u64::from(how) * 100),
        29 => world.steps_to_failure = Some(usize::from(how % 8)),
        30 if how.is_multiple_of(2) => world.fail_over(),
        30 => world.change_topic(|shape| shape.partitions += 1),
        _ => {
            // Without this, few runs would reach a downgrade.
            for who in 0..CLIENTS {
                if world.clients[who].style == Modern {
                    world.close(who);
                    world.clients[who] = random_client(who, 1 + how % 2);
                }
            }
        }
    }
}

proptest! {
    #[test]
    fn no_partition_has_two_owners_and_no_former_owner_commits(
        styles in any::<[u8; CLIENTS]>(),
        acts in proptest::collection::vec(any::<[u8; 3]>(), 1..160),
    ) {
        let mut world = World::new(5);
        world.clients.extend((0..CLIENTS).map(|who| random_client(who, styles[who])));
        for bytes in acts {
            act(&mut world, bytes);
        }
        world.settle();
    }
}
