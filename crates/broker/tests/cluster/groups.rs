//! Consumer groups on whole nodes: members share partitions, a coordinator fails over, and a
//! member that lost its partitions can neither commit nor read.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use floe_broker::Broker;
use floe_broker::api::{Error, Fetch, FetchOptions, FetchSession, Isolation, Source};
use floe_model::{ErrorCode, GroupName, NodeId, Offset};
use floe_rpc::{
    AssignedPartition, Assignor, CommitOffsets, CommittedOffset, FetchOffsets, GroupHeartbeat,
    GroupHeartbeatReply, GroupPhase, JoinGroup, LeaveGroup, Ownership, PartitionKey, TopicInfo,
};

use crate::fetch_sessions::Counting;
use crate::harness::{
    Cluster, PATIENCE, batch, code, create_topic, eventually, fetch_request, key_of, no_epoch,
    topic_name,
};

/// Long enough that no member of a test dies of a slow machine.
const SESSION_MS: u32 = 10_000;

struct Member {
    group: GroupName,
    id: String,
    session_timeout_ms: u32,
    last: Option<GroupHeartbeatReply>,
}

impl Member {
    fn new(id: &str, session_timeout_ms: u32) -> Self {
        let group = GroupName::new("billing").unwrap();
        Self {
            group,
            id: id.to_owned(),
            session_timeout_ms,
            last: None,
        }
    }

    async fn join(&mut self, cluster: &Cluster) {
        let request = JoinGroup {
            group: self.group.clone(),
            member_id: self.id.clone(),
            instance_id: None,
            topics: vec![topic_name("orders")],
            session_timeout_ms: self.session_timeout_ms,
            rebalance_timeout_ms: 5_000,
            assignor: Assignor::default(),
        };
        let join = |broker: Broker| {
            let request = request.clone();
            async move { broker.join_group(request).await }
        };
        somewhere(cluster, join).await.unwrap();
    }

    /// One heartbeat: holds exactly what the last answer named.
    async fn beat(&mut self, cluster: &Cluster) -> Result<(), Error> {
        let held = self.assigned().iter().map(|one| one.key).collect();
        let generation = self
            .last
            .as_ref()
            .map_or_else(Default::default, |last| last.generation);
        let request = GroupHeartbeat {
            group: self.group.clone(),
            member_id: self.id.clone(),
            generation,
            held,
        };
        let beat = |broker: Broker| {
            let request = request.clone();
            async move { broker.group_heartbeat(request).await }
        };
        self.last = Some(somewhere(cluster, beat).await?);
        Ok(())
    }

    fn assigned(&self) -> &[AssignedPartition] {
        self.last.as_ref().map_or(&[], |last| &last.assigned)
    }

    fn commit(&self, offset: i64) -> CommitOffsets {
        let commit = |one: &AssignedPartition| {
            (
                CommittedOffset {
                    key: one.key,
                    offset: Offset(offset),
                    leader_epoch: no_epoch(),
                },
                Some(one.token),
            )
        };
        CommitOffsets {
            group: self.group.clone(),
            member_id: self.id.clone(),
            number: 1,
            offsets: self.assigned().iter().map(commit).collect(),
        }
    }

    fn owner(&self, key: PartitionKey) -> Ownership {
        let one = self.assigned().iter().find(|one| one.key == key).unwrap();
        let generation = self.last.as_ref().unwrap().generation;
        Ownership {
            group: self.group.clone(),
            generation,
            token: one.token,
        }
    }
}

/// Asks the nodes in turn until one gives an answer that is not "later" or "elsewhere".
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

pub(crate) async fn commit(cluster: &Cluster, request: CommitOffsets) -> Result<(), Error> {
    let ask = |broker: Broker| {
        let request = request.clone();
        async move { broker.commit_offsets(request).await }
    };
    somewhere(cluster, ask).await
}

async fn committed(cluster: &Cluster, key: PartitionKey) -> Option<Offset> {
    let request = FetchOffsets {
        group: GroupName::new("billing").unwrap(),
        partitions: Some(vec![key]),
    };
    let ask = |broker: Broker| {
        let request = request.clone();
        async move { broker.fetch_offsets(request).await }
    };
    let found = somewhere(cluster, ask).await.unwrap();
    found.first().map(|one| one.offset)
}

/// Reads as `owner`, and returns the number of batches. A leader fails the read with a retriable error if the controller
/// takes more than a second to confirm the ownership.
async fn read_as(cluster: &Cluster, key: PartitionKey, owner: &Ownership) -> Result<usize, Error> {
    let ask = |broker: Broker| {
        let mut request = fetch_request(key, Offset(0), 0);
        request.parts[0].owner = Some(owner.clone());
        async move {
            let mut replies = broker.fetch(request.into()).await?;
            replies.remove(0).outcome.map(|batches| batches.len())
        }
    };
    somewhere(cluster, ask).await
}

/// Heartbeats until together the members own every partition once and nobody is to move.
async fn settle(cluster: &Cluster, members: &mut [&mut Member], topic: &TopicInfo) {
    let settled = async {
        loop {
            let mut owned = Vec::new();
            let mut moving = false;
            for member in members.iter_mut() {
                member.beat(cluster).await.unwrap();
                owned.extend(member.assigned().iter().map(|one| one.key));
                moving |= member.last.as_ref().unwrap().rebalancing;
            }
            let distinct: BTreeSet<_> = owned.iter().copied().collect();
            assert_eq!(distinct.len(), owned.len(), "two members own one partition");
            if !moving && owned.len() == topic.partitions.len() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, settled).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_share_the_partitions_and_commit_what_they_own() {
    let cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 4).await;
    let mut a = Member::new("a", SESSION_MS);
    a.join(&cluster).await;
    settle(&cluster, &mut [&mut a], &topic).await;
    assert_eq!(a.assigned().len(), 4);
    let mut b = Member::new("b", SESSION_MS);
    b.join(&cluster).await;
    settle(&cluster, &mut [&mut a, &mut b], &topic).await;
    assert_eq!((a.assigned().len(), b.assigned().len()), (2, 2));
    commit(&cluster, a.commit(5)).await.unwrap();
    commit(&cluster, b.commit(6)).await.unwrap();
    // An attempt at an earlier commit, held back on its way.
    let late = CommitOffsets {
        number: 0,
        ..a.commit(4)
    };
    commit(&cluster, late).await.unwrap();
    assert_eq!(
        committed(&cluster, a.assigned()[0].key).await,
        Some(Offset(5))
    );
    assert_eq!(
        committed(&cluster, b.assigned()[0].key).await,
        Some(Offset(6))
    );

    let outsider = CommitOffsets {
        member_id: String::new(),
        number: 0,
        ..a.commit(9)
    };
    assert_eq!(
        code(commit(&cluster, outsider.clone()).await),
        ErrorCode::GroupNotEmpty
    );
    for member in [&a, &b] {
        let leave = LeaveGroup {
            group: member.group.clone(),
            member_id: member.id.clone(),
        };
        let ask = |broker: Broker| {
            let leave = leave.clone();
            async move { broker.leave_group(leave).await }
        };
        somewhere(&cluster, ask).await.unwrap();
    }
    commit(&cluster, outsider).await.unwrap();
    assert_eq!(
        committed(&cluster, a.assigned()[0].key).await,
        Some(Offset(9))
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_paused_past_its_session_can_neither_commit_nor_read() {
    let cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 2).await;
    let key = key_of(&topic, 0);
    cluster.produce(key, &batch(&["a"], None)).await;
    let mut zombie = Member::new("zombie", 2_000);
    zombie.join(&cluster).await;
    settle(&cluster, &mut [&mut zombie], &topic).await;
    let ownership = zombie.owner(key);
    // The short session must not expire during a slow read.
    let heartbeats = async {
        loop {
            tokio::time::sleep(Duration::from_millis(100)).await;
            if let Err(failure) = zombie.beat(&cluster).await {
                return failure;
            }
        }
    };
    tokio::select! {
        read = read_as(&cluster, key, &ownership) => assert_eq!(read, Ok(1), "an owner reads"),
        failure = heartbeats => panic!("a heartbeat failed: {failure:?}"),
    }

    let mut heir = Member::new("heir", SESSION_MS);
    heir.join(&cluster).await;
    settle(&cluster, &mut [&mut heir], &topic).await;
    assert_eq!(
        heir.assigned().len(),
        2,
        "the zombie said nothing meanwhile"
    );
    assert_eq!(
        code(commit(&cluster, zombie.commit(1)).await),
        ErrorCode::FencedToken
    );
    assert_eq!(code(zombie.beat(&cluster).await), ErrorCode::UnknownMember);
    let stale = read_as(&cluster, key, &ownership).await;
    assert_eq!(code(stale), ErrorCode::FencedToken);
    assert_eq!(read_as(&cluster, key, &heir.owner(key)).await, Ok(1));
    assert_eq!(committed(&cluster, key).await, None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_keep_their_partitions_and_offsets_when_the_coordinator_goes() {
    let mut cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 4).await;
    let mut a = Member::new("a", SESSION_MS);
    let mut b = Member::new("b", SESSION_MS);
    a.join(&cluster).await;
    b.join(&cluster).await;
    settle(&cluster, &mut [&mut a, &mut b], &topic).await;
    commit(&cluster, a.commit(5)).await.unwrap();
    let before: Vec<_> = a
        .assigned()
        .iter()
        .map(|one| (one.key, one.token))
        .collect();
    let generation = a.last.as_ref().unwrap().generation;
    let group = a.group.clone();
    let coordinator: NodeId = cluster
        .broker(1)
        .find_coordinator(group.clone())
        .await
        .unwrap()
        .node;
    cluster.stop_node(coordinator).await;
    settle(&cluster, &mut [&mut a, &mut b], &topic).await;
    let after: Vec<_> = a
        .assigned()
        .iter()
        .map(|one| (one.key, one.token))
        .collect();
    assert_eq!(after, before);
    assert_eq!(a.last.as_ref().unwrap().generation, generation);
    assert_eq!(
        committed(&cluster, a.assigned()[0].key).await,
        Some(Offset(5))
    );
    commit(&cluster, a.commit(7)).await.unwrap();
    let describe = |broker: Broker| {
        let group = group.clone();
        async move { broker.describe_group(group).await }
    };
    let described = somewhere(&cluster, describe).await.unwrap();
    assert_eq!(described.phase, GroupPhase::Stable);
    assert_eq!(described.members.len(), 2);
    assert_eq!(described.offsets.len(), 2);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_group_can_be_deleted_and_a_full_one_cannot() {
    let cluster = Cluster::start(1).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let broker = cluster.broker(1);
    let mut a = Member::new("a", SESSION_MS);
    // A node can be ready before its coordinators serve, and this read waits for them.
    assert_eq!(committed(&cluster, key_of(&topic, 0)).await, None);
    assert_eq!(
        code(broker.delete_group(a.group.clone()).await),
        ErrorCode::UnknownGroup
    );
    a.join(&cluster).await;
    settle(&cluster, &mut [&mut a], &topic).await;
    commit(&cluster, a.commit(5)).await.unwrap();
    assert_eq!(
        code(broker.delete_group(a.group.clone()).await),
        ErrorCode::GroupNotEmpty
    );
    let leave = LeaveGroup {
        group: a.group.clone(),
        member_id: a.id.clone(),
    };
    broker.leave_group(leave).await.unwrap();
    broker.delete_group(a.group.clone()).await.unwrap();
    assert_eq!(committed(&cluster, key_of(&topic, 0)).await, None);
    eventually("no group is listed", || async {
        broker.list_groups().await.unwrap().is_empty()
    })
    .await;
    let generation = a.last.as_ref().unwrap().generation;
    a.join(&cluster).await;
    a.last = None;
    settle(&cluster, &mut [&mut a], &topic).await;
    assert!(
        a.last.as_ref().unwrap().generation > generation,
        "generations never start again"
    );
    cluster.stop().await;
}

/// As where the connection of whoever asked for the deletion is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_takes_commits_from_outside_after_a_deletion_that_nobody_waited_for() {
    let cluster = Cluster::start(1).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let broker = cluster.broker(1);
    let from_outside = CommitOffsets {
        group: GroupName::new("billing").unwrap(),
        member_id: String::new(),
        number: 0,
        offsets: vec![(
            CommittedOffset {
                key: key_of(&topic, 0),
                offset: Offset(0),
                leader_epoch: no_epoch(),
            },
            None,
        )],
    };
    // At every moment of the deletion.
    for steps in 1.. {
        commit(&cluster, from_outside.clone()).await.unwrap();
        let mut steps_left = steps;
        let mut deletion = Box::pin(broker.delete_group(from_outside.group.clone()));
        let outcome = poll_fn(|cx| {
            steps_left -= 1;
            match deletion.as_mut().poll(cx) {
                Poll::Ready(outcome) => Poll::Ready(Some(outcome)),
                Poll::Pending if steps_left == 0 => Poll::Ready(None),
                Poll::Pending => Poll::Pending,
            }
        });
        if let Some(outcome) = outcome.await {
            outcome.unwrap();
            break;
        }
        // What it had begun goes on by itself.
        drop(deletion);
    }
    commit(&cluster, from_outside).await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_go_with_their_topic() {
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);
    let topic = create_topic(&broker, "orders", 1).await;
    let key = key_of(&topic, 0);
    let outsider = CommitOffsets {
        group: GroupName::new("billing").unwrap(),
        member_id: String::new(),
        number: 0,
        offsets: vec![(
            CommittedOffset {
                key,
                offset: Offset(3),
                leader_epoch: no_epoch(),
            },
            None,
        )],
    };
    commit(&cluster, outsider).await.unwrap();
    assert_eq!(committed(&cluster, key).await, Some(Offset(3)));
    broker.delete_topic(topic_name("orders")).await.unwrap();
    eventually("the offset is gone", || async {
        committed(&cluster, key).await.is_none()
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_token_of_the_owner_is_refused_from_outside_the_group() {
    let cluster = Cluster::start(1).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let mut owner = Member::new("owner", SESSION_MS);
    owner.join(&cluster).await;
    settle(&cluster, &mut [&mut owner], &topic).await;
    // After a disaster, a member of the lost group can hold the same token.
    let stale = CommitOffsets {
        member_id: "lost".to_owned(),
        ..owner.commit(9)
    };
    assert_eq!(code(commit(&cluster, stale).await), ErrorCode::FencedToken);
    commit(&cluster, owner.commit(1)).await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rebalance_leaves_a_fetch_session_quiet_but_still_fences_its_records() {
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);
    let topic = create_topic(&broker, "orders", 1).await;
    let key = key_of(&topic, 0);
    let mut zombie = Member::new("zombie", SESSION_MS);
    zombie.join(&cluster).await;
    settle(&cluster, &mut [&mut zombie], &topic).await;

    let mut request = fetch_request(key, Offset(0), 0);
    request.parts[0].owner = Some(zombie.owner(key));
    let options = FetchOptions {
        wait_ms_max: 0,
        min_bytes: 1,
        bytes_max: 1 << 20,
        isolation: Isolation::ReadUncommitted,
        source: Source::Leader,
    };

    // Returns the outcome for the partition if the fetch has examined it.
    let mut session = FetchSession::default();
    let mut fetch = async || {
        let counting = Counting::default();
        session.replace(Fetch::from(request.clone()).parts);
        let reads = broker
            .fetch_in_session(&counting, &mut session, options)
            .await;

        let mut outcome = None;
        session.respond(reads, |_, read| outcome = Some(read.unwrap().outcome));
        let examined = counting.0.into_inner();
        outcome.filter(|_| examined > 0)
    };
    eventually("a quiet session", async || fetch().await.is_none()).await;

    let leave = LeaveGroup {
        group: zombie.group.clone(),
        member_id: zombie.id.clone(),
    };
    broker.leave_group(leave).await.unwrap();

    let mut heir = Member::new("heir", SESSION_MS);
    heir.join(&cluster).await;
    settle(&cluster, &mut [&mut heir], &topic).await;
    assert_eq!(fetch().await, None);

    cluster.produce(key, &batch(&["a"], None)).await;
    eventually("news", async || fetch().await.is_some()).await;
    assert_eq!(code(fetch().await.unwrap()), ErrorCode::FencedToken);
    cluster.stop().await;
}
