//! Reads of segments: how many wait for the disk at once, what they read after a restart, and what bounds their memory.

mod indexes;
mod late_consumer;

use std::time::Duration;

use floe_env::{CrashPlan, Env, SimVfs};
use floe_journal::{CleanerRequest, Journal, JournalConfig, RaftGroupLog};
use floe_model::{LogIndex, NodeId, Offset, RaftGroupId};
use floe_record::{Compression, Record};
use futures::future::join_all;
use tokio::time::Instant;

use crate::compaction::history::{self, clean, everything};
use crate::{GROUP, append, applied, config_for_large_entries, create, disk, life, until};

const READ_LATENCY: Duration = Duration::from_millis(10);
const CONSUMERS: u64 = 32;
/// An entry of this size is read alone, so a fetch of one batch makes one read.
const VALUE_BYTES: usize = 66_000;

fn config() -> JournalConfig {
    JournalConfig {
        checkpoint_interval_ms: 3_600_000,
        ..config_for_large_entries()
    }
}

async fn open(env: &Env, config: JournalConfig) -> (Journal, RaftGroupLog) {
    let journal = Journal::open(config, NodeId(1), env).await.unwrap();
    let log = create(&journal, GROUP).await;
    (journal, log)
}

/// Appends and applies `count` entries of one record.
async fn fill(log: &RaftGroupLog, count: u64, value_bytes: usize) {
    let first = log.high_watermark().0.unsigned_abs();
    for index in first..first + count {
        until(|| log.admit(value_bytes as u64).is_ok()).await;
        append(log, index, value_bytes).await.unwrap();
        applied(log, index);
    }
}

/// Fetches the one batch at `offset`.
async fn fetch_one(log: &RaftGroupLog, offset: u64) {
    let offset = Offset(offset.cast_signed());
    let batches = log.fetch(offset, 1, log.high_watermark()).await.unwrap();
    assert_eq!(batches.len(), 1);
    assert_eq!(batches[0].base_offset(), offset);
}

/// Lets each consumer fetch its own `count` entries from the disk, and returns the fetches per second of all.
async fn consume_backlog(log: &RaftGroupLog, count: u64) -> f64 {
    let began = Instant::now();
    let consumers = (0..CONSUMERS).map(async |nth| {
        for offset in nth * count..(nth + 1) * count {
            fetch_one(log, offset).await;
        }
    });
    join_all(consumers).await;
    (CONSUMERS * count) as f64 / began.elapsed().as_secs_f64()
}

fn make_cold(vfs: &SimVfs) {
    vfs.drop_page_cache();
    vfs.set_read_latency(READ_LATENCY);
}

#[test]
fn lagging_consumers_get_six_times_the_rate_of_four_reads_and_delay_no_reader_of_cached_records() {
    const FETCHES: u64 = 24;
    let vfs = disk();
    vfs.set_capacity(1 << 30);
    life(&vfs, async |env| {
        let (journal, log) = open(env, config()).await;
        fill(&log, CONSUMERS * FETCHES + 30, VALUE_BYTES).await;
        until(|| journal.metrics().unwritten_bytes == 0).await;
        make_cold(&vfs);

        // These records are written through the page cache, and fill several segments.
        let cached = create(&journal, RaftGroupId(GROUP.0 + 1)).await;
        cached.set_roll(Some(1 << 20), None);
        fill(&cached, 60, VALUE_BYTES).await;
        assert!(!cached.is_in_memory(LogIndex(30)) && cached.is_in_memory(LogIndex(59)));

        let read_cached = async {
            // All consumers begin at once, and each simulated step takes a millisecond even in the page cache.
            tokio::time::sleep(2 * READ_LATENCY).await;
            let mut longest = Duration::ZERO;
            for offset in 0..60 {
                let began = Instant::now();
                fetch_one(&cached, offset).await;
                longest = longest.max(began.elapsed());
            }
            longest
        };
        let (rate, longest) = tokio::join!(consume_backlog(&log, FETCHES), read_cached);

        let rate_of_four = 4.0 / READ_LATENCY.as_secs_f64();
        println!("{rate:.0} fetches/s, and a cached read took up to {longest:?}");
        assert!(rate >= 6.0 * rate_of_four, "{rate}");
        assert!(rate <= 8.0 * rate_of_four, "{rate}");
        assert!(longest < READ_LATENCY, "{longest:?}");
    });
}

#[test]
fn a_cached_read_needs_no_turn_while_the_disk_hangs_for_all_others() {
    let vfs = disk();
    life(&vfs, async |env| {
        let (_journal, log) = open(env, config()).await;
        fill(&log, 130, VALUE_BYTES).await;
        vfs.drop_page_cache();
        fetch_one(&log, 0).await;
        vfs.set_read_latency(Duration::from_secs(3600));

        let lagging = join_all((2..100).map(|offset| fetch_one(&log, offset)));
        let cached = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let began = Instant::now();
            fetch_one(&log, 0).await;
            log.batch_at(Offset(0)).await.unwrap().unwrap();
            log.read_entries(LogIndex(0)..LogIndex(1), 1).await.unwrap();
            began.elapsed()
        };

        let (_, took) = tokio::join!(lagging, cached);
        assert!(took < READ_LATENCY, "{took:?}");
    });
}

#[test]
fn an_append_that_waits_limits_the_reads_to_four() {
    let vfs = disk();
    life(&vfs, async |env| {
        let (_journal, log) = open(env, config()).await;
        fill(&log, 100, VALUE_BYTES).await;
        make_cold(&vfs);

        // Only the journal's next step is delayed.
        vfs.set_stall(Duration::from_secs(1_000_000));
        let appending = tokio::time::timeout(5 * READ_LATENCY, append(&log, 100, 10));
        assert!(appending.await.is_err());
        vfs.set_stall(Duration::ZERO);

        let rate = consume_backlog(&log, 2).await;
        assert!(rate <= 4.0 / READ_LATENCY.as_secs_f64(), "{rate}");
    });
}

#[test]
fn large_entries_take_several_turns_so_that_their_buffers_are_bounded() {
    const READERS: u64 = 8;
    let vfs = disk();
    vfs.set_capacity(1 << 30);
    life(&vfs, async |env| {
        let config = JournalConfig {
            journal_segment_bytes: 8 << 20,
            prewrite: false,
            ..config()
        };
        let (journal, log) = open(env, config).await;
        fill(&log, READERS + 1, 4 << 20).await;
        until(|| journal.metrics().unwritten_bytes == 0).await;
        vfs.drop_page_cache();
        vfs.set_read_latency(Duration::from_secs(1));

        // The headers take the first second, and the first entries the next.
        let before_bytes = vfs.bytes_read();
        let readers = join_all((0..READERS).map(|offset| fetch_one(&log, offset)));
        let sample = async {
            tokio::time::sleep(Duration::from_millis(1500)).await;
            vfs.bytes_read() - before_bytes
        };

        let (_, in_flight_bytes) = tokio::join!(readers, sample);
        assert_eq!(in_flight_bytes >> 20, 16);
    });
}

#[test]
fn a_read_that_the_page_cache_serves_in_part_returns_the_same_and_reads_nothing_twice() {
    for value_bytes in [3000, VALUE_BYTES] {
        let vfs = disk();
        life(&vfs, async |env| {
            let (_journal, log) = open(env, config()).await;
            log.set_roll(Some(2 << 20), None);
            fill(&log, (4 << 20) / value_bytes as u64, value_bytes).await;

            let measured_fetch = async |max_bytes| {
                let before_bytes = vfs.bytes_read();
                let batches = log.fetch(Offset(1), max_bytes, log.high_watermark());
                (batches.await.unwrap(), vfs.bytes_read() - before_bytes)
            };
            measured_fetch(1).await;
            let cached = measured_fetch(1 << 20).await;

            vfs.drop_page_cache();
            measured_fetch(400_000).await;
            assert!(measured_fetch(1 << 20).await == cached);
        });
    }
}

#[test]
fn consumers_of_compacted_segments_wait_for_the_disk_together() {
    let vfs = disk();
    life(&vfs, async |env| {
        let (journal, log) = open(env, config()).await;
        for index in 0..4 * CONSUMERS {
            let record = Record {
                key: Some(index.to_string().into()),
                value: Some(vec![0; 40_000].into()),
                ..Record::default()
            };
            let batch = floe_testkit::batch_of(Compression::None, &[record]);
            history::append(&log, index, batch).await.unwrap();
        }

        let request = CleanerRequest {
            segment_bytes: 64 << 20,
            key_map_bytes: 1 << 20,
            ..everything(&log)
        };
        clean(&log, request).await.unwrap();
        assert_eq!(log.compaction_status().end, log.high_watermark());
        journal.shutdown().await.unwrap();
    });

    vfs.crash(CrashPlan::LoseUnsynced);
    life(&vfs, async |env| {
        let (_journal, log) = open(env, config()).await;
        make_cold(&vfs);

        let rate = consume_backlog(&log, 4).await;
        assert!(rate >= 16.0 / READ_LATENCY.as_secs_f64(), "{rate}");
    });
}
