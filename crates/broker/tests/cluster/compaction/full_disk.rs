//! A follower that has fallen behind on a full disk recovers once its partition fits again.

use std::path::Path;
use std::sync::Arc;

use floe_env::{Env, Rng, SimVfs, Vfs as _};
use floe_model::{NodeId, ReplicaId};
use floe_rpc::{PartitionKey, Severity};

use super::{EAGER, Row, all_hold, log_of, make_leader, put, row, set, small_segments};
use crate::findings::{finding, found};
use crate::harness::{Cluster, eventually, key_of};
use crate::retention::create;

const FULL: NodeId = NodeId(3);
const DISK_BYTES: u64 = 1 << 30;

/// Writes `mib` MiB under different keys that begin with `prefix`, and returns the records.
async fn write(cluster: &Cluster, key: PartitionKey, prefix: &str, mib: usize) -> Vec<Row> {
    let (value, mut rows) = ("x".repeat(512 << 10), Vec::new());
    for nth in 0..2 * mib {
        let name = format!("{prefix}-{nth}");
        let offset = put(cluster, key, &[(&name, Some(&value))]).await;
        rows.push(row(offset.0, &name, Some(&value)));
    }
    rows
}

/// Starts a cluster whose third node has only 4 MiB left, and misses the deletion of its keys after the first
/// `kept_mib`. Also returns the live records.
async fn with_full_follower(settings: &[(&str, &str)], kept_mib: usize) -> (Cluster, Vec<Row>) {
    let mut cluster = Cluster::stopped_on(tempfile::tempdir().unwrap(), 3, |config| {
        small_segments(config);
        config.journal.disk_reserve_bytes = 12 << 20;
        // With every record in the journal, the disk always fills up in the middle of a journal file.
        config.journal.write_through_bytes = DISK_BYTES;
    });
    let disk = SimVfs::new(Rng::from_seed(1), DISK_BYTES);
    let mut env = Env::real().unwrap();
    env.vfs = Arc::new(disk.clone());
    cluster.start_node(NodeId(1)).await;
    cluster.start_node(NodeId(2)).await;
    let follower = cluster.start_node_in(cluster.config(FULL), env).await;
    cluster.ready().await;
    let key = key_of(&create(&cluster.broker(1), "table", settings).await, 0);
    make_leader(&cluster, key, NodeId(1)).await;
    put(&cluster, key, &[("gone", Some("1"))]).await;
    let stored_mib = 32 + kept_mib;
    // No key repeats, so the follower cannot make room by compacting its own log.
    let mut live = write(&cluster, key, "kept", kept_mib).await;
    let old = write(&cluster, key, "old", stored_mib - kept_mib).await;
    eventually("the follower to store the records", || async {
        log_of(&follower).is_some_and(|log| log.size_bytes() >= (stored_mib as u64) << 20)
    })
    .await;
    eventually("the disk to be full", || async {
        // Repeat this, because a checkpoint may still remove a journal file.
        let root = Path::new("/");
        let used_bytes = disk.size_bytes(root).unwrap() - disk.available_bytes(root).unwrap();
        disk.set_capacity(used_bytes + (4 << 20));
        // A node checks its free space only while it writes.
        put(&cluster, key, &[("gone", Some("2"))]).await;
        let files = disk.list(&cluster.data_dir(FULL).join("journal")).unwrap();
        let is_tight = disk.available_bytes(root).unwrap() < 5 << 20;
        files.len() == 1 && is_tight && finding(&follower, "disk_full").is_some()
    })
    .await;
    write(&cluster, key, "live", 6).await;
    let deletion = put(&cluster, key, &[("gone", None)]).await;
    let tombstones: Vec<_> = old.iter().map(|row| (row.1.as_str(), None)).collect();
    put(&cluster, key, &tombstones).await;
    live.extend(write(&cluster, key, "live", 6).await);
    assert!(log_of(&follower).unwrap().next_offset() < deletion);
    (cluster, live)
}

fn replica_on_full_disk(cluster: &Cluster) -> ReplicaId {
    let broker = cluster.broker(1);
    let state = broker.metadata_state();
    let replicas = state.replica_set(log_of(&broker).unwrap().id()).unwrap();
    replicas.kept_on(FULL).unwrap().replica_id
}

async fn recovered(cluster: &Cluster, live: &[Row]) {
    let (follower, last) = (cluster.broker(FULL.0), live.last().unwrap().0);
    eventually("the follower to recover", || async {
        log_of(&follower).is_some_and(|log| log.high_watermark().0 > last)
            && finding(&follower, "disk_full").is_none()
            && finding(&follower, "replica_does_not_fit").is_none()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_follower_deletes_expired_segments_before_it_receives_the_trim() {
    let (cluster, live) = with_full_follower(&[], 0).await;
    let replica = replica_on_full_disk(&cluster);
    let end = log_of(&cluster.broker(FULL.0)).unwrap().high_watermark();
    set(&cluster.broker(1), "retention.bytes", "14000000").await;
    recovered(&cluster, &live).await;
    let start = log_of(&cluster.broker(1)).unwrap().first_offset();
    assert!(start < end, "the follower needed no snapshot");
    assert_eq!(replica_on_full_disk(&cluster), replica);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_follower_is_rebuilt_once_the_compacted_partition_fits() {
    let settings = [EAGER[0], EAGER[2], ("min.compaction.lag.ms", "3600000")];
    // The kept records come first, so every snapshot has them, however little the leader has compacted. No snapshot of
    // this size fits, even if a checkpoint removes a journal file.
    let (cluster, live) = with_full_follower(&settings, 14).await;
    let replica = replica_on_full_disk(&cluster);
    found(
        &cluster.broker(FULL.0),
        "replica_does_not_fit",
        Severity::Warning,
        &["table"],
    )
    .await;
    assert_eq!(replica_on_full_disk(&cluster), replica);

    set(&cluster.broker(1), "min.compaction.lag.ms", "0").await;
    recovered(&cluster, &live).await;
    assert_ne!(replica_on_full_disk(&cluster), replica);
    all_hold(&cluster, &live).await;
    cluster.ready().await;
    cluster.stop().await;
}
