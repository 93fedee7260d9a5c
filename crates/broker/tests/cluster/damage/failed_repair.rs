//! A repair that fails partway never leaves a node that starts without its loss having been reported.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use floe_broker::{begin_repair, repair};
use floe_env::{DirEntry, DirLock, Env, OpenMode, Vfs, VfsFile};
use floe_journal::OpenError;
use floe_journal::repair::open_stopped;
use floe_model::Offset;

use crate::harness::{batch, create_topic, key_of};
use crate::transactions::repair::{ALL, PARTITION, damage, started, stop_all};

/// The real disk, on which the directory can be locked only so many times. Each step of a repair locks it.
struct FailingDisk {
    real: Arc<dyn Vfs>,
    locks_left: AtomicI32,
}

impl Vfs for FailingDisk {
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        match self.locks_left.fetch_sub(1, Ordering::Relaxed) > 0 {
            true => self.real.lock(path),
            false => Err(io::Error::other("injected")),
        }
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn VfsFile>> {
        self.real.open(path, mode)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.real.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.real.list(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.real.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.real.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.real.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.real.sync_dir(path)
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        self.real.available_bytes(path)
    }

    fn size_bytes(&self, path: &Path) -> io::Result<u64> {
        self.real.size_bytes(path)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_does_not_start_until_every_step_of_its_repair_has_succeeded() {
    for node_count in [1, 3] {
        let mut cluster = started(node_count).await;
        let key = key_of(&create_topic(&cluster.broker(1), "orders", 1).await, 0);
        for value in ["first", "rotten", "third"] {
            cluster.produce(key, &batch(&[value], None)).await;
        }
        stop_all(&mut cluster).await;
        // A shutdown copies the records to the segment.
        let (dir, real) = (cluster.data_dir(ALL[0]), Env::real().unwrap());
        open_stopped(&dir, &real)
            .await
            .unwrap()
            .shutdown()
            .await
            .unwrap();
        damage(&cluster, ALL[0], PARTITION, b"rotten");
        let segment = cluster.segments(ALL[0], PARTITION).remove(0);
        let damaged = std::fs::read(&segment).unwrap();
        let (mut locks, mut refusals) = (0, 0);
        let report = loop {
            let vfs = Arc::new(FailingDisk {
                real: real.vfs.clone(),
                locks_left: AtomicI32::new(locks),
            });
            let failing = Env {
                vfs,
                ..real.clone()
            };
            if let Ok(report) = Box::pin(begin_repair(&dir, &failing)).await {
                break report;
            }
            if std::fs::read(&segment).unwrap() != damaged {
                let refusal = open_stopped(&dir, &real).await.err();
                assert!(
                    matches!(refusal, Some(OpenError::RepairUnfinished { .. })),
                    "{locks}: {refusal:?}"
                );
                refusals += 1;
            }
            locks += 1;
            assert!(locks < 50);
        };
        assert!(refusals >= 3, "{refusals}");
        assert_eq!(report.groups[0].gaps, vec![Offset(1)..Offset(2); 1]);
        // The caller may fail to report the loss.
        let refusal = open_stopped(&dir, &real).await.err();
        assert!(
            matches!(refusal, Some(OpenError::RepairUnfinished { .. })),
            "{refusal:?}"
        );
        let repeated = Box::pin(repair(&dir, &real)).await.unwrap();
        assert_eq!(repeated.groups[0].gaps, report.groups[0].gaps);
        open_stopped(&dir, &real)
            .await
            .unwrap()
            .shutdown()
            .await
            .unwrap();
        cluster.stop().await;
    }
}
