//! Slow disks delay leader transfers and votes, but cause no further elections.

use std::time::Duration;

use floe_journal::LogKind;
use floe_model::{LeaderEpoch, NodeId, RaftGroupId};
use floe_raft::{ChangeError, RaftConfig, SlowDisks};

use crate::cluster::{StuckDisk, TestCluster, generous_timeouts, until};

const GROUP: RaftGroupId = RaftGroupId(1000);

/// Returns a cluster with its leader, the leader's epoch and a follower. A busy machine causes no election in it.
async fn led() -> (TestCluster, NodeId, LeaderEpoch, NodeId) {
    let config = |node| RaftConfig {
        claim_grace: Duration::from_secs(5),
        ..generous_timeouts(node)
    };
    let cluster = TestCluster::start_with(3, config).await;
    let machines = cluster.open(GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "before").await;
    let is_applied = || machines.values().all(|one| one.has("before")).then_some(());
    until("all replicas to apply the entry", is_applied).await;
    let (leader, epoch) = cluster.leader(GROUP).await;
    (cluster, leader, epoch, NodeId(leader.0 % 3 + 1))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_target_that_stores_nothing_is_refused_without_an_election() {
    let (cluster, leader, epoch, target) = led().await;
    let group = cluster.group(leader, GROUP);
    cluster.disks[&target].hang();
    cluster.propose(GROUP, "missed").await;
    let refused = group.prepare_transfer(target).await;
    assert!(
        matches!(refused, Err(ChangeError::Timeout(_))),
        "{refused:?}"
    );
    cluster.propose(GROUP, "after").await;
    assert_eq!(cluster.leader(GROUP).await, (leader, epoch));

    cluster.disks[&target].release();
    let is_ready = async || group.prepare_transfer(target).await.is_ok();
    floe_testkit::eventually("the target to be ready", is_ready).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_waits_for_disks_that_become_slow_together() {
    let (cluster, leader, epoch, target) = led().await;
    cluster.disks.values().for_each(StuckDisk::hang);
    let stall = async {
        let (journal, latency) = (&cluster.nodes[&target].journal, Duration::from_millis(1500));
        until("a slow vote", || {
            (journal.writing_for() >= latency).then_some(())
        })
        .await;
        // The reports arrive only after the usual timeout of a transfer.
        for node in cluster.nodes.values() {
            let latencies = cluster.nodes.keys().map(|&id| (id, latency)).collect();
            node.raft.set_slow_disks(SlowDisks {
                latencies,
                ..SlowDisks::default()
            });
        }
        cluster.disks.values().for_each(StuckDisk::release);
    };
    let group = cluster.group(leader, GROUP);
    tokio::join!(group.transfer_to(target), stall).0.unwrap();
    let next = || cluster.serving(GROUP).filter(|&(_, now)| now > epoch);
    assert_eq!(
        until("the next leader", next).await,
        (target, LeaderEpoch(epoch.0 + 1))
    );
}
