//! Tiered storage after `floe log repair`, `floe log survive` and a restore, and the status that precedes them.

use floe_broker::api::Claimant;
use floe_broker::{repair, survive_with};
use floe_model::NodeId;
use floe_rpc::{BackupMethod, Severity};

use super::backups::{
    DELAY, backed_up, backup_with, backup_with_progress, bucket_of, files_in, put_keys, restored,
    swept, table,
};
use super::*;
use crate::compaction::EAGER;
use crate::findings::{finding, found};
use crate::members::{commit, stored};
use crate::survival;
use crate::transactions::repair::{PARTITION, damage, repaired, start_all, stop_all};

const NODE: NodeId = NodeId(1);

fn partition_dir(cluster: &Cluster, key: PartitionKey) -> PathBuf {
    let state = cluster.broker(1).metadata_state();
    let group = state.partition(&key).unwrap().replica_set.raft_group;
    cluster.data_dir(NODE).join(format!("p/{:016x}", group.0))
}

/// Damages every saved state of a partition, and with them its manifest.
async fn lose_manifest(cluster: &mut Cluster, key: PartitionKey) {
    let dir = partition_dir(cluster, key);
    let is_trimmed = |raft: &floe_raft::RaftGroup| raft.log().first_offset() == Offset(80);
    eventually("the segments to be deleted", async || {
        cluster.broker(1).replicas().iter().any(is_trimmed)
    })
    .await;
    cluster.stop_node(NODE).await;
    for file in files_in(&dir)
        .iter()
        .filter(|it| it.extension().is_some_and(|it| it == "state"))
    {
        std::fs::write(file, "rotten").unwrap();
    }
    let repaired = repair(&cluster.data_dir(NODE), &Env::real().unwrap()).await;
    let group = repaired.unwrap().groups[0].group;
    // The checkpoint has a later state, which a replica that was copied from this one would lack.
    let (dir, env) = (cluster.data_dir(NODE), Env::real().unwrap());
    let journal = floe_journal::repair::open_stopped(&dir, &env)
        .await
        .unwrap();
    let log = journal.group(group).unwrap();
    let (id, state) = (
        log.last_log_id().unwrap(),
        log.state_at_log_start().unwrap().1,
    );
    log.reset(id, log.first_offset(), state).await.unwrap();
    journal.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manifest_that_a_repair_has_lost_is_rebuilt_from_the_bucket_or_reported() {
    let (mut cluster, key) = start(1, &ONLY_REMOTE).await;
    // The commands that list the first objects leave the log with their segments.
    for batches in [0..20, 20..40] {
        write(&cluster, key, batches).await;
        all_remote(&cluster, key).await;
    }
    lose_manifest(&mut cluster, key).await;
    set_fault(&cluster, DOWN, true);
    survival::start(&mut cluster).await;
    let broker = cluster.broker(1);
    found(
        &broker,
        "remote_records_unlisted",
        Severity::Error,
        &["offsets 0 to"],
    )
    .await;
    assert!(read(&broker, key, 0, 0).await.unwrap_err().is_retriable());
    set_fault(&cluster, DOWN, false);
    assert_serves(&broker, key, 0..80).await;
    assert!(finding(&broker, "remote_records_unlisted").is_none());
    write(&cluster, key, 40..45).await;
    all_remote(&cluster, key).await;
    assert_serves(&broker, key, 0..90).await;
    cluster.stop().await;
}

/// Starts a node whose log has a gap at the offsets 6 and 7, and whose objects are missing. Returns their paths.
async fn gap_and_missing_objects(
    timestamp_ms: fn(i64) -> i64,
) -> (Cluster, PartitionKey, Vec<PathBuf>) {
    let in_both_tiers = [("remote.storage.enable", "true"), ("retention.ms", "-1")];
    let (mut cluster, key) = start(1, &in_both_tiers).await;
    write_at(&cluster, key, 0..40, timestamp_ms).await;
    eventually("the first batches to be uploaded", async || {
        offset(&cluster, key, OffsetSought::LastUploaded).await >= Some(20)
    })
    .await;
    stop_all(&mut cluster).await;
    damage(&cluster, NODE, PARTITION, format!("{:500}", 3).as_bytes());
    assert_eq!(repaired(&cluster, NODE).await.groups[0].gaps.len(), 1);
    let stored = take_objects_away(&cluster);
    start_all(&mut cluster, &[NODE]).await;
    (cluster, key, stored)
}

/// Unlike an outage, a missing object counts as a failure at once.
pub(crate) fn take_objects_away(cluster: &Cluster) -> Vec<PathBuf> {
    let stored = objects(cluster);
    for object in &stored {
        std::fs::rename(object, object.with_extension("away")).unwrap();
    }
    stored
}

pub(crate) fn put_back(objects: &[PathBuf]) {
    for object in objects {
        std::fs::rename(object.with_extension("away"), object).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn searches_by_time_find_the_records_of_a_gap_in_the_bucket_or_wait_for_it() {
    let latest_in_gap = |batch| if batch == 3 { 9_000_000 } else { 1_000 + batch };
    let (cluster, key, stored) = gap_and_missing_objects(latest_in_gap).await;
    let before_gap = OffsetSought::Timestamp(1_002);
    let in_gap = [
        OffsetSought::Timestamp(1_003),
        OffsetSought::Timestamp(5_000),
        OffsetSought::LargestTimestamp,
    ];
    assert_eq!(offset(&cluster, key, before_gap).await, Some(4));
    for sought in in_gap {
        let request = ListOffset {
            sought,
            ..end_of(key)
        };
        let found = cluster.broker(1).list_offset(request).await;
        assert!(found.unwrap_err().is_retriable(), "{sought:?}");
    }
    let after_all = OffsetSought::Timestamp(9_000_001);
    assert_eq!(offset(&cluster, key, after_all).await, None);

    put_back(&stored);
    for sought in in_gap {
        assert_eq!(offset(&cluster, key, sought).await, Some(6), "{sought:?}");
    }
    assert_eq!(offset(&cluster, key, before_gap).await, Some(4));
    for (log_start, expected) in [(7, [7, 7]), (8, [8, 78])] {
        let broker = cluster.broker(1);
        let trimmed = broker.delete_records(key, Some(Offset(log_start))).await;
        trimmed.unwrap();
        let first = offset(&cluster, key, in_gap[0]).await;
        let largest = offset(&cluster, key, OffsetSought::LargestTimestamp).await;
        assert_eq!([first, largest], expected.map(Some));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_wait_at_a_gap_whose_records_are_in_a_failing_bucket() {
    let (cluster, key, stored) = gap_and_missing_objects(timestamp_of).await;
    let broker = cluster.broker(1);
    let end_of_read = async |from| {
        let batches = read(&broker, key, from, 100).await.ok()?;
        Some(batches.last()?.next_offset())
    };
    eventually("the log to serve instead of the bucket", async || {
        end_of_read(0).await.is_some()
    })
    .await;
    assert_eq!(
        (end_of_read(0).await, end_of_read(6).await),
        (Some(Offset(6)), None)
    );
    assert!(end_of_read(8).await > Some(Offset(8)));
    put_back(&stored);
    eventually("the bucket to serve the gap", async || {
        end_of_read(6).await.is_some()
    })
    .await;
    assert_serves(&broker, key, 0..80).await;
    cluster.stop().await;
}

async fn change_registry(cluster: &Cluster) {
    let anyone = floe_access::Principal::anonymous([127, 0, 0, 1].into());
    let level = floe_rpc::SchemaChange::SetCompatibility(None, Some(Default::default()));
    cluster
        .broker(1)
        .schema_registry(&anyone, level.into())
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survive_takes_from_the_backup_what_the_disk_lacks_and_a_takeover_resumes_the_sweeper() {
    let mut cluster = Cluster::start_with(1, swept).await;
    let broker = cluster.broker(1);
    let orders = create(&broker, "orders", &ONLY_REMOTE).await;
    let (key, state) = (
        key_of(&orders, 0),
        key_of(&create(&broker, "state", &EAGER).await, 0),
    );
    write(&cluster, key, 0..5).await;
    put_keys(&cluster, state, 0..5).await;
    commit(&cluster, &orders, Claimant::Standalone, 7)
        .await
        .unwrap();
    drop(broker);
    let old_disk = survival::back_up(&mut cluster).await;
    write(&cluster, key, 5..40).await;
    put_keys(&cluster, state, 5..80).await;
    create(&cluster.broker(1), "newer", &[]).await;
    change_registry(&cluster).await;
    backup_with(&cluster, &[("orders", 80), ("state", 80)]).await;
    let expected = table(&cluster, state).await;
    survival::restore(&mut cluster, old_disk.path()).await;

    let (dir, env, bucket) = (
        cluster.data_dir(NODE),
        Env::real().unwrap(),
        bucket_of(&cluster),
    );
    let elsewhere = FolderBucket::new(dir.clone(), &env);
    for is_dry_run in [true, false] {
        let survived = survive_with(&dir, &env, Some(&bucket), is_dry_run)
            .await
            .unwrap();
        assert_eq!(survived.only_in_backup, [topic_name("newer")]);
        let ends: Vec<_> = survived.restored.iter().map(|it| it.2.0).collect();
        assert_eq!((ends, survived.kept.len()), (vec![80, 80], 0));
    }
    survival::start(&mut cluster).await;
    let broker = cluster.broker(1);
    assert_eq!(table(&cluster, state).await, expected);
    let schemas = broker.metadata_state().schemas().settings(None);
    assert!(schemas.compatibility.is_some());
    let committed = stored(&cluster).await.remove(0).1;
    assert_eq!(
        (committed.offset, committed.leader_epoch),
        (Offset(7), None)
    );
    write(&cluster, key, 40..45).await;
    assert_serves(&broker, key, 0..90).await;

    found(
        &broker,
        "remote_sweep_failing",
        Severity::Warning,
        &["another cluster"],
    )
    .await;
    eventually("the takeover", async || {
        broker.take_over_bucket().await.is_ok()
    })
    .await;
    eventually("the sweeper to resume", async || {
        finding(&broker, "remote_sweep_failing").is_none()
    })
    .await;
    drop(broker);
    cluster.stop_node(NODE).await;
    let refusal = survive_with(&dir, &env, Some(&elsewhere), true)
        .await
        .unwrap_err();
    assert!(refusal.to_string().contains("/cluster-"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_sweeps_its_ancestors_folder_only_after_a_takeover() {
    let mut original = Cluster::start_with(1, backed_up).await;
    let key = key_of(
        &create(&original.broker(1), "orders", &ONLY_REMOTE).await,
        0,
    );
    write(&original, key, 0..30).await;
    let backup = backup_with(&original, &[("orders", 60)]).await;
    // The restored cluster abandons these records.
    write(&original, key, 50..55).await;
    backup_with(&original, &[("orders", 70)]).await;

    // A backup counts as recent for three of the copy's intervals. One slow round of the original outlasts short ones.
    let mut copy = restored(&original, backup, 1, tiered).await;
    let broker = copy.broker(1);
    write(&copy, key, 30..40).await;
    broker.delete_records(key, Some(Offset(21))).await.unwrap();
    let refusal = broker.take_over_bucket().await.unwrap_err().to_string();
    assert!(refusal.contains("has just written a backup"), "{refusal}");

    drop(broker);
    copy.stop_node(NODE).await;
    copy.tune(swept);
    survival::start(&mut copy).await;
    let broker = copy.broker(1);

    original.stop_node(NODE).await;
    let folder = beside_nodes(&original, "bucket").join(backup.cluster.to_string());
    let (before, until_ms) = (
        files_in(&folder),
        crate::retention::now_ms() + 2 * DELAY.as_millis() as i64,
    );
    let has_swept = async || broker.remote_status().await.backup_at_ms > Some(until_ms);
    eventually("two sweeps", has_swept).await;
    assert_eq!(files_in(&folder), before);
    broker.take_over_bucket().await.unwrap();
    let range_of = |file: &PathBuf| {
        let name = file.file_name()?.to_str()?;
        Some((
            name.get(..20)?.parse::<i64>().ok()?,
            name.get(21..41)?.parse::<i64>().ok()?,
        ))
    };
    eventually("only the inherited objects to remain", async || {
        let ranges: Vec<_> = files_in(&folder).iter().filter_map(range_of).collect();
        ranges.iter().all(|&(base, next)| next > 21 && base < 60)
            && files_in(&folder.join("backups")).is_empty()
    })
    .await;
    assert_serves(&broker, key, 21..80).await;

    original.start_node(NODE).await;
    found(
        &original.broker(1),
        "remote_sweep_failing",
        Severity::Warning,
        &["taken over"],
    )
    .await;
    original.stop().await;
    copy.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_status_says_what_a_restore_would_lose() {
    let cluster = Cluster::start_with(3, backed_up).await;
    let broker = cluster.broker(2);
    let key = key_of(&create(&broker, "orders", &ONLY_REMOTE).await, 0);
    let plain = key_of(
        &create(&broker, "plain", &[("retention.ms", "-1")]).await,
        0,
    );
    let state = key_of(&create(&broker, "state", &EAGER).await, 0);
    write(&cluster, key, 0..10).await;
    write(&cluster, plain, 0..3).await;
    put_keys(&cluster, state, 0..4).await;
    backup_with(&cluster, &[("orders", 20), ("state", 4)]).await;
    alter(
        &cluster,
        &[
            ("remote.log.copy.disable", "true"),
            ("local.retention.ms", "-2"),
        ],
    )
    .await
    .unwrap();
    for node in cluster.brokers() {
        // This waits until the node has applied the change. A leader that lags would upload the next batch.
        node.node_states().await.unwrap();
    }
    backup_with(&cluster, &[]).await;
    write(&cluster, key, 10..11).await;
    let expected = [
        (BackupMethod::Tiered, 20, Some(2)),
        (BackupMethod::None, 0, Some(6)),
        (BackupMethod::Copied, 4, Some(0)),
    ];
    eventually("the status", async || {
        let topics = broker.remote_status().await.topics.into_iter();
        topics
            .map(|it| (it.method, it.restorable_offsets, it.lost_offsets))
            .eq(expected)
    })
    .await;
    set_fault(&cluster, DOWN, true);
    let status = broker.remote_status().await;
    assert!(
        status.bucket_error.unwrap().contains("the bucket is down") && status.topics.is_empty()
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sweeper_reports_a_lost_object_has_a_lost_copy_renewed_and_removes_unfinished_files() {
    let cluster = Cluster::start_with(1, swept).await;
    let broker = cluster.broker(1);
    let key = key_of(&create(&broker, "orders", &ONLY_REMOTE).await, 0);
    let uncleaned = [
        ("cleanup.policy", "compact"),
        ("min.compaction.lag.ms", "600000"),
    ];
    let state = key_of(&create(&broker, "state", &uncleaned).await, 0);
    write(&cluster, key, 0..30).await;
    put_keys(&cluster, state, 0..40).await;
    let backup = backup_with(&cluster, &[("orders", 60), ("state", 40)]).await;
    let is_first = |it: &PathBuf| it.to_str().unwrap().contains("/00000000000000000000-");
    let first = objects(&cluster).into_iter().find(is_first).unwrap();
    let unfinished = first.with_extension("partial");
    std::fs::rename(&first, &unfinished).unwrap();
    let chunks =
        files_in(&beside_nodes(&cluster, "bucket").join(format!("{}/chunks", backup.cluster)));
    // Only chunks of records are this large. The index that lists them stays.
    for chunk in chunks
        .iter()
        .filter(|it| it.metadata().is_ok_and(|it| it.len() > 700))
    {
        drop(std::fs::remove_file(chunk));
    }
    let name = first.file_name().unwrap().to_str().unwrap();
    found(&broker, "remote_objects_missing", Severity::Error, &[name]).await;
    let status = broker.remote_status().await;
    let orders = status.topics.iter().find(|it| it.name.as_str() == "orders");
    let (restorable, lost) = orders
        .map(|it| (it.restorable_offsets, it.lost_offsets))
        .unwrap();
    let first_end: u64 = name[21..41].parse().unwrap();
    assert_eq!((restorable, lost), (60 - first_end, Some(first_end)));
    let newest = broker.describe_backup(i64::MAX).await.unwrap().unwrap();
    assert_eq!(newest.state, floe_rpc::BackupState::Incomplete);
    eventually("the unfinished file to go", async || !unfinished.exists()).await;
    broker.delete_records(key, Some(Offset(40))).await.unwrap();
    eventually("the finding to end", async || {
        finding(&broker, "remote_objects_missing").is_none()
    })
    .await;
    let copy = restored(&cluster, backup_with(&cluster, &[]).await, 1, tiered).await;
    assert_eq!(table(&copy, state).await, table(&cluster, state).await);
    copy.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_gives_up_only_what_depends_on_a_lost_object() {
    let mut cluster = Cluster::start_with(1, backed_up).await;
    let key = key_of(&create(&cluster.broker(1), "orders", &ONLY_REMOTE).await, 0);
    write(&cluster, key, 0..30).await;
    let backup = backup_with_progress(&cluster, &[("orders", 60)]).await;
    cluster.stop_node(NODE).await;
    let is_last = |it: &PathBuf| it.to_str().unwrap().contains(&format!("-{:020}-", 60));
    let last = objects(&cluster).into_iter().find(is_last).unwrap();
    let base: i64 = last.file_name().unwrap().to_str().unwrap()[..20]
        .parse()
        .unwrap();
    std::fs::remove_file(last).unwrap();

    let (bucket, env, dir) = (
        bucket_of(&cluster),
        Env::real().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let load = || floe_broker::Restore::load(&bucket, backup);
    let journal = floe_journal::JournalConfig {
        dir: dir.path().to_owned(),
        ..cluster.config(NODE).journal
    };
    load()
        .await
        .unwrap()
        .write(journal, NODE, &env)
        .await
        .unwrap_err();
    assert!(dir.path().join(floe_broker::RESTORE_UNFINISHED).exists());
    let losses = load().await.unwrap().salvage(false).await.unwrap();
    assert!(
        matches!(&losses[..], [one] if one.to_string().starts_with(&format!("orders/0 ends at offset {base}"))),
        "{losses:?}"
    );
    let copy = restored(&cluster, backup, 1, tiered).await;
    assert!(
        !copy
            .data_dir(NODE)
            .join(floe_broker::RESTORE_UNFINISHED)
            .exists()
    );
    write(&copy, key, base / 2..30).await;
    assert_serves(&copy.broker(1), key, 0..60).await;
    copy.stop().await;

    let is_first = |it: &PathBuf| it.to_str().unwrap().contains(&format!("/{:020}-", 0));
    std::fs::remove_file(objects(&cluster).into_iter().find(is_first).unwrap()).unwrap();
    let losses = load().await.unwrap().salvage(false).await.unwrap();
    assert!(
        losses[1]
            .to_string()
            .starts_with("orders/0 lacks intact objects for the offsets 0 to"),
        "{losses:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_leaves_tiering_only_on_request_and_is_then_uploaded_again() {
    let cluster = Cluster::start_with(1, backed_up).await;
    let broker = cluster.broker(1);
    let key = key_of(
        &create(&broker, "orders", &[ONLY_REMOTE[0], ONLY_REMOTE[2]]).await,
        0,
    );
    write(&cluster, key, 0..1).await;
    backup_with(&cluster, &[("orders", 2)]).await;
    let compact = [(
        "cleanup.policy".to_owned(),
        floe_broker::api::ConfigEdit::Set("compact".to_owned()),
    )];
    let refusal = broker
        .edit_topic_defaults(
            false,
            compact.into(),
            floe_broker::api::Intent::CarryOut {
                limit: crate::harness::PATIENCE,
            },
        )
        .await;
    assert!(refusal.unwrap_err().to_string().contains("compact"));

    objects(&cluster)
        .iter()
        .filter(|it| it.to_str().unwrap().contains("/00000000000000000000-"))
        .for_each(|it| std::fs::remove_file(it).unwrap());
    alter(
        &cluster,
        &[
            ("remote.storage.enable", "false"),
            ("remote.log.delete.on.disable", "true"),
        ],
    )
    .await
    .unwrap();
    eventually("the objects to be forgotten", async || {
        broker.remote_manifests()[0].2.end().is_none()
    })
    .await;
    alter(&cluster, &ONLY_REMOTE).await.unwrap();
    all_remote(&cluster, key).await;
    assert_serves(&broker, key, 0..2).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_node_names_an_old_node_and_stops_when_most_old_nodes_return() {
    let mut cluster = Cluster::start_with(3, backed_up).await;
    let key = key_of(&create(&cluster.broker(1), "orders", &ONLY_REMOTE).await, 0);
    write(&cluster, key, 0..5).await;
    let backup = backup_with(&cluster, &[("orders", 10)]).await;
    for node in cluster.ids() {
        cluster.stop_node(node).await;
    }
    cluster.wipe(NODE);
    let (config, bucket) = (cluster.config(NODE), bucket_of(&cluster));
    let journal = floe_journal::JournalConfig {
        dir: config.data_dir,
        ..config.journal
    };
    let (restore, env) = (
        floe_broker::Restore::load(&bucket, backup),
        Env::real().unwrap(),
    );
    restore
        .await
        .unwrap()
        .write(journal, NODE, &env)
        .await
        .unwrap();
    cluster.start_node(NODE).await;
    let broker = cluster.broker(1);
    assert_serves(&broker, key, 0..10).await;

    cluster.start_node(NodeId(2)).await;
    let words = ["node 2", "from whose backup"];
    found(&broker, "node_in_other_cluster", Severity::Error, &words).await;
    // The link alternates between two addresses, of which only one has the old node.
    for _ in 0..12 {
        tokio::time::sleep(Duration::from_millis(500)).await;
        assert!(crate::findings::finding(&broker, "node_in_other_cluster").is_some());
    }
    write(&cluster, key, 5..6).await;
    cluster.start_node(NodeId(3)).await;
    let failure = tokio::time::timeout(crate::harness::PATIENCE, cluster.failed(1));
    let failure = failure.await.expect("the restored node stops");
    assert!(
        failure.to_string().contains(&backup.cluster.to_string()),
        "{failure}"
    );
    drop(broker);
    cluster.kill_node(NODE).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_become_ready_after_the_restore_of_a_cluster_that_was_recovered_before() {
    let mut original = Cluster::start_with(3, backed_up).await;
    backup_with(&original, &[]).await;
    for node in original.ids() {
        original.stop_node(node).await;
    }
    let (dir, env) = (original.data_dir(NODE), Env::real().unwrap());
    survive_with(&dir, &env, None, false).await.unwrap();
    original.start_node(NODE).await;
    for node in [NodeId(2), NodeId(3)] {
        original.wipe(node);
        original.start_node(node).await;
    }
    original.ready().await;
    let backup = backup_with(&original, &[]).await;
    for node in original.ids() {
        original.stop_node(node).await;
    }
    let heir = restored(&original, backup, 3, backed_up).await;
    assert!(
        heir.brokers()
            .iter()
            .all(|it| it.metadata_state().version() > 2 << 32)
    );
    heir.stop().await;
}
