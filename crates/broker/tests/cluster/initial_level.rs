//! A new cluster has its final feature level and access mode before it serves anything.

use std::time::Duration;

use floe_access::{AccessEdit, Phase, Principal, UserName};
use floe_broker::NodeConfig;
use floe_client::Client;
use floe_env::Env;
use floe_journal::{Journal, JournalConfig};
use floe_model::{Level, NodeId};

use crate::harness::{Cluster, PATIENCE, eventually, topic_name};

/// Leaves time to act between the creation of the cluster and the entry that raises its level.
const DISK_DELAY: Duration = Duration::from_millis(100);

fn assert_level(cluster: &Cluster, expected: Level) {
    for broker in cluster.brokers() {
        assert_eq!(
            broker.feature_level(),
            expected,
            "node {}",
            broker.node_id()
        );
    }
}

/// Returns as soon as the first node has applied the creation of the cluster.
async fn just_created(nodes: u32) -> Cluster {
    let mut cluster = Cluster::stopped_on(tempfile::tempdir().unwrap(), nodes, |_| {});
    for id in (1..=nodes).map(NodeId) {
        cluster.start_node(id).await;
        cluster.slow_disk(id, DISK_DELAY);
    }

    let is_created = async || cluster.broker(1).cluster_id().is_some();
    eventually("the creation of the cluster", is_created).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ready_cluster_has_the_newest_level() {
    // The fourth seed is not a voter.
    for nodes in [1, 3, 4] {
        let cluster = Cluster::start(nodes).await;

        assert_level(&cluster, Level::NEWEST);
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_founder_can_limit_the_level() {
    let older: fn(&mut NodeConfig) = |config| config.level_newest = Level::LISTENERS;
    let first: fn(&mut NodeConfig) = |config| config.level_newest = Level::FIRST;
    let manual: fn(&mut NodeConfig) = |config| config.is_upgrade_manual = true;

    for (limit, expected) in [
        (older, Level::LISTENERS),
        (first, Level::FIRST),
        (manual, Level::FIRST),
    ] {
        for limiting in [1, 3] {
            let mut cluster = Cluster::stopped_on(tempfile::tempdir().unwrap(), 3, |_| {});
            for id in 1..=3 {
                cluster.tune(if id == limiting { limit } else { |_| {} });
                cluster.start_node(NodeId(id)).await;
            }
            cluster.ready().await;

            assert_level(&cluster, expected);
            cluster.stop().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_crashes_at_its_creation_has_the_newest_level_a_week_later() {
    const WEEK_MS: i64 = 7 * 86_400_000;

    for nodes in [1, 3] {
        let mut cluster = just_created(nodes).await;
        let ids = cluster.ids();
        let crashes: Vec<_> = ids
            .iter()
            .map(|&id| cluster.take_node(id).shutdown(Duration::ZERO))
            .collect();
        tokio::join!(futures::future::join_all(crashes), async { cluster.heal() });

        for id in ids {
            cluster.start_node_with_clock(id, WEEK_MS).await;
        }
        cluster.ready().await;

        assert_level(&cluster, Level::NEWEST);
        cluster.stop().await;
    }
}

/// Three stopped nodes as a crash leaves them after the creation of the cluster: marked, but still at the first level.
async fn stopped_before_the_raise() -> Cluster {
    let mut cluster = Cluster::start_with(3, |config| config.level_newest = Level::FIRST).await;
    let env = Env::real().unwrap();

    for id in cluster.ids() {
        cluster.stop_node(id).await;

        let settings = JournalConfig {
            dir: cluster.data_dir(id),
            ..cluster.config(id).journal
        };
        let journal = Journal::open(settings, id, &env).await.unwrap();
        journal.seal(Level::NEWEST).await.unwrap();
        journal.shutdown().await.unwrap();
    }

    cluster.tune(|_| {});
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_reaches_the_newest_level_without_the_first_controller() {
    let mut cluster = stopped_before_the_raise().await;

    for id in [2, 3].map(NodeId) {
        cluster.start_node(id).await;
    }
    cluster.ready().await;
    assert_level(&cluster, Level::NEWEST);

    cluster.start_node(NodeId(1)).await;
    cluster.ready().await;
    assert_level(&cluster, Level::NEWEST);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_early_request_is_served_at_the_newest_level() {
    let mut cluster = stopped_before_the_raise().await;
    for id in (1..=3).map(NodeId) {
        cluster.start_node(id).await;
    }

    let client = Client::connect(&cluster.client_addr(NodeId(1)))
        .await
        .unwrap();
    let admin = client.admin().timeout(PATIENCE);
    let request = admin
        .create_topic("table")
        .config("cleanup.policy", "compact");
    request.send().await.unwrap();

    // A topic from below level 7 would need an opt-in.
    let broker = cluster.broker(1);
    let topic_id = broker.known_topic(&topic_name("table")).await.unwrap();
    let state = broker.metadata_state();
    assert!(state.compacts(state.topic(&topic_id).unwrap()));

    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_an_upgrade_nor_a_wiped_seed_makes_an_empty_cluster_new() {
    let mut cluster = Cluster::start_with(3, |config| config.level_newest = Level::FIRST).await;
    cluster.tune(|_| {});

    for id in cluster.ids() {
        cluster.stop_node(id).await;
        if id == NodeId(3) {
            cluster.wipe(id);
        }
        cluster.start_node(id).await;
        cluster.ready().await;
    }

    assert_level(&cluster, Level::FIRST);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_early_first_user_does_not_leave_the_cluster_open() {
    let closed: fn(&mut NodeConfig) = |config| config.starts_closed = true;
    let mut cluster = Cluster::stopped_on(tempfile::tempdir().unwrap(), 3, closed);
    for id in (1..=3).map(NodeId) {
        cluster.start_node(id).await;
        cluster.slow_disk(id, DISK_DELAY);
    }

    let owner = Principal {
        is_local_administrator: true,
        ..Principal::anonymous([127, 0, 0, 1].into())
    };
    let superuser = AccessEdit::SetSuperuser {
        user: UserName::new("admin").unwrap(),
        is_superuser: true,
    };
    let attempts = cluster.brokers().into_iter().map(async |broker| {
        while broker
            .alter_access(&owner, vec![superuser.clone()])
            .await
            .is_err()
        {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    });
    let created = futures::future::join_all(attempts);
    tokio::time::timeout(PATIENCE, created).await.unwrap();

    for broker in cluster.brokers() {
        assert_eq!(broker.known_access_phase().await, Phase::Closed);
    }
    cluster.heal();
    cluster.stop().await;
}
