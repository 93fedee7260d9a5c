//! Segments reach the disk in large writes, and never so much at once that the journal waits long.

use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_journal::{Journal, JournalConfig};
use floe_model::NodeId;

use super::watched_disk::watched;
use super::{
    GROUP, append, applied, config, config_for_large_entries, create, disk, life, replicate, until,
};

#[test]
fn no_file_has_much_to_sync_at_once() {
    const MIB: u64 = 1 << 20;
    life(&disk(), async |env| {
        let (env, cache) = watched(env);
        let config = JournalConfig {
            checkpoint_interval_ms: 3_600_000,
            ..config_for_large_entries()
        };
        let journal = Journal::open(config, NodeId(1), &env).await.unwrap();
        let log = create(&journal, GROUP).await;
        for index in 0..80 {
            append(&log, index, 100_000).await.unwrap();
            applied(&log, index);
        }
        until(|| journal.metrics().segment_bytes_written > 7 * MIB).await;
        until(|| journal.metrics().free_journal_segments >= 2).await;
        let most_bytes = cache.most_bytes.load(Ordering::Relaxed);
        assert!((MIB / 4..=2 * MIB).contains(&most_bytes), "{most_bytes}");
    });
}

#[test]
fn small_entries_become_one_write_to_their_segment() {
    life(&disk(), async |env| {
        let (env, cache) = watched(env);
        let config = JournalConfig {
            partition_segment_bytes: 1 << 20,
            checkpoint_interval_ms: 3_600_000,
            ..config()
        };
        let journal = Journal::open(config, NodeId(1), &env).await.unwrap();
        let log = create(&journal, GROUP).await;
        for index in 0..20 {
            append(&log, index, 100).await.unwrap();
            applied(&log, index);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        until(|| journal.metrics().unwritten_bytes == 0).await;
        assert_eq!(cache.segment_writes.load(Ordering::Relaxed), 1);
    });
}

#[test]
fn only_a_leader_keeps_its_segments_in_the_page_cache() {
    for (is_leader, has_direct_io) in [(true, true), (false, true), (false, false)] {
        let vfs = disk();
        vfs.set_refuses_direct(!has_direct_io);
        life(&vfs, async |env| {
            let (env, cache) = watched(env);
            let config = config_for_large_entries();
            let journal = Journal::open(config, NodeId(1), &env).await.unwrap();
            let log = create(&journal, GROUP).await;
            for index in 0..80 {
                match is_leader {
                    true => append(&log, index, 50_000).await.unwrap(),
                    false => assert!(replicate(&log, index, 50_000).await),
                }
                applied(&log, index);
                // With a backlog, a leader would bypass the page cache too.
                until(|| journal.metrics().unwritten_bytes <= 512 << 10).await;
            }
            journal.shutdown().await.unwrap();
            let cached_bytes = cache.cached_segment_bytes.load(Ordering::Relaxed);
            match is_leader || !has_direct_io {
                true => assert!(cached_bytes > 4_000_000, "{cached_bytes}"),
                false => assert!(cached_bytes < 400_000, "{cached_bytes}"),
            }
            let last_evicted = cache.evicted.lock().pop();
            assert_eq!(last_evicted.is_none(), is_leader);
            let spares_older_part = last_evicted.is_none_or(|range| range.start > 0);
            assert!(spares_older_part);
        });
    }
}
