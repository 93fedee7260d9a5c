//! `floe cluster recover`: the Raft groups that have lost their majority continue, and all others notice nothing.

use std::path::PathBuf;
use std::time::Duration;

use floe_broker::api::{Claimant, Error};
use floe_broker::{NodeConfig, NodeFailure, NotReadyReason};
use floe_metadata::offsets_partition_of;
use floe_model::{GroupName, Level, NodeId, NodeUuid, Offset, RaftGroupId};
use floe_rpc::{
    CopyOf, PartitionKey, RecoverCluster, RecoveryOrigin, RecoveryPlan, Severity, TopicInfo,
};

use crate::findings::{finding, found};
use crate::harness::{Cluster, PATIENCE, batch, create_topic, eventually, key_of, topic_name};
use crate::members::{commit_to, somewhere, stored_by};
use crate::moves::others;
use crate::tiered::ONLY_REMOTE;
use crate::tiered::backups::{backed_up, backup_with_progress};
use crate::transactions::repair::{damage, repaired};
use crate::{compaction, retention};

/// The length of the gap that follows a loss.
const GAP: i64 = 1 << 30;
/// A repaired replica needs about half of this time to accept that its peers cannot fill a gap.
const GAP_SETTLING: Duration = Duration::from_secs(3);
/// A node needs about half of this time to start, catch up and be promoted.
const PROMOTION: Duration = Duration::from_secs(5);
/// A node needs about half of this time to start, and to ask the seeds after it has found no controller.
const REGISTRATION: Duration = Duration::from_secs(6);

fn request(accepts_loss: bool, lost: &[NodeId]) -> RecoverCluster {
    let mut request = RecoverCluster::default();
    request.accepts_loss = accepts_loss;
    request.lost_nodes = lost.to_vec();
    request
}

async fn ask(cluster: &Cluster, request: &RecoverCluster) -> Result<RecoveryPlan, Error> {
    let ask =
        |broker: floe_broker::Broker| async move { broker.recover_cluster(request.clone()).await };
    Box::pin(somewhere(cluster, ask)).await
}

/// Waits until a dry run finds no obstacle, and returns its plan.
async fn planned(cluster: &Cluster, lost: &[NodeId]) -> RecoveryPlan {
    let question = request(false, lost);
    eventually("a complete plan", async || {
        let plan = ask(cluster, &question).await;
        plan.is_ok_and(|plan| plan.groups_total > 0 && plan.blocked_total == 0)
    })
    .await;
    ask(cluster, &question).await.unwrap()
}

pub(crate) async fn recover(cluster: &Cluster, lost: &[NodeId]) -> RecoveryPlan {
    planned(cluster, lost).await;
    let plan = ask(cluster, &request(true, lost)).await.unwrap();
    assert_eq!(plan.blocked_total, 0, "{plan:?}");
    plan
}

/// Asks without a pause until the recoveries have ended. No step of one may look like a further loss.
async fn await_recoveries(cluster: &Cluster) {
    let polling = async {
        loop {
            let plan = ask(cluster, &request(false, &[])).await.unwrap();
            assert_eq!(
                plan.groups_total,
                plan.running_total + plan.blocked_total,
                "{plan:?}"
            );
            if plan.groups_total == 0 {
                return;
            }
        }
    };
    tokio::time::timeout(PATIENCE, polling).await.unwrap();
}

pub(crate) fn origin_of(
    plan: &RecoveryPlan,
    topic: &str,
    partition: u32,
) -> Option<RecoveryOrigin> {
    let of = CopyOf::Partition(topic_name(topic), floe_model::PartitionIndex(partition));
    let group = plan.groups.iter().find(|it| it.of.as_ref() == Some(&of));
    group.map(|group| group.origin.clone())
}

fn group_of(cluster: &Cluster, key: PartitionKey) -> RaftGroupId {
    let state = cluster.brokers()[0].metadata_state();
    state.partition(&key).unwrap().replica_set.raft_group
}

/// The records of a partition, without the stand-ins of gaps.
async fn values(cluster: &Cluster, key: PartitionKey) -> Vec<String> {
    let (_, leader) = cluster.leader(key).await;
    let end = leader.log_ends(key).unwrap().high_watermark;

    let mut values = Vec::new();
    let mut next = Offset::ZERO;
    let reading = async {
        while next < end {
            let request = crate::harness::fetch_request(key, next, 500);
            let (_, leader) = cluster.leader(key).await;
            let reply = leader.fetch(request.into()).await;
            for batch in reply
                .and_then(|mut it| it.remove(0).outcome)
                .unwrap_or_default()
            {
                next = batch.next_offset();
                values.extend(values_in(&batch));
            }
        }
    };
    tokio::time::timeout(PATIENCE, reading).await.unwrap();
    values
}

fn values_in(batch: &floe_record::StampedBatch) -> Vec<String> {
    if batch.header().is_control() {
        return Vec::new();
    }

    let limits = floe_record::Limits {
        batch_bytes_max: 1 << 20,
        decompressed_bytes_max: 1 << 20,
    };
    let records = floe_record::records(batch, &limits).unwrap().into_iter();
    let values = records.map(|(_, record)| record.value.unwrap_or_default());
    values
        .map(|value| String::from_utf8(value.to_vec()).unwrap())
        .collect()
}

/// Waits until the running replicas of every Raft group have the same log.
pub(crate) async fn replicated(cluster: &Cluster) {
    eventually("equal logs", async || {
        let replicas = cluster.brokers().into_iter().flat_map(|it| it.replicas());
        let replicas = replicas.filter(|raft| raft.id() != RaftGroupId::METADATA);
        let mut ends = std::collections::BTreeMap::new();
        replicas.into_iter().all(|raft| {
            let end = raft.log().durable_log_id();
            *ends.entry(raft.id()).or_insert(end) == end
        })
    })
    .await;
}

/// A consumer group whose coordinator has a replica on each of these nodes.
fn group_on(cluster: &Cluster, nodes: &[NodeId]) -> GroupName {
    let state = cluster.brokers()[0].metadata_state();
    let mut names = (0..1000).map(|number| GroupName::new(format!("group-{number}")).unwrap());
    let found = names.find(|name| {
        let coordinator = state.offsets_partition(offsets_partition_of(name)).unwrap();
        let set = &coordinator.replica_set;
        nodes.iter().all(|&node| set.replica_on(node).is_some())
    });
    found.unwrap()
}

/// The nodes of the first coordinator that has a replica on `node`.
fn coordinator_nodes(cluster: &Cluster, node: NodeId) -> Vec<NodeId> {
    let state = cluster.brokers()[0].metadata_state();
    let mut sets = state.offsets_partitions().map(|it| &it.replica_set);
    let set = sets.find(|set| set.replica_on(node).is_some()).unwrap();
    set.replicas.iter().map(|replica| replica.node_id).collect()
}

/// Moves the first partition of a topic to these nodes.
pub(crate) async fn place(cluster: &Cluster, topic: &TopicInfo, nodes: &[NodeId]) {
    let broker = cluster.brokers().remove(0);
    let partition = topic.partitions[0].partition;
    let moved = broker.move_replicas(&topic.name, partition, Some(nodes.to_vec()), PATIENCE);
    moved.await.unwrap();

    eventually("the end of the move", async || {
        broker.moves().await.is_ok_and(|moves| moves.is_empty())
    })
    .await;
}

/// Starts a node on an empty directory, and waits until it says that it needs its old disk.
async fn start_waiting(cluster: &mut Cluster, node: NodeId) {
    cluster.start_node(node).await;
    until_waiting(cluster, node).await;
}

async fn until_waiting(cluster: &Cluster, node: NodeId) {
    let is_waiting = |reason: &_| matches!(reason, NotReadyReason::WaitingForOldDisk { .. });
    eventually("a waiting replacement", async || {
        cluster.broker(node.0).readiness().iter().any(is_waiting)
    })
    .await;
}

/// Five nodes, with one record in each of ten partitions. The first partition shares its nodes with a coordinator.
async fn filled() -> (Cluster, TopicInfo, Vec<NodeId>) {
    let cluster = Cluster::start(5).await;
    let topic = create_topic(&cluster.broker(1), "orders", 10).await;
    let nodes = coordinator_nodes(&cluster, NodeId(1));
    place(&cluster, &topic, &nodes).await;

    for partition in 0..10 {
        let key = key_of(&topic, partition);
        cluster.produce(key, &batch(&["old"], None)).await;
    }
    (cluster, topic, nodes)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_groups_of_two_replaced_disks_are_recovered() {
    let (mut cluster, topic, nodes) = filled().await;
    let (survivor, lost) = (nodes[0], &nodes[1..]);
    let readers = group_on(&cluster, &nodes);
    let commit = async |cluster: &Cluster, offset| {
        let committed = commit_to(cluster, &readers, (&topic, 0), Claimant::Standalone, offset);
        committed.await.unwrap();
    };
    commit(&cluster, 1).await;
    replicated(&cluster).await;

    for &node in lost {
        cluster.kill_node(node).await;
        cluster.wipe(node);
    }
    // This waits until no member reaches them.
    planned(&cluster, lost).await;
    for &node in lost {
        start_waiting(&mut cluster, node).await;
    }

    let plan = planned(&cluster, &[]).await;
    assert_eq!(plan.lost_nodes.len(), 2);
    assert!(lost.iter().all(|node| plan.lost_nodes.contains(node)));
    let Some(RecoveryOrigin::Replica(log)) = origin_of(&plan, "orders", 0) else {
        panic!("{plan:?}");
    };
    assert_eq!(log.end, Some(Offset(1)));
    let state = cluster.broker(survivor.0).metadata_state();
    assert_eq!(state.recoveries().count(), 0, "a dry run changes nothing");

    let plan = recover(&cluster, &[]).await;
    await_recoveries(&cluster).await;
    cluster.ready().await;
    assert!(origin_of(&plan, "orders", 0).is_some());
    assert!((0..10).any(|partition| origin_of(&plan, "orders", partition).is_none()));
    assert_eq!(stored_by(&cluster, &readers).await[0].1.offset, Offset(1));

    // The replacements must be complete, so the survivor may fail now.
    cluster.kill_node(survivor).await;
    for partition in 0..10 {
        let key = key_of(&topic, partition);
        let skipped = origin_of(&plan, "orders", partition).map_or(0, |_| GAP);
        let offset = cluster.produce(key, &batch(&["new"], None)).await;
        assert_eq!(offset, Offset(1 + skipped), "{partition}");
        assert_eq!(values(&cluster, key).await, ["old", "new"]);
    }
    commit(&cluster, 0).await;

    cluster.start_node(survivor).await;
    cluster.ready().await;
    let repeated = ask(&cluster, &request(true, &[])).await.unwrap();
    assert_eq!(repeated, RecoveryPlan::default());
    assert_eq!(values(&cluster, key_of(&topic, 0)).await, ["old", "new"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_wrong_mounts_lose_nothing() {
    let (mut cluster, topic, nodes) = filled().await;
    let unmounted = &nodes[1..];

    for &node in unmounted {
        cluster.stop_node(node).await;
        std::fs::rename(cluster.data_dir(node), volume(&cluster, node)).unwrap();
    }
    // The first one waits while the other node is only unreachable.
    planned(&cluster, unmounted).await;
    for &node in unmounted {
        start_waiting(&mut cluster, node).await;
    }
    let witness = cluster.broker(nodes[0].0);
    found(
        &witness,
        "waiting_for_old_disk",
        Severity::Error,
        &["new disk"],
    )
    .await;

    for &node in unmounted {
        cluster.stop_node(node).await;
        cluster.wipe(node);
    }
    for &node in unmounted {
        std::fs::rename(volume(&cluster, node), cluster.data_dir(node)).unwrap();
        cluster.start_node(node).await;
    }
    cluster.ready().await;

    for partition in 0..10 {
        let key = key_of(&topic, partition);
        assert_eq!(
            cluster.produce(key, &batch(&["new"], None)).await,
            Offset(1)
        );
        assert_eq!(values(&cluster, key).await, ["old", "new"]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replacement_waits_until_a_running_voter_has_caught_up() {
    let mut cluster = Cluster::start(5).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let key = key_of(&topic, 0);
    let [lagging, complete, replaced] = [3, 4, 5].map(NodeId);
    place(&cluster, &topic, &[complete, lagging, replaced]).await;
    compaction::make_leader(&cluster, key, complete).await;

    // All nodes run, and the other seeds reach them all.
    cluster.cut_link(lagging, complete);
    cluster.produce(key, &batch(&["acknowledged"], None)).await;
    let old_disk = disk_of(&cluster, replaced);

    cluster.stop_node(replaced).await;
    cluster.wipe(replaced);
    start_waiting(&mut cluster, replaced).await;
    assert_eq!(disk_of(&cluster, replaced), old_disk);

    eventually("an offer to give up the old disk", async || {
        let plan = ask(&cluster, &request(false, &[])).await;
        plan.is_ok_and(|plan| plan.lost_nodes == [replaced])
    })
    .await;

    cluster.heal();
    eventually("the replacement", async || {
        disk_of(&cluster, replaced) != old_disk
    })
    .await;
    assert_eq!(values(&cluster, key).await, ["acknowledged"]);
    cluster.stop().await;
}

/// Leaves the first record intact only on the disk of the returned node, which then starts on an empty directory. One
/// other replica has missed the record, and a repair has taken it from the third.
async fn wrong_mount_beside_a_repair() -> (Cluster, PartitionKey, NodeId) {
    let mut cluster = Cluster::start(5).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let key = key_of(&topic, 0);
    let [lagging, damaged, unmounted] = [3, 4, 5].map(NodeId);
    place(&cluster, &topic, &[damaged, lagging, unmounted]).await;

    cluster.stop_node(lagging).await;
    for value in ["rotten", "intact"] {
        cluster.produce(key, &batch(&[value], None)).await;
    }
    let group = group_of(&cluster, key);
    cluster.stop_node(unmounted).await;
    cluster.stop_node(damaged).await;

    damage(&cluster, damaged, group, b"rotten");
    repaired(&cluster, damaged).await;
    std::fs::rename(cluster.data_dir(unmounted), volume(&cluster, unmounted)).unwrap();

    cluster.start_node(lagging).await;
    cluster.start_node(damaged).await;
    start_waiting(&mut cluster, unmounted).await;

    (cluster, key, unmounted)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_mount_beside_a_repaired_replica_loses_nothing() {
    let (mut cluster, key, unmounted) = wrong_mount_beside_a_repair().await;
    let witness = cluster.broker(1);
    found(&witness, "waiting_for_old_disk", Severity::Error, &[]).await;

    // The repaired replica would open with its gap if it took the empty directory's answer for that of the old disk.
    let group = group_of(&cluster, key);
    let opened = eventually("the repaired replica to open", async || {
        let replicas = cluster.broker(4).replicas();
        replicas.iter().any(|raft| raft.id() == group)
    });
    assert!(tokio::time::timeout(GAP_SETTLING, opened).await.is_err());

    cluster.stop_node(unmounted).await;
    cluster.wipe(unmounted);
    std::fs::rename(volume(&cluster, unmounted), cluster.data_dir(unmounted)).unwrap();
    cluster.start_node(unmounted).await;
    cluster.ready().await;

    compaction::make_leader(&cluster, key, NodeId(4)).await;
    assert_eq!(values(&cluster, key).await, ["rotten", "intact"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repaired_replica_continues_once_the_old_disk_is_given_up() {
    let (cluster, key, unmounted) = wrong_mount_beside_a_repair().await;

    let plan = ask(&cluster, &request(true, &[])).await.unwrap();
    assert_eq!(plan.lost_nodes, [unmounted]);

    cluster.ready().await;
    assert_eq!(values(&cluster, key).await, ["intact"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_admitted_disk_ignores_a_seed_that_has_missed_its_admission() {
    let mut cluster = Cluster::start(5).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let [outdated, replaced] = [2, 5].map(NodeId);
    place(&cluster, &topic, &[NodeId(1), outdated, replaced]).await;
    let old_disk = disk_of(&cluster, replaced);

    cluster.stop_node(outdated).await;
    cluster.stop_node(replaced).await;
    cluster.wipe(replaced);
    start_waiting(&mut cluster, replaced).await;
    eventually("the consent", async || {
        drop(ask(&cluster, &request(true, &[])).await);
        disk_of(&cluster, replaced) != old_disk
    })
    .await;
    eventually("the new disk to join", async || {
        let reasons = cluster.broker(replaced.0).readiness();
        !reasons.contains(&NotReadyReason::NotJoined)
    })
    .await;

    // Without a quorum, a node registers through the seeds.
    for node in cluster.ids() {
        cluster.kill_node(node).await;
    }
    cluster.start_node(outdated).await;
    cluster.start_node(replaced).await;

    let waiting = until_waiting(&cluster, replaced);
    assert!(tokio::time::timeout(REGISTRATION, waiting).await.is_err());
    cluster.stop().await;
}

/// Where the disk of a node is while it is not mounted.
fn volume(cluster: &Cluster, node: NodeId) -> PathBuf {
    cluster.data_dir(node).with_extension("volume")
}

fn disk_of(cluster: &Cluster, node: NodeId) -> NodeUuid {
    let state = cluster.broker(1).metadata_state();
    state.node(node).unwrap().registration.node_uuid
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn named_nodes_must_be_off_and_their_disks_never_return() {
    let (mut cluster, topic, nodes) = filled().await;
    let (survivor, lost) = (nodes[0], &nodes[1..]);
    let key = key_of(&topic, 0);
    replicated(&cluster).await;

    // Only the other members reach it.
    cluster.cut_link(survivor, lost[0]);
    let broker = cluster.broker(survivor.0);
    eventually("the refusal", async || {
        let outcome = broker.recover_cluster(request(true, &lost[..1])).await;
        !outcome.as_ref().is_err_and(Error::is_retriable) && {
            assert!(outcome.unwrap_err().to_string().contains("not lost"));
            true
        }
    })
    .await;
    drop(broker);
    cluster.heal();

    cluster.stop_node(survivor).await;
    cluster.produce(key, &batch(&["lost"], None)).await;
    for &node in lost {
        cluster.kill_node(node).await;
    }
    cluster.start_node(survivor).await;

    eventually("the unnamed node to block the recovery", async || {
        let plan = ask(&cluster, &request(false, &lost[..1])).await.ok();
        let origin = plan.and_then(|plan| origin_of(&plan, "orders", 0));
        matches!(origin, Some(RecoveryOrigin::Blocked(by)) if by.unreachable == lost[1..])
    })
    .await;

    recover(&cluster, lost).await;
    await_recoveries(&cluster).await;
    let offset = cluster.produce(key, &batch(&["new"], None)).await;
    assert_eq!(offset, Offset(1 + GAP), "the lost offset is not used again");

    let broker = cluster.broker(survivor.0);
    for name in ["nodes_silent", "at_risk"] {
        eventually("the advice to replace the disks", async || {
            finding(&broker, name).is_some_and(|it| it.advice.contains("given up"))
        })
        .await;
    }
    drop(broker);

    for &node in lost {
        cluster.start_node(node).await;
    }
    for &node in lost {
        let failure = tokio::time::timeout(PATIENCE, cluster.failed(node.0)).await;
        assert!(
            matches!(failure, Ok(NodeFailure::GivenUp { .. })),
            "{failure:?}"
        );
        cluster.kill_node(node).await;
    }

    for &node in lost {
        cluster.wipe(node);
        cluster.start_node(node).await;
    }
    cluster.ready().await;
    cluster.kill_node(survivor).await;
    assert_eq!(values(&cluster, key).await, ["old", "new"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_disk_keeps_its_log_and_never_votes_in_a_recovered_group() {
    let (mut cluster, topic, nodes) = filled().await;
    let (survivor, lost) = (nodes[0], &nodes[1..]);
    let key = key_of(&topic, 0);
    let group = group_of(&cluster, key);
    replicated(&cluster).await;

    for &node in lost {
        cluster.stop_node(node).await;
    }
    recover(&cluster, lost).await;
    await_recoveries(&cluster).await;

    // A failed node runs until it is stopped. It would have to delete its old log to store the leader's entries.
    cluster.start_node(lost[0]).await;
    let joined = eventually("the retired disk to join", async || {
        let replicas = cluster.broker(survivor.0).replicas();
        let of_group = replicas.iter().filter(|raft| raft.id() == group);
        let members = of_group.flat_map(floe_raft::RaftGroup::members);
        let mut on_disk = members.filter(|it| it.replica.node_id == lost[0]);
        on_disk.any(|it| it.votes || it.matching.is_some())
    });
    assert!(tokio::time::timeout(PROMOTION, joined).await.is_err());

    cluster.kill_node(lost[0]).await;
    cluster.produce(key, &batch(&["new"], None)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_disk_does_not_replicate_to_a_group_that_awaits_its_recovery() {
    let (mut cluster, topic, nodes) = filled().await;
    let [survivor, returning, blocking] = [nodes[0], nodes[1], nodes[2]];
    let key = key_of(&topic, 0);
    replicated(&cluster).await;

    cluster.stop_node(survivor).await;
    cluster.produce(key, &batch(&["lost"], None)).await;
    cluster.kill_node(returning).await;
    cluster.kill_node(blocking).await;
    cluster.start_node(survivor).await;

    eventually("the disk to be given up", async || {
        ask(&cluster, &request(true, &[returning])).await.is_ok()
    })
    .await;
    eventually("the survivor to know that", async || {
        let state = cluster.broker(survivor.0).metadata_state();
        state
            .node(returning)
            .is_some_and(|node| state.is_retired(&node.registration.node_uuid))
    })
    .await;

    cluster.start_node(returning).await;
    let failure = tokio::time::timeout(PATIENCE, cluster.failed(returning.0)).await;
    failure.unwrap();
    cluster.kill_node(returning).await;

    recover(&cluster, &[blocking]).await;
    assert_eq!(values(&cluster, key).await, ["old"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_longer_of_two_surviving_logs_continues() {
    let mut cluster = Cluster::start(5).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let key = key_of(&topic, 0);
    let [short, long, first_lost, second_lost] = [1, 2, 3, 4].map(NodeId);
    place(&cluster, &topic, &[short, long, first_lost, second_lost]).await;
    cluster.produce(key, &batch(&["both"], None)).await;
    replicated(&cluster).await;

    cluster.stop_node(short).await;
    cluster.produce(key, &batch(&["one"], None)).await;
    cluster.kill_node(first_lost).await;
    cluster.kill_node(second_lost).await;
    // A leader would still send its entries to the shorter log.
    cluster.stop_node(long).await;
    cluster.start_node(short).await;
    cluster.start_node(long).await;

    let plan = recover(&cluster, &[first_lost, second_lost]).await;
    let of = Some(CopyOf::Partition(topic.name.clone(), key.partition));
    let planned = plan.groups.iter().find(|group| group.of == of).unwrap();
    assert_eq!(planned.node, Some(long));
    assert_eq!(values(&cluster, key).await, ["both", "one"]);

    let group = group_of(&cluster, key);
    eventually("a new replica of the shorter log", async || {
        let state = cluster.broker(long.0).metadata_state();
        state.replica_set(group).unwrap().voters().len() == 2
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_is_ahead_of_the_survivor_is_loaded_on_another_node() {
    let in_racks = |config: &mut NodeConfig| {
        backed_up(config);
        let rack = ["a", "b", "a", "b", "c"][config.node_id.0 as usize - 1];
        config.rack = Some(rack.to_owned());
    };
    let mut cluster = Cluster::start_with(5, in_racks).await;
    let topic = retention::create(&cluster.broker(1), "orders", &ONLY_REMOTE).await;
    let key = key_of(&topic, 0);
    let [survivor, first_lost, second_lost] = [3, 4, 5].map(NodeId);
    place(&cluster, &topic, &[survivor, first_lost, second_lost]).await;

    cluster.produce(key, &batch(&["both"], None)).await;
    replicated(&cluster).await;
    cluster.stop_node(survivor).await;
    cluster.produce(key, &batch(&["saved"], None)).await;
    backup_with_progress(&cluster, &[("orders", 2)]).await;

    cluster.kill_node(first_lost).await;
    cluster.kill_node(second_lost).await;
    cluster.start_node(survivor).await;
    let plan = recover(&cluster, &[first_lost, second_lost]).await;

    // The survivor's log is needed again if the bucket fails, and node 1 would be a second replica in its rack.
    let of = Some(CopyOf::Partition(topic.name.clone(), key.partition));
    let planned = plan.groups.iter().find(|group| group.of == of).unwrap();
    assert_eq!(planned.node, Some(NodeId(2)));
    assert_eq!(values(&cluster, key).await, ["both", "saved"]);

    let state = cluster.broker(survivor.0).metadata_state();
    let set = state.replica_set(group_of(&cluster, key)).unwrap();
    assert!(set.replica_on(survivor).is_some(), "{set:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_without_a_survivor_continue_from_the_backup_or_empty() {
    // The sixth node is no metadata voter, so the quorum outlives it and two others.
    let mut cluster = Cluster::start_with(6, backed_up).await;
    let lost = coordinator_nodes(&cluster, NodeId(6));
    let readers = group_on(&cluster, &lost);

    let mut topics = Vec::new();
    for (name, settings) in [
        ("tiered", &ONLY_REMOTE[..]),
        ("compacted", &compaction::EAGER[..]),
        ("plain", &[][..]),
    ] {
        let topic = retention::create(&cluster.broker(1), name, settings).await;
        place(&cluster, &topic, &lost).await;
        let keyed = compaction::builder(retention::now_ms(), &[("key", Some("old"))]);
        cluster.produce(key_of(&topic, 0), &keyed.build()).await;
        topics.push(topic);
    }
    let committed = commit_to(&cluster, &readers, (&topics[0], 0), Claimant::Standalone, 1);
    committed.await.unwrap();
    backup_with_progress(&cluster, &[("tiered", 1), ("compacted", 1)]).await;

    for &node in &lost {
        cluster.kill_node(node).await;
    }
    let plan = recover(&cluster, &lost).await;

    for topic in &topics {
        let key = key_of(topic, 0);
        let mut expected = match origin_of(&plan, topic.name.as_str(), 0) {
            Some(RecoveryOrigin::Backup(log)) if log.end == Some(Offset(1)) => vec!["old"],
            Some(RecoveryOrigin::Empty) if topic.name.as_str() == "plain" => Vec::new(),
            origin => panic!("{}: {origin:?}", topic.name),
        };

        let keyed = compaction::builder(retention::now_ms(), &[("other", Some("new"))]);
        let offset = cluster.produce(key, &keyed.build()).await;
        assert_eq!(
            offset,
            Offset(GAP + expected.len() as i64),
            "{}",
            topic.name
        );
        expected.push("new");
        assert_eq!(values(&cluster, key).await, expected, "{}", topic.name);
    }
    assert_eq!(stored_by(&cluster, &readers).await[0].1.offset, Offset(1));

    for &node in &lost {
        cluster.wipe(node);
        cluster.start_node(node).await;
    }
    cluster.ready().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_doctor_leads_to_the_recovery_of_an_only_replica() {
    let mut cluster = Cluster::start(3).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let key = key_of(&topic, 0);
    let lost = NodeId(3);
    place(&cluster, &topic, &[lost]).await;
    cluster.produce(key, &batch(&["old"], None)).await;

    // A partition with fewer than three replicas does not hold up the replacement.
    cluster.kill_node(lost).await;
    cluster.wipe(lost);
    cluster.start_node(lost).await;
    let broker = cluster.broker(others(&cluster, &[lost])[0].0);
    found(&broker, "majority_lost", Severity::Error, &["orders-0"]).await;
    let advice = |name| finding(&broker, name).map(|it| (it.advice, it.command));
    assert_eq!(advice("without_leader"), advice("majority_lost"));

    let plan = recover(&cluster, &[]).await;
    assert_eq!(origin_of(&plan, "orders", 0), Some(RecoveryOrigin::Empty));
    cluster.produce(key, &batch(&["new"], None)).await;
    assert_eq!(values(&cluster, key).await, ["new"]);
    eventually("the end of the finding", async || {
        finding(&broker, "majority_lost").is_none()
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_below_the_feature_level_is_told_to_upgrade() {
    let older = |config: &mut NodeConfig| config.level_newest = Level::GROUP_RECOVERY.previous();
    let cluster = Cluster::start_with(1, older).await;

    let refusal = ask(&cluster, &request(true, &[])).await.unwrap_err();
    assert!(refusal.to_string().contains("level 19"), "{refusal}");
    cluster.stop().await;
}
