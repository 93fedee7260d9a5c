//! A follower keeps receiving records while its disk is full.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use floe_env::{CrashPlan, Vfs as _};
use floe_journal::{Journal, JournalConfig};
use floe_model::{NodeId, Offset};

use super::{GROUP, applied, config_for_large_entries, create, disk, id, life, replicate, until};

#[test]
fn a_followers_backlog_leaves_half_of_the_reserve_for_compaction() {
    const RESERVE_BYTES: u64 = 2 << 20;
    let vfs = disk();
    let free_bytes = || vfs.available_bytes(Path::new("/data")).unwrap();
    life(&vfs, async |env| {
        let config = JournalConfig {
            disk_reserve_bytes: RESERVE_BYTES,
            ..config_for_large_entries()
        };
        let journal = Journal::open(config, NodeId(1), env).await.unwrap();
        until(|| journal.metrics().free_journal_segments >= 2).await;
        let log = create(&journal, GROUP).await;
        until(|| journal.metrics().free_journal_segments >= 2).await;
        vfs.set_capacity((64 << 20) - free_bytes() + RESERVE_BYTES);
        for index in 0..30 {
            assert!(replicate(&log, index, 100_000).await);
            applied(&log, index);
        }
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert!(free_bytes() > RESERVE_BYTES * 2 / 5, "{}", free_bytes());
        vfs.set_capacity(64 << 20);
        until(|| journal.metrics().unwritten_bytes == 0 && log.admit(1).is_ok()).await;
    });
}

#[test]
fn a_backlog_leaves_journal_space_for_a_snapshot_even_after_a_restart() {
    const PATIENCE: Duration = Duration::from_secs(10);
    let config = || JournalConfig {
        journal_bytes: 64 << 20,
        tail_bytes: 64 << 20,
        disk_reserve_bytes: 8 << 20,
        ..config_for_large_entries()
    };
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = Journal::open(config(), NodeId(1), env).await.unwrap();
        let log = create(&journal, GROUP).await;
        until(|| journal.metrics().free_journal_segments >= 2).await;
        for index in (0..1000).take_while(|_| log.has_space_for_replicated_records(100_000)) {
            if index == 100 {
                tokio::time::sleep(PATIENCE).await;
                // Less than one journal file stays free.
                let free_bytes = vfs.available_bytes(Path::new("/data")).unwrap();
                vfs.set_capacity((64 << 20) - free_bytes + (3 << 20));
            }
            let stored = tokio::time::timeout(PATIENCE, replicate(&log, index, 100_000)).await;
            assert_eq!(stored, Ok(true), "entry {index}");
            applied(&log, index);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(journal.metrics().free_journal_segments, 0);
        assert!(log.has_space_for_replicated(100), "commands are accepted");
    });
    vfs.crash(CrashPlan::Process);
    life(&vfs, async |env| {
        let journal = Journal::open(config(), NodeId(1), env).await.unwrap();
        let log = journal.group(GROUP).unwrap();
        until(|| log.admit(1).is_err() && log.has_space_for_snapshot(100)).await;
        assert!(!log.has_space_for_snapshot(3 << 20));
        let reset = log.reset(id(2000), Offset(2001), Bytes::from_static(b"state"));
        tokio::time::timeout(PATIENCE, reset)
            .await
            .unwrap()
            .unwrap();
        until(|| log.admit(1).is_ok()).await;
    });
}
