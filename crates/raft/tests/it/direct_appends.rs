//! Followers store records without openraft, which must still know them in an election.

use floe_journal::LogKind;
use floe_model::{NodeId, Offset, RaftGroupId};
use floe_raft::Proposal;

use crate::cluster::{TestCluster, until};
use crate::replication::batch;

const GROUP: RaftGroupId = RaftGroupId(1000);
const RECORDS: i64 = 20;

/// Commits one record at a time, and returns the leader.
async fn commit_records(cluster: &TestCluster) -> NodeId {
    let (node, epoch) = cluster.leader(GROUP).await;
    for _ in 0..RECORDS {
        let proposal = Proposal::Data(vec![batch(100)]);
        let committed = cluster.group(node, GROUP).propose(epoch, proposal).await;
        committed.unwrap();
    }
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_apply_all_records_after_the_leader_falls_idle() {
    let cluster = TestCluster::start(3).await;
    let machines = cluster.open(GROUP, LogKind::Data).await;
    let leader = commit_records(&cluster).await;
    for machine in machines.values() {
        let is_same = || (machine.applied() == machines[&leader].applied()).then_some(());
        until("all applied", is_same).await;
    }
    cluster.shutdown();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_has_the_records_that_it_had_not_applied() {
    let mut cluster = TestCluster::start(3).await;
    cluster.open(GROUP, LogKind::Data).await;
    let leader = commit_records(&cluster).await;
    cluster.kill(leader);
    let next = cluster.propose(GROUP, "after the election").await;
    assert_eq!(next.base_offset, Offset(RECORDS));
    cluster.shutdown();
}
