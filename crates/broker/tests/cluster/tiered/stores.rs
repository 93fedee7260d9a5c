//! Stores that throttle, and buckets that lose or archive objects.

use floe_broker::{Restore, list_backups};
use floe_env::ListingPage;
use floe_model::NodeId;
use floe_rpc::Severity;

use super::backups::{backed_up, backup_with, bucket_of, files_in, restored, swept};
use super::*;
use crate::findings::{finding, found};

/// The records are uploaded, and stay on the replicas too.
const ALSO_LOCAL: [(&str, &str); 2] = [ONLY_REMOTE[0], ONLY_REMOTE[2]];
const OFF: [(&str, &str); 2] = [
    ("remote.storage.enable", "false"),
    ("remote.log.delete.on.disable", "true"),
];
/// The name of a partition's first object has this part.
const FIRST: &str = "/00000000000000000000-";
/// No listing of this many pages succeeds without a retry.
const PAGES: usize = 21;

/// Fails every twentieth request.
#[derive(Debug)]
struct Throttled {
    inner: Arc<dyn Bucket>,
    requests: AtomicU32,
    /// Objects whose names contain this cannot be read.
    archived: Option<String>,
}

impl Throttled {
    fn new(inner: Arc<dyn Bucket>) -> Self {
        Self {
            inner,
            requests: AtomicU32::new(0),
            archived: None,
        }
    }

    fn send<'a, T: Send + 'a>(
        &self,
        request: BoxFuture<'a, Result<T, BucketError>>,
    ) -> BoxFuture<'a, Result<T, BucketError>> {
        match self.requests.fetch_add(1, Ordering::Relaxed) % 40 {
            0 => Box::pin(async { Err(BucketError::Failed("SlowDown".to_owned())) }),
            20 => Box::pin(async { request.await.and(Err(BucketError::TimedOut)) }),
            _ => request,
        }
    }
}

impl fmt::Display for Throttled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.inner, f)
    }
}

impl Bucket for Throttled {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> BoxFuture<'_, Result<(), BucketError>> {
        self.send(self.inner.put(name, parts))
    }

    fn get(
        &self,
        name: &str,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'_, Result<Bytes, BucketError>> {
        if self
            .archived
            .as_ref()
            .is_some_and(|part| name.contains(part))
        {
            return Box::pin(async { Err(BucketError::Unreadable("archived".to_owned())) });
        }
        self.send(self.inner.get(name, range))
    }

    fn list(&self, folder: &str) -> BoxFuture<'_, Result<Listing, BucketError>> {
        let folder = folder.to_owned();
        Box::pin(Listing::from_pages(move |token| {
            self.list_page(&folder, token)
        }))
    }

    /// Only the last page has names.
    fn list_page(
        &self,
        folder: &str,
        token: Option<String>,
    ) -> BoxFuture<'_, Result<ListingPage, BucketError>> {
        let next_token = token.unwrap_or_default() + "x";
        if next_token.len() == PAGES {
            return self.send(self.inner.list_page(folder, None));
        }

        let page = ListingPage {
            names: Listing::default(),
            next_token: Some(next_token),
        };
        self.send(Box::pin(async { Ok(page) }))
    }

    fn delete(&self, names: Vec<String>) -> BoxFuture<'_, Result<(), BucketError>> {
        self.send(self.inner.delete(names))
    }
}

fn first_objects(cluster: &Cluster) -> Vec<PathBuf> {
    let mut files = files_in(&beside_nodes(cluster, "bucket"));
    files.retain(|it| it.to_str().unwrap().contains(FIRST));
    files
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_finishes_with_a_throttled_store_and_gives_up_only_an_archived_object() {
    let mut cluster = Cluster::start_with(1, backed_up).await;
    let key = key_of(&create(&cluster.broker(1), "orders", &ONLY_REMOTE).await, 0);
    write(&cluster, key, 0..10).await;
    let backup = backup_with(&cluster, &[("orders", 20)]).await;
    cluster.stop_node(NodeId(1)).await;
    cluster.wipe(NodeId(1));

    let mut bucket = Throttled::new(Arc::new(bucket_of(&cluster)));
    assert!(list_backups(&bucket).await.unwrap().contains(&backup));

    bucket.archived = Some(format!("-{:020}-", 20));
    let mut restore = Restore::load(&bucket, backup).await.unwrap();
    let losses = format!("{:?}", restore.salvage(true).await.unwrap());
    assert!(
        losses.contains("orders/0 ends at") && losses.contains("archived"),
        "{losses}"
    );
    let end = restore.partitions()[0].offsets.end.0;
    assert!((8..20).contains(&end), "{end}");

    let config = cluster.config(NodeId(1));
    let journal = floe_journal::JournalConfig {
        dir: config.data_dir,
        ..config.journal
    };
    restore
        .write(journal, NodeId(1), &Env::real().unwrap())
        .await
        .unwrap();
    cluster.start_node(NodeId(1)).await;
    assert_serves(&cluster.broker(1), key, 0..end).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_throttled_sweep_deletes_the_objects_of_a_topic_that_has_left_tiering() {
    let cluster = Cluster::start_with(1, |config| {
        swept(config);
        let inner = config.remote.bucket.take().unwrap();
        config.remote.bucket = Some(Arc::new(Throttled::new(inner)));
    })
    .await;
    let broker = cluster.broker(1);
    let key = key_of(&create(&broker, "orders", &ALSO_LOCAL).await, 0);
    let kept = key_of(&create(&broker, "kept", &ONLY_REMOTE).await, 0);
    write(&cluster, key, 0..1).await;
    write(&cluster, kept, 0..1).await;
    backup_with(&cluster, &[("orders", 2), ("kept", 2)]).await;
    all_remote(&cluster, kept).await;
    assert!(first_objects(&cluster).len() >= 2);

    alter(&cluster, &OFF).await.unwrap();
    eventually("a sweep", async || first_objects(&cluster).len() == 1).await;

    assert_serves(&broker, key, 0..2).await;
    assert_serves(&broker, kept, 0..2).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn turning_tiering_off_and_on_without_a_pause_uploads_the_local_records_again() {
    let cluster = Cluster::start_with(3, |config| {
        backed_up(config);
        config.retention_check = Duration::from_secs(1);
    })
    .await;
    let key = key_of(&create(&cluster.broker(1), "orders", &ALSO_LOCAL).await, 0);
    write(&cluster, key, 0..1).await;
    let is_listed = || {
        let manifests = cluster.broker(1).remote_manifests();
        manifests.iter().any(|it| it.2.end().is_some())
    };
    eventually("an upload", async || is_listed()).await;

    for object in first_objects(&cluster) {
        std::fs::remove_file(object).unwrap();
    }
    alter(&cluster, &OFF).await.unwrap();
    alter(&cluster, &ALSO_LOCAL).await.unwrap();
    eventually("another upload", async || {
        is_listed() && !first_objects(&cluster).is_empty()
    })
    .await;

    let backup = backup_with(&cluster, &[("orders", 2)]).await;
    let copy = restored(&cluster, backup, 1, tiered).await;
    assert_serves(&copy.broker(1), key, 0..2).await;
    copy.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_reports_a_lost_object_of_its_ancestor() {
    let mut cluster = Cluster::start_with(1, backed_up).await;
    let key = key_of(&create(&cluster.broker(1), "orders", &ONLY_REMOTE).await, 0);
    write(&cluster, key, 0..10).await;
    let backup = backup_with(&cluster, &[("orders", 20)]).await;
    cluster.stop_node(NodeId(1)).await;

    let copy = restored(&cluster, backup, 1, swept).await;
    let lost = first_objects(&cluster).remove(0);
    std::fs::remove_file(&lost).unwrap();

    let name = lost.file_name().unwrap().to_str().unwrap();
    found(
        &copy.broker(1),
        "remote_objects_missing",
        Severity::Error,
        &[name],
    )
    .await;
    let status = copy.broker(1).remote_status().await;
    assert_eq!(status.topics[0].lost_offsets, name[21..41].parse().ok());
    copy.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disabled_uploads_are_reported_while_they_suspend_local_retention() {
    const FINDING: &str = "local_retention_suspended";
    let (cluster, key) = start(1, &ONLY_REMOTE).await;
    let broker = cluster.broker(1);

    alter(&cluster, &[("remote.log.copy.disable", "true")])
        .await
        .unwrap();
    write(&cluster, key, 0..1).await;
    found(&broker, FINDING, Severity::Warning, &["orders"]).await;

    alter(&cluster, &[("local.retention.ms", "-2")])
        .await
        .unwrap();
    eventually("the finding to end", async || {
        finding(&broker, FINDING).is_none()
    })
    .await;
    cluster.stop().await;
}
