//! Bundles and segment writes that several real threads share. The simulator runs their parts one after the other.

use floe_env::Env;
use floe_journal::{Journal, JournalConfig, RaftGroupLog};
use floe_model::{LogIndex, NodeId, RaftGroupId};
use futures::future::join_all;

use super::{GROUP, applied, config_for_large_entries, create, replicate, replicated_entry, until};

const GROUPS: u64 = 30;
const ROUNDS: u64 = 6;

/// Each entry has its own size, so that one in the wrong place is noticed.
fn value_bytes(nth: u64, index: u64) -> usize {
    usize::try_from(50_000 + 101 * nth + index).unwrap()
}

#[tokio::test]
async fn entries_that_several_threads_write_are_intact_after_a_restart() {
    let (dir, env) = (tempfile::tempdir().unwrap(), Env::real().unwrap());
    let config = JournalConfig {
        dir: dir.path().into(),
        tail_bytes: 16 << 20,
        write_through_bytes: u64::MAX,
        checkpoint_interval_ms: 3_600_000,
        ..config_for_large_entries()
    };
    let journal = Journal::open(config.clone(), NodeId(1), &env)
        .await
        .unwrap();
    let mut logs: Vec<RaftGroupLog> = Vec::new();
    for nth in 0..GROUPS {
        logs.push(create(&journal, RaftGroupId(GROUP.0 + nth)).await);
    }
    for index in 0..ROUNDS {
        until(|| logs[0].admit(1).is_ok()).await;
        let appends = (0..)
            .zip(&logs)
            .map(|(nth, log)| replicate(log, index, value_bytes(nth, index)));
        assert!(!join_all(appends).await.contains(&false));
        // The last two rounds stay uncommitted, so the restart reads them from the journal.
        if index < ROUNDS - 2 {
            logs.iter().for_each(|log| applied(log, index));
        }
    }
    drop(logs);
    journal.shutdown().await.unwrap();

    let journal = Journal::open(config, NodeId(1), &env).await.unwrap();
    for nth in 0..GROUPS {
        let log = journal.group(RaftGroupId(GROUP.0 + nth)).unwrap();
        for index in 0..ROUNDS {
            let read = log.read_entries(LogIndex(index)..LogIndex(index + 1), 1);
            assert!(read.await.unwrap() == [replicated_entry(index, value_bytes(nth, index))]);
        }
    }
    journal.shutdown().await.unwrap();
}
