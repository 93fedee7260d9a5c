//! One replica continues a group whose other replicas are lost, although they return.

use std::time::Duration;

use floe_journal::LogKind;
use floe_model::{LogId, NodeId, RaftGroupId, Term};
use floe_raft::survivor::{TERMS_AFTER_LOSS, term_of};
use floe_raft::{OnFullDisk, Proposal};

use crate::cluster::{TestCluster, replica_of, until};

const GROUP: RaftGroupId = RaftGroupId(1000);
const SURVIVOR: NodeId = NodeId(1);
const LOST: [NodeId; 2] = [NodeId(2), NodeId(3)];
const TERM: Term = Term(TERMS_AFTER_LOSS + 50);

async fn take_over(cluster: &TestCluster) -> LogId {
    let node = &cluster.nodes[&SURVIVOR];
    let raft = node.raft.clone();
    let replica = replica_of(GROUP, SURVIVOR);

    let taken = node.run(async move { raft.take_over(GROUP, replica, TERM, None).await });
    taken.await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returning_replicas_neither_learn_the_new_term_nor_change_the_log() {
    let mut cluster = TestCluster::start(3).await;
    let machines = cluster.open(GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "before").await;
    until("the replication", || {
        machines[&SURVIVOR].has("before").then_some(())
    })
    .await;
    for node in LOST {
        cluster.stop(node).await;
    }

    let membership = take_over(&cluster).await;
    assert_eq!(membership.term, TERM);
    assert_eq!(take_over(&cluster).await, membership);
    let machine = cluster.open_on(SURVIVOR, GROUP, LogKind::Data).await;
    cluster.propose(GROUP, "after").await;
    let leadership = cluster.leader(GROUP).await;

    // They would not campaign while they reach a leader.
    for node in LOST {
        cluster.cuts.cut_both(SURVIVOR, node);
        cluster.start_node(node).await;
    }
    cluster.connect();
    for node in LOST {
        cluster.open_on(node, GROUP, LogKind::Data).await;
    }

    // Together they are a majority of the old voters, and their leader sends its entries to the survivor too.
    let (old_leader, old_epoch) = until("a leader of the old voters", || {
        let serving = |node| Some((node, cluster.group(node, GROUP).role().serving_epoch()?));
        LOST.into_iter().find_map(serving)
    })
    .await;
    let old_group = cluster.group(old_leader, GROUP);
    let stray = || Proposal::Control("stray".into(), OnFullDisk::Accept);
    old_group.propose(old_epoch, stray()).await.unwrap();

    cluster.cuts.heal();
    until("the connection to the survivor", || {
        cluster.nodes[&old_leader].raft.process_at(SURVIVOR)
    })
    .await;

    // The old leader may stop serving once it reaches the survivor's node.
    for _ in 0..20 {
        drop(old_group.propose(old_epoch, stray()).await);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    for node in LOST {
        assert!(term_of(cluster.group(node, GROUP).log()) < TERM);
    }

    // A replay of old metadata repeats the takeover, which must leave the running group alone.
    take_over(&cluster).await;
    cluster.propose(GROUP, "last").await;
    assert_eq!(cluster.leader(GROUP).await, leadership);
    assert_eq!(machine.applied(), ["before", "after", "last"]);
}
