//! After a restart, the first read of an active segment costs no more than the reader's lag.

use floe_env::{CrashPlan, SimVfs};
use floe_model::{Level, Offset};

use super::{config, fetch_one, fill, open};
use crate::{checkpoint, disk, life, until};

const VALUE_BYTES: usize = 20_000;
const ENTRIES: u64 = 1000;
/// What any read may take beyond its records: one step of the index, and one chunk.
const SLACK_BYTES: u64 = 320 << 10;

/// A disk whose log has one active segment of 20 MB.
fn stopped_disk(level: Level, is_clean: bool) -> SimVfs {
    let vfs = disk();
    life(&vfs, async |env| {
        let (journal, log) = open(env, config()).await;
        journal.seal(level).await.unwrap();
        fill(&log, ENTRIES, VALUE_BYTES).await;

        if is_clean {
            journal.shutdown().await.unwrap();
        } else {
            checkpoint(&journal, &log).await;
        }
    });
    vfs.crash(CrashPlan::LoseUnsynced);
    vfs
}

/// Restarts, and returns the bytes that two fetches read which both lag by `lag` entries.
fn bytes_read_after_restart(vfs: &SimVfs, lag: u64) -> [u64; 2] {
    let mut read_bytes = [0; 2];
    life(vfs, async |env| {
        let (journal, log) = open(env, config()).await;
        for bytes in &mut read_bytes {
            let before_bytes = vfs.bytes_read();
            fetch_one(&log, ENTRIES - lag).await;
            *bytes = vfs.bytes_read() - before_bytes;
        }
        journal.shutdown().await.unwrap();
    });
    read_bytes
}

#[test]
fn a_late_consumer_reads_no_more_than_it_lags_after_each_restart() {
    for is_clean in [true, false] {
        let vfs = stopped_disk(Level::LARGE_CLUSTERS, is_clean);
        for lag in [60, 150, 250, 500] {
            let [first_bytes, second_bytes] = bytes_read_after_restart(&vfs, lag);

            let lag_bytes = lag * VALUE_BYTES as u64;
            assert!(
                first_bytes <= lag_bytes + SLACK_BYTES,
                "{lag}: {first_bytes}"
            );
            assert!(second_bytes <= SLACK_BYTES, "{lag}: {second_bytes}");
        }
    }
}

#[test]
fn no_older_points_are_saved_while_the_previous_release_may_open_the_directory() {
    let vfs = stopped_disk(Level::LARGE_CLUSTERS.previous(), true);
    let [first_bytes, _] = bytes_read_after_restart(&vfs, 150);
    assert!(first_bytes > 16_000_000, "{first_bytes}");
}

#[test]
fn a_segment_with_several_gaps_gets_a_whole_index_when_it_is_closed() {
    let vfs = stopped_disk(Level::LARGE_CLUSTERS, true);
    life(&vfs, async |env| {
        let (_journal, log) = open(env, config()).await;
        // The timestamp of a record is its offset.
        let found = log.offset_for_timestamp(700).await.unwrap();
        assert_eq!(found, Some((Offset(700), 700)));

        log.set_roll(Some(1 << 20), None);
        fill(&log, 100, VALUE_BYTES).await;
        until(|| log.segments().len() > 1).await;

        for offset in (0..ENTRIES).step_by(37) {
            let before_bytes = vfs.bytes_read();
            fetch_one(&log, offset).await;
            assert!(vfs.bytes_read() - before_bytes <= SLACK_BYTES, "{offset}");
        }
    });
}
