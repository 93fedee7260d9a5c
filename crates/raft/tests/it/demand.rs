//! All nodes learn which groups are being written, and which leaders clients are waiting for.

use std::collections::BTreeSet;

use floe_journal::LogKind;
use floe_model::{NodeId, RaftGroupId};
use floe_raft::Proposal;

use crate::cluster::{TestCluster, until};
use crate::replication::batch;

const GROUP: RaftGroupId = RaftGroupId(1000);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_make_every_replica_busy_and_an_election_does_not() {
    let cluster = TestCluster::start(3).await;
    cluster.open(GROUP, LogKind::Data).await;
    let (leader, epoch) = cluster.leader(GROUP).await;
    let busy = || [1, 2, 3].map(|node| cluster.group(NodeId(node), GROUP).is_busy());
    assert_eq!(busy(), [false; 3]);

    let proposal = Proposal::Data(vec![batch(100)]);
    let committed = cluster.group(leader, GROUP).propose(epoch, proposal).await;
    committed.unwrap();
    until("all replicas to be busy", || {
        (busy() == [true; 3]).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_at_a_node_without_a_replica_reaches_the_node_that_must_open_one() {
    let cluster = TestCluster::start(2).await;
    let asked = &cluster.nodes[&NodeId(1)].raft;
    let host = &cluster.nodes[&NodeId(2)].raft;
    cluster.open_on(NodeId(2), GROUP, LogKind::Data).await;
    host.close_group(GROUP).await;

    let requested = until("the request to arrive", || {
        asked.request_leaders(&[GROUP, RaftGroupId(1001)]);
        let requested = host.take_requested_replicas();
        (!requested.is_empty()).then_some(requested)
    });
    assert_eq!(requested.await, BTreeSet::from([GROUP]));
    assert!(asked.take_requested_replicas().is_empty());
}
