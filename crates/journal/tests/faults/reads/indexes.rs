//! The indexes of closed segments stay within their limit, however many segments are read.

use floe_journal::JournalConfig;

use super::{VALUE_BYTES, config, fetch_one, fill, open};
use crate::{GROUP, disk, life, until};

const SEGMENTS: u64 = 12;
const SEGMENT_ENTRIES: u64 = 16;
/// Each entry has a point.
const INDEX_BYTES: u64 = 32 * SEGMENT_ENTRIES;

#[test]
fn a_replay_keeps_only_the_indexes_that_fit_and_evicts_the_least_recently_used() {
    let vfs = disk();
    life(&vfs, async |env| {
        let config = JournalConfig {
            partition_segment_bytes: 1 << 20,
            index_cache_bytes: 3 * INDEX_BYTES,
            ..config()
        };
        let (journal, log) = open(env, config).await;
        fill(&log, (SEGMENTS + 2) * SEGMENT_ENTRIES, VALUE_BYTES).await;

        let read_segment = async |nth: u64| {
            let before_bytes = vfs.bytes_read();
            fetch_one(&log, nth * SEGMENT_ENTRIES + 1).await;
            vfs.bytes_read() - before_bytes
        };
        let with_index_bytes = read_segment(0).await;

        for nth in 1..SEGMENTS {
            read_segment(nth).await;
            let cached_bytes = journal.metrics().index_cache_bytes;
            assert_eq!(cached_bytes, (nth + 1).min(3) * INDEX_BYTES);
            assert!(read_segment(0).await + INDEX_BYTES < with_index_bytes);
        }
        assert_eq!(read_segment(1).await, with_index_bytes);

        journal.delete_group(GROUP).await.unwrap();
        until(|| journal.metrics().index_cache_bytes == 0).await;
    });
}
