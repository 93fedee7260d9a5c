//! Groups as their members see them, for tests of every kind of group.

use std::time::Duration;

use floe_broker::Broker;
use floe_broker::api::classic::{Join, JoinReply, Protocol, Sync};
use floe_broker::api::{Claim, Claimant, Client, CommittedOffset, Departure, Error, JoinOutcome};
use floe_model::{Generation, GroupName, LeaderEpoch, MemberId, Offset, TopicIdPartition};
use floe_rpc::TopicInfo;

use crate::harness::{Cluster, PATIENCE};

pub(crate) fn group() -> GroupName {
    GroupName::new("billing").unwrap()
}

pub(crate) fn member(id: &str) -> MemberId {
    MemberId::new(id).unwrap()
}

/// A classic member that reads `orders`; without an id of its own it gets `new_id`.
pub(crate) fn join(id: Option<&str>, new_id: &str, instance_id: Option<&str>) -> Join {
    Join {
        member_id: id.map(member),
        new_member_id: member(new_id),
        client: Client {
            instance_id: instance_id.map(str::to_owned),
            client_id: "client".to_owned(),
            client_host: "/127.0.0.1".to_owned(),
            session_timeout_ms: 30_000,
            rebalance_timeout_ms: 30_000,
        },
        protocol_type: "consumer".to_owned(),
        protocols: vec![Protocol {
            name: "range".to_owned(),
            metadata: b"\0\0\0\0\0\x01\0\x06orders\xff\xff\xff\xff".to_vec(),
        }],
        is_id_required: false,
        may_skip_assignment: true,
    }
}

pub(crate) fn claim(id: &str, generation: Generation) -> Claim {
    Claim {
        member_id: member(id),
        instance_id: None,
        generation,
    }
}

/// Asks the nodes in turn until one answers for good.
pub(crate) async fn somewhere<T, F>(
    cluster: &Cluster,
    ask: impl Fn(Broker) -> F,
) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let patience = async {
        loop {
            for broker in cluster.brokers() {
                match ask(broker).await {
                    Err(failure) if failure.is_retriable() => {}
                    answer => return answer,
                }
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, patience).await.unwrap()
}

pub(crate) async fn joined(cluster: &Cluster, join: &Join) -> JoinReply {
    let ask = |broker: Broker| async move {
        match broker.join_classic_group(group(), join.clone()).await? {
            JoinOutcome::Joined(joined) => Ok(joined),
            JoinOutcome::MemberIdRequired(_) => panic!("no id was to be required"),
        }
    };
    somewhere(cluster, ask).await.unwrap()
}

pub(crate) async fn synced(
    cluster: &Cluster,
    claim: Claim,
    bytes: &[(&str, u8)],
) -> Result<Vec<u8>, Error> {
    let sync = Sync {
        claim,
        protocol_type: Some("consumer".to_owned()),
        protocol: Some("range".to_owned()),
        assignments: bytes
            .iter()
            .map(|&(id, byte)| (member(id), vec![byte]))
            .collect(),
    };
    let ask = |broker: Broker| {
        let sync = sync.clone();
        async move { Ok(broker.sync_classic_group(group(), sync).await?.assignment) }
    };
    somewhere(cluster, ask).await
}

/// Commits for a partition of the topic, to a group of any name.
pub(crate) async fn commit_to(
    cluster: &Cluster,
    group: &GroupName,
    (topic, partition): (&TopicInfo, usize),
    claimant: Claimant,
    offset: i64,
) -> Result<(), Error> {
    let id = TopicIdPartition {
        topic_id: topic.topic_id,
        partition: topic.partitions[partition].partition,
    };
    let stored = CommittedOffset {
        offset: Offset(offset),
        leader_epoch: Some(LeaderEpoch(3)),
        metadata: "note".to_owned(),
    };
    let ask = |broker: Broker| {
        let (claimant, stored) = (claimant.clone(), stored.clone());
        async move {
            broker
                .store_offsets(group.clone(), claimant, vec![(id, stored)])
                .await
        }
    };
    somewhere(cluster, ask).await
}

/// Commits for the first partition of the topic.
pub(crate) async fn commit(
    cluster: &Cluster,
    topic: &TopicInfo,
    claimant: Claimant,
    offset: i64,
) -> Result<(), Error> {
    commit_to(cluster, &group(), (topic, 0), claimant, offset).await
}

pub(crate) type StoredOffsets = Vec<(TopicIdPartition, CommittedOffset)>;

pub(crate) async fn stored_by(cluster: &Cluster, group: &GroupName) -> StoredOffsets {
    let ask = |broker: Broker| async move {
        broker
            .stable_offsets(group, None)
            .await
            .map(|it| it.committed)
    };
    let stored = somewhere(cluster, ask).await.unwrap();
    stored.into_iter().collect()
}

pub(crate) async fn stored(cluster: &Cluster) -> StoredOffsets {
    stored_by(cluster, &group()).await
}

/// A classic member leaves.
pub(crate) async fn leave(cluster: &Cluster, id: &str) {
    let departure = Departure {
        member_id: Some(member(id)),
        instance_id: None,
    };
    let ask = |broker: Broker| {
        let departure = departure.clone();
        async move { broker.leave_kafka_group(group(), vec![departure]).await }
    };
    assert_eq!(somewhere(cluster, ask).await.unwrap(), [Ok(())]);
}
