//! Calls that the disk refuses for now: tried again, and not all the time.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use floe_env::Env;
use floe_journal::StoreStatus;

use crate::refusing_disk::asking;
use crate::{GROUP, append, applied, create, disk, life, open, until};

/// While up, every open that `concerns` says is refused with `error`, and counted.
#[derive(Clone, Default)]
struct Refusal {
    is_up: Arc<AtomicBool>,
    count: Arc<AtomicU64>,
}

impl Refusal {
    fn env(&self, env: &Env, concerns: fn(&Path) -> bool, error: fn() -> io::Error) -> Env {
        let refusal = self.clone();
        asking(env, move |path| {
            if !refusal.is_up.load(Ordering::Relaxed) || !concerns(path) {
                return Ok(());
            }
            refusal.count.fetch_add(1, Ordering::Relaxed);
            Err(error())
        })
    }

    fn set(&self, is_up: bool) {
        self.is_up.store(is_up, Ordering::Relaxed);
    }

    fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|last| last == "log")
}

fn disk_full() -> io::Error {
    io::ErrorKind::StorageFull.into()
}

fn too_many_open_files() -> io::Error {
    io::Error::from_raw_os_error(24)
}

/// Refuses for ten seconds what `concerns` says, and counts the tries and the changes of status.
fn tries_on_a_full_disk(concerns: fn(&Path) -> bool) -> (u64, u64) {
    let (vfs, refusal) = (disk(), Refusal::default());
    let mut changes = 0;
    life(&vfs, async |env| {
        let journal = open(&refusal.env(env, concerns, disk_full)).await;
        let log = create(&journal, GROUP).await;
        until(|| journal.metrics().free_journal_segments >= 2).await;
        refusal.set(true);
        let mut status = journal.status();
        // Into the next journal segment, which is to be put on record.
        for index in 0..40 {
            append(&log, index, 1000).await.unwrap();
        }
        applied(&log, 39);
        let counting = async {
            while status.changed().await.is_ok() {
                changes += 1;
            }
        };
        let watched = tokio::time::timeout(Duration::from_secs(10), counting).await;
        assert!(watched.is_err(), "the journal ended");
        refusal.set(false);
        until(|| matches!(*journal.status().borrow(), StoreStatus::Healthy)).await;
        until(|| !log.segments().is_empty()).await;
        journal.shutdown().await.unwrap();
    });
    (refusal.count(), changes)
}

#[test]
fn a_segment_that_finds_the_disk_full_is_tried_again_only_now_and_then() {
    let (tries, changes) = tries_on_a_full_disk(is_segment);
    assert!((10..50).contains(&tries), "{tries}");
    assert_eq!(changes, 1, "full, once");
}

#[test]
fn a_journal_segment_that_cannot_be_put_on_record_is_tried_again_only_now_and_then() {
    let (refusals, changes) =
        tries_on_a_full_disk(|path| path.ends_with("node.meta.new") || path.ends_with("node.meta"));
    // Each try first replaces the file, and then overwrites it.
    let tries = refusals / 2;
    // Also with each step that does something else.
    assert!((10..200).contains(&tries), "{tries}");
    assert_eq!(changes, 1, "full, once");
}

#[test]
fn too_many_open_files_are_waited_out() {
    let (vfs, refusal) = (disk(), Refusal::default());
    life(&vfs, async |env| {
        let journal = open(&refusal.env(env, |_| true, too_many_open_files)).await;
        let log = create(&journal, GROUP).await;
        until(|| journal.metrics().free_journal_segments >= 2).await;
        // In the middle of all that comes after an entry, wherever that is.
        for index in 0..100 {
            append(&log, index, 1000).await.unwrap();
            applied(&log, index);
            tokio::time::sleep(Duration::from_micros(index * 300)).await;
            refusal.set(true);
            tokio::time::sleep(Duration::from_millis(40)).await;
            refusal.set(false);
            let status = journal.status().borrow().clone();
            assert!(matches!(status, StoreStatus::Healthy), "{status:?}");
        }
        assert!(refusal.count() > 10, "{}", refusal.count());
        let before = journal.metrics().checkpoints;
        until(|| journal.metrics().checkpoints > before).await;
        journal.shutdown().await.unwrap();
    });
    life(&vfs, async |env| {
        let journal = open(env).await;
        assert_eq!(journal.damaged_groups(), []);
    });
}
