//! The backups that precede a trim or a shorter retention, also when a Kafka client asks for those.

use floe_client::Admin;

use super::topic_restore::admin_of;
use super::*;
use crate::retention::now_ms;

const TIERED: [(&str, &str); 1] = [("remote.storage.enable", "true")];

/// No periodic backup is due during a test.
fn with_rare_backups(config: &mut NodeConfig) {
    tiered(config);
    config.remote.backup_interval = Duration::from_secs(3600);
}

async fn start_with_records(nodes: u32) -> (Cluster, PartitionKey, Admin) {
    let cluster = Cluster::start_with(nodes, with_rare_backups).await;
    let key = key_of(&create(&cluster.broker(1), "orders", &TIERED).await, 0);
    write_at(&cluster, key, 0..2, |_| now_ms()).await;

    let admin = admin_of(&cluster).await;
    (cluster, key, admin)
}

async fn trim(cluster: &Cluster, key: PartitionKey) -> i64 {
    let ask = |broker: Broker| async move { broker.delete_records(key, None).await };
    somewhere(cluster, ask).await.unwrap().0
}

/// The offsets that a copy from the newest backup would have.
async fn saved_offsets(admin: &Admin) -> Range<i64> {
    let request = admin.restore_topic("orders").new_name("copy");
    let report = Box::pin(request.validate_only().send()).await.unwrap();

    let partition = &report.partitions[0];
    partition.start_offset.0..partition.end_offset.0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trim_waits_for_a_backup_of_its_records_but_constant_trimming_does_not() {
    let (cluster, key, admin) = start_with_records(3).await;
    assert_eq!(trim(&cluster, key).await, 4);
    assert_eq!(saved_offsets(&admin).await, 0..4);

    for batch in 2..8 {
        write_at(&cluster, key, batch..batch + 1, |_| now_ms()).await;
        assert_eq!(trim(&cluster, key).await, 2 * batch + 2);
    }
    assert_eq!(saved_offsets(&admin).await.end, 10);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shorter_retention_waits_for_a_backup_of_the_present_records() {
    let (cluster, key, admin) = start_with_records(3).await;

    alter(&cluster, &[("retention.ms", "1")]).await.unwrap();
    eventually("retention", async || {
        offset(&cluster, key, OffsetSought::Start).await == Some(4)
    })
    .await;
    assert_eq!(saved_offsets(&admin).await, 0..4);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_its_bucket_a_trim_proceeds_and_the_unsaved_records_are_counted() {
    let (cluster, key, admin) = start_with_records(1).await;
    let name = topic_name("orders");
    let saved = Box::pin(admin.save_records(&name, Vec::new()))
        .await
        .unwrap();
    assert_eq!(saved.unsaved_offsets, 0);

    set_fault(&cluster, DOWN, true);
    write_at(&cluster, key, 2..5, |_| now_ms()).await;
    let unsaved = Box::pin(admin.save_records(&name, Vec::new()))
        .await
        .unwrap();
    assert_eq!(unsaved.unsaved_offsets, 6);
    assert_eq!(unsaved.backup_at_ms, saved.backup_at_ms);

    assert_eq!(trim(&cluster, key).await, 10);
    cluster.stop().await;
}
