//! Another program deletes files of a running store.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use floe_env::{CrashPlan, Env, OpenMode, SimVfs, Vfs as _};
use floe_journal::repair::{GapPolicy, LogPlan, inspect, repair_with};
use floe_journal::{Damage, Journal, JournalConfig, LogKind, StoreStatus};
use floe_model::{Level, LogIndex, NodeId, RaftGroupId};

use super::replicas::{PERIOD, Replica, expected, healing, three};
use crate::compaction::history::DIR;
use crate::pressure::wrap_journal;
use crate::{GROUP, append, applied, config, create, disk, id, life, open, until};

/// Runs `work` while the store looks for deleted files.
async fn watching(journal: &Journal, work: impl Future<Output = ()>) {
    tokio::select! {
        biased;
        () = work => {}
        () = journal.watch_files() => unreachable!(),
    }
}

fn exists(vfs: &SimVfs, path: &Path) -> bool {
    vfs.open(path, OpenMode::READ).is_ok()
}

async fn repair_with_gaps(env: &Env) {
    let dir = Path::new("/data");
    let damages = inspect(dir, env).await.unwrap().damages;
    let plan = LogPlan {
        gaps: GapPolicy::InSegments,
        ..LogPlan::default()
    };

    repair_with(dir, env, damages, BTreeMap::from([(GROUP, plan)]))
        .await
        .unwrap();
}

#[test]
fn an_open_segment_is_restored_whenever_it_is_deleted() {
    let vfs = disk();
    life(&vfs, async |env| {
        let one = Replica::open(env, &vfs, LogKind::Data, 64).await.unwrap();
        one.fill(3).await;
        until(|| one.journal.metrics().checkpoints > 0).await;
        let path = one.files(".log").remove(0);

        vfs.remove_file(&path).unwrap();
        watching(&one.journal, until(|| exists(&vfs, &path))).await;
        assert_eq!(one.journal.deleted_file().as_ref(), Some(&path));

        // The first of these writes goes through the descriptor, and the second is large enough for direct I/O.
        for count in [4, 16] {
            vfs.remove_dir_all(DIR.as_ref()).unwrap();
            one.fill(count).await;
            until(|| exists(&vfs, &path)).await;
        }
        wrap_journal(&create(&one.journal, RaftGroupId(1001)).await, 0).await;
    });
    vfs.crash(CrashPlan::LoseUnsynced);

    life(&vfs, async |env| {
        let one = Replica::open(env, &vfs, LogKind::Data, 64).await.unwrap();
        assert_eq!(one.log.last_log_id(), Some(expected(15).log_id()));
        assert!(one.is_readable().await);
    });
}

#[test]
fn entries_that_went_into_a_deleted_segment_survive_the_reuse_of_the_journal() {
    let deletions: [fn(&Replica); 3] = [
        |one| one.remove(".log", 0),
        |one| one.vfs.remove_dir_all(DIR.as_ref()).unwrap(),
        |one| {
            let path = one.files(".log").remove(0);
            one.vfs
                .rename(&path, &path.with_extension("log.1"))
                .unwrap();
            one.vfs.open(&path, OpenMode::CREATE).unwrap();
        },
    ];

    // A deleted segment cannot be restored once a restart has closed it, and a replaced one never.
    for (nth, is_open) in [(0, false), (1, false), (2, false), (2, true)] {
        let vfs = disk();
        life(&vfs, async |env| {
            let mut one = Replica::open(env, &vfs, LogKind::Data, 64).await.unwrap();
            one.fill(3).await;
            until(|| one.journal.metrics().checkpoints > 0).await;

            if !is_open {
                one = one.restart(env, |_| {}).await;
            }
            deletions[nth](&one);
            one.fill(6).await;
            until(|| one.journal.damaged_groups() == [(GROUP, true)]).await;
            assert_eq!(one.log.is_damaged(), Some(Damage::Missing));
            assert!(one.journal.deleted_file().unwrap().starts_with(DIR));

            wrap_journal(&create(&one.journal, RaftGroupId(1001)).await, 0).await;
        });
        vfs.crash(CrashPlan::LoseUnsynced);

        life(&vfs, async |env| {
            repair_with_gaps(env).await;

            let journal = open(env).await;
            let log = journal.group(GROUP).unwrap();
            let later = log.read_entries(LogIndex(3)..LogIndex(6), 1 << 20).await;
            assert_eq!(later.unwrap(), [3, 4, 5].map(expected));
        });
    }
}

#[test]
fn the_deleted_files_of_a_quiet_log_are_found_without_a_read_and_healed() {
    for suffix in [".log", ".state"] {
        life(&disk(), async |env| {
            let [one, second, third] = three(env, LogKind::Data).await;
            let files = one.files(suffix);
            for path in &files {
                one.vfs.remove_file(path).unwrap();
            }

            watching(&one.journal, until(|| one.log.has_suspects())).await;
            assert!(files.contains(&one.journal.deleted_file().unwrap()));

            healing(&[&one, &second, &third], until(|| !one.log.has_suspects())).await;
            assert!(files.iter().all(|path| exists(&one.vfs, path)));
            assert!(one.is_readable().await);

            tokio::time::sleep(200 * PERIOD).await;
            assert_eq!(one.journal.deleted_file(), None);
        });
    }
}

#[test]
fn the_checks_continue_behind_many_other_logs_after_their_first_round() {
    let vfs = disk();
    life(&vfs, async |env| {
        let one = Replica::open(env, &vfs, LogKind::Data, 64).await.unwrap();
        one.fill(3).await;
        until(|| one.journal.metrics().checkpoints > 0).await;
        let path = one.files(".log").remove(0);

        for number in 1..=100 {
            create(&one.journal, RaftGroupId(GROUP.0 - number)).await;
        }
        watching(&one.journal, tokio::time::sleep(Duration::from_secs(3))).await;

        vfs.remove_file(&path).unwrap();
        watching(&one.journal, until(|| one.journal.deleted_file().is_some())).await;
        assert_eq!(one.journal.deleted_file(), Some(path));
    });
}

#[test]
fn the_journal_and_the_other_files_of_the_node_are_restored() {
    let vfs = disk();
    let dir = Path::new("/data");
    life(&vfs, async |env| {
        let roomy = JournalConfig {
            journal_bytes: 1 << 20,
            ..config()
        };
        let journal = Journal::open(roomy, NodeId(1), env).await.unwrap();
        let log = create(&journal, GROUP).await;
        for index in 0..8 {
            append(&log, index, 7000).await.unwrap();
        }
        applied(&log, 0);
        until(|| journal.metrics().checkpoints > 0).await;
        assert!(journal.metrics().used_journal_segments > 1);

        vfs.remove_dir_all(&dir.join("journal")).unwrap();
        for name in ["node.meta", "starts", "ckpt.1"] {
            vfs.remove_file(&dir.join(name)).unwrap();
        }
        vfs.sync_dir(dir).unwrap();

        watching(&journal, until(|| journal.metrics().checkpoints > 1)).await;
        assert!(journal.deleted_file().is_some());
        for index in 8..16 {
            append(&log, index, 7000).await.unwrap();
        }
    });
    vfs.crash(CrashPlan::LoseUnsynced);

    assert!(exists(&vfs, &dir.join("starts")));
    life(&vfs, async |env| {
        let log = open(env).await.group(GROUP).unwrap();
        assert_eq!((log.is_damaged(), log.last_log_id()), (None, Some(id(15))));
    });
}

#[test]
fn a_deleted_marker_does_not_commit_the_entries_of_its_segment() {
    for is_noticed in [true, false] {
        let vfs = disk();
        let marker = Path::new(DIR).join("00000000000000000000.uncommitted");
        life(&vfs, async |env| {
            let through = JournalConfig {
                write_through_bytes: 1,
                ..config()
            };
            let journal = Journal::open(through, NodeId(1), env).await.unwrap();
            journal.seal(Level::NEWEST).await.unwrap();
            let log = create(&journal, GROUP).await;
            append(&log, 0, 100).await.unwrap();
            applied(&log, 0);
            until(|| !log.segments().is_empty()).await;
            append(&log, 1, 100).await.unwrap();
            until(|| exists(&vfs, &marker)).await;
            append(&log, 2, 100).await.unwrap();
            assert!(journal.metrics().bytes_written_once > 0);

            vfs.remove_file(&marker).unwrap();
            if is_noticed {
                watching(&journal, until(|| exists(&vfs, &marker))).await;
            }
        });
        vfs.crash(CrashPlan::Process);

        life(&vfs, async |env| {
            let log = open(env).await.group(GROUP).unwrap();
            assert_eq!(log.applied_floor(), Some(id(0)));
            assert_eq!(log.last_log_id(), Some(id(2)));
        });
    }
}

#[test]
fn a_store_without_its_data_directory_stops() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        create(&journal, GROUP).await;

        vfs.remove_dir_all(Path::new("/data")).unwrap();
        let is_stopped = || matches!(*journal.status().borrow(), StoreStatus::Poisoned { .. });
        watching(&journal, until(is_stopped)).await;
    });
}
