//! Damage in the journal matters only to the groups that still need that part.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use floe_env::{CrashPlan, Env, OpenMode, SimVfs, Vfs as _};
use floe_journal::{Journal, JournalConfig};
use floe_model::{Level, NodeId, RaftGroupId};

use crate::{GROUP, append, applied, checkpoint, config, create, disk, id, life, until, vote};

/// The group with an uncommitted entry, which exists only in the journal.
const WAITING: RaftGroupId = RaftGroupId(1001);

async fn open(env: &Env) -> Journal {
    let config = JournalConfig {
        journal_bytes: 4 << 20,
        journal_segment_bytes: 256 << 10,
        ..config()
    };
    Journal::open(config, NodeId(1), env).await.unwrap()
}

/// A crashed disk whose votes name the parts of its journal.
fn history(level: Level) -> SimVfs {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        journal.seal(level).await.unwrap();
        let log = create(&journal, GROUP).await;
        let waiting = create(&journal, WAITING).await;

        vote(&log, "superseded").await;
        vote(&log, "obsolete").await;
        append(&log, 0, 100).await.unwrap();
        applied(&log, 0);
        append(&waiting, 0, 100).await.unwrap();
        vote(&waiting, "needed by one").await;
        until(|| !log.segments().is_empty()).await;
        checkpoint(&journal, &log).await;

        vote(&waiting, "uncovered").await;
        append(&log, 1, 100).await.unwrap();
    });
    vfs.crash(CrashPlan::Process);
    vfs
}

/// The file and position of a vote.
fn find(vfs: &SimVfs, vote: &str) -> (PathBuf, u64) {
    let dir = Path::new("/data/journal");
    let mut paths = vfs
        .list(dir)
        .unwrap()
        .into_iter()
        .map(|file| dir.join(file.name));

    let found = paths.find_map(|path| {
        let bytes = vfs
            .open(&path, OpenMode::READ)
            .unwrap()
            .read_vec(256 << 10, 0)
            .unwrap();
        let at = bytes
            .windows(vote.len())
            .position(|it| it == vote.as_bytes())?;
        Some((path, at as u64))
    });
    found.unwrap()
}

fn damaged_groups(vfs: &SimVfs) -> Vec<RaftGroupId> {
    let mut damaged = Vec::new();
    life(vfs, async |env| {
        let journal = open(env).await;
        damaged.extend(journal.damaged_groups().into_iter().map(|(id, _)| id));

        let log = journal.group(GROUP).unwrap();
        if log.is_damaged().is_none() {
            assert_eq!(log.vote(), Some(Bytes::from_static(b"obsolete")));
            assert_eq!(log.last_log_id(), Some(id(1)));
        }
        journal.shutdown().await.unwrap();
    });
    damaged
}

#[test]
fn a_damaged_bundle_affects_only_the_groups_that_may_need_it() {
    for (level, vote, expected) in [
        (Level::EXTENDED_CHECKPOINTS, "obsolete", vec![]),
        (Level::EXTENDED_CHECKPOINTS, "needed by one", vec![WAITING]),
        (
            Level::EXTENDED_CHECKPOINTS,
            "uncovered",
            vec![GROUP, WAITING],
        ),
        (Level::SCHEMAS, "obsolete", vec![GROUP, WAITING]),
    ] {
        let vfs = history(level);
        let (path, at) = find(&vfs, vote);
        assert!(vfs.flip_bit(&path, at - 30, 0));

        for start in 0..3 {
            assert_eq!(damaged_groups(&vfs), expected, "{vote}, start {start}");
        }
    }
}

#[test]
fn an_obsolete_payload_may_be_wrong_or_unreadable() {
    let vfs = history(Level::EXTENDED_CHECKPOINTS);
    let (path, at) = find(&vfs, "obsolete");

    assert!(vfs.flip_bit(&path, at, 0));
    assert_eq!(damaged_groups(&vfs), []);

    assert!(vfs.set_unreadable(&path, at..at + 1));
    assert_eq!(damaged_groups(&vfs), []);
    assert!(vfs.failed_reads() > 0);
}

#[test]
fn a_journal_that_ends_within_its_obsolete_part_may_have_lost_more() {
    let vfs = history(Level::EXTENDED_CHECKPOINTS);
    let (path, at) = find(&vfs, "obsolete");
    vfs.open(&path, OpenMode::WRITE)
        .unwrap()
        .set_len(at - at % 4096)
        .unwrap();
    vfs.remove_file(Path::new("/data/journal.end")).unwrap();

    assert_eq!(damaged_groups(&vfs), [GROUP, WAITING]);
}
