//! The files of a deleted group go, whatever else happens to them or to the process.

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use floe_env::{CrashPlan, Env, OpenMode, SimVfs, Vfs as _};
use floe_journal::{Journal, JournalConfig, ReadError, StoreError, StoreStatus};
use floe_model::{LogIndex, NodeId, Offset};

use crate::damage::sealed_segments;
use crate::refusing_disk::asking;
use crate::{GROUP, append, applied, config, create, disk, id, life, open, until};

const FIRST_SEGMENT: &str = "00000000000000000000.log";

fn group_dir(dir: &Path) -> PathBuf {
    dir.join("p").join(format!("{:016x}", GROUP.0))
}

/// A disk with a group that was deleted by the last change that `budget` allowed.
fn deleted_within(budget: u64) -> Option<SimVfs> {
    let vfs = disk();
    sealed_segments(&vfs);
    let mut is_deleted = false;
    life(&vfs, async |env| {
        let journal = open(env).await;
        until(|| journal.metrics().free_journal_segments >= 2).await;
        vfs.set_budget(Some(budget));
        is_deleted = journal.delete_group(GROUP).await.is_ok();
    });
    vfs.crash(CrashPlan::Process);
    is_deleted.then_some(vfs)
}

#[test]
fn what_a_process_left_of_a_deleted_group_the_next_one_removes() {
    let vfs = (0..).find_map(deleted_within).unwrap();
    let has_files = || {
        let listed = vfs.list(&group_dir(Path::new("/data")));
        listed.is_ok_and(|files| !files.is_empty())
    };
    assert!(has_files(), "nothing was left");
    life(&vfs, async |env| {
        let journal = open(env).await;
        assert!(journal.is_deleted(GROUP));
        until(|| !has_files()).await;
    });
}

/// On real threads: a state file is about to get its name when the group is deleted.
#[tokio::test]
async fn a_group_is_deleted_while_its_state_is_saved() {
    let dir = tempfile::tempdir().unwrap();
    let config = JournalConfig {
        dir: dir.path().to_owned(),
        disk_reserve_bytes: 0,
        ..config()
    };
    let group_dir = group_dir(dir.path());
    let (saving, mut is_saving) = tokio::sync::mpsc::channel(1);
    let (go_on, may_go_on) = std::sync::mpsc::channel::<()>();
    let may_go_on = Mutex::new(may_go_on);
    let env = asking(&Env::real().unwrap(), move |path| {
        if path.extension().is_some_and(|last| last == "state") {
            saving.try_send(()).unwrap();
            // Ends when the test lets go of its side.
            let _ended = may_go_on.lock().unwrap().recv();
        }
        Ok(())
    });
    let journal = Journal::open(config, NodeId(1), &env).await.unwrap();
    let log = create(&journal, GROUP).await;
    append(&log, 0, 10).await.unwrap();
    applied(&log, 0);
    let saver = log.clone();
    let save = async move { saver.save_state(id(0), Bytes::new()).await };
    let save = env.spawn.task(save);
    is_saving.recv().await.unwrap();
    let deleter = journal.clone();
    let delete = async move { deleter.delete_group(GROUP).await };
    let delete = env.spawn.task(delete);
    // Long enough for the directory to go, if nothing keeps it.
    tokio::time::sleep(Duration::from_millis(300)).await;
    drop(go_on);
    delete.await.unwrap().unwrap();
    let saved = save.await.unwrap();
    assert!(
        matches!(saved, Ok(_) | Err(StoreError::Deleted(_))),
        "{saved:?}"
    );
    let again = log.save_state(id(0), Bytes::new()).await;
    assert!(again.is_err(), "{again:?}");
    until(|| !group_dir.exists()).await;
    assert!(matches!(*journal.status().borrow(), StoreStatus::Healthy));
    journal.shutdown().await.unwrap();
}

/// The test's own descriptor shows what happens to the file after its name is gone.
#[tokio::test]
async fn the_segment_of_a_deleted_group_is_truncated_before_it_is_closed() {
    let dir = tempfile::tempdir().unwrap();
    let config = JournalConfig {
        dir: dir.path().to_owned(),
        disk_reserve_bytes: 0,
        ..config()
    };
    let env = Env::real().unwrap();
    let journal = Journal::open(config, NodeId(1), &env).await.unwrap();
    let log = create(&journal, GROUP).await;
    append(&log, 0, 10).await.unwrap();
    applied(&log, 0);
    let path = group_dir(dir.path()).join(FIRST_SEGMENT);
    until(|| path.exists()).await;
    let segment = env.vfs.open(&path, OpenMode::WRITE).unwrap();
    segment.set_len(3 << 20).unwrap();
    journal.delete_group(GROUP).await.unwrap();
    until(|| segment.len_bytes().unwrap() == 0).await;
    journal.shutdown().await.unwrap();
}

#[test]
fn a_read_of_a_segment_that_is_purged_and_truncated_meanwhile_reports_no_damage() {
    let vfs = disk();
    sealed_segments(&vfs);
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = journal.group(GROUP).unwrap();
        let mut read = std::pin::pin!(log.read_entries(LogIndex(0)..LogIndex(1), 1));
        assert!(futures::poll!(&mut read).is_pending());
        let upto = log.advance_log_start(Offset(i64::MAX)).unwrap();
        log.purge(upto).unwrap();
        let path = group_dir(Path::new("/data")).join(FIRST_SEGMENT);
        vfs.open(&path, OpenMode::WRITE)
            .unwrap()
            .set_len(0)
            .unwrap();
        let read = read.await;
        assert!(matches!(read, Err(ReadError::Purged { .. })), "{read:?}");
        assert_eq!(log.is_damaged(), None);
    });
}
