//! Followers refuse data that was altered after its checksum was computed.

use floe_journal::LogKind;
use floe_model::RaftGroupId;
use floe_raft::Proposal;
use floe_record::StampedBatch;

use crate::cluster::{TestCluster, until};
use crate::replication::batch;

const GROUP: RaftGroupId = RaftGroupId(1000);

async fn until_followers_report_corruption(cluster: &TestCluster) {
    let have_reported = || {
        let metrics = cluster.nodes.values().map(|node| node.raft.metrics());
        (metrics.filter(|it| it.corrupt_messages > 0).count() == 2).then_some(())
    };
    until("both followers refuse", have_reported).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_append_that_was_altered_on_the_wire_is_sent_again() {
    let cluster = TestCluster::start(3).await;
    cluster.open(GROUP, LogKind::Data).await;
    let (leader, epoch) = cluster.leader(GROUP).await;

    for &follower in cluster.nodes.keys() {
        cluster.cuts.corrupt_next_large_write(leader, follower);
    }
    let proposal = Proposal::Data(vec![batch(30_000)]);
    let committed = cluster.group(leader, GROUP).propose(epoch, proposal).await;

    committed.unwrap();
    until_followers_report_corruption(&cluster).await;
    cluster.shutdown();
}

/// The frames are intact here, so this is also what a follower sees of a release without frame checksums.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_follower_stores_a_batch_that_fails_its_crc() {
    let cluster = TestCluster::start(3).await;
    cluster.open(GROUP, LogKind::Data).await;
    let (leader, epoch) = cluster.leader(GROUP).await;

    let mut bytes = batch(30_000).to_bytes().to_vec();
    bytes[20_000] ^= 1;
    let proposal = Proposal::Data(vec![StampedBatch::split(bytes.into()).unwrap()]);

    let group = cluster.group(leader, GROUP);
    tokio::select! {
        outcome = group.propose(epoch, proposal) => panic!("{outcome:?}"),
        () = until_followers_report_corruption(&cluster) => {}
    }

    for follower in cluster.nodes.values().filter(|node| node.id != leader) {
        assert!(follower.journal.group(GROUP).unwrap().size_bytes() < 30_000);
    }
    cluster.shutdown();
}
