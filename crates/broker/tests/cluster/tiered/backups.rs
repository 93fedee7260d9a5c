//! Backups, the sweeper and restores.

use std::collections::BTreeMap;

use floe_broker::api::Claimant;
use floe_broker::{BackupId, Restore, list_backups};
use floe_model::NodeId;
use floe_record::{Limits, records};
use floe_rpc::Severity;

use super::*;
use crate::compaction::{EAGER, builder};
use crate::findings::found;
use crate::members::{commit, stored};
use crate::retention::now_ms;

pub(super) const DELAY: Duration = Duration::from_secs(3);

pub(crate) fn backed_up(config: &mut NodeConfig) {
    tiered(config);
    config.remote.backup_interval = Duration::from_millis(400);
}

pub(crate) fn swept(config: &mut NodeConfig) {
    backed_up(config);
    config.remote.delete_delay = DELAY;
}

pub(crate) fn bucket_of(cluster: &Cluster) -> FolderBucket {
    FolderBucket::new(beside_nodes(cluster, "bucket"), &Env::real().unwrap())
}

/// Waits for a backup that has these end offsets of these topics, and that was begun two rounds from now.
pub(crate) async fn backup_with(cluster: &Cluster, ends: &[(&str, i64)]) -> BackupId {
    await_backup(cluster, ends, None).await
}

/// Like [`backup_with`], but the backup also has the current progress of all groups and queues. A periodic backup waits
/// only a quarter of its interval for the committed offsets, and otherwise keeps older ones or none.
pub(crate) async fn backup_with_progress(cluster: &Cluster, ends: &[(&str, i64)]) -> BackupId {
    await_backup(cluster, ends, Some(now_ms())).await
}

async fn await_backup(
    cluster: &Cluster,
    ends: &[(&str, i64)],
    offsets_after_ms: Option<i64>,
) -> BackupId {
    let (bucket, after_ms) = (bucket_of(cluster), now_ms() + 800);
    let search = async {
        loop {
            tokio::time::sleep(Duration::from_millis(50)).await;
            let Some(newest) = list_backups(&bucket)
                .await
                .unwrap()
                .pop()
                .filter(|it| it.at_ms() > after_ms)
            else {
                continue;
            };
            let restore = Restore::load(&bucket, newest).await.unwrap();
            if offsets_after_ms.is_some() && restore.summary().offsets_at_ms <= offsets_after_ms {
                continue;
            }

            let saved = restore.partitions();
            let has = |&(name, end): &(&str, i64)| {
                saved
                    .iter()
                    .any(|it| it.topic.as_str() == name && it.offsets.end.0 == end)
            };
            if ends.iter().all(has) {
                return newest;
            }
        }
    };
    tokio::time::timeout(crate::harness::PATIENCE, search)
        .await
        .expect("a backup")
}

/// Starts a new cluster of `nodes` nodes from a backup of `original`, with the same bucket.
pub(crate) async fn restored(
    original: &Cluster,
    backup: BackupId,
    nodes: u32,
    tune: fn(&mut NodeConfig),
) -> Cluster {
    let mut cluster = restored_alone(original, backup, nodes, tune).await;
    for node in 1..=nodes {
        cluster.start_node(NodeId(node)).await;
    }
    cluster.ready().await;
    cluster
}

/// Like [`restored`], but only writes the directory of node 1, and starts no node.
pub(super) async fn restored_alone(
    original: &Cluster,
    backup: BackupId,
    nodes: u32,
    tune: fn(&mut NodeConfig),
) -> Cluster {
    let dir = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(beside_nodes(original, "bucket"), dir.path().join("bucket"))
        .unwrap();
    let cluster = Cluster::stopped_on(dir, nodes, tune);
    let (config, bucket) = (cluster.config(NodeId(1)), bucket_of(original));
    let journal = floe_journal::JournalConfig {
        dir: config.data_dir,
        ..config.journal
    };
    let mut restore = Restore::load(&bucket, backup).await.unwrap();
    restore.salvage(false).await.unwrap();
    restore
        .write(journal, NodeId(1), &Env::real().unwrap())
        .await
        .unwrap();
    cluster
}

/// The offset and the value of the newest record of each key.
pub(super) async fn table(cluster: &Cluster, key: PartitionKey) -> BTreeMap<Bytes, (i64, Bytes)> {
    let limits = Limits {
        batch_bytes_max: 8 << 20,
        decompressed_bytes_max: 8 << 20,
    };
    let (mut next, end) = (0, offset(cluster, key, OffsetSought::End).await.unwrap());
    let mut table = BTreeMap::new();
    while next < end {
        let ask = |broker: Broker| async move { read(&broker, key, next, 1_000).await };
        for batch in somewhere(cluster, ask).await.unwrap() {
            let kept = records(&batch, &limits).unwrap().into_iter();
            table.extend(
                kept.map(|(offset, record)| {
                    (record.key.unwrap(), (offset.0, record.value.unwrap()))
                }),
            );
            next = batch.next_offset().0;
        }
    }
    table
}

pub(super) async fn put_keys(cluster: &Cluster, key: PartitionKey, numbers: Range<i64>) {
    for number in numbers {
        let (name, value) = (format!("key {}", number % 30), format!("{number:700}"));
        cluster
            .produce(key, &builder(now_ms(), &[(&name, Some(&value))]).build())
            .await;
    }
}

pub(crate) fn files_in(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    entries
        .flat_map(|path| {
            if path.is_dir() {
                files_in(&path)
            } else {
                vec![path]
            }
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_brings_back_records_tables_and_offsets_beside_the_running_cluster() {
    let cluster = Cluster::start_with(3, backed_up).await;
    let broker = cluster.broker(1);
    let orders = create(&broker, "orders", &ONLY_REMOTE).await;
    let (key, state) = (
        key_of(&orders, 0),
        key_of(&create(&broker, "state", &EAGER).await, 0),
    );
    let plain = key_of(
        &create(&broker, "plain", &[("retention.ms", "-1")]).await,
        0,
    );
    write(&cluster, key, 0..40).await;
    write(&cluster, plain, 0..3).await;
    put_keys(&cluster, state, 0..80).await;
    commit(&cluster, &orders, Claimant::Standalone, 17)
        .await
        .unwrap();
    let earlier = backup_with_progress(&cluster, &[("orders", 80), ("state", 80)]).await;
    let earlier_table = table(&cluster, state).await;
    write(&cluster, key, 40..50).await;
    put_keys(&cluster, state, 80..95).await;
    let newest = backup_with(&cluster, &[("orders", 100), ("state", 95)]).await;

    for (backup, nodes, batches, expected) in [
        (earlier, 1, 40, earlier_table),
        (newest, 3, 50, table(&cluster, state).await),
    ] {
        let mut copy = restored(&cluster, backup, nodes, tiered).await;
        assert_eq!(table(&copy, state).await, expected);
        assert_eq!(offset(&copy, plain, OffsetSought::Start).await, Some(6));
        let committed = stored(&copy).await.remove(0).1;
        assert_eq!(
            (committed.offset, committed.leader_epoch),
            (Offset(17), None)
        );
        write(&copy, key, batches..batches + 10).await;
        // A lone node of a larger cluster waits a minute for its peers' clocks before it deletes anything.
        if nodes > 1 {
            all_remote(&copy, key).await;
        }
        for broker in copy.brokers() {
            assert_serves(&broker, key, 0..batches * 2 + 20).await;
        }
        copy.stop_node(NodeId(1)).await;
        copy.start_node(NodeId(1)).await;
        assert_eq!(table(&copy, state).await, expected);
        copy.stop().await;
    }
    assert_serves(&broker, key, 0..100).await;
    assert_eq!(offset(&cluster, key, OffsetSought::End).await, Some(100));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unchanged_cluster_uploads_only_its_backups() {
    let cluster = Cluster::start_with(1, backed_up).await;
    let state = key_of(
        &create(
            &cluster.broker(1),
            "state",
            &[
                ("cleanup.policy", "compact"),
                ("min.compaction.lag.ms", "600000"),
            ],
        )
        .await,
        0,
    );
    put_keys(&cluster, state, 0..50).await;
    let backup = backup_with_progress(&cluster, &[("state", 50)]).await;
    let chunks = || {
        files_in(&beside_nodes(&cluster, "bucket").join(format!("{}/chunks", backup.cluster))).len()
    };
    let before = chunks();
    backup_with(&cluster, &[("state", 50)]).await;
    assert_eq!(chunks(), before);
    put_keys(&cluster, state, 50..51).await;
    backup_with(&cluster, &[("state", 51)]).await;
    // These are the new batch and the index.
    assert_eq!(chunks(), before + 2);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sweeper_deletes_exactly_the_orphans_and_the_records_that_are_gone_after_the_delay() {
    let cluster = Cluster::start_with(1, swept).await;
    let broker = cluster.broker(1);
    let key = key_of(&create(&broker, "orders", &ONLY_REMOTE).await, 0);
    let doomed = key_of(&create(&broker, "doomed", &ONLY_REMOTE).await, 0);
    let state = key_of(&create(&broker, "state", &EAGER).await, 0);
    set_fault(&cluster, LOSSY, true);
    write(&cluster, key, 0..60).await;
    write(&cluster, doomed, 0..10).await;
    all_remote(&cluster, key).await;
    all_remote(&cluster, doomed).await;
    set_fault(&cluster, LOSSY, false);
    put_keys(&cluster, state, 0..60).await;
    backup_with(&cluster, &[("orders", 120), ("doomed", 20), ("state", 60)]).await;
    let ranges = || {
        let names = objects(&cluster)
            .into_iter()
            .map(|it| it.file_name().unwrap().to_str().unwrap().to_owned());
        let range = |name: String| {
            Some((
                name.get(..20)?.parse::<i64>().ok()?,
                name.get(21..41)?.parse::<i64>().ok()?,
            ))
        };
        names.filter_map(range).collect::<Vec<_>>()
    };
    let deleted_at = std::time::Instant::now();
    broker.delete_records(key, Some(Offset(41))).await.unwrap();
    broker.delete_topic(topic_name("doomed")).await.unwrap();
    eventually("only the needed objects to remain", async || {
        let left = ranges();
        assert!(
            left.iter().any(|it| it.0 == 0)
                || deleted_at.elapsed() > DELAY - Duration::from_millis(500)
        );
        left[0].1 > 41 && left.windows(2).all(|two| two[0].1 == two[1].0)
    })
    .await;
    let (bucket, expected) = (bucket_of(&cluster), table(&cluster, state).await);
    let oldest = list_backups(&bucket).await.unwrap()[0];
    assert!(now_ms() - oldest.at_ms() < 4 * DELAY.as_millis() as i64);
    let copy = restored(&cluster, backup_with(&cluster, &[]).await, 1, tiered).await;
    assert_serves(&copy.broker(1), key, 41..120).await;
    assert_eq!(table(&copy, state).await, expected);
    copy.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_foreign_backup_stops_the_sweeper() {
    let cluster = Cluster::start_with(1, swept).await;
    let broker = cluster.broker(1);
    let key = key_of(&create(&broker, "orders", &ONLY_REMOTE).await, 0);
    write(&cluster, key, 0..10).await;
    let backup = backup_with(&cluster, &[("orders", 20)]).await;
    let folder = beside_nodes(&cluster, "bucket").join(format!("{}/backups", backup.cluster));
    let foreign = folder.join(format!("{:015}-{:016x}", backup.at_ms(), 7));
    std::fs::copy(
        files_in(&folder)
            .iter()
            .filter(|it| it.extension().is_none())
            .max()
            .unwrap(),
        &foreign,
    )
    .unwrap();
    found(
        &broker,
        "remote_sweep_failing",
        Severity::Warning,
        &["another cluster"],
    )
    .await;
    let has_first_object = || {
        objects(&cluster)
            .iter()
            .any(|it| it.to_str().unwrap().contains("/00000000000000000000-"))
    };
    broker.delete_records(key, None).await.unwrap();
    let until_ms = now_ms() + 3 * DELAY.as_millis() as i64;
    while backup_with(&cluster, &[]).await.at_ms() < until_ms {}
    assert!(has_first_object());
    std::fs::remove_file(foreign).unwrap();
    eventually("the sweeper to continue", async || !has_first_object()).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_week_without_traffic_the_bucket_has_not_grown_and_restores_everything() {
    // The clock moves by less than an hour between two backups. More would be a jump, by which nothing gets older.
    const STEP_MS: i64 = 25 * 60_000;
    let cluster = Cluster::start_with(1, |config| {
        swept(config);
        config.remote.backup_interval = Duration::from_millis(10);
    })
    .await;
    let (broker, bucket) = (cluster.broker(1), bucket_of(&cluster));
    let key = key_of(&create(&broker, "orders", &ONLY_REMOTE).await, 0);
    let state = key_of(&create(&broker, "state", &EAGER).await, 0);
    write(&cluster, key, 0..20).await;
    put_keys(&cluster, state, 0..40).await;
    backup_with(&cluster, &[("orders", 40), ("state", 40)]).await;
    let newest = async || list_backups(&bucket).await.unwrap().pop().unwrap();
    let is_data = |it: &PathBuf| !it.to_str().unwrap().contains("/backups/");
    let data_files = || objects(&cluster).into_iter().filter(is_data).count();
    let (expected, files) = (table(&cluster, state).await, data_files());
    for step in 1..=7 * 24 * 3_600_000 / STEP_MS {
        let shifted_ms = now_ms() + step * STEP_MS;
        cluster.shift_wall_clock(NodeId(1), step * STEP_MS);
        eventually("a backup", async || newest().await.at_ms() >= shifted_ms).await;
    }
    let last_ms = newest().await.at_ms();
    eventually("the week's backups to be swept", async || {
        list_backups(&bucket).await.unwrap()[0].at_ms() >= last_ms
    })
    .await;
    assert!(data_files() <= files);

    // At this interval, only a requested backup waits long enough for the reports of a busy machine.
    let address = cluster.client_addr(NodeId(1));
    let admin = floe_client::Client::connect(&address)
        .await
        .unwrap()
        .admin();
    eventually("a current backup", async || {
        Box::pin(admin.write_backup()).await.unwrap().state == floe_client::BackupState::Current
    })
    .await;

    assert_serves(&broker, key, 0..40).await;
    let copy = restored(&cluster, newest().await, 1, tiered).await;
    assert_serves(&copy.broker(1), key, 0..40).await;
    assert_eq!(table(&copy, state).await, expected);
    copy.stop().await;
    cluster.stop().await;
}
