//! A follower writes its segments partly with direct I/O and partly through the page cache.

use floe_env::CrashPlan;
use floe_journal::{Journal, JournalConfig};
use floe_model::{LogIndex, NodeId};

use super::{GROUP, applied, config, create, disk, life, replicate, replicated_entry};

const ENTRIES: u64 = 12;

fn config_with_large_writes() -> JournalConfig {
    JournalConfig {
        partition_segment_bytes: 64 << 10,
        checkpoint_interval_ms: 2,
        ..config()
    }
}

/// Sizes that end at many different positions within a block.
fn value_bytes(index: u64) -> usize {
    8_200 + 1_111 * usize::try_from(index).unwrap()
}

#[test]
fn a_power_cut_at_any_disk_operation_loses_no_acknowledged_entry() {
    for refuses_direct in [false, true] {
        for operations in 0.. {
            let vfs = disk();
            vfs.set_refuses_direct(refuses_direct);
            let (mut acknowledged, mut is_complete) = (0, false);
            life(&vfs, async |env| {
                let opened = Journal::open(config_with_large_writes(), NodeId(1), env);
                let journal = opened.await.unwrap();
                let log = create(&journal, GROUP).await;
                vfs.set_budget(Some(operations));
                while acknowledged < ENTRIES
                    && replicate(&log, acknowledged, value_bytes(acknowledged)).await
                {
                    applied(&log, acknowledged);
                    acknowledged += 1;
                    tokio::time::sleep(std::time::Duration::from_millis(2)).await;
                }
                is_complete = journal.shutdown().await.is_ok() && acknowledged == ENTRIES;
            });
            vfs.crash(CrashPlan::KeepRandomSectors);
            vfs.set_budget(None);
            life(&vfs, async |env| {
                let opened = Journal::open(config_with_large_writes(), NodeId(1), env);
                let journal = opened.await.unwrap();
                let log = journal.group(GROUP).unwrap();
                assert_eq!(log.is_damaged(), None, "after {operations} operations");
                for index in 0..acknowledged {
                    let read = log.read_entries(LogIndex(index)..LogIndex(index + 1), 1);
                    let expected = replicated_entry(index, value_bytes(index));
                    assert!(
                        read.await.unwrap() == [expected],
                        "after {operations} operations"
                    );
                }
            });
            if is_complete {
                assert!(operations > 3 * ENTRIES);
                break;
            }
        }
    }
}
