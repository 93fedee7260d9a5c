//! Sources that fail, lose records or are configured wrongly, and mirrors that lose records themselves.

use floe_access::{Mechanism, Secret};
use floe_broker::api::Login;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_configuration_is_explained_and_creates_nothing() {
    let (old, new) = Site::pair(1, &[]).await;
    let right = new.source.0.lock().clone().unwrap();
    let login = Some(Login::Scram {
        mechanism: Mechanism::ScramSha256,
        user: "u".to_owned(),
        password: Secret::new("hunter2"),
    });
    let by_name = vec![right.bootstrap[0].replace("127.0.0.1", "localhost")];
    let itself = vec![new.gateways[&1].local_addr().to_string()];
    for (endpoint, expected) in [
        (None, "no such file"),
        (
            Some(Endpoint {
                login,
                ..right.clone()
            }),
            "refused the login",
        ),
        (
            Some(Endpoint {
                bootstrap: by_name,
                ..right.clone()
            }),
            "allowed_hosts",
        ),
        (
            Some(Endpoint {
                bootstrap: itself,
                ..right.clone()
            }),
            "is this cluster",
        ),
    ] {
        *new.source.0.lock() = endpoint;
        let error = new.add(Vec::new()).await.unwrap_err();
        assert!(
            error.contains(expected) && !error.contains("hunter2"),
            "{error}"
        );
    }
    new.point_at(&old);
    new.admin()
        .create_topic(TOPIC)
        .partitions(1)
        .send()
        .await
        .unwrap();
    let report = new
        .admin()
        .check_source(&name(), &["*".to_owned()], &[])
        .await
        .unwrap();
    assert!(
        report
            .problems
            .iter()
            .any(|it| it.is_blocking && it.text.contains("already has")),
        "{report:?}"
    );
    assert!(
        new.add(Vec::new())
            .await
            .unwrap_err()
            .contains("--replace orders")
    );
    assert!(new.admin().mirrors().await.unwrap().is_empty());
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recreated_or_deleted_source_topic_stops_the_mirror_which_keeps_its_records() {
    let (old, new) = Site::pair(1, &[]).await;
    old.write(&["a"]).await;
    new.add(Vec::new()).await.unwrap();
    new.reaches_offset(1).await;
    old.admin().delete_topic(TOPIC).await.unwrap();
    new.stops_with("has deleted it").await;
    old.admin()
        .create_topic(TOPIC)
        .partitions(1)
        .send()
        .await
        .unwrap();
    old.write(&["x", "y"]).await;
    new.stops_with("created it again").await;
    new.reports("mirror_stopped", "orders/0").await;
    assert_eq!(new.fail_over().await, 1);
    assert_eq!(new.read().await, [(0, "a".to_owned())]);
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_that_has_lost_copied_records_stops_the_mirror() {
    let (mut old, new) = Site::pair(1, &[]).await;
    old.write(&["a"]).await;
    let backup = old.back_up().await;
    new.point_at(&old);
    old.write(&["lost"]).await;
    new.add(Vec::new()).await.unwrap();
    new.reaches_offset(2).await;
    old.survive(backup.path()).await;
    new.reports("mirror_source_unreachable", "orders/0").await;
    old.write(&["x", "y"]).await;
    new.point_at(&old);
    new.stops_with("from offset 1 on").await;
    assert_eq!(new.read().await.len(), 2);
    assert!(matches!(
        new.verify().await,
        MirrorVerification::Different(Offset(1), _)
    ));
    new.add(topics()).await.unwrap();
    new.reaches("the new copy", |it| it.has_caught_up && it.fault.is_none())
        .await;
    assert_eq!(new.read().await, old.read().await);
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_survive_the_mirror_copies_the_lost_records_to_the_same_offsets() {
    let (old, mut new) = Site::pair(1, &[]).await;
    old.write(&["a"]).await;
    new.add(Vec::new()).await.unwrap();
    new.reaches_offset(1).await;
    let backup = new.back_up().await;
    old.write(&["b", "c"]).await;
    new.reaches_offset(3).await;
    new.survive(backup.path()).await;
    new.reaches_offset(3).await;
    assert_eq!(new.read().await, old.read().await);
    assert_eq!(new.verify().await, MirrorVerification::Equal(3));
    new.reaches("the verification", |it| !it.needs_verification)
        .await;
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_at_the_source_is_reported_and_local_retention_waits_for_the_failover() {
    let (mut old, mut new) = Site::pair(1, &[]).await;
    old.write(&["a"]).await;
    new.add(Vec::new()).await.unwrap();
    new.reaches_offset(1).await;
    new.kill(1).await;
    old.write(&["b", "c", "d"]).await;
    old.admin()
        .trim(TOPIC, PartitionIndex(0), Offset(3))
        .await
        .unwrap();
    new.restart(1).await;
    new.reports("mirror_skipped", "1 to 2 of orders/0").await;
    new.reaches_offset(4).await;
    eventually("the trim", async || new.log_start().await == 3).await;
    old.kill(1).await;
    new.kill(1).await;
    new.nodes
        .tune(|config| config.retention_check = Duration::from_millis(1));
    new.nodes.start_node(NodeId(1)).await;
    new.reconnect(1).await;
    for hours in 1..=8 * 24 {
        new.nodes.shift_wall_clock(NodeId(1), hours * 3_600_000);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    new.reports("mirror_source_missing", "mirror.sources").await;
    assert_eq!(new.read().await, [(3, "d".to_owned())]);
    assert_eq!(new.fail_over().await, 4);
    eventually("the retention", async || {
        new.admin().offsets(TOPIC, Start::Start).await.unwrap()[&PartitionIndex(0)]
            > Some(Offset(3))
    })
    .await;
    old.stop(new).await;
}
