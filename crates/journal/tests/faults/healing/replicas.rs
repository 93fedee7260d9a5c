//! Three stores with one log each, which heal from each other.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use floe_env::{Env, SimVfs, Vfs as _};
use floe_journal::{Journal, JournalConfig, LogKind, Peers, RaftGroupLog, Replay};
use floe_model::{Level, LogIndex, NodeId, Offset, RaftGroupId, Term};
use floe_record::Entry;
use futures::future::{BoxFuture, join_all};

use crate::compaction::history::DIR;
use crate::{GROUP, config, disk, entry, until};

pub(super) const ENTRIES: u64 = 60;
pub(super) const VALUE_BYTES: usize = 900;
pub(super) const PERIOD: Duration = Duration::from_secs(20);

pub(super) struct Replica {
    pub(super) vfs: SimVfs,
    pub(super) journal: Journal,
    pub(super) log: RaftGroupLog,
}

impl Replica {
    /// Opens a store whose segments have `segment_kib`. Returns `None` if the disk fails.
    pub(super) async fn open(
        env: &Env,
        vfs: &SimVfs,
        kind: LogKind,
        segment_kib: u64,
    ) -> Option<Self> {
        let env = Env {
            vfs: Arc::new(vfs.clone()),
            ..env.clone()
        };
        let config = JournalConfig {
            heals: true,
            partition_segment_bytes: segment_kib << 10,
            ..config()
        };
        let journal = Journal::open(config, NodeId(1), &env).await.ok()?;
        journal.seal(Level::BUDGETS_AND_REPAIR).await.ok()?;
        let log = journal.create_group(GROUP, kind, Bytes::new()).await.ok()?;
        let vfs = vfs.clone();
        Some(Self { vfs, journal, log })
    }

    /// Stops the store, calls `change` and opens the store again, so that nothing is left in memory.
    pub(super) async fn restart(self, env: &Env, change: impl FnOnce(&Self)) -> Self {
        self.journal.clone().shutdown().await.unwrap();
        change(&self);
        let (vfs, kind) = (self.vfs.clone(), self.log.kind());
        drop(self);
        Self::open(env, &vfs, kind, 8).await.unwrap()
    }

    pub(super) fn files(&self, suffix: &str) -> Vec<PathBuf> {
        let entries = self.vfs.list(DIR.as_ref()).unwrap().into_iter();
        let named = entries.filter(|entry| entry.name.ends_with(suffix));
        named.map(|entry| Path::new(DIR).join(entry.name)).collect()
    }

    pub(super) fn flip(&self, suffix: &str, nth: usize, byte: u64) {
        assert!(self.vfs.flip_bit(&self.files(suffix)[nth], byte, 1));
    }

    /// Flips a bit at `byte` of the entry at `index`.
    pub(super) fn flip_entry(&self, index: u64, byte: u64) {
        let segments = self.log.segments();
        let nth = segments
            .iter()
            .rposition(|one| one.first_index.0 <= index)
            .unwrap();
        let before = index - segments[nth].first_index.0;
        self.flip(
            ".log",
            nth,
            64 + before * expected(0).encoded_len() as u64 + byte,
        );
    }

    pub(super) fn remove(&self, suffix: &str, nth: usize) {
        self.vfs.remove_file(&self.files(suffix)[nth]).unwrap();
    }

    /// Appends and applies the entries up to `count`.
    pub(super) async fn fill(&self, count: u64) {
        let first = self.log.last_log_id().map_or(0, |last| last.index.0 + 1);
        for entry in (first..count).map(expected) {
            let id = entry.log_id();
            self.append(entry).await;
            self.log.applied(id, &mut || state_before(id.index.0 + 1));
        }
    }

    /// Appends an entry that is not known to be committed.
    pub(super) async fn append(&self, entry: Entry) {
        let (done, durable) = tokio::sync::oneshot::channel();
        let done = Box::new(move |result| drop(done.send(result)));
        self.log.append(vec![entry], done).unwrap();
        durable.await.unwrap().unwrap();
    }

    /// Whether every entry from the log start on can be read. Fails if one is wrong.
    pub(super) async fn is_readable(&self) -> bool {
        assert_eq!(self.log.is_damaged(), None);
        let mut next = self
            .log
            .log_start()
            .map_or(LogIndex(0), |id| id.index.next());
        let end = self.log.last_log_id().unwrap().index.next();
        while next < end {
            let Ok(entries) = self.log.read_entries(next..end, 4096).await else {
                return false;
            };
            for entry in entries {
                assert_eq!(entry, expected(next.0));
                next = next.next();
            }
        }
        true
    }

    /// Waits until the disk has no damage and everything is readable.
    pub(super) async fn healed(&self) {
        until(|| self.vfs.damaged_files().is_empty() && !self.log.awaits_healing()).await;
        let readable = async || self.is_readable().await;
        floe_testkit::eventually_within(3 * PERIOD, "a readable log", readable).await;
        let start = self.log.log_start().map_or(0, |id| id.index.0);
        for id in (start..ENTRIES).map(|index| expected(index).log_id()) {
            assert_eq!(self.log.log_id_at(id.index), Some(id));
        }
    }
}

/// The entry at `index` on every replica. The term changes within segments.
pub(super) fn expected(index: u64) -> Entry {
    let mut entry = entry(index, VALUE_BYTES);
    entry.term = Term(1 + index / 5);
    entry.stamp_offsets(Offset(index.cast_signed()));
    entry
}

/// The state is the number of applied entries.
pub(super) fn state_before(index: u64) -> Bytes {
    Bytes::copy_from_slice(&index.to_le_bytes())
}

struct Counting(u64);

impl Replay for Counting {
    fn apply(&mut self, _: floe_model::Term, entry: &Entry) -> bool {
        self.0 += 1;
        entry.index.0 + 1 == self.0
    }

    fn state(&mut self) -> Bytes {
        state_before(self.0)
    }
}

/// Three restarted replicas with the same entries, which they have divided into different segments.
pub(super) async fn three(env: &Env, kind: LogKind) -> [Replica; 3] {
    let filled = async |segment_kib| {
        let replica = Replica::open(env, &disk(), kind, segment_kib)
            .await
            .unwrap();
        replica.fill(ENTRIES).await;
        replica.restart(env, |_| {}).await
    };
    [filled(8).await, filled(11).await, filled(13).await]
}

/// When the replicas reply to each other.
#[derive(Clone, Copy)]
pub(super) struct Replies<'a> {
    /// How long no peer replies at first.
    pub(super) outage: Duration,
    /// How long each replica takes to reply, if it does not reply at once.
    pub(super) delays: &'a [Duration],
}

struct Others<'a> {
    all: &'a [&'a Replica],
    me: usize,
    reachable_at: tokio::time::Instant,
    delays: &'a [Duration],
}

impl Peers for Others<'_> {
    fn holders(&self, _: RaftGroupId) -> Option<Vec<NodeId>> {
        let others = (0..self.all.len()).filter(|nth| *nth != self.me);
        Some(others.map(|nth| NodeId(nth as u32)).collect())
    }

    fn ask(&self, node: NodeId, _: RaftGroupId, request: Bytes) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            if tokio::time::Instant::now() < self.reachable_at {
                return None;
            }
            if let Some(delay) = self.delays.get(node.0 as usize) {
                tokio::time::sleep(*delay).await;
            }
            Some(self.all[node.0 as usize].log.serve_peer(&request).await)
        })
    }

    fn replay(&self, _: RaftGroupId, state: Option<&Bytes>) -> Option<Box<dyn Replay>> {
        let count = state.map_or(0, |state| u64::from_le_bytes(state[..].try_into().unwrap()));
        Some(Box::new(Counting(count)))
    }

    fn purge(&self, _: RaftGroupId) -> BoxFuture<'_, ()> {
        let log = &self.all[self.me].log;
        log.purge(log.purgeable().unwrap()).unwrap();
        Box::pin(async {})
    }
}

/// Runs `work` while `all` scrub their files and heal from each other.
pub(super) async fn healing<T>(all: &[&Replica], work: impl Future<Output = T>) -> T {
    healing_after(Duration::ZERO, all, work).await
}

/// Like [`healing`], but no peer replies during the first `outage`.
pub(super) async fn healing_after<T>(
    outage: Duration,
    all: &[&Replica],
    work: impl Future<Output = T>,
) -> T {
    let delays = &[];
    healing_with(Replies { outage, delays }, all, work).await
}

/// Like [`healing`], but the peers reply as `replies` says.
pub(super) async fn healing_with<T>(
    replies: Replies<'_>,
    all: &[&Replica],
    work: impl Future<Output = T>,
) -> T {
    let reachable_at = tokio::time::Instant::now() + replies.outage;
    let tasks = all.iter().enumerate().map(|(me, replica)| async move {
        let journal = &replica.journal;
        let others = Others {
            all,
            me,
            reachable_at,
            delays: replies.delays,
        };
        let no_files = |_| futures::StreamExt::boxed(futures::stream::empty());
        tokio::join!(journal.heal(&others), journal.scrub(PERIOD, &no_files));
    });
    tokio::select! {
        biased;
        outcome = work => outcome,
        _ = join_all(tasks) => unreachable!(),
    }
}

/// Runs until all replicas are healed.
pub(super) async fn heal(all: &[&Replica]) {
    healing(all, join_all(all.iter().map(|replica| replica.healed()))).await;
}
