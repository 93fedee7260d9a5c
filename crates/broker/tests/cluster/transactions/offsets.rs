//! The offsets of consumer groups in transactions.

use floe_broker::Broker;
use floe_broker::api::{Claimant, Error, MemberRefusal};
use floe_model::TransactionOutcome::{Abort, Commit};
use floe_model::{ErrorCode, FencingToken, Generation, Offset, TransactionError};
use floe_rpc::{
    Assignor, CommitOffsets, CommittedOffset, FetchOffsets, GroupHeartbeat, JoinGroup, PartitionKey,
};

use super::producer::{Producer, Version, offsets, refused};
use crate::harness::{Cluster, code, create_topic, key_of, no_epoch, topic_name};
use crate::members::{claim, group, join, joined, somewhere};

/// The committed offset of a partition, and whether a transaction has staged another one.
async fn seen(cluster: &Cluster, key: PartitionKey) -> (Option<i64>, bool) {
    let ask = |broker: Broker| async move { broker.stable_offsets(&group(), None).await };
    let read = somewhere(cluster, ask).await.unwrap();
    let committed = read.committed.get(&key).map(|one| one.offset.0);
    (committed, read.staged.contains(&key))
}

fn fetch_of(key: PartitionKey) -> FetchOffsets {
    FetchOffsets {
        group: group(),
        partitions: Some(vec![key]),
    }
}

/// The offset from which the next consumer starts. Like that consumer, this retries while an offset is staged.
async fn stable(cluster: &Cluster, key: PartitionKey) -> Option<i64> {
    let ask = |broker: Broker| async move { broker.fetch_offsets(fetch_of(key)).await };
    let read = somewhere(cluster, ask).await.unwrap();
    read.first().map(|one| one.offset.0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_offset_is_unstable_while_it_is_staged_and_follows_the_outcome() {
    let cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 2).await;
    for (index, version) in [(0, Version::One), (1, Version::Two)] {
        let key = key_of(&topic, index);
        let mut producer = Producer::start(&cluster, "t", version).await;
        let mut committed = None;
        for (offset, outcome) in [(5, Commit), (7, Abort), (9, Commit)] {
            producer.stage(&cluster, None, (key, offset)).await.unwrap();
            assert_eq!(seen(&cluster, key).await, (committed, true));
            producer.end(&cluster, outcome).await.unwrap();
            committed = if outcome == Commit {
                Some(offset)
            } else {
                committed
            };
            assert_eq!(stable(&cluster, key).await, committed, "{version:?}");
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_current_member_or_a_producer_without_one_can_stage() {
    let cluster = Cluster::start(1).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    // The member has not received its assignment yet, which does not matter to a transaction.
    let generation = joined(&cluster, &join(None, "a", None)).await.generation;
    let producer = Producer::start(&cluster, "t", Version::Two).await;
    let stale = Generation(generation.0 + 1);
    for (member, expected) in [
        (
            Some(claim("a", stale)),
            Err(MemberRefusal::IllegalGeneration),
        ),
        (
            Some(claim("z", generation)),
            Err(MemberRefusal::UnknownMember),
        ),
        (Some(claim("a", generation)), Ok(())),
        (None, Ok(())),
    ] {
        let staged = producer.stage(&cluster, member, (key, 5)).await;
        assert_eq!(staged, expected.map_err(Error::Group));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_producer_cannot_stage_outside_its_transaction_or_after_it_is_fenced() {
    let cluster = Cluster::start(1).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let old = Producer::start(&cluster, "t", Version::Two).await;
    let without_adding = |broker: Broker| {
        let sender = old.sender.clone();
        async move {
            broker
                .stage_offsets(sender, false, group(), None, offsets(key, 5))
                .await
        }
    };
    let outside = somewhere(&cluster, without_adding).await;
    assert_eq!(outside, refused(TransactionError::NotInTransaction));
    old.stage(&cluster, None, (key, 5)).await.unwrap();
    Producer::start(&cluster, "t", Version::Two).await;
    let fenced = old.stage(&cluster, None, (key, 6)).await;
    assert_eq!(fenced, refused(TransactionError::Fenced));
    assert_eq!(seen(&cluster, key).await, (None, false));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_named_consumer_without_a_generation_can_stage_only_in_an_empty_group() {
    let cluster = Cluster::start(1).await;
    let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
    let producer = Producer::start(&cluster, "t", Version::Two).await;
    let stage = |broker: Broker| {
        let (sender, named) = (producer.sender.clone(), Some(Claimant::Standalone));
        async move {
            broker
                .stage_offsets(sender, true, group(), named, offsets(key, 5))
                .await
        }
    };
    assert_eq!(somewhere(&cluster, stage).await, Ok(()));
    assert_eq!(seen(&cluster, key).await, (None, true));
    joined(&cluster, &join(None, "a", None)).await;
    let refusal = Error::Group(MemberRefusal::UnknownMember);
    assert_eq!(somewhere(&cluster, stage).await, Err(refusal));
    cluster.stop().await;
}

/// Joins as the only member of a group that uses Floe's own protocol, and returns the token of its partition.
async fn own_partition(cluster: &Cluster) -> FencingToken {
    let join = |broker: Broker| async move {
        let request = JoinGroup {
            group: group(),
            member_id: "a".to_owned(),
            instance_id: None,
            topics: vec![topic_name("orders")],
            session_timeout_ms: 30_000,
            rebalance_timeout_ms: 5_000,
            assignor: Assignor::default(),
        };
        broker.join_group(request).await
    };
    let generation = somewhere(cluster, join).await.unwrap().generation;
    let beat = |broker: Broker| async move {
        let request = GroupHeartbeat {
            group: group(),
            member_id: "a".to_owned(),
            generation,
            held: Vec::new(),
        };
        let assigned = broker.group_heartbeat(request).await?.assigned;
        let token = assigned.first().map(|one| one.token);
        token.ok_or(Error::CoordinatorLoading)
    };
    somewhere(cluster, beat).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_native_member_stages_with_its_fencing_token() {
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);
    let key = key_of(&create_topic(&broker, "orders", 1).await, 0);
    let token = own_partition(&cluster).await;
    let mut producer = Producer::start(&cluster, "t", Version::Two).await;
    let commit = |token| {
        let offset = CommittedOffset {
            key,
            offset: Offset(5),
            leader_epoch: no_epoch(),
        };
        CommitOffsets {
            group: group(),
            member_id: "a".to_owned(),
            number: 1,
            offsets: vec![(offset, Some(token))],
        }
    };
    let sender = producer.sender.clone();
    let stale = broker.stage_member_offsets(sender.clone(), commit(FencingToken(token.0 + 1)));
    assert_eq!(code(stale.await), ErrorCode::FencedToken);
    broker
        .stage_member_offsets(sender, commit(token))
        .await
        .unwrap();
    let unstable = broker.fetch_offsets(fetch_of(key)).await;
    assert_eq!(unstable, refused(TransactionError::UnstableOffsets));
    producer.end(&cluster, Commit).await.unwrap();
    assert_eq!(stable(&cluster, key).await, Some(5));
    cluster.stop().await;
}
