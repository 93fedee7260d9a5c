//! Coordinators with more than one group, and what the next one of a group finds.

use std::time::Duration;

use floe_broker::Broker;
use floe_broker::api::{Claimant, CommittedOffset};
use floe_metadata::offsets_partition_of;
use floe_model::{GroupName, NodeId, Offset, TopicIdPartition};
use futures::future::{join_all, select_all};

use crate::consumer_groups::{Partitions, as_member, beat, beaten_in};
use crate::harness::{Cluster, PATIENCE, create_topic};
use crate::members::{commit_to, group, stored_by};

/// Another group with the coordinator of [`group`].
fn neighbour() -> GroupName {
    let mut names = (0..).map(|number| GroupName::new(format!("shipping-{number}")).unwrap());
    let is_near = |name: &GroupName| offsets_partition_of(name) == offsets_partition_of(&group());
    names.find(is_near).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_that_share_a_coordinator_leave_each_other_alone() {
    let mut cluster = Cluster::start(1).await;
    let topic = create_topic(&cluster.broker(1), "orders", 2).await;
    let groups = [group(), neighbour()];
    let mut epochs = Vec::new();
    // Under one id, so that only the name of the group tells the members apart.
    for (offset, name) in (5..).zip(&groups) {
        let join = beat("a", 0, Partitions::new());
        let joined = beaten_in(&cluster, name, join).await.unwrap();
        let held = joined.assignment.unwrap();
        assert_eq!(held.len(), 2, "{name}");
        let claimant = as_member("a", joined.member_epoch);
        let stored = commit_to(&cluster, name, (&topic, 0), claimant, offset).await;
        stored.unwrap();
        epochs.push((joined.member_epoch, held));
    }
    cluster.stop_node(NodeId(1)).await;
    cluster.start_node(NodeId(1)).await;
    cluster.ready().await;
    for ((offset, name), (epoch, held)) in (5..).zip(&groups).zip(&epochs) {
        let life = beaten_in(&cluster, name, beat("a", *epoch, held.clone())).await;
        assert_eq!(life.unwrap().member_epoch, *epoch, "{name}");
        assert_eq!(stored_by(&cluster, name).await[0].1.offset, Offset(offset));
    }

    let (first, second) = (&groups[0], &groups[1]);
    let leave = beat("a", -1, Partitions::new());
    beaten_in(&cluster, first, leave).await.unwrap();
    cluster.broker(1).delete_group(first.clone()).await.unwrap();
    assert_eq!(stored_by(&cluster, first).await, []);
    let (epoch, held) = epochs.remove(1);
    let life = beaten_in(&cluster, second, beat("a", epoch, held)).await;
    assert_eq!(life.unwrap().member_epoch, epoch);
    assert_eq!(stored_by(&cluster, second).await[0].1.offset, Offset(6));
    let claimant = as_member("a", epoch);
    let stored = commit_to(&cluster, second, (&topic, 0), claimant, 7).await;
    stored.unwrap();
    assert_eq!(stored_by(&cluster, second).await[0].1.offset, Offset(7));
    cluster.stop().await;
}

/// What was committed last reaches the others' logs, and their state only with what comes behind it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_coordinator_answers_with_nothing_older_than_the_last_commit() {
    let mut cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    for offset in 1..=5 {
        let claimant = Claimant::Standalone;
        let stored = commit_to(&cluster, &group(), (&topic, 0), claimant, offset).await;
        stored.unwrap();
    }
    let known = async {
        loop {
            if let Ok(coordinator) = cluster.broker(1).coordinator_of(group()).await {
                return coordinator;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let coordinator = tokio::time::timeout(PATIENCE, known).await.unwrap();
    // So that time passes between a coordinator's election and its first entry.
    cluster.slow_disks(Duration::from_millis(30));
    let others = cluster.ids().into_iter().filter(|&id| id != coordinator);
    let first_answer = |broker: Broker| async move {
        loop {
            match broker
                .stable_offsets(&group(), None)
                .await
                .map(|it| it.committed)
            {
                Ok(stored) => return stored,
                Err(failure) => assert!(failure.is_retriable(), "{failure}"),
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    let answers = others.map(|id| Box::pin(first_answer(cluster.broker(id.0))));
    let answered = tokio::time::timeout(PATIENCE, select_all(answers.collect::<Vec<_>>()));
    let (answered, ()) = tokio::join!(answered, cluster.kill_node(coordinator));
    let (stored, ..) = answered.unwrap();
    assert_eq!(stored.values().next().unwrap().offset, Offset(5));
    cluster.stop().await;
}

/// After as many commits as a coordinator takes before it saves its state, what was before them is
/// read from that file.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_is_as_it_was_when_its_state_is_read_from_a_file() {
    const COMMITS: i64 = 1_500;
    let mut cluster = Cluster::start(1).await;
    let topic = create_topic(&cluster.broker(1), "orders", 2).await;
    let joined = beaten_in(&cluster, &group(), beat("a", 0, Partitions::new())).await;
    let joined = joined.unwrap();
    let claimant = || as_member("a", joined.member_epoch);
    for (partition, offset) in [(0, 5), (1, 6)] {
        let at = (&topic, partition);
        let stored = commit_to(&cluster, &group(), at, claimant(), offset).await;
        stored.unwrap();
    }
    let before = stored_by(&cluster, &group()).await;
    assert_eq!(before.len(), 2);
    let busy = neighbour();
    let at = (&topic, 0);
    commit_to(&cluster, &busy, at, Claimant::Standalone, 0)
        .await
        .unwrap();
    // A node's services hold its store, which is to be opened again.
    let broker = cluster.broker(1);
    let commit = |offset| {
        let id = TopicIdPartition {
            topic_id: topic.topic_id,
            partition: topic.partitions[0].partition,
        };
        let stored = CommittedOffset {
            offset: Offset(offset),
            leader_epoch: None,
            metadata: String::new(),
        };
        broker.store_offsets(busy.clone(), Claimant::Standalone, vec![(id, stored)])
    };
    for offsets in (1..COMMITS).collect::<Vec<_>>().chunks(100) {
        let stored = join_all(offsets.iter().copied().map(commit)).await;
        assert!(stored.iter().all(Result::is_ok));
    }
    drop(broker);

    cluster.stop_node(NodeId(1)).await;
    cluster.start_node(NodeId(1)).await;
    cluster.ready().await;
    assert_eq!(stored_by(&cluster, &group()).await, before);
    let unknown_member = as_member("z", joined.member_epoch);
    let refused = commit_to(&cluster, &group(), at, unknown_member, 1).await;
    assert!(refused.is_err(), "its members are known");
    let stored = commit_to(&cluster, &group(), at, claimant(), 7).await;
    stored.unwrap();
    cluster.stop().await;
}

/// No coordinator serves for as long as a session lasts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_failovers_do_not_keep_a_departed_member_alive() {
    const TERM_LENGTH: Duration = Duration::from_millis(2_200);
    let mut cluster = Cluster::start_with(1, |config| {
        config.consumer_groups.session_timeout_ms = 4_000
    })
    .await;
    create_topic(&cluster.broker(1), "orders", 2).await;
    let join = beat("departed", 0, Partitions::new());
    beaten_in(&cluster, &group(), join).await.unwrap();
    let (mut epoch, mut held) = (0, Partitions::new());
    for _ in 0..10 {
        cluster.stop_node(NodeId(1)).await;
        cluster.start_node(NodeId(1)).await;
        cluster.ready().await;
        let until = tokio::time::Instant::now() + TERM_LENGTH;
        while tokio::time::Instant::now() < until {
            let reply = beaten_in(&cluster, &group(), beat("live", epoch, held.clone())).await;
            let reply = reply.unwrap();
            (epoch, held) = (reply.member_epoch, reply.assignment.unwrap_or(held));
            if held.len() == 2 {
                return cluster.stop().await;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    panic!("the departed member still has its partitions");
}
