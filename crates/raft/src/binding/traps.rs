//! Regression tests for the ways in which openraft's storage contract could lose data.

#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use floe_env::{CrashPlan, Rng, SimVfs};
use floe_journal::ReadError;
use floe_model::{LogId, LogIndex};
use floe_record::Entry;
use openraft::RaftLogReader as _;
use openraft::storage::{RaftLogStorage as _, RaftStateMachine as _};

use super::apply::{Applier, ApplyWatch};
use super::log_store::LogStore;
use super::sim_log::{GROUP, append, create, entry, id, open, reopened, sim_env};
use super::type_config::{LogEntry, from_raft, to_raft};
use crate::{CorruptState, StateMachine, UnreadableEntry};

pub(crate) struct EmptyMachine;

impl ApplyWatch for EmptyMachine {
    fn applied(&self, _: LogId) {}
}

impl StateMachine for EmptyMachine {
    fn apply(&mut self, _: &Entry) -> Result<Bytes, UnreadableEntry> {
        Ok(Bytes::new())
    }

    fn snapshot(&mut self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: Option<&[u8]>) -> Result<(), CorruptState> {
        Ok(())
    }
}

#[tokio::test]
async fn a_purge_that_no_state_covers_deletes_nothing() {
    let env = sim_env(&SimVfs::new(Rng::from_seed(1), 1 << 30));
    let journal = open(&env).await;
    let log = create(&journal).await;
    append(&log, 0..10).await;
    let mut store = LogStore::new(log);
    store.purge(to_raft(id(5))).await.unwrap();
    assert_eq!(store.try_get_log_entries(0..10).await.unwrap().len(), 10);
    assert!(store.purge(to_raft(id(50))).await.is_err());
    assert_eq!(store.try_get_log_entries(0..10).await.unwrap().len(), 10);
    let state = store.get_log_state().await.unwrap();
    assert_eq!(state.last_purged_log_id, None);
}

/// Openraft applies entries before they are synced. After a crash the applied position must not be
/// ahead of the log, or openraft would delete the log to close the gap.
#[tokio::test]
async fn applied_is_never_ahead_of_the_durable_log_after_a_crash() {
    let vfs = SimVfs::new(Rng::from_seed(7), 1 << 30);
    let env = sim_env(&vfs);
    let journal = open(&env).await;
    let log = create(&journal).await;
    append(&log, 0..10).await;
    let machine = Box::new(EmptyMachine);
    let mut applier = Applier::restore(log.clone(), machine, Arc::new(EmptyMachine), u64::MAX)
        .await
        .unwrap();
    // These entries are appended and applied, but the machine crashes before they are synced.
    log.append((10..20).map(entry).collect(), Box::new(|_| {}))
        .unwrap();
    let entries = LogStore::new(log).try_get_log_entries(0..20).await.unwrap();
    let entries = entries.into_iter().map(|entry| Ok((entry, None)));
    applier.apply(futures::stream::iter(entries)).await.unwrap();
    vfs.crash(CrashPlan::LoseUnsynced);
    drop((applier, journal));

    let journal = open(&sim_env(&vfs)).await;
    let log = journal.group(GROUP).unwrap();
    let last = log.last_log_id();
    let machine = Box::new(EmptyMachine);
    let mut applier = Applier::restore(log, machine, Arc::new(EmptyMachine), u64::MAX)
        .await
        .unwrap();
    let (applied, _) = applier.applied_state().await.unwrap();
    assert!(last >= Some(id(9)), "{last:?}");
    assert!(
        applied.as_ref().map(from_raft) <= last,
        "{applied:?} {last:?}"
    );
}

/// A new leader probes its followers' logs starting from the middle of its own. Without
/// placeholders, hundreds of groups would read entries from disk that no follower needs.
#[tokio::test]
async fn what_is_no_longer_in_memory_is_not_read_before_it_is_sent() {
    let (_journal, log) = reopened(&SimVfs::new(Rng::from_seed(1), 1 << 30)).await;
    let mut store = LogStore::new(log);
    let entries = store.limited_get_log_entries(2, 8).await.unwrap();
    let ids: Vec<_> = entries.iter().map(LogEntry::id).collect();
    assert_eq!(ids, [id(2), id(7)]);
    assert!(entries.into_iter().all(|entry| entry.into_entry().is_err()));
}

/// Openraft asks every log for its first entry at a start, and uses only the id.
#[tokio::test]
async fn a_start_reads_the_first_entry_only_if_it_is_not_applied() {
    let (_journal, log) = reopened(&SimVfs::new(Rng::from_seed(1), 1 << 30)).await;
    let mut store = LogStore::new(log);

    let first = store.try_get_log_entries(0..=0).await.unwrap();
    assert_eq!(first.iter().map(LogEntry::id).collect::<Vec<_>>(), [id(0)]);
    assert!(first.iter().all(LogEntry::is_unread));

    let journal = open(&sim_env(&SimVfs::new(Rng::from_seed(2), 1 << 30))).await;
    let unapplied = create(&journal).await;
    append(&unapplied, 0..1).await;
    let mut store = LogStore::new(unapplied);

    let mut first = store.try_get_log_entries(0..=0).await.unwrap();
    assert_eq!(first.remove(0).into_entry().unwrap().body, entry(0).body);
}

/// The replica stops, so that a healthy replica becomes leader and this one is replaced.
#[tokio::test]
async fn a_leader_that_cannot_read_what_a_follower_needs_ends() {
    let vfs = SimVfs::new(Rng::from_seed(1), 1 << 30);
    let (_journal, log) = reopened(&vfs).await;
    let mut store = LogStore::new(log);
    assert!(vfs.rot(Path::new("/data/p"), ".log", 100) > 0);
    let read = store
        .clone()
        .read_unread(LogIndex(0)..LogIndex(10), 1 << 20)
        .await;
    assert!(matches!(read, Err(ReadError::Damaged(_))), "{read:?}");
    assert!(store.limited_get_log_entries(2, 8).await.is_err());
}
