//! A directory that was in use and has lost journal segments is not taken for one that never had
//! them; one that may do without them opens.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use floe_env::{CrashPlan, SimVfs, Vfs};
use floe_journal::offline::OfflineStore;
use floe_journal::repair::RepairError;
use floe_journal::{Damage, Journal, LogKind, OpenError};
use floe_model::{NodeId, RaftGroupId};

use crate::pressure::wrap_journal;
use crate::{GROUP, append, applied, config, create, disk, id, life, open, until};

const JOURNAL: &str = "/data/journal";

/// Removes the journal files that `goes` picks by their place; says how many there were.
fn remove_segments(vfs: &SimVfs, goes: impl Fn(usize) -> bool) -> usize {
    let files = vfs.list(Path::new(JOURNAL)).unwrap();
    for (place, file) in files.iter().enumerate() {
        if goes(place) {
            vfs.remove_file(&Path::new(JOURNAL).join(&file.name))
                .unwrap();
        }
    }
    files.len()
}

/// What a start and a look at the directory say is missing.
fn missing_segment(vfs: &SimVfs) -> Option<u64> {
    let mut missing = None;
    life(vfs, async |env| {
        let opened = Journal::open(config(), NodeId(1), env).await;
        missing = match opened.err() {
            Some(OpenError::Damaged {
                path,
                damage: Damage::JournalGap { seg_seq },
            }) => {
                assert_eq!(path, Path::new(JOURNAL));
                Some(seg_seq)
            }
            Some(other) => panic!("{other}"),
            None => None,
        };
    });
    vfs.crash(CrashPlan::Process);
    let offline = OfflineStore::open(Arc::new(vfs.clone()), Path::new("/data")).unwrap();
    let damage = missing.map(|seg_seq| Damage::JournalGap { seg_seq });
    assert_eq!(offline.journal_damage(), damage);
    missing
}

#[test]
fn a_journal_that_is_lost_right_after_the_first_group_was_made_is_missed() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        create(&journal, GROUP).await;
        assert_eq!(journal.metrics().checkpoints, 0);
    });
    vfs.crash(CrashPlan::LoseUnsynced);
    remove_segments(&vfs, |_| true);
    assert_eq!(missing_segment(&vfs), Some(1));
    vfs.remove_dir_all(Path::new(JOURNAL)).unwrap();
    assert_eq!(missing_segment(&vfs), Some(1));
}

#[test]
fn a_journal_that_is_lost_after_a_checkpoint_is_missed() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = create(&journal, GROUP).await;
        // Its first segments are long overwritten.
        wrap_journal(&log, 0).await;
        journal.shutdown().await.unwrap();
    });
    remove_segments(&vfs, |_| true);
    let missing = missing_segment(&vfs);
    assert!(missing > Some(8), "{missing:?}");
}

#[test]
fn every_single_live_segment_is_missed() {
    let stuck = || {
        let vfs = disk();
        life(&vfs, async |env| {
            let journal = open(env).await;
            let log = create(&journal, GROUP).await;
            let before = journal.metrics().checkpoints;
            for index in 0..12 {
                append(&log, index, 7000).await.unwrap();
            }
            // The image knows of the segments, whose entries nobody applied.
            applied(&log, 0);
            until(|| journal.metrics().checkpoints > before + 1).await;
        });
        vfs.crash(CrashPlan::Process);
        vfs
    };
    let files = remove_segments(&stuck(), |_| false);
    let live = (0..files).filter(|place| {
        let vfs = stuck();
        remove_segments(&vfs, |other| other == *place);
        missing_segment(&vfs).is_some()
    });
    assert!(live.count() >= 3, "of {files} files");
}

#[test]
fn a_directory_whose_journal_held_nothing_yet_opens_without_it() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        let cluster = floe_model::ClusterId([7; 16]);
        journal.set_cluster(cluster, "floe").await.unwrap();
        until(|| journal.metrics().free_journal_segments >= 2).await;
    });
    vfs.crash(CrashPlan::LoseUnsynced);
    remove_segments(&vfs, |_| true);
    assert_eq!(missing_segment(&vfs), None);
}

#[test]
fn a_journal_that_a_checkpoint_emptied_is_not_missed() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = create(&journal, GROUP).await;
        append(&log, 0, 1000).await.unwrap();
        applied(&log, 0);
        journal.shutdown().await.unwrap();
    });
    // A life that writes nothing: its last checkpoint frees what the one before left.
    life(&vfs, async |env| open(env).await.shutdown().await.unwrap());
    remove_segments(&vfs, |_| true);
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = journal.group(GROUP).unwrap();
        assert_eq!((log.is_damaged(), log.last_log_id()), (None, Some(id(0))));
    });
}

#[test]
fn repair_keeps_what_the_lost_journal_did_not_have_alone() {
    let vfs = disk();
    let late = RaftGroupId(1001);
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = create(&journal, GROUP).await;
        append(&log, 0, 1000).await.unwrap();
        applied(&log, 0);
        until(|| journal.metrics().checkpoints > 0).await;
        // Nothing but the journal knows that this group exists, and it has files.
        let log = create(&journal, late).await;
        append(&log, 0, 1000).await.unwrap();
        applied(&log, 0);
        until(|| !log.segments().is_empty()).await;
    });
    vfs.crash(CrashPlan::Process);
    remove_segments(&vfs, |_| true);
    assert!(missing_segment(&vfs).is_some());
    life(&vfs, async |env| {
        let repaired = floe_journal::repair::repair(Path::new("/data"), env).await;
        let error = repaired.unwrap_err();
        assert!(matches!(
            error,
            RepairError::Open(OpenError::DiskTooSmall { .. })
        ));
    });
    vfs.set_capacity(1 << 30);
    life(&vfs, async |env| {
        let repaired = floe_journal::repair::repair(Path::new("/data"), env).await;
        let given_up = repaired.unwrap();
        assert!(given_up.iter().any(|one| one.group == GROUP));
    });
    vfs.crash(CrashPlan::LoseUnsynced);
    life(&vfs, async |env| {
        let journal = open(env).await;
        assert_eq!(journal.groups(), [GROUP]);
        let log = journal.group(GROUP).unwrap();
        assert_eq!((log.is_damaged(), log.last_log_id()), (None, Some(id(0))));
        append(&log, 1, 10).await.unwrap();
        let again = journal.create_group(late, LogKind::Data, Bytes::new());
        assert_eq!(again.await.unwrap().last_log_id(), None);
    });
    let left = vfs.list(Path::new("/data/p/00000000000003e9"));
    assert!(left.is_ok_and(|files| files.is_empty()), "set aside");
}

#[test]
fn a_journal_without_any_image_cannot_be_repaired() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        create(&journal, GROUP).await;
    });
    vfs.crash(CrashPlan::Process);
    remove_segments(&vfs, |_| true);
    life(&vfs, async |env| {
        let repaired = floe_journal::repair::repair(Path::new("/data"), env).await;
        assert!(repaired.is_err(), "{repaired:?}");
    });
    assert_eq!(missing_segment(&vfs), Some(1));
}

#[test]
fn a_tool_reuses_the_journal_files_that_a_shutdown_has_freed() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        create(&journal, GROUP).await;
        journal.shutdown().await.unwrap();
        // The disk has no room for a file of the default size.
        for _ in 0..3 {
            let opened = floe_journal::repair::open_stopped(Path::new("/data"), env).await;
            opened.unwrap().shutdown().await.unwrap();
        }
    });
}
