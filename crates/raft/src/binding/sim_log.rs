//! Test support: a group's log in a journal on a simulated disk.

#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use floe_env::{Env, Rng, SimVfs};
use floe_journal::{Journal, JournalConfig, LogKind, RaftGroupLog};
use floe_model::{LogId, LogIndex, NodeId, Offset, RaftGroupId, ReplicaId, Term};
use floe_record::{Entry, EntryBody};

use super::layout::{RaftGroupMeta, encode_meta};

pub(crate) const GROUP: RaftGroupId = RaftGroupId(1000);

pub(crate) async fn open(env: &Env) -> Journal {
    let config = JournalConfig {
        journal_bytes: 4 << 20,
        journal_segment_bytes: 1 << 20,
        prewrite: false,
        disk_reserve_bytes: 0,
        ..JournalConfig::new(Path::new("/data"))
    };
    Journal::open(config, NodeId(1), env).await.unwrap()
}

pub(super) async fn create(journal: &Journal) -> RaftGroupLog {
    let meta = encode_meta(&RaftGroupMeta {
        replica_id: ReplicaId(1),
        timers: false,
        founders: Vec::new(),
    });
    journal
        .create_group(GROUP, LogKind::Data, meta)
        .await
        .unwrap()
}

/// Creates a log of ten entries and reopens the journal, so that the entries are only on disk.
pub(super) async fn reopened(vfs: &SimVfs) -> (Journal, RaftGroupLog) {
    let env = sim_env(vfs);
    let journal = open(&env).await;
    let log = create(&journal).await;
    append(&log, 0..10).await;
    log.applied(id(9), &mut Bytes::new);
    drop(log);
    journal.shutdown().await.unwrap();
    let journal = open(&env).await;
    let log = journal.group(GROUP).unwrap();
    assert!(!log.is_in_memory(LogIndex(9)));
    (journal, log)
}

pub(crate) fn id(index: u64) -> LogId {
    LogId {
        term: Term(1),
        index: LogIndex(index),
    }
}

pub(crate) fn entry(index: u64) -> Entry {
    Entry {
        term: Term(1),
        index: LogIndex(index),
        base_offset: Offset(-1),
        appended_at_ms: 0,
        body: EntryBody::Control(Bytes::from_static(b"command")),
    }
}

pub(super) async fn append(log: &RaftGroupLog, entries: std::ops::Range<u64>) {
    let (done, appended) = tokio::sync::oneshot::channel();
    let done = Box::new(move |result| drop(done.send(result)));
    log.append(entries.map(entry).collect(), done).unwrap();
    appended.await.unwrap().unwrap();
}

pub(crate) fn sim_env(vfs: &SimVfs) -> Env {
    Env {
        vfs: Arc::new(vfs.clone()),
        spawn: floe_env::Spawn::sim(Rng::from_seed(3), std::time::Duration::from_micros(50))
            .with_disk(vfs.clone()),
        ..Env::real().unwrap()
    }
}
