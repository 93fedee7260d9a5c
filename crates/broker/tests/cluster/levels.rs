//! Builds that read different levels in one cluster, and the level that rises when all are new.

use std::collections::BTreeMap;

use floe_access::{AccessEdit, Phase, Principal, UserName};
use floe_broker::api::{ConfigEdit, Error, Intent};
use floe_broker::{NodeConfig, NodeFailure, NotReadyReason};
use floe_model::{ErrorCode, Level, NodeId, Offset};
use floe_rpc::{ClusterLevel, RollbackEnd, UpgradeCluster};

use crate::harness::{Cluster, PATIENCE, batch, create_topic, eventually, key_of, read_all};

/// A build that neither reads nor knows of more than the first level.
fn old(config: &mut NodeConfig) {
    config.level_newest = Level::FIRST;
}

fn new(_: &mut NodeConfig) {}

async fn upgrade(cluster: &Cluster, node: u32, without: &[u32]) -> Result<ClusterLevel, Error> {
    let request = UpgradeCluster {
        without: without.iter().copied().map(NodeId).collect(),
        is_question: false,
    };
    cluster.broker(node).upgrade_cluster(request).await
}

async fn await_rollback_end(cluster: &Cluster, end: RollbackEnd) {
    eventually("the predicted end of a rollback", async || {
        let window = cluster.broker(1).rollback_window();
        window.is_ok_and(|window| window.end == end)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_are_updated_one_by_one_and_can_go_back_until_the_level_rises() {
    let mut cluster = Cluster::start_with(3, old).await;
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let key = key_of(&topic, 0);
    let builds = [
        (1, new as fn(&mut NodeConfig)),
        (1, old),
        (1, new),
        (2, new),
    ];
    for (written, (id, build)) in (0..).zip(builds) {
        cluster.tune(build);
        cluster.stop_node(NodeId(id)).await;
        cluster.start_node(NodeId(id)).await;
        cluster.ready().await;
        assert_eq!(
            cluster.produce(key, &batch(&["x"], None)).await,
            Offset(written)
        );
    }
    let refused = upgrade(&cluster, 1, &[]).await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::InvalidRequest);
    assert!(
        refused
            .to_string()
            .contains("node 3 runs a build that supports only up to feature level 1")
    );
    await_rollback_end(&cluster, RollbackEnd::Unscheduled).await;

    cluster.stop_node(NodeId(3)).await;
    cluster.start_node(NodeId(3)).await;
    cluster.ready().await;
    await_rollback_end(&cluster, RollbackEnd::Scheduled).await;
    let risen = upgrade(&cluster, 1, &[]).await.unwrap();
    await_rollback_end(&cluster, RollbackEnd::Passed).await;
    assert_eq!(risen.level, Level::NEWEST);
    eventually("the same level everywhere", || async {
        let states = cluster
            .brokers()
            .into_iter()
            .map(|broker| broker.metadata_state());
        states
            .into_iter()
            .all(|state| state.level() == Level::NEWEST)
    })
    .await;
    cluster.produce(key, &batch(&["y"], None)).await;
    assert_eq!(read_all(&cluster, key).await.len(), 5);

    // The old build would skip what may stand in the log now.
    cluster.tune(old);
    cluster.stop_node(NodeId(2)).await;
    cluster.start_node(NodeId(2)).await;
    let failed = tokio::time::timeout(PATIENCE, cluster.failed(2)).await;
    assert!(
        matches!(failed, Ok(NodeFailure::TooOld { .. })),
        "{failed:?}"
    );
    cluster.produce(key, &batch(&["z"], None)).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_node_is_left_behind_only_when_it_is_named() {
    let mut cluster = Cluster::start_with(3, old).await;
    cluster.stop_node(NodeId(3)).await;
    cluster.tune(new);
    for id in [1, 2] {
        cluster.stop_node(NodeId(id)).await;
        cluster.start_node(NodeId(id)).await;
        cluster.ready().await;
    }
    let refused = upgrade(&cluster, 2, &[]).await.unwrap_err();
    assert!(
        refused.to_string().contains("node 3 is unreachable"),
        "{refused}"
    );
    let refused = upgrade(&cluster, 2, &[1, 3]).await.unwrap_err();
    assert!(
        refused.to_string().contains("node 1 is running"),
        "{refused}"
    );
    assert_eq!(
        upgrade(&cluster, 2, &[3]).await.unwrap().level,
        Level::NEWEST
    );

    cluster.tune(old);
    cluster.start_node(NodeId(3)).await;
    eventually("the old build to be turned away", || async {
        let reasons = cluster.broker(3).readiness();
        let is_refused = |reason: &NotReadyReason| matches!(reason, NotReadyReason::Refused { .. });
        reasons.iter().any(is_refused)
    })
    .await;
    cluster.tune(new);
    cluster.stop_node(NodeId(3)).await;
    cluster.start_node(NodeId(3)).await;
    cluster.ready().await;
    cluster.stop().await;
}

/// A build that reads up to the level before topics had the newest settings.
fn former(config: &mut NodeConfig) {
    config.level_newest = Level::REASSIGNMENT;
}

/// A build that reads up to the level before there were users.
fn without_users(config: &mut NodeConfig) {
    config.level_newest = Level::KAFKA_TOPIC_SETTINGS;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_level_3_open_and_take_users_once_the_level_rises() {
    let mut cluster = Cluster::start_with(3, without_users).await;
    assert_eq!(
        cluster.broker(1).metadata_state().level(),
        Level::KAFKA_TOPIC_SETTINGS
    );
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    cluster
        .produce(key_of(&topic, 0), &batch(&["x"], None))
        .await;
    cluster.tune(new);
    for id in 1..=3 {
        cluster.stop_node(NodeId(id)).await;
        cluster.start_node(NodeId(id)).await;
        cluster.ready().await;
    }
    let administrator = Principal {
        is_local_administrator: true,
        ..Principal::anonymous([127, 0, 0, 1].into())
    };
    let edits = || {
        let user = UserName::new("admin").unwrap();
        let is_superuser = true;
        vec![AccessEdit::SetSuperuser { user, is_superuser }]
    };
    let broker = cluster.broker(2);
    let refused = broker.alter_access(&administrator, edits()).await;
    let refused = refused.unwrap_err();
    assert!(
        refused.to_string().contains("floe cluster upgrade"),
        "{refused}"
    );
    upgrade(&cluster, 1, &[]).await.unwrap();
    eventually("node 2 to apply the new level", || async {
        broker.metadata_state().level() == Level::NEWEST
    })
    .await;
    let anonymous = Principal::anonymous([127, 0, 0, 1].into());
    let refused = cluster.broker(2).alter_access(&anonymous, edits()).await;
    assert!(matches!(refused, Err(Error::Denied(_))));
    broker.alter_access(&administrator, edits()).await.unwrap();
    assert_eq!(broker.access_phase(), Some(Phase::Prepared));
    drop(broker);
    // They are there in the next life of the nodes, too.
    for id in 1..=3 {
        cluster.stop_node(NodeId(id)).await;
        cluster.start_node(NodeId(id)).await;
        cluster.ready().await;
    }
    assert_eq!(cluster.broker(3).access().users().count(), 1);
    assert_eq!(read_all(&cluster, key_of(&topic, 0)).await.len(), 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_of_the_level_before_open_and_take_new_settings_once_the_level_rises() {
    let mut cluster = Cluster::start_with(3, former).await;
    assert_eq!(
        cluster.broker(1).metadata_state().level(),
        Level::REASSIGNMENT
    );
    let topic = create_topic(&cluster.broker(1), "orders", 1).await;
    let name = topic.name.clone();
    let edits = || {
        let lag = ConfigEdit::Set("5".to_owned());
        BTreeMap::from([("remote.copy.lag.ms".to_owned(), lag)])
    };
    cluster.tune(new);
    for id in 1..=3 {
        cluster.stop_node(NodeId(id)).await;
        cluster.start_node(NodeId(id)).await;
        cluster.ready().await;
    }
    let intent = Intent::CarryOut { limit: PATIENCE };
    let broker = cluster.broker(1);
    let refused = broker.edit_topic_config(&name, false, edits(), intent);
    let refused = refused.await.unwrap_err();
    assert!(refused.to_string().contains("floe cluster upgrade"));
    let risen = upgrade(&cluster, 1, &[]).await.unwrap();
    assert_eq!(risen.level, Level::NEWEST);
    let edited = broker.edit_topic_config(&name, false, edits(), intent);
    edited.await.unwrap();
    cluster.stop().await;
}
