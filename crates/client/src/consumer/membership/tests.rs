#![allow(clippy::unwrap_used)]

use floe_model::{FencingToken, Generation, Offset};

use super::*;
use crate::consumer::tests::{ORDERS, assign, member};

/// Creates a member that has read up to offset 8 of a partition whose committed offset is 5.
fn reader(auto_commit: Option<Duration>) -> Membership {
    let shared = member(auto_commit);
    assign(&shared, 1, 5);
    if let Some(partition) = shared.holding.lock().partitions.get_mut(&ORDERS) {
        partition.position = Some(Offset(8));
        partition.returned = Some(Offset(8));
    }
    Membership {
        shared,
        interval: Duration::ZERO,
        heartbeat_due: Duration::ZERO,
        commit_due: Duration::ZERO,
        is_member: false,
        lease: Lease::new(Duration::ZERO, Duration::ZERO, Duration::ZERO),
        has_sent_join: false,
        former_id: None,
        matched: MatchedTopics::default(),
        leaving: BTreeMap::new(),
    }
}

#[tokio::test]
async fn a_farewell_after_the_membership_was_lost_tells_what_was_not_committed() {
    let automatic = Some(Duration::from_secs(1));
    let membership = reader(automatic);
    membership.shared.lose_all();
    let error = membership.leave().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Fenced);
    // The member that owned the partition in between has committed the same offset.
    let membership = reader(automatic);
    membership.shared.lose_all();
    assign(&membership.shared, 3, 8);
    membership.leave().await.unwrap();
    // Commits are the caller's affair.
    let membership = reader(None);
    membership.shared.lose_all();
    membership.leave().await.unwrap();
}

#[tokio::test]
async fn a_partition_that_was_anothers_between_two_heartbeats_is_lost() {
    let mut membership = reader(None);
    let shared = Arc::clone(&membership.shared);
    let mut events = shared.events.subscribe();
    let assigned = |token| AssignedPartition {
        key: ORDERS,
        topic: floe_model::TopicName::new("orders").unwrap(),
        token: FencingToken(token),
    };
    let reply = |token| GroupHeartbeatReply {
        generation: Generation(7),
        assigned: vec![assigned(token)],
        rebalancing: false,
    };
    membership.apply_assignment(reply(1)).await;
    assert!(events.try_recv().is_err(), "nothing has changed");
    // The rejoin waits for a coordinator that is unreachable.
    let following = membership.apply_assignment(reply(3));
    let lost = tokio::select! {
        event = events.recv() => event.unwrap(),
        _ = following => panic!("there is nobody to ask"),
    };
    assert!(matches!(lost, RebalanceEvent::Lost(names) if names.len() == 1));
    assert!(shared.holding.lock().report_lost().is_err());
}
