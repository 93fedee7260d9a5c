//! The work for a metadata change or a probe does not depend on the size of the metadata, and scrapes share theirs.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use floe_broker::{Broker, GatewayBudget};
use futures::future::join_all;

use crate::harness::{Cluster, create_topic, eventually, topic_name};

const EXISTING: usize = 100;
const CHANGES: usize = 10;

/// Creates and deletes topics one after the other, and returns how many items the node examined for that.
async fn work_of_changes(broker: &Broker) -> usize {
    let before = broker.examined();
    for number in 0..CHANGES {
        let name = format!("probe-{number}");
        create_topic(broker, &name, 1).await;
        broker.delete_topic(topic_name(&name)).await.unwrap();
        eventually("the deletion is confirmed", || async {
            broker.metadata_state().tombstones().next().is_none()
        })
        .await;
    }
    broker.examined() - before
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_costs_the_same_among_many_topics() {
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);
    let alone = work_of_changes(&broker).await;
    let names: Vec<String> = (0..EXISTING).map(|n| format!("existing-{n}")).collect();
    join_all(names.iter().map(|name| create_topic(&broker, name, 1))).await;
    // This round also absorbs the work that is left from the existing topics.
    work_of_changes(&broker).await;
    let among_many = work_of_changes(&broker).await;
    assert!(
        among_many <= 2 * alone && among_many < EXISTING * CHANGES,
        "examined {alone} items without other topics and {among_many} among {EXISTING}"
    );
    let node = &broker.describe_cluster().await.unwrap().nodes[0];
    assert_eq!(node.leaders as usize, EXISTING);
    assert_eq!(node.replicas as usize, EXISTING);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn probes_of_an_unchanged_node_search_no_partitions() {
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);
    create_topic(&broker, "orders", 20).await;

    eventually("probes that examine nothing", async || {
        let before = broker.examined();
        let is_ready = (0..10).all(|_| broker.readiness().is_empty());
        is_ready && broker.examined() == before
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_scrapes_share_one_scan_off_the_runtime() {
    let cluster = Cluster::start(1).await;
    let broker = cluster.broker(1);

    // Every scan reads this budget, and waits there for as long as `release` exists.
    let (release, released) = std::sync::mpsc::sync_channel::<()>(0);
    let reads = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&reads);
    broker.report_budget(GatewayBudget::HttpWatches, move || {
        assert_eq!(std::thread::current().name(), Some("floe-scan"));
        counter.fetch_add(1, Ordering::Relaxed);
        assert!(released.recv().is_err());
        (0, 1)
    });

    let mut first = Box::pin(broker.scrape());
    eventually("the first scan", async || {
        assert!(futures::poll!(&mut first).is_pending());
        reads.load(Ordering::Relaxed) > 0
    })
    .await;
    let mut waiting = Box::pin(join_all((0..10).map(|_| broker.scrape())));
    assert!(futures::poll!(&mut waiting).is_pending());

    drop(release);
    first.await.unwrap();
    let reads_per_scan = reads.load(Ordering::Relaxed);
    assert!(waiting.await.iter().all(Result::is_ok));
    assert_eq!(reads.load(Ordering::Relaxed), 2 * reads_per_scan);
    cluster.stop().await;
}
