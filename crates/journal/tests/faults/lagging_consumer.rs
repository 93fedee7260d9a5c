//! A consumer that reads partition segments causes no more disk reads than it needs, and finds them already started.

use floe_journal::Journal;
use floe_model::{NodeId, Offset};

use super::watched_disk::watched;
use super::{GROUP, append, applied, config_for_large_entries, create, disk, life, until};

const VALUE_BYTES: usize = 400_000;
const FETCH_BYTES: usize = 1 << 20;

#[test]
fn a_fetch_reads_only_the_batches_that_fit_and_starts_reading_the_next_ones() {
    let vfs = disk();
    life(&vfs, async |env| {
        let (env, cache) = watched(env);
        let config = config_for_large_entries();
        let journal = Journal::open(config, NodeId(1), &env).await.unwrap();
        let log = create(&journal, GROUP).await;
        for index in 0..12 {
            append(&log, index, VALUE_BYTES).await.unwrap();
            applied(&log, index);
        }
        until(|| journal.metrics().unwritten_bytes == 0).await;

        let before_bytes = vfs.bytes_read();
        let batches = log.fetch(Offset(0), FETCH_BYTES, Offset(12)).await;
        assert_eq!(batches.unwrap().len(), 2);
        let read_bytes = vfs.bytes_read() - before_bytes;
        assert!((800_000..810_000).contains(&read_bytes), "{read_bytes}");
        let ahead = cache.read_ahead.lock().clone();
        let is_next_fetch =
            |range: &std::ops::Range<u64>| range.start < 810_000 && range.end > 1_610_000;
        assert!(
            matches!(&ahead[..], [range] if is_next_fetch(range)),
            "{ahead:?}"
        );
    });
}
