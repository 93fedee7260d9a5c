//! [`Journal`], the handle to a node's store: identity, feature level, status, metrics and
//! shutdown.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_env::{DirLock, IoThread};
use floe_model::{ClusterId, Level, NodeUuid};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::node_meta::{NodeMeta, read_id_holder, write_cluster_name, write_id_holder};
use crate::shared::Node;
use crate::{JournalMetrics, NodeIdentity, StoreError, StoreStatus};

/// The store of one node. Cheap to clone.
#[derive(Clone)]
pub struct Journal {
    inner: Arc<Inner>,
}

struct Inner {
    node: Arc<Node>,
    /// The I/O threads. The first call to `shutdown` takes them.
    machines: Mutex<Option<Machines>>,
    _lock: Box<dyn DirLock>,
}

/// The threads of a store.
pub(crate) struct Machines {
    pub(crate) writer: IoThread,
    pub(crate) prewriter: Option<IoThread>,
    pub(crate) segments: IoThread,
}

impl Journal {
    pub(crate) fn running(node: Arc<Node>, machines: Machines, lock: Box<dyn DirLock>) -> Self {
        Self {
            inner: Arc::new(Inner {
                node,
                machines: Mutex::new(Some(machines)),
                _lock: lock,
            }),
        }
    }

    /// Whose store this is.
    #[must_use]
    pub fn identity(&self) -> NodeIdentity {
        self.inner.node.meta.now().identity
    }

    /// Durably binds the data directory to a cluster id and name. The binding cannot be changed.
    ///
    /// # Errors
    /// Fails if the directory belongs to another cluster or cannot be written.
    pub async fn set_cluster(&self, cluster_id: ClusterId, name: &str) -> Result<(), StoreError> {
        match self.identity().cluster_id {
            Some(found) if found == cluster_id => Ok(()),
            Some(found) => Err(StoreError::ForeignCluster { found }),
            None => {
                let (node, name) = (self.inner.node.clone(), name.to_owned());
                let written = self.inner.node.spawn.blocking(move || {
                    let written = write_cluster_name(&*node.vfs, &node.config.dir, &name);
                    written.map_err(|failure| node.fail(failure))
                });
                written.await.unwrap_or(Err(StoreError::Closed))?;
                self.change_meta(move |meta| meta.identity.cluster_id = Some(cluster_id))
                    .await
            }
        }
    }

    /// The disk that [`note_id_holder`](Self::note_id_holder) has recorded in this directory, if any.
    pub async fn id_holder(&self) -> Option<NodeUuid> {
        let node = self.inner.node.clone();
        let read = move || read_id_holder(&*node.vfs, &node.config.dir);
        self.inner.node.spawn.blocking(read).await.ok()?
    }

    /// Durably records that another disk was running under this directory's node id.
    ///
    /// # Errors
    /// The file cannot be written.
    pub async fn note_id_holder(&self, disk: NodeUuid) -> Result<(), StoreError> {
        let node = self.inner.node.clone();
        let written = self.inner.node.spawn.blocking(move || {
            let written = write_id_holder(&*node.vfs, &node.config.dir, disk);
            written.map_err(|failure| node.fail(failure))
        });
        written.await.unwrap_or(Err(StoreError::Closed))
    }

    /// The highest feature level whose data the directory may contain.
    #[must_use]
    pub fn level(&self) -> Level {
        self.inner.node.meta.now().level
    }

    /// Durably marks the directory as possibly containing data of this feature level. Builds that
    /// do not support the level then refuse to open it. The stored level never decreases.
    ///
    /// # Errors
    /// Fails if `node.meta` cannot be written.
    pub async fn seal(&self, level: Level) -> Result<(), StoreError> {
        if self.level() >= level {
            return Ok(());
        }
        self.change_meta(move |meta| meta.level = meta.level.max(level))
            .await?;

        if level >= Level::CHECKPOINT_RESERVE {
            // This reserves the space for checkpoints on a full disk.
            self.inner.node.work.want_checkpoint();
        }
        Ok(())
    }

    /// Durably records in the `node.meta` file that the journal's first segment exists, if that is not recorded
    /// yet.
    ///
    /// Later segments are recorded in the background. The first segment is recorded immediately, because other
    /// nodes rely on the Raft groups whose creation is stored in that segment.
    pub(crate) async fn note_journal(&self) -> Result<(), StoreError> {
        if self.inner.node.meta.now().journal_seq > 0 {
            return Ok(());
        }
        let (seg_seq, extent) = self.inner.node.space.begun();
        self.change_meta(move |meta| meta.note_segment(seg_seq, extent))
            .await
    }

    /// Sets the newest journal segment number in the `node.meta` file to that of the current segment. Otherwise,
    /// the next startup would report the segments that a repair has discarded as missing.
    pub(crate) async fn forget_lost_segments(&self) -> Result<(), StoreError> {
        let (seg_seq, extent) = self.inner.node.space.begun();
        self.change_meta(move |meta| {
            meta.journal_seq = 0;
            meta.note_segment(seg_seq, extent);
        })
        .await
    }

    async fn change_meta(
        &self,
        change: impl FnOnce(&mut NodeMeta) + Send + 'static,
    ) -> Result<(), StoreError> {
        let node = self.inner.node.clone();
        let changed = self.inner.node.spawn.blocking(move || {
            let changed = node.meta.change(&*node.vfs, &node.config.dir, change);
            changed.map_err(|failure| node.fail(failure))
        });
        changed.await.unwrap_or(Err(StoreError::Closed))
    }

    pub(crate) fn node(&self) -> &Arc<Node> {
        &self.inner.node
    }

    /// Subscribes to changes of the store's status.
    #[must_use]
    pub fn status(&self) -> watch::Receiver<StoreStatus> {
        self.inner.node.health.watch()
    }

    /// How long queued changes have waited without any journal write completing, or zero if the
    /// queue is idle. This includes the time spent creating a journal file.
    #[must_use]
    pub fn writing_for(&self) -> Duration {
        self.inner.node.queue.busy_for()
    }

    /// A reading of all counters.
    #[must_use]
    pub fn metrics(&self) -> JournalMetrics {
        let node = &self.inner.node;
        let usage = node.space.usage();
        JournalMetrics {
            free_journal_segments: usage.free as u64,
            used_journal_segments: usage.used as u64,
            tail_bytes: node.budget.tail_bytes(),
            unwritten_bytes: node.budget.unwritten_bytes(),
            index_cache_bytes: node.cache.index_bytes(),
            queued_bytes: node.queue.bytes(),
            journal_writes: node.write_mode.seen(),
            healed_files: node.healing.healed_files.load(Ordering::Relaxed),
            scrubbed_bytes: node.healing.scrubbed_bytes.load(Ordering::Relaxed),
            scrub_rounds: node.healing.scrub_rounds.load(Ordering::Relaxed),
            ..node.counters.read()
        }
    }

    /// Writes and syncs all data, then stops the I/O threads. New changes are refused immediately.
    /// Other handles to the store and its groups remain readable.
    ///
    /// # Errors
    /// Fails if the store was poisoned before or during the shutdown.
    pub async fn shutdown(self) -> Result<(), StoreError> {
        let Some(machines) = self.inner.machines.lock().take() else {
            return Ok(());
        };
        let node = &self.inner.node;
        node.queue.close();
        node.space.close();
        if let Some(prewriter) = machines.prewriter {
            prewriter.join().await;
        }
        machines.writer.join().await;
        // All entries are now durable in the journal, so every applied entry can be written to its
        // segment.
        node.work.close();
        machines.segments.join().await;
        match node.health.poisoned() {
            Some(cause) => Err(StoreError::Poisoned(cause)),
            None => Ok(()),
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.node.queue.close();
        self.node.space.close();
        self.node.work.close();
    }
}
