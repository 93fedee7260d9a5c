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
use floe_metadata::{State, Topic};
use floe_model::{RaftGroupId, ReplicaId};
use tokio_util::sync::CancellationToken;

pub(crate) use self::scrub::check_key_files;
use super::Tables;
use crate::metadata::METADATA_TIMEOUT;
use crate::partition::Partition;

/// The folder of the data directory that holds all key indexes.
const KEYS_DIR: &str = "keys";
/// The delay before unused directories are removed.
const SWEEP_DELAY: Duration = Duration::from_secs(2);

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
    dir_name: String,
    partition: Arc<Partition>,
    stop: CancellationToken,
    /// Cancelled when the task has ended.
    ended: CancellationToken,
}

struct Supervisor {
    tables: Arc<Tables>,
    running: BTreeMap<RaftGroupId, RunningIndexer>,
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
        running: BTreeMap::new(),
        unused: stored.into_iter().map(|entry| entry.name).collect(),
    };
    let clock = &core.env.clock;
    let mut sweep_at = clock.now() + SWEEP_DELAY;
    loop {
        if supervisor.unused.is_empty() {
            sweep_at = clock.now() + SWEEP_DELAY;
        }
        supervisor.visit(&tables.schedule.take_due(0)).await;
        let delay = sweep_at.saturating_sub(clock.now());
        let confirmed = async {
            tokio::time::sleep(delay).await;
            core.confirmer.confirm(METADATA_TIMEOUT).await.ok()
        };
        tokio::select! {
            biased;
            () = core.stop.cancelled() => return,
            () = tables.schedule.wait(0, Duration::ZERO) => {}
            confirmed = confirmed, if !supervisor.unused.is_empty() => {
                if let Some(state) = confirmed {
                    supervisor.sweep(&state).await;
                }
                sweep_at = clock.now() + SWEEP_DELAY;
            }
        }
    }
}

impl Supervisor {
    /// Starts and stops the indexers of these groups to match the metadata and the open replicas.
    async fn visit(&mut self, groups: &[RaftGroupId]) {
        let (mut stopped, mut wanted) = (Vec::new(), Vec::new());
        for group in groups {
            let partition = self.indexed_replica(*group);
            let running = self.running.get(group).map(|indexer| &indexer.partition);
            // A replica that was reopened after an error is a new object, and needs a new indexer.
            if running.map(Arc::as_ptr) != partition.as_ref().map(Arc::as_ptr) {
                stopped.extend(self.running.remove(group));
                wanted.extend(partition);
            }
        }
        for indexer in &stopped {
            indexer.stop.cancel();
        }
        for indexer in stopped {
            indexer.ended.cancelled().await;
            self.unused.insert(indexer.dir_name);
        }
        for partition in wanted {
            self.start(partition);
        }
    }

    /// The open replica of a group, if its topic has a key index.
    fn indexed_replica(&self, group: RaftGroupId) -> Option<Arc<Partition>> {
        let core = &self.tables.core;
        let (partition, state) = (core.partitions.by_group(group)?, core.metadata.state());
        is_indexed(state.topic(&partition.key.topic_id)?).then_some(partition)
    }

    fn start(&mut self, partition: Arc<Partition>) {
        let (core, group) = (&self.tables.core, partition.group());
        let name = dir_name(group, partition.raft().replica_id());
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
            dir_name: name,
            partition,
            stop,
            ended,
        };
        self.running.insert(group, indexer);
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
