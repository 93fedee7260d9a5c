//! What is refused before anything changes.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use floe_env::CrashPlan;
use floe_journal::{AppendError, Journal, JournalConfig, OpenError, StoreError};
use floe_model::{ClusterId, LogIndex, NodeId, Offset, RaftGroupId, Term, limits};
use floe_record::{Entry, EntryBody};

use crate::{GROUP, append, applied, config, create, disk, entry, id, life, open, until};

#[test]
fn a_directory_in_use_foreign_or_newer_is_refused_untouched() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        let second = Journal::open(config(), NodeId(1), env).await;
        assert!(matches!(second, Err(OpenError::InUse { .. })));
        let cluster = ClusterId([1; 16]);
        journal.set_cluster(cluster, "floe").await.unwrap();
        let other = journal.set_cluster(ClusterId([2; 16]), "floe").await;
        assert!(matches!(other, Err(StoreError::ForeignCluster { found }) if found == cluster));
        let before = journal.identity();
        journal.shutdown().await.unwrap();

        let foreign = Journal::open(config(), NodeId(2), env).await;
        assert!(matches!(
            foreign,
            Err(OpenError::ForeignNode {
                found: NodeId(1),
                ..
            })
        ));
        let again = open(env).await.identity();
        assert_eq!(
            (again.node_uuid, again.cluster_id),
            (before.node_uuid, Some(cluster))
        );
        assert!(again.incarnation > before.incarnation);
    });
    assert!(vfs.flip_bit(Path::new("/data/node.meta"), 4, 1));
    vfs.crash(CrashPlan::Process);
    life(&vfs, async |env| {
        let damaged = Journal::open(config(), NodeId(1), env).await;
        assert!(matches!(damaged, Err(OpenError::Damaged { .. })));
    });
}

#[test]
fn bounds_and_order_are_checked_before_anything_changes() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = create(&journal, GROUP).await;
        append(&log, 0, 10).await.unwrap();
        let none = || Box::new(|_: Result<_, _>| panic!("refused appends are not answered"));
        let gap = log.append(vec![entry(1, 1), entry(3, 1)], none());
        assert!(matches!(
            gap,
            Err(AppendError::Gap {
                got: LogIndex(3),
                ..
            })
        ));
        let large = log.append(vec![entry(1, 24 << 10)], none());
        assert!(matches!(large, Err(AppendError::TooLarge { .. })));
        let stamped = Entry {
            base_offset: Offset(7),
            ..entry(1, 1)
        };
        let wrong = log.append(vec![stamped], none());
        assert!(matches!(
            wrong,
            Err(AppendError::OffsetMismatch {
                expected: Offset(1),
                ..
            })
        ));
        let old = Entry {
            term: Term(0),
            ..entry(1, 1)
        };
        assert!(matches!(
            log.append(vec![old], none()),
            Err(AppendError::Term { .. })
        ));
        assert_eq!(log.last_log_id(), Some(id(0)));

        let answered = Arc::new(AtomicU64::new(0));
        let mut index = 1;
        while log.admit(2000).is_ok() {
            let answered = answered.clone();
            let done = Box::new(move |_: Result<_, _>| {
                answered.fetch_add(1, Ordering::Relaxed);
            });
            log.append(vec![entry(index, 2000)], done).unwrap();
            index += 1;
        }
        assert!(
            index > 5 && index < 12,
            "the group's bound is 16 KiB: {index}"
        );
        until(|| answered.load(Ordering::Relaxed) == index - 1).await;
        assert!(log.admit(2000).is_err(), "durable is not applied");
        (0..index).for_each(|index| applied(&log, index));
        log.admit(2000).unwrap();
        let purged = log.purge(id(3));
        assert!(
            matches!(purged, Err(AppendError::NotCovered { .. })),
            "{purged:?}"
        );
        assert!(matches!(
            log.truncate_from(LogIndex(3)),
            Err(AppendError::Applied { .. })
        ));
        journal.shutdown().await.unwrap();
        let closed = log.append(vec![entry(index, 1)], none());
        assert!(matches!(closed, Err(AppendError::Closed)));
    });
}

#[test]
fn what_no_frame_can_hold_is_not_admitted() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = create(&journal, GROUP).await;
        let mut value_bytes = 24 << 10;
        let refused = log.admit(entry(0, value_bytes).encoded_len() as u64);
        assert!(
            matches!(refused, Err(AppendError::TooLarge { .. })),
            "{refused:?}"
        );
        while log
            .admit(entry(0, value_bytes).encoded_len() as u64)
            .is_err()
        {
            value_bytes -= 1;
        }
        append(&log, 0, value_bytes).await.unwrap();
        let larger = log.append(vec![entry(1, value_bytes + 1)], Box::new(|_| {}));
        assert!(
            matches!(larger, Err(AppendError::TooLarge { .. })),
            "{larger:?}"
        );
    });
}

/// As where the other replicas of some partitions are away.
#[test]
fn groups_that_cannot_commit_leave_room_for_those_that_can() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        // Together they could have twice their share of the memory.
        for id in (2000..2008).map(RaftGroupId) {
            let log = create(&journal, id).await;
            log.admit(4000).unwrap();
            let mut index = 0;
            while log.admit(4000).is_ok() {
                append(&log, index, 4000).await.unwrap();
                index += 1;
            }
        }
    });
}

/// Or a follower with smaller journal segments than its leader's would stop at a large record.
#[test]
fn the_largest_entry_fits_the_smallest_segment_that_a_node_can_have() {
    for prewrite in [false, true] {
        let vfs = floe_env::SimVfs::new(floe_env::Rng::from_seed(7), 256 << 20);
        let smallest = || JournalConfig {
            journal_bytes: 64 << 20,
            journal_segment_bytes: 16 << 20,
            disk_reserve_bytes: 1 << 20,
            prewrite,
            ..JournalConfig::new("/data")
        };
        life(&vfs, async |env| {
            let journal = Journal::open(smallest(), NodeId(1), env).await.unwrap();
            let log = create(&journal, GROUP).await;
            tokio::time::sleep(std::time::Duration::from_secs(5)).await;
            log.admit(limits::DATA_ENTRY_BYTES_MAX as u64).unwrap();
            append(&log, 0, limits::BATCH_BYTES_MAX - 100)
                .await
                .unwrap();
            append(&log, 1, 100).await.unwrap();
            // The entries stay uncommitted, as they do without a quorum.
            tokio::time::sleep(std::time::Duration::from_secs(2)).await;
            assert_eq!(journal.metrics().frames_reappended, 0);
        });
        vfs.crash(CrashPlan::LoseUnsynced);
        life(&vfs, async |env| {
            let journal = Journal::open(smallest(), NodeId(1), env).await.unwrap();
            let log = journal.group(GROUP).unwrap();
            assert_eq!(log.next_offset(), Offset(2));
        });
    }
}

#[test]
fn an_entry_is_charged_the_buffer_that_it_keeps_alive() {
    let vfs = disk();
    life(&vfs, async |env| {
        let journal = open(env).await;
        let log = create(&journal, GROUP).await;
        let large = |index| {
            let mut large = entry(index, 1000);
            if let EntryBody::Data(batches) = &mut large.body {
                let batch = batches.remove(0);
                let buffer_bytes = 4 * batch.body().len();
                batches.push(batch.held_in(buffer_bytes));
            }
            large
        };
        let mut index = 0;
        while log.admit(1000).is_ok() {
            log.append(vec![large(index)], Box::new(|_| {})).unwrap();
            index += 1;
        }
        assert!(
            (3..=4).contains(&index),
            "the group's bound is 16 KiB, each holds more than 4: {index}"
        );
        assert!(journal.metrics().tail_bytes > index * 4000);
        until(|| log.durable_log_id() == Some(id(index - 1))).await;
        (0..index).for_each(|index| applied(&log, index));
        until(|| journal.metrics().unwritten_bytes == 0).await;
        journal.shutdown().await.unwrap();
    });
}

#[test]
fn a_follower_that_outruns_its_disk_stays_within_the_memory_limit() {
    life(&disk(), async |env| {
        let config = crate::config_for_large_entries();
        let limit_bytes = config.tail_bytes;
        let journal = Journal::open(config, NodeId(1), env).await.unwrap();
        let log = create(&journal, GROUP).await;

        // The second burst finds the cache filled by the first.
        let mut index = 0;
        for _ in 0..2 {
            while log
                .append(vec![crate::replicated_entry(index, 50_000)], Box::new(drop))
                .is_ok()
            {
                applied(&log, index);
                index += 1;
            }

            let tail_bytes = journal.metrics().tail_bytes;
            assert!(
                (limit_bytes / 8 * 7..=limit_bytes).contains(&tail_bytes),
                "{tail_bytes}"
            );
            until(|| journal.metrics().unwritten_bytes == 0).await;
        }
    });
}
