//! A follower keeps receiving records while its disk is full.

use std::path::Path;
use std::time::Duration;

use floe_env::Vfs as _;
use floe_journal::{Journal, JournalConfig};
use floe_model::NodeId;

use super::{GROUP, applied, config_for_large_entries, create, disk, life, replicate, until};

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
