//! Nodes that come back on their old disks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use floe_journal::LogKind;
use floe_model::{NodeId, Offset, RaftGroupId};
use floe_raft::{Proposal, RaftConfig, RoleState};
use floe_record::{BatchBuilder, Compression, Record, StampedBatch};
use tempfile::TempDir;

use crate::cluster::{AppliedLog, TestCluster, generous_timeouts, until};

const GROUP: RaftGroupId = RaftGroupId(1000);

fn batch(records: u32) -> StampedBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    for n in 0..records {
        builder.push(&Record {
            timestamp_ms: 1,
            key: None,
            value: Some(n.to_string().into()),
            headers: Vec::new(),
        });
    }
    StampedBatch::split(builder.build()).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_comes_back_with_all_it_acknowledged() {
    let mut cluster = TestCluster::start(1).await;
    let node = NodeId(1);
    cluster.open(GROUP, LogKind::Data).await;
    for n in 0..20 {
        cluster.propose(GROUP, &format!("c{n}")).await;
    }
    cluster.stop(node).await;
    cluster.start_node(node).await;
    cluster.connect();
    let spec = cluster.nodes[&node].raft.stored_spec(GROUP).unwrap();
    assert_eq!(spec.founders, cluster.founders(GROUP));
    let machine = cluster.open_on(node, GROUP, LogKind::Data).await;
    assert_eq!(machine.restored_count(), 20, "nothing is replayed");
    cluster.propose(GROUP, "after").await;
    assert_eq!(machine.len(), 21);
    assert_eq!(machine.applied()[19], "c19");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_restarts_within_100_ms_does_not_leave_its_group_without_one() {
    let mut cluster = TestCluster::start(3).await;
    cluster.open(GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "before").await;
    let (leader, epoch) = cluster.leader(GROUP).await;
    cluster.stop(leader).await;
    cluster.start_node(leader).await;
    cluster.connect();
    let machine = cluster.open_on(leader, GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "after").await;
    let (_, next) = cluster.leader(GROUP).await;
    assert!(next > epoch);
    until("the restarted node to catch up", || {
        machine.has("after").then_some(())
    })
    .await;
    assert_eq!(machine.applied(), ["before", "after"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_whole_cluster_comes_back() {
    let mut cluster = TestCluster::start(3).await;
    cluster.open(GROUP, LogKind::Data).await;
    for n in 0..10 {
        cluster.propose(GROUP, &format!("c{n}")).await;
    }
    for node in (1..=3).map(NodeId) {
        cluster.stop(node).await;
    }
    for node in (1..=3).map(NodeId) {
        cluster.start_node(node).await;
    }
    cluster.connect();
    let machines = cluster.open(GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "after").await;
    for machine in machines.values() {
        until("all applied", || (machine.len() == 11).then_some(())).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_are_dense_over_leaders_and_restarts() {
    let mut cluster = TestCluster::start(3).await;
    cluster.open(GROUP, LogKind::Data).await;
    let mut next = Offset::ZERO;
    for round in 0..3 {
        let (leader, epoch) = cluster.leader(GROUP).await;
        let proposal = Proposal::Data(vec![batch(3), batch(2)]);
        let applied = cluster
            .group(leader, GROUP)
            .propose(epoch, proposal)
            .await
            .unwrap();
        assert_eq!(
            (applied.base_offset, applied.offset_count),
            (next, 5),
            "round {round}"
        );
        next = next + 5;
        cluster.stop(leader).await;
        cluster.start_node(leader).await;
        cluster.connect();
        cluster.open_on(leader, GROUP, LogKind::Data).await;
    }
    for node in (1..=3).map(NodeId) {
        let group = cluster.group(node, GROUP);
        until("the high watermark", || {
            (group.log().high_watermark() == next).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_state_group_saves_its_state_and_a_new_member_gets_it() {
    let mut cluster = TestCluster::start_with(3, |node| RaftConfig {
        state_entries: 20,
        ..generous_timeouts(node)
    })
    .await;
    let late = NodeId(3);
    for node in [NodeId(1), NodeId(2)] {
        cluster.open_on(node, GROUP, LogKind::State).await;
    }
    for n in 0..100 {
        cluster.propose(GROUP, &format!("c{n}")).await;
    }
    let (leader, _) = cluster.leader(GROUP).await;
    let group = cluster.group(leader, GROUP);
    until("the log to be purged", || group.log().log_start()).await;
    let machine = cluster.open_on(late, GROUP, LogKind::State).await;
    until("the state to arrive", || {
        (machine.len() == 100).then_some(())
    })
    .await;
    assert_eq!(machine.applied()[0], "c0");
    cluster.stop(late).await;
    cluster.start_node(late).await;
    cluster.connect();
    let machine = cluster.open_on(late, GROUP, LogKind::State).await;
    cluster.propose(GROUP, "after").await;
    until("the restarted member to follow", || {
        machine.has("after").then_some(())
    })
    .await;
    assert_eq!(machine.len(), 101);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_restarts_under_writes_is_not_taken_for_damaged() {
    let mut cluster = TestCluster::start(3).await;
    cluster.open(GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "before").await;
    for _ in 0..5 {
        let (leader, epoch) = cluster.leader(GROUP).await;
        let follower = (1..=3).map(NodeId).find(|node| *node != leader).unwrap();
        let group = cluster.group(leader, GROUP);
        let writes = tokio::spawn(async move {
            let mut written = 0;
            while written < 200 && group.role().epoch == epoch {
                let proposal = Proposal::Data(vec![batch(1)]);
                match group.propose(epoch, proposal).await {
                    Ok(_) => written += 1,
                    // A starved leader fences itself for a moment.
                    Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
                }
            }
        });
        cluster.stop(follower).await;
        cluster.start_node(follower).await;
        cluster.connect();
        cluster.open_on(follower, GROUP, LogKind::Data).await;
        writes.await.unwrap();
        let end = cluster.group(leader, GROUP).log().high_watermark();
        let group = cluster.group(follower, GROUP);
        let caught_up = || (group.log().high_watermark() >= end).then_some(());
        until("the restarted follower to catch up", caught_up).await;
    }
}

/// Copies a follower's disk, and restores the copy after `lives` restarts during which the follower
/// acknowledged more entries.
async fn put_a_disk_back(cluster: &mut TestCluster, follower: NodeId, lives: u32, old: &TempDir) {
    for life in 0..lives {
        cluster.start_node(follower).await;
        cluster.connect();
        cluster.open_on(follower, GROUP, LogKind::Data).await;
        cluster.propose(GROUP, &format!("in life {life}")).await;
        let acknowledged = || {
            let (leader, _) = cluster.serving(GROUP)?;
            let members = cluster.group(leader, GROUP).members();
            let of = |node| members.iter().find(|member| member.replica.node_id == node);
            (of(follower)?.matching == of(leader)?.matching).then_some(())
        };
        until("the follower to acknowledge it", acknowledged).await;
        cluster.stop(follower).await;
    }
    cluster.put_disk(follower, old);
    cluster.start_node(follower).await;
    cluster.connect();
    cluster.open_on(follower, GROUP, LogKind::Data).await;
}

async fn is_found_damaged(cluster: &TestCluster, follower: NodeId) {
    let group = cluster.group(follower, GROUP);
    let stopped = || (group.role().state == RoleState::Stopped).then_some(());
    until("the damage to be found", stopped).await;
    assert!(group.log().is_damaged().is_some());
    cluster.propose(GROUP, "with the two others").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_that_went_back_in_time_is_found_damaged_and_counts_no_more() {
    // After two restarts, the restored disk has a lower incarnation than the peers have seen.
    for lives in [1, 2] {
        let mut cluster = TestCluster::start(3).await;
        cluster.open(GROUP, LogKind::Data).await;
        cluster.propose(GROUP, "before").await;
        let (leader, _) = cluster.leader(GROUP).await;
        let follower = (1..=3).map(NodeId).find(|node| *node != leader).unwrap();
        cluster.stop(follower).await;
        let old = cluster.copy_disk(follower);
        put_a_disk_back(&mut cluster, follower, lives, &old).await;
        is_found_damaged(&cluster, follower).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_from_before_its_group_had_a_leader_is_found_damaged() {
    let mut cluster = TestCluster::start(3).await;
    let follower = NodeId(3);
    // The node cannot win an election alone, so its log holds only the founding membership.
    cluster.open_on(follower, GROUP, LogKind::Data).await;
    cluster.stop(follower).await;
    let old = cluster.copy_disk(follower);
    for node in [NodeId(1), NodeId(2)] {
        cluster.open_on(node, GROUP, LogKind::Data).await;
    }
    put_a_disk_back(&mut cluster, follower, 1, &old).await;
    is_found_damaged(&cluster, follower).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_log_end_and_a_lagging_replica_do_not_outvote_the_longest_log() {
    let groups = [
        (GROUP, LogKind::Data),
        (RaftGroupId::METADATA, LogKind::State),
    ];
    let forgotten = (RaftGroupId(1001), LogKind::Data);
    let [forgetful, lagging, intact] = [1, 2, 3].map(NodeId);
    let config = |node| RaftConfig {
        suspect_after: Duration::from_secs(1),
        fence_after: Duration::from_millis(1200),
        ..RaftConfig::new(node)
    };
    let mut cluster = TestCluster::start_with(3, config).await;
    for (group, kind) in groups {
        cluster.open(group, kind).await;
        cluster.propose(group, "before").await;
    }
    cluster.stop(lagging).await;
    cluster.stop(forgetful).await;
    let old = cluster.copy_disk(forgetful);
    cluster.start_node(forgetful).await;
    cluster.connect();
    cluster.open_on(intact, forgotten.0, forgotten.1).await;
    let groups = [groups[0], groups[1], forgotten];
    for (group, kind) in groups {
        cluster.open_on(forgetful, group, kind).await;
        cluster.propose(group, "acknowledged").await;
    }
    cluster.stop(forgetful).await;
    cluster.stop(intact).await;
    cluster.put_disk(forgetful, &old);
    for node in [forgetful, lagging, intact] {
        cluster.start_node(node).await;
        cluster.nodes[&node].raft.set_catching_up(true);
    }
    cluster.connect();
    for (group, kind) in groups {
        cluster.open_on(forgetful, group, kind).await;
        cluster.open_on(lagging, group, kind).await;
    }
    // The intact node opens its replicas only after the others would have held an election.
    let is_led = || groups.iter().find_map(|(group, _)| cluster.serving(*group));
    let led = tokio::time::timeout(Duration::from_secs(4), until("a leader", is_led)).await;
    assert!(led.is_err(), "{led:?}");
    let mut machines = Vec::new();
    for (group, kind) in groups {
        machines.push((group, cluster.open_on(intact, group, kind).await));
    }
    for (group, machine) in machines {
        cluster.propose(group, "after").await;
        until("all entries", || machine.has("after").then_some(())).await;
        assert!(machine.has("acknowledged"), "{group}");
    }
}

/// Returns a flag that is set when openraft panics in this process.
fn watch_openraft_panics() -> Arc<AtomicBool> {
    let has_panicked = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_panicked);
    let previous = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        if info
            .location()
            .is_some_and(|at| at.file().contains("openraft"))
        {
            flag.store(true, Ordering::Release);
        }
        previous(info);
    }));
    has_panicked
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_with_committed_entries_that_the_leader_lacks_stops_and_keeps_them() {
    let has_panicked = watch_openraft_panics();
    let [restored, lagging, intact] = [1, 2, 3].map(NodeId);
    let mut cluster = TestCluster::start(3).await;
    cluster.open(GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "before").await;
    cluster.stop(lagging).await;
    cluster.stop(restored).await;
    let old = cluster.copy_disk(restored);
    cluster.start_node(restored).await;
    cluster.connect();
    cluster.open_on(restored, GROUP, LogKind::Data).await;
    for n in 0..10 {
        cluster.propose(GROUP, &format!("acknowledged {n}")).await;
    }
    let log = cluster.group(intact, GROUP).log().clone();
    let end = until("the entries to be applied", || {
        let (leader, _) = cluster.serving(GROUP)?;
        let end = cluster.group(leader, GROUP).log().last_log_id();
        log.applied_floor().filter(|applied| Some(*applied) == end)
    })
    .await;
    drop(log);
    cluster.stop(restored).await;
    cluster.stop(intact).await;
    cluster.put_disk(restored, &old);
    // The other two nodes must reach a later term than the intact one, which would otherwise depose their leader.
    loop {
        for node in [restored, lagging] {
            cluster.start_node(node).await;
        }
        cluster.connect();
        for node in [restored, lagging] {
            cluster.open_on(node, GROUP, LogKind::Data).await;
        }
        cluster.propose(GROUP, "another history").await;
        if cluster.leader(GROUP).await.1.term() > end.term {
            break;
        }
        for node in [restored, lagging] {
            cluster.stop(node).await;
        }
    }
    cluster.start_node(intact).await;
    cluster.connect();
    cluster.open_on(intact, GROUP, LogKind::Data).await;
    let group = cluster.group(intact, GROUP);
    let stopped = || (group.role().state == RoleState::Stopped).then_some(());
    until("the replica to stop", stopped).await;
    let log = group.log();
    assert_eq!((log.last_log_id(), log.is_damaged()), (Some(end), None));
    // A debug assertion of openraft also stops the replica, but release builds do not have it.
    assert!(!has_panicked.load(Ordering::Acquire));
}

/// This happens when the leader joined the cluster while the follower was down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_does_not_know_its_leader_yet_is_not_taken_for_damaged() {
    let mut cluster = TestCluster::start_with(3, RaftConfig::new).await;
    cluster.open(GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "before").await;
    let (former, _) = cluster.leader(GROUP).await;
    let follower = (1..=3).map(NodeId).find(|node| *node != former).unwrap();
    cluster.stop(follower).await;
    // An epoch that the follower has not seen.
    cluster.stop(former).await;
    cluster.start_node(former).await;
    cluster.connect();
    cluster.open_on(former, GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "in another epoch").await;
    cluster.start_node(follower).await;
    let machine = cluster.open_on(follower, GROUP, LogKind::Data).await;
    // Give the leader time to append.
    tokio::time::sleep(RaftConfig::new(follower).suspect_after * 2).await;
    cluster.connect();
    cluster.propose(GROUP, "after").await;
    until("the follower to catch up", || {
        machine.has("after").then_some(())
    })
    .await;
    assert_ne!(
        cluster.group(follower, GROUP).role().state,
        RoleState::Stopped
    );
}

/// Its caller may be cancelled before it can close the replica, which would then vote without its forgotten entries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_a_restore_has_outdated_never_starts() {
    let cluster = TestCluster::start(1).await;
    cluster.open(GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "before").await;
    let node = &cluster.nodes[&NodeId(1)];
    let (raft, journal) = (node.raft.clone(), node.journal.clone());
    let spec = cluster.spec(GROUP, node.id, LogKind::Data);
    let reopen = async move {
        raft.close_group(GROUP).await;
        journal
            .change_starts(|starts| starts.note_restore(None))
            .await
            .unwrap();
        raft.open_group(spec, Box::new(AppliedLog::default()))
            .await
            .is_ok()
    };
    assert!(!node.run(reopen).await);
    assert!(node.raft.groups().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_storage_that_closes_under_a_running_group_keeps_all_that_was_acknowledged() {
    let mut cluster = TestCluster::start(1).await;
    let node = NodeId(1);
    let machine = cluster.open_on(node, GROUP, LogKind::Data).await;
    let (_, epoch) = cluster.leader(GROUP).await;

    let group = cluster.group(node, GROUP);
    let writing = async move {
        let mut acknowledged: usize = 0;
        while group
            .propose(epoch, Proposal::Data(vec![batch(1)]))
            .await
            .is_ok()
        {
            acknowledged += 1;
        }
        acknowledged
    };
    let closing = async {
        until("some commits", || (machine.len() > 5).then_some(())).await;
        let running = &cluster.nodes[&node];
        running.journal.clone().shutdown().await.unwrap();
        running.raft.shutdown().await;
    };
    let both = tokio::time::timeout(
        Duration::from_secs(60),
        futures::future::join(writing, closing),
    );
    let (acknowledged, ()) = both.await.unwrap();

    cluster.stop(node).await;
    cluster.start_node(node).await;
    cluster.connect();
    let restored = cluster.open_on(node, GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "after").await;
    assert!(restored.len() > acknowledged);
    assert!(restored.applied().starts_with(&machine.applied()));
}
