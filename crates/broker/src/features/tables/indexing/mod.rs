//! Starts an indexer for each local replica of a topic with `key.index.enable=true`, and stops it again.
//!
//! The files of an index are in `keys/GROUP.REPLICA`. A replica that replaces a damaged one has a new id, so it never
//! uses the files of its predecessor.
//!
//! Invariants:
//! - At most one indexer uses a directory, and a directory is removed only after its indexer has ended.
//! - A directory is removed only if metadata that the controller has confirmed no longer needs it. The local
//!   metadata of a restarted node can be older than the directory.

mod indexer;
mod merger;
mod scrub;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use floe_env::Vfs;
use floe_metadata::{LayoutChanges, LayoutCursor, State, Topic};
use floe_model::{RaftGroupId, ReplicaId, TopicId};
use tokio_util::sync::CancellationToken;

pub(crate) use self::scrub::check_key_files;
use super::Tables;
use crate::metadata::METADATA_TIMEOUT;
use crate::partition::Partition;

/// The folder of the data directory that holds all key indexes.
const KEYS_DIR: &str = "keys";
/// The delay before unused directories are removed.
const SWEEP_DELAY: Duration = Duration::from_secs(2);
/// The pause after a pass, so that opening thousands of replicas does not cause a pass for each of them.
const PASS_PAUSE: Duration = Duration::from_millis(20);

/// Removes all key files of a stopped node, which rebuilds them when it starts. Call this after committed records
/// were discarded, because new records will reuse their offsets. Blocks on file I/O.
///
/// # Errors
/// Returns the operating system's error.
pub fn remove_key_files(vfs: &dyn Vfs, data_dir: &Path) -> io::Result<()> {
    remove_dir(vfs, &data_dir.join(KEYS_DIR))?;
    vfs.sync_dir(data_dir)
}

fn remove_dir(vfs: &dyn Vfs, dir: &Path) -> io::Result<()> {
    match vfs.remove_dir_all(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn dir_name(group: RaftGroupId, replica: ReplicaId) -> String {
    format!("{:016x}.{}", group.0, replica.0)
}

struct RunningIndexer {
    partition: Arc<Partition>,
    stop: CancellationToken,
    /// Cancelled when the task has ended.
    ended: CancellationToken,
}

struct Supervisor {
    tables: Arc<Tables>,
    cursor: LayoutCursor,
    indexed_topics: BTreeSet<TopicId>,
    /// By directory name.
    running: BTreeMap<String, RunningIndexer>,
    /// The directories that may exist and have no indexer.
    unused: BTreeSet<String>,
}

/// Runs until the node stops.
pub(crate) async fn run(tables: Arc<Tables>) {
    let core = &tables.core;
    let (vfs, dir) = (
        Arc::clone(&core.env.vfs),
        core.config.data_dir.join(KEYS_DIR),
    );
    let listed = core.env.spawn.blocking(move || vfs.list(&dir)).await;
    // The folder does not exist until an index writes its first file.
    let stored = listed.ok().and_then(Result::ok).unwrap_or_default();
    let mut supervisor = Supervisor {
        tables: Arc::clone(&tables),
        cursor: LayoutCursor::default(),
        indexed_topics: BTreeSet::new(),
        running: BTreeMap::new(),
        unused: stored.into_iter().map(|entry| entry.name).collect(),
    };
    let metadata = &core.metadata;
    loop {
        let state = core.metadata.state();
        let version = state.layout_version();
        supervisor.follow(&state).await;
        drop(state);
        let changed = async {
            drop(
                metadata
                    .wait_for(|view| view.state.layout_version() != version)
                    .await,
            );
        };
        let confirmed = async {
            tokio::time::sleep(SWEEP_DELAY).await;
            core.confirmer.confirm(METADATA_TIMEOUT).await.ok()
        };
        tokio::select! {
            biased;
            () = core.stop.cancelled() => return,
            () = changed => {}
            () = core.partitions.changed.notified() => {}
            confirmed = confirmed, if !supervisor.unused.is_empty() => {
                if let Some(state) = confirmed {
                    supervisor.sweep(&state).await;
                }
            }
        }
        if !supervisor.indexed_topics.is_empty() {
            tokio::time::sleep(PASS_PAUSE).await;
        }
    }
}

impl Supervisor {
    /// Starts and stops indexers to match the metadata and the open replicas.
    async fn follow(&mut self, state: &State) {
        self.follow_topics(state);
        let topics = self.indexed_topics.iter().filter_map(|id| state.topic(id));
        let groups = topics.flat_map(|topic| &topic.partitions);
        let open = groups.filter_map(|one| {
            self.tables
                .core
                .partitions
                .by_group(one.replica_set.raft_group)
        });
        let named = open.map(|one| (dir_name(one.group(), one.raft().replica_id()), one));
        let wanted: BTreeMap<_, _> = named.collect();
        let mut stopped = Vec::new();
        self.running.retain(|name, indexer| {
            // A replica that was reopened after an error is a new object, and needs a new indexer.
            let is_same = |partition| Arc::ptr_eq(partition, &indexer.partition);
            let is_wanted = wanted.get(name).is_some_and(is_same);
            if !is_wanted {
                indexer.stop.cancel();
                stopped.push((name.clone(), indexer.ended.clone()));
            }
            is_wanted
        });
        for (name, ended) in stopped {
            ended.cancelled().await;
            self.unused.insert(name);
        }
        for (name, partition) in wanted {
            if !self.running.contains_key(&name) {
                self.start(name, partition);
            }
        }
    }

    fn follow_topics(&mut self, state: &State) {
        let changed: Vec<TopicId> = match self.cursor.advance(state) {
            LayoutChanges::Unknown => {
                self.indexed_topics.clear();
                state.topics().map(|topic| topic.topic_id).collect()
            }
            LayoutChanges::Only { topics, .. } => topics.into_keys().collect(),
        };
        for id in changed {
            match state.topic(&id).is_some_and(is_indexed) {
                true => self.indexed_topics.insert(id),
                false => self.indexed_topics.remove(&id),
            };
        }
    }

    fn start(&mut self, name: String, partition: Arc<Partition>) {
        let core = &self.tables.core;
        let dir = core.config.data_dir.join(KEYS_DIR).join(&name);
        let (stop, ended) = (core.stop.child_token(), CancellationToken::new());
        let indexing = indexer::run(
            Arc::clone(&self.tables),
            Arc::clone(&partition),
            dir,
            stop.clone(),
        );
        let has_ended = ended.clone().drop_guard();
        self.tables.core.spawn(async move {
            Box::pin(indexing).await;
            drop(has_ended);
        });
        self.unused.remove(&name);
        let indexer = RunningIndexer {
            partition,
            stop,
            ended,
        };
        self.running.insert(name, indexer);
    }

    /// Removes the unused directories, except those of replicas that are still to be opened.
    async fn sweep(&mut self, confirmed: &State) {
        let core = &self.tables.core;
        let topics = confirmed.topics().filter(|topic| is_indexed(topic));
        let needed = topics
            .flat_map(|topic| &topic.partitions)
            .filter_map(|one| {
                let replica = one.replica_set.kept_on(core.config.node_id)?;
                Some(dir_name(one.replica_set.raft_group, replica.replica_id))
            });
        let needed: BTreeSet<_> = needed.collect();
        let needless: Vec<_> = self.unused.difference(&needed).cloned().collect();
        for name in needless {
            let dir = core.config.data_dir.join(KEYS_DIR).join(&name);
            let vfs = Arc::clone(&core.env.vfs);
            let removed = core.env.spawn.blocking(move || remove_dir(&*vfs, &dir));
            if let Err(error) = removed.await.and_then(|removed| removed) {
                tracing::warn!(%name, %error, "could not remove an unused key index; the next start tries again");
            }
            self.unused.remove(&name);
        }
    }
}

fn is_indexed(topic: &Topic) -> bool {
    topic.config.has_key_index()
}
