//! Restores and repairs on either side, which must not leave a wrong copy that can be promoted.

use floe_broker::{Restore, list_backups};

use super::*;

impl Site {
    async fn refuses_promotion(&self, reason: &str) {
        eventually(reason, async || {
            let promotion = MirrorAction::Promote {
                topics: topics(),
                idle_ms: 10,
                timeout_ms: 500,
            };
            let refusal = self.change(promotion).await.unwrap_err();

            assert_eq!(self.status().await.phase, MirrorPhase::Mirroring);
            refusal.contains(reason)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_source_on_a_copy_of_its_disk_stops_the_mirror_although_its_epoch_is_the_same() {
    let (mut old, new) = Site::pair(1, &[]).await;
    old.write(&["a"]).await;
    let backup = old.back_up().await;
    new.point_at(&old);
    old.write(&["lost"]).await;
    new.add(Vec::new()).await.unwrap();
    new.reaches_offset(2).await;
    old.roll_back(backup.path()).await;
    old.restart(1).await;
    old.write(&["x", "y"]).await;
    new.point_at(&old);
    new.stops_with("from offset 1 on").await;
    new.refuses_promotion("has lost the records").await;
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_a_rolled_back_source_has_in_place_of_an_aborted_transaction_stop_the_mirror()
{
    let (mut old, new) = Site::pair(1, &[]).await;
    old.write(&["a"]).await;
    let backup = old.back_up().await;
    new.point_at(&old);
    let mut producer = old
        .client
        .transactional_producer("t")
        .build()
        .await
        .unwrap();
    let mut transaction = producer.begin().await.unwrap();
    let written = transaction.enqueue(TOPIC, Record::new("aborted")).await;
    written.unwrap().await.unwrap();
    transaction.abort().await.unwrap();
    new.add(Vec::new()).await.unwrap();
    new.reaches_offset(3).await;
    old.roll_back(backup.path()).await;
    old.restart(1).await;
    old.write(&["x", "y", "z"]).await;
    new.point_at(&old);
    new.stops_with("from offset 1 on").await;
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_in_which_a_repair_has_lost_records_cannot_be_promoted() {
    let (old, mut new) = Site::pair(1, &[]).await;
    new.kill(1).await;
    new.nodes
        .tune(|config| config.journal.partition_segment_bytes = 64 << 10);
    new.restart(1).await;
    let large = "x".repeat(70 << 10);
    old.write(&["a"]).await;
    new.add(Vec::new()).await.unwrap();
    for (end, value) in (2..).zip(["rotten", &large, &large, "last"]) {
        old.write(&[value]).await;
        new.reaches_offset(end).await;
    }
    let key = floe_test_cluster::key_of(&new.admin().describe_topic(TOPIC).await.unwrap(), 0);
    let state = new.nodes.broker(1).metadata_state();
    let group = state.partition(&key).unwrap().replica_set.raft_group;
    new.nodes.stop_node(NodeId(1)).await;
    new.gateways.remove(&1).unwrap().shutdown().await;
    for path in new.nodes.segments(NodeId(1), group) {
        let mut bytes = std::fs::read(&path).unwrap();
        if let Some(at) = bytes.windows(6).position(|it| it == b"rotten") {
            bytes[at] ^= 1;
            std::fs::write(path, bytes).unwrap();
        }
    }
    let (dir, env) = (new.nodes.data_dir(NodeId(1)), Env::real().unwrap());
    Box::pin(floe_broker::repair(&dir, &env)).await.unwrap();
    new.restart(1).await;
    new.reports("mirror_unverified", "orders/0").await;
    assert!(matches!(
        new.verify().await,
        MirrorVerification::Different(Offset(1), _)
    ));
    new.refuses_promotion("verify must succeed").await;
    new.add(topics()).await.unwrap();
    new.reaches_offset(5).await;
    new.begin_promotion(10, 25_000).await;
    assert_eq!(new.cutover().await, 5);
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_restore_a_topic_that_the_backup_lacks_is_copied_from_its_start() {
    let (old, mut new) = Site::pair(1, &[]).await;
    let folder = new.nodes.data_dir(NodeId(1)).with_file_name("bucket");
    std::fs::create_dir(&folder).unwrap();
    new.kill(1).await;
    new.restart(1).await;
    old.write(&["a", "b"]).await;
    new.add(Vec::new()).await.unwrap();
    new.reaches_offset(2).await;
    let env = Env::real().unwrap();
    let (bucket, mut found) = (FolderBucket::new(folder, &env), None);
    eventually("a backup", async || {
        found = list_backups(&bucket).await.unwrap().pop();
        let Some(newest) = found else { return false };
        let saved = Restore::load(&bucket, newest).await.unwrap().partitions();
        saved.iter().any(|it| it.offsets.end == Offset(2))
    })
    .await;
    new.kill(1).await;
    new.nodes.wipe(NodeId(1));
    let config = new.nodes.config(NodeId(1));
    let mut journal = config.journal;
    journal.dir = config.data_dir;
    let mut restore = Restore::load(&bucket, found.unwrap()).await.unwrap();
    restore.salvage(false).await.unwrap();
    restore.write(journal, NodeId(1), &env).await.unwrap();
    new.restart(1).await;
    old.write(&["c"]).await;
    new.reaches_offset(3).await;
    assert_eq!(new.read().await, old.read().await);
    old.stop(new).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_continues_after_its_source_has_restored_a_compacted_topic() {
    let (mut old, new) = Site::pair(1, &[("cleanup.policy", "compact")]).await;
    std::fs::create_dir(old.nodes.data_dir(NodeId(1)).with_file_name("bucket")).unwrap();
    old.kill(1).await;
    old.restart(1).await;
    new.point_at(&old);

    old.write(&["a", "b"]).await;
    new.add(Vec::new()).await.unwrap();
    new.reaches_offset(2).await;

    old.admin().delete_topic(TOPIC).await.unwrap();
    new.reaches("the deletion", |it| it.fault.is_some()).await;
    Box::pin(old.admin().restore_topic(TOPIC).send())
        .await
        .unwrap();

    old.write(&["c"]).await;
    new.reaches_offset(3).await;
    assert_eq!(new.read().await, old.read().await);
    old.stop(new).await;
}
