//! The rules that keep direct appends and openraft's view of the log consistent.

#![allow(clippy::unwrap_used)]

use floe_env::{Rng, SimVfs};
use floe_journal::Journal;
use floe_model::Offset;
use floe_record::{BatchBuilder, Compression, EntryBody, Record, StampedBatch};
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};

use super::*;
use crate::binding::log_store::LogStore;
use crate::binding::sim_log::{append, create, entry, id, open, sim_env};

fn vote(term: u64) -> RaftVote {
    RaftVote::new_committed(term, 2)
}

/// The entry at `index` of a log in which every entry but the first has one record.
fn records(index: u64) -> Entry {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&Record {
        timestamp_ms: 1,
        key: None,
        value: None,
        headers: Vec::new(),
    });
    let mut records = Entry {
        body: EntryBody::Data(vec![StampedBatch::split(builder.build()).unwrap()]),
        ..entry(index)
    };
    records.stamp_offsets(Offset(index.cast_signed() - 1));
    records
}

/// The header of the append of entry `index` by a leader that has committed all earlier entries.
fn header(index: u64) -> AppendHeader {
    AppendHeader {
        vote: vote(1),
        prev: Some(id(index - 1)),
        commit: Some(id(index - 1)),
    }
}

fn indexes(report: &Report) -> Vec<u64> {
    let entries = report.entries.iter();
    entries.map(|entry| entry.id().index.0).collect()
}

/// A follower whose openraft has accepted entry 0 from the leader of term 1.
struct Follower {
    store: LogStore,
    direct: Arc<DirectAppends>,
    _journal: Journal,
}

impl Follower {
    async fn new() -> Self {
        let journal = open(&sim_env(&SimVfs::new(Rng::from_seed(1), 1 << 30))).await;
        let log = create(&journal).await;
        append(&log, 0..1).await;
        let store = LogStore::new(log);
        let follower = Self {
            direct: store.direct_appends(),
            store,
            _journal: journal,
        };
        assert!(!follower.allows(&header(1), &[records(1)]));
        follower.direct.lock().begin_queued(vote(1));
        assert!(!follower.allows(&header(1), &[records(1)]));
        follower.accept();
        follower
    }

    fn accept(&self) {
        let mut direct = self.direct.lock();
        let (generation, _) = direct.begin_queued(vote(1));
        direct.accept(generation);
    }

    fn allows(&self, header: &AppendHeader, entries: &[Entry]) -> bool {
        let direct = self.direct.lock();
        direct.allows(self.store.log(), header, entries.iter())
    }

    /// Appends entry `index` directly and waits until it is durable.
    async fn append(&self, index: u64, now: Duration) -> Option<Report> {
        let (header, entries) = (header(index), vec![records(index)]);
        assert!(self.allows(&header, &entries));
        let (done, synced) = tokio::sync::oneshot::channel();
        let done = Box::new(move |result| drop(done.send(result)));
        let log = self.store.log();
        let report = self.direct.lock().append(log, &header, entries, done, now);
        synced.await.unwrap().unwrap();
        report
    }
}

#[tokio::test]
async fn only_uncommitted_records_that_continue_the_accepted_leaders_log_are_direct() {
    let follower = Follower::new().await;
    assert!(follower.allows(&header(1), &[records(1), records(2)]));

    assert!(!follower.allows(&header(1), &[]));
    assert!(!follower.allows(&header(2), &[records(2)]));
    assert!(!follower.allows(&header(1), &[records(1), entry(2)]));
    let of_another_leader = AppendHeader {
        vote: vote(2),
        ..header(1)
    };
    assert!(!follower.allows(&of_another_leader, &[records(1)]));
    let committed = AppendHeader {
        commit: Some(id(1)),
        ..header(1)
    };
    assert!(!follower.allows(&committed, &[records(1)]));
}

#[tokio::test]
async fn an_acceptance_from_before_another_message_does_not_count() {
    let follower = Follower::new().await;
    let is_direct = || follower.allows(&header(1), &[records(1)]);

    let (stale, _) = follower.direct.lock().begin_queued(vote(1));
    follower.direct.lock().begin_queued(vote(2));
    follower.direct.lock().accept(stale);
    assert!(!is_direct());

    let (pause, _) = follower.direct.pause();
    follower.accept();
    assert!(!is_direct());
    let (stale, _) = follower.direct.lock().begin_queued(vote(1));
    drop(pause);
    follower.direct.lock().accept(stale);
    assert!(!is_direct());
    follower.accept();
    assert!(is_direct());
}

#[tokio::test]
async fn an_abandoned_snapshot_installation_ends_direct_appends() {
    let follower = Follower::new().await;
    follower.direct.pause().0.until(async {}).await;
    follower.accept();
    assert!(follower.allows(&header(1), &[records(1)]));

    let installing = follower
        .direct
        .pause()
        .0
        .until(std::future::pending::<()>());
    assert!(futures::FutureExt::now_or_never(installing).is_none());
    follower.accept();
    assert!(!follower.allows(&header(1), &[records(1)]));
}

#[tokio::test]
async fn committed_entries_are_reported_by_number_and_by_age() {
    let mut follower = Follower::new().await;
    for index in 1..=REPORT_ENTRIES {
        assert!(follower.append(index, Duration::ZERO).await.is_none());
    }
    let report = follower.append(REPORT_ENTRIES + 1, Duration::ZERO).await;
    let report = report.unwrap();
    assert_eq!(indexes(&report), Vec::from_iter(1..=REPORT_ENTRIES));
    follower
        .store
        .blocking_append(report.entries)
        .await
        .unwrap();

    let report = follower.append(REPORT_ENTRIES + 2, REPORT_AFTER).await;
    assert_eq!(indexes(&report.unwrap()), [REPORT_ENTRIES + 1]);
}

#[tokio::test]
async fn a_vote_is_saved_only_after_openraft_knows_the_whole_log() {
    let mut follower = Follower::new().await;
    follower.append(1, Duration::ZERO).await;
    follower.append(2, Duration::ZERO).await;
    assert!(follower.store.save_vote(&vote(2)).await.is_err());

    let (_pause, report) = follower.direct.pause();
    let report = report.unwrap();
    assert_eq!(indexes(&report), [1, 2]);
    follower
        .store
        .blocking_append(report.entries)
        .await
        .unwrap();
    follower.store.save_vote(&vote(2)).await.unwrap();
}

/// A leader resends its entries after it has lost a connection, while the originals may still wait in openraft.
#[tokio::test]
async fn an_entry_that_arrives_both_ways_is_stored_once() {
    let mut follower = Follower::new().await;
    follower.append(1, Duration::ZERO).await;
    let entries = [1, 2].map(|index| LogEntry::from_entry(records(index)).unwrap());
    follower.store.blocking_append(entries).await.unwrap();
    assert_eq!(follower.store.log().durable_log_id(), Some(id(2)));
    assert_eq!(follower.store.log().next_offset(), Offset(2));
    assert!(follower.direct.pause().1.is_none());
}
