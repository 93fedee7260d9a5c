//! Tiered storage on whole nodes, with a shared folder as the bucket.

pub(crate) mod backups;
mod deletion;
mod failures;
mod reads;
pub(crate) mod recovery;
mod rejoining;
mod restored_offsets;
mod saves;
mod stores;
mod topic_copy;
mod topic_restore;

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use floe_broker::api::{Error, Fetch, Isolation, ListOffset, OffsetSought};
use floe_broker::{Broker, NodeConfig};
use floe_env::{Bucket, BucketError, Env, FolderBucket, Listing};
use floe_model::{Offset, RequestId};
use floe_record::StampedBatch;
use floe_rpc::{AlterTopic, PartitionKey};
use futures::future::BoxFuture;

use crate::harness::{Cluster, batch_of, end_of, eventually, fetch_request, key_of, topic_name};
use crate::members::somewhere;
use crate::retention::{create, often};

/// While a file with one of these names exists beside the bucket, the bucket has that fault.
pub(crate) const DOWN: &str = "down";
const SLOW: &str = "slow";
/// Two of every four uploads are stored, but reported as failed. The pattern is fixed, because the node doubles its
/// backoff with each failure, so a long random run of failures would outlast a test's wait.
const LOSSY: &str = "lossy";
/// The uploads of all objects but a partition's first one wait.
const STALLED: &str = "stalled";

/// This file appears beside the bucket when a read waits because of [`held_on`].
const HOLDING: &str = "holding";

/// The fault with which one node's reads of footers and blocks wait.
fn held_on(node: floe_model::NodeId) -> String {
    format!("held-{node}")
}

#[derive(Debug)]
struct FaultyBucket {
    folder: FolderBucket,
    faults: PathBuf,
    node: floe_model::NodeId,
    /// Records and backups are counted separately, or the backups could take all the successes.
    lossy_uploads: [AtomicU32; 2],
}

impl FaultyBucket {
    async fn suffer(&self) -> Result<(), BucketError> {
        if self.faults.join(SLOW).exists() {
            tokio::time::sleep(Duration::from_millis(700)).await;
        }
        match self.faults.join(DOWN).exists() {
            true => Err(BucketError::Failed("the bucket is down".to_owned())),
            false => Ok(()),
        }
    }
}

impl fmt::Display for FaultyBucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.folder.fmt(f)
    }
}

impl Bucket for FaultyBucket {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), BucketError>> {
        let (stored, is_marker) = (self.folder.put(name, parts), name.contains("cluster"));
        let is_backup = name.contains("/backups/") || name.contains("/chunks/");
        let object = name
            .rsplit('/')
            .next()
            .and_then(floe_remote::ObjectName::parse);
        let is_later = object.is_some_and(|it| it.base_offset > Offset::ZERO);
        Box::pin(async move {
            while is_later && self.faults.join(STALLED).exists() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            self.suffer().await?;
            stored.await?;
            let is_lost = self.faults.join(LOSSY).exists()
                && !is_marker
                && self.lossy_uploads[usize::from(is_backup)].fetch_add(1, Ordering::Relaxed) % 4
                    < 2;
            (!is_lost).then_some(()).ok_or(BucketError::TimedOut)
        })
    }

    fn get(
        &self,
        name: &str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'_, Result<Bytes, BucketError>> {
        let is_partial = range.is_some();
        let read = self.folder.get(name, range);
        Box::pin(async move {
            while is_partial && self.faults.join(held_on(self.node)).exists() {
                std::fs::write(self.faults.join(HOLDING), "").unwrap();
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            self.suffer().await?;
            read.await
        })
    }

    fn list(&self, folder: &str) -> BoxFuture<'_, Result<Listing, BucketError>> {
        self.folder.list(folder)
    }

    fn delete(&self, names: Vec<String>) -> BoxFuture<'_, Result<(), BucketError>> {
        self.folder.delete(names)
    }
}

fn use_folder(config: &mut NodeConfig, name: &str) {
    let (faults, env) = (
        config.data_dir.parent().unwrap().to_owned(),
        Env::real().unwrap(),
    );
    std::fs::create_dir_all(faults.join(name)).unwrap();
    let folder = FolderBucket::new(faults.join(name), &env);
    config.remote.bucket = Some(Arc::new(FaultyBucket {
        folder,
        faults,
        node: config.node_id,
        lossy_uploads: Default::default(),
    }));
}

/// Objects have up to six of the tests' batches in three blocks, and the nodes close segments at different places.
pub(crate) fn tiered(config: &mut NodeConfig) {
    often(config);
    use_folder(config, "bucket");
    config.journal.partition_segment_bytes = (8 + 3 * u64::from(config.node_id.0)) << 10;
    config.remote.object_bytes = 7 << 10;
    config.remote.block_bytes = 2_500;
    config.remote.fold_objects = 4;
    config.remote.transaction_wait = Duration::from_secs(5);
}

/// The replicas keep no uploaded record, and the bucket keeps all.
pub(crate) const ONLY_REMOTE: [(&str, &str); 3] = [
    ("remote.storage.enable", "true"),
    ("local.retention.ms", "0"),
    ("retention.ms", "-1"),
];

async fn start(nodes: u32, settings: &[(&str, &str)]) -> (Cluster, PartitionKey) {
    let cluster = Cluster::start_with(nodes, tiered).await;
    let key = key_of(&create(&cluster.broker(1), "orders", settings).await, 0);
    (cluster, key)
}

fn beside_nodes(cluster: &Cluster, name: &str) -> PathBuf {
    cluster.data_dir(floe_model::NodeId(1)).with_file_name(name)
}

pub(crate) fn set_fault(cluster: &Cluster, fault: &str, is_on: bool) {
    match is_on {
        true => std::fs::write(beside_nodes(cluster, fault), "").unwrap(),
        false => std::fs::remove_file(beside_nodes(cluster, fault)).unwrap(),
    }
}

/// The files of all objects with records, sorted by offset.
fn objects(cluster: &Cluster) -> Vec<PathBuf> {
    let inside = |dir: &Path| {
        std::fs::read_dir(dir)
            .into_iter()
            .flatten()
            .map(|entry| entry.unwrap().path())
    };
    let groups = inside(&beside_nodes(cluster, "bucket")).flat_map(|dir| inside(&dir));
    let mut files: Vec<_> = groups.flat_map(|dir| inside(&dir)).collect();
    files.sort();
    files
}

/// The timestamps are not in the order of the offsets.
fn timestamp_of(batch: i64) -> i64 {
    1_000 + batch * 3 + batch * 37 % 41
}

/// Writes the batches with these numbers. Each has two records and about 1 KiB.
async fn write(cluster: &Cluster, key: PartitionKey, batches: Range<i64>) {
    write_at(cluster, key, batches, timestamp_of).await;
}

async fn write_at(
    cluster: &Cluster,
    key: PartitionKey,
    batches: Range<i64>,
    timestamp_ms: fn(i64) -> i64,
) {
    for number in batches {
        let value = format!("{number:500}");
        cluster
            .produce(
                key,
                &batch_of(timestamp_ms(number), &[&value, &value], None),
            )
            .await;
    }
}

pub(crate) async fn offset(
    cluster: &Cluster,
    key: PartitionKey,
    sought: OffsetSought,
) -> Option<i64> {
    let ask = |broker: Broker| async move {
        broker
            .list_offset(ListOffset {
                sought,
                ..end_of(key)
            })
            .await
    };
    somewhere(cluster, ask)
        .await
        .unwrap()
        .map(|found| found.offset.0)
}

/// Waits until the bucket alone has all records.
pub(crate) async fn all_remote(cluster: &Cluster, key: PartitionKey) {
    eventually("all records to leave the disks", async || {
        offset(cluster, key, OffsetSought::LocalStart).await
            == offset(cluster, key, OffsetSought::End).await
    })
    .await;
}

async fn read(
    broker: &Broker,
    key: PartitionKey,
    from: i64,
    wait_ms: u32,
) -> Result<Vec<StampedBatch>, Error> {
    let request = Fetch {
        isolation: Isolation::ReadCommitted,
        ..Fetch::from(fetch_request(key, Offset(from), wait_ms))
    };
    broker.fetch_from_replicas(request).await?.remove(0).outcome
}

/// Checks that a node serves exactly the batches of [`write`] that contain these offsets.
async fn assert_serves(broker: &Broker, key: PartitionKey, offsets: Range<i64>) {
    let mut next = offsets.start;
    while next < offsets.end {
        let attempt = async || {
            loop {
                match read(broker, key, next, 1_000).await {
                    Ok(batches) if !batches.is_empty() => return batches,
                    Err(error) if !error.is_retriable() => panic!("offset {next}: {error:?}"),
                    Ok(_) | Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
                }
            }
        };
        for batch in tokio::time::timeout(crate::harness::PATIENCE, attempt())
            .await
            .unwrap()
        {
            let found = (
                batch.base_offset().0,
                batch.header().max_timestamp_ms,
                batch.crc_is_valid(),
            );
            assert_eq!(found, (next / 2 * 2, timestamp_of(next / 2), true));
            next = batch.next_offset().0;
        }
    }
}

async fn alter(cluster: &Cluster, settings: &[(&str, &str)]) -> Result<(), Error> {
    let configs = settings
        .iter()
        .map(|(key, value)| ((*key).to_owned(), Some((*value).to_owned())));
    let request = AlterTopic {
        name: topic_name("orders"),
        configs: configs.collect(),
        partitions: None,
        request_id: RequestId(Env::real().unwrap().rng.bytes16()),
    };
    cluster.brokers()[0].alter_topic(request).await.map(drop)
}
