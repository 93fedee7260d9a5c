//! When nodes with empty disks create a cluster, and when they only join one (ADR 64).

use floe_broker::{Bootstrap, NodeConfig, NotReadyReason};
use floe_model::{ErrorCode, NodeId};
use floe_rpc::{InitOutcome, Severity};

use crate::findings::found;
use crate::harness::{Cluster, PATIENCE, create_topic, eventually, topic_name};

fn manual(config: &mut NodeConfig) {
    config.bootstrap = Bootstrap::Manual;
}

async fn init(cluster: &Cluster, id: u32) -> InitOutcome {
    let connection = cluster.connect(NodeId(id)).await;
    let call = connection.call(PATIENCE, |api, context| async move {
        api.init_cluster(context).await
    });
    call.await.unwrap().unwrap()
}

async fn has_the_topic(cluster: &Cluster, id: u32) -> bool {
    let connection = cluster.connect(NodeId(id)).await;
    let call = connection.call(PATIENCE, |api, context| async move {
        api.current_topic(context, topic_name("t")).await
    });
    call.await.unwrap().is_ok()
}

async fn stop_all(cluster: &mut Cluster) {
    for id in cluster.ids() {
        cluster.kill_node(id).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn init_needs_every_seed_and_creates_the_cluster_once() {
    let mut cluster = Cluster::stopped_on(tempfile::tempdir().unwrap(), 3, manual);
    cluster.start_node(NodeId(2)).await;
    let missing = |outcome| match outcome {
        InitOutcome::SeedUnavailable { seed, .. } => seed.0,
        other => panic!("{other:?}"),
    };
    assert_eq!(missing(init(&cluster, 2).await), 1);
    cluster.start_node(NodeId(1)).await;
    eventually("only seed 3 is missing", || async {
        missing(init(&cluster, 1).await) == 3
    })
    .await;
    // A refused request is not remembered.
    cluster.start_node(NodeId(3)).await;
    eventually("all seeds respond", || async {
        let is_waiting = |broker: &floe_broker::Broker| {
            broker.readiness() == [NotReadyReason::NotJoined, NotReadyReason::WaitingForInit]
        };
        cluster.brokers().iter().all(is_waiting)
    })
    .await;
    found(
        &cluster.broker(1),
        "waiting_for_init",
        Severity::Error,
        &["no cluster"],
    )
    .await;

    let outcomes = futures::future::join_all([1, 2, 3, 1].map(|id| init(&cluster, id))).await;
    let created = outcomes
        .iter()
        .filter(|one| matches!(one, InitOutcome::Created { .. }));
    let existing = outcomes
        .iter()
        .filter(|one| matches!(one, InitOutcome::Exists { .. }));
    assert_eq!((created.count(), existing.count()), (1, 3), "{outcomes:?}");
    cluster.ready().await;
    create_topic(&cluster.broker(1), "t", 1).await;

    // The founder loses its disk. One other seed is enough to refuse a second cluster.
    stop_all(&mut cluster).await;
    cluster.wipe(NodeId(1));
    cluster.start_node(NodeId(2)).await;
    cluster.start_node(NodeId(1)).await;
    eventually("seed 2 reports its cluster", || async {
        match init(&cluster, 1).await {
            InitOutcome::Exists { .. } => true,
            InitOutcome::SeedUnavailable { .. } => false,
            other => panic!("{other:?}"),
        }
    })
    .await;
    cluster.start_node(NodeId(3)).await;
    cluster.ready().await;
    assert!(has_the_topic(&cluster, 1).await);
    cluster.stop().await;
}

pub(crate) async fn grow_to_three_voters(cluster: &mut Cluster) {
    cluster.ready().await;
    for _ in 0..2 {
        cluster.join_node().await;
    }
    cluster.ready().await;
    eventually("three voters", || async {
        let states = cluster.broker(1).node_states().await;
        states.is_ok_and(|states| states.iter().filter(|node| node.votes).count() == 3)
    })
    .await;
    // A node that has current metadata is ready only once it really votes.
    for broker in cluster.brokers() {
        broker.node_states().await.unwrap();
    }
    cluster.ready().await;
}

/// Grows a cluster with one seed to three nodes, stops them, and empties the seed's disk.
async fn lose_the_only_seed(mut cluster: Cluster) -> Cluster {
    grow_to_three_voters(&mut cluster).await;
    create_topic(&cluster.broker(1), "t", 1).await;

    // A new disk waits if a Raft group has no majority without the old one.
    eventually("three voters in every group", async || {
        let state = cluster.broker(1).metadata_state();
        let mut sets = state.replica_sets();
        sets.all(|set| set.voters().len() == 3)
    })
    .await;

    stop_all(&mut cluster).await;
    cluster.wipe(NodeId(1));
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_only_seed_with_an_empty_disk_waits_for_its_cluster() {
    let mut cluster = Cluster::stopped_on(tempfile::tempdir().unwrap(), 1, manual);
    cluster.start_node(NodeId(1)).await;
    assert!(matches!(
        init(&cluster, 1).await,
        InitOutcome::Created { .. }
    ));
    let mut cluster = lose_the_only_seed(cluster).await;
    cluster.start_node(NodeId(1)).await;
    found(&cluster.broker(1), "waiting_for_init", Severity::Error, &[]).await;
    for id in [2, 3] {
        cluster.start_node(NodeId(id)).await;
    }
    eventually("the seed has joined", || async {
        has_the_topic(&cluster, 1).await
    })
    .await;
    assert!(matches!(
        init(&cluster, 1).await,
        InitOutcome::Exists { .. }
    ));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_automatic_seed_joins_a_member_that_contacts_it() {
    let mut cluster = lose_the_only_seed(Cluster::start(1).await).await;
    for id in [2, 3] {
        cluster.start_node(NodeId(id)).await;
    }
    eventually("a controller", || async {
        has_the_topic(&cluster, 2).await
    })
    .await;
    cluster.tune(|config| config.bootstrap = Bootstrap::UnlessContacted);
    cluster.start_node(NodeId(1)).await;
    eventually("the seed has joined", || async {
        has_the_topic(&cluster, 1).await
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_node_neither_creates_nor_reports_a_cluster() {
    let mut cluster = Cluster::stopped_on(tempfile::tempdir().unwrap(), 1, manual);
    for is_member in [false, true] {
        cluster.start_node(NodeId(1)).await;
        if is_member {
            assert!(matches!(
                init(&cluster, 1).await,
                InitOutcome::Created { .. }
            ));
            cluster.ready().await;

            // Monitoring does not make a node count as stopping.
            cluster.broker(1).may_stop(false).await.unwrap();
            assert!(matches!(
                init(&cluster, 1).await,
                InitOutcome::Exists { .. }
            ));
        }

        assert!(cluster.broker(1).may_stop(true).await.unwrap().is_yes());

        let connection = cluster.connect(NodeId(1)).await;
        let call = connection.call(PATIENCE, |api, context| async move {
            api.init_cluster(context).await
        });
        assert_eq!(
            call.await.unwrap().unwrap_err().code,
            ErrorCode::ShuttingDown
        );
        cluster.stop_node(NodeId(1)).await;
    }
}
