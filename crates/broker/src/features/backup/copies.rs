//! Copies what tiered storage does not upload: compacted partitions, those with a key index, and committed offsets.
//!
//! Invariant: a copy consists of new chunks and chunks of the previous backup, and is reported only while it is much
//! younger than the delete delay. The sweeper can therefore not have deleted any of them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use floe_metadata::State;
use floe_model::limits::OFFSETS_PARTITIONS;
use floe_model::{LeaderEpoch, Offset, RaftGroupId};
use floe_remote::{CHUNKS_FOLDER, Chunk, GroupBackup, Stamp};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::protocol::{Report, Round, UploadProgress};
use super::{Backups, Failure, compacted};
use crate::core::Core;
use crate::core::remote::store::BackupStore;
use crate::error::Error;
use crate::features::remote::uploads::object_bytes;
use crate::features::remote::{marker, millis};

/// A copy that the controller has asked for.
struct CopyJob {
    group: RaftGroupId,
    epoch: LeaderEpoch,
    backup: Stamp,
    previous_file: Vec<Chunk>,
}

enum CopyState {
    Running,
    /// `saved` is `None` if the copy has failed.
    Ended {
        epoch: LeaderEpoch,
        backup: Stamp,
        saved: Option<GroupBackup>,
    },
}

/// The copies that the controller has asked for and not collected. There is at most one for each replica.
#[derive(Default)]
pub(super) struct Copies {
    states: Mutex<BTreeMap<RaftGroupId, CopyState>>,
    waiting: Mutex<VecDeque<CopyJob>>,
    queued: Notify,
    /// The committed offsets have their own queue, because a final backup cannot wait for a long copy to end.
    waiting_offsets: Mutex<VecDeque<CopyJob>>,
    offsets_queued: Notify,
    stored_chunks: AtomicU64,
}

impl Copies {
    pub(super) fn forget_closed(&self, core: &Core) {
        self.states.lock().retain(|group, state| {
            matches!(state, CopyState::Running) || core.raft.group(*group).is_some()
        });
    }

    pub(super) fn progress(&self, group: RaftGroupId, uploaded_offset: Offset) -> UploadProgress {
        let has_copy = match self.states.lock().get(&group) {
            Some(CopyState::Running) => true,
            Some(CopyState::Ended { saved, .. }) => saved.is_some(),
            None => false,
        };

        UploadProgress {
            uploaded_offset,
            has_copy,
            chunk_count: self.stored_chunks.load(Ordering::Relaxed),
        }
    }

    /// Takes the oldest job. While topics are closed, their copies come first.
    fn take_next(&self, state: &State) -> Option<CopyJob> {
        let deletions = state.deletions();
        let is_urgent = |job: &CopyJob| {
            let found = state.partition_of(job.group);
            found.is_some_and(|(topic, _)| deletions.closing(&topic.topic_id).is_some())
        };

        let mut waiting = self.waiting.lock();
        if deletions.closings().next().is_none() {
            return waiting.pop_front();
        }
        let index = waiting.iter().position(is_urgent).unwrap_or(0);
        waiting.remove(index)
    }

    /// Reports the copy that has ended, or starts one.
    pub(super) fn collect(
        &self,
        core: &Core,
        round: Round,
        group: RaftGroupId,
        current_epoch: LeaderEpoch,
        previous_file: Vec<Chunk>,
    ) -> Report {
        let in_progress = Report {
            is_in_progress: true,
            ..Report::default()
        };
        let oldest_ms = core.clock.wall_ms() - millis(core.config.remote.delete_delay / 2);
        let mut states = self.states.lock();

        match states.insert(group, CopyState::Running) {
            Some(CopyState::Running) => return in_progress,
            // In between two epochs, another leader may have reported a newer copy.
            Some(CopyState::Ended {
                epoch,
                backup,
                saved,
            }) if epoch == current_epoch => {
                let is_young = saved.as_ref().is_none_or(|saved| saved.at_ms >= oldest_ms);
                let is_wanted =
                    backup == round.stamp || (saved.is_some() && !round.needs_new_copies);
                if is_young && is_wanted {
                    states.remove(&group);
                    return Report {
                        saved,
                        ..Report::default()
                    };
                }
            }
            Some(CopyState::Ended { .. }) | None => {}
        }

        let job = CopyJob {
            group,
            epoch: current_epoch,
            backup: round.stamp,
            previous_file,
        };
        if group < RaftGroupId::PARTITIONS_FIRST {
            self.waiting_offsets.lock().push_back(job);
            self.offsets_queued.notify_one();
        } else {
            self.waiting.lock().push_back(job);
            self.queued.notify_one();
        }

        in_progress
    }
}

/// Makes the requested copies: those of partitions one at a time, and those of committed offsets beside them. Runs until the
/// future is dropped.
pub(super) async fn run(backups: Arc<Backups>) {
    let mut offsets_workers = Vec::new();
    for _ in 0..OFFSETS_PARTITIONS {
        offsets_workers.push(serve_offsets(&backups));
    }

    tokio::join!(serve_partitions(&backups), join_all(offsets_workers));
}

async fn serve_partitions(backups: &Backups) {
    let copies = &backups.copies;

    loop {
        let next = copies.take_next(&backups.core.metadata.state());
        match next {
            Some(job) => perform(backups, job).await,
            None => copies.queued.notified().await,
        }
    }
}

async fn serve_offsets(backups: &Backups) {
    let copies = &backups.copies;

    loop {
        let next = copies.waiting_offsets.lock().pop_front();
        match next {
            Some(job) => perform(backups, job).await,
            None => copies.offsets_queued.notified().await,
        }
    }
}

async fn perform(backups: &Backups, job: CopyJob) {
    let outcome = Box::pin(copy(backups, job.group, &job.previous_file)).await;
    if let Err(failure) = &outcome {
        tracing::info!(group = %job.group, %failure, "could not copy a Raft group for a backup");
    }

    let ended = CopyState::Ended {
        epoch: job.epoch,
        backup: job.backup,
        saved: outcome.ok(),
    };
    backups.copies.states.lock().insert(job.group, ended);
}

async fn copy(
    backups: &Backups,
    group: RaftGroupId,
    previous: &[Chunk],
) -> Result<GroupBackup, Failure> {
    let writer = ChunkWriter {
        backups,
        store: backups.store().ok_or(Error::Internal)?,
        marker_check: tokio::sync::OnceCell::new(),
    };
    let uploads = &backups.remote.uploads;
    let _memory = uploads.memory.wait(writer.chunk_bytes()).await;

    match backups.core.partitions.by_group(group) {
        Some(partition) => compacted::copy(&writer, &partition, previous).await,
        None => copy_offsets(&writer, group, previous).await,
    }
}

/// Stores the committed offsets of an offsets partition that this node leads.
async fn copy_offsets(
    writer: &ChunkWriter<'_>,
    group: RaftGroupId,
    previous: &[Chunk],
) -> Result<GroupBackup, Failure> {
    let core = &*writer.backups.core;
    let hosted = writer.backups.offsets.lock().get(&group).cloned();
    let hosted = hosted.ok_or(Error::NotCoordinator(None))?;
    hosted.replica.serving_epoch()?;

    // This snapshot leaves out the offsets that transactions have staged.
    let at_ms = core.clock.wall_ms();
    let committed = hosted.state.groups.lock().clone();
    let snapshot = core.env.spawn.blocking(move || committed.snapshot()).await;
    let snapshot = snapshot.map_err(|_| Error::ShuttingDown)?;

    let file = writer.file(snapshot.into(), previous).await?;
    Ok(GroupBackup {
        at_ms,
        file,
        ..GroupBackup::default()
    })
}

/// Uploads the chunks of one copy.
pub(super) struct ChunkWriter<'a> {
    pub(super) backups: &'a Backups,
    pub(super) store: BackupStore<'a>,
    /// Set once the bucket is known to be the cluster's.
    marker_check: tokio::sync::OnceCell<()>,
}

impl ChunkWriter<'_> {
    pub(super) fn chunk_bytes(&self) -> usize {
        // A chunk is checksummed at once, which must not hold up producers.
        object_bytes(&self.backups.core.config.remote).min(4 << 20)
    }

    pub(super) async fn chunk(&self, bytes: Bytes) -> Result<Chunk, Failure> {
        let core = &*self.backups.core;
        let store = self.store;
        self.marker_check
            .get_or_try_init(|| marker::check(core, store.bucket, store.cluster))
            .await?;

        let stamp = Stamp {
            at_ms: core.clock.wall_ms(),
            random: core.env.rng.next_u64(),
        };
        let chunk = Chunk::of(stamp, &bytes);
        store.put(CHUNKS_FOLDER, stamp, bytes).await?;

        let uploads = &self.backups.remote.uploads;
        uploads.uploaded_bytes.inc_by(chunk.size_bytes.into());
        let copies = &self.backups.copies;
        copies.stored_chunks.fetch_add(1, Ordering::Relaxed);
        Ok(chunk)
    }

    /// Stores a file, except for the chunks that equal those of its `previous` version.
    pub(super) async fn file(
        &self,
        mut bytes: Bytes,
        previous: &[Chunk],
    ) -> Result<Vec<Chunk>, Failure> {
        let mut chunks = Vec::new();

        while !bytes.is_empty() {
            let part = bytes.split_to(bytes.len().min(self.chunk_bytes()));
            let chunk = match previous.get(chunks.len()) {
                Some(old) if self.is_stored_in(old, &part).await => *old,
                Some(_) | None => self.chunk(part).await?,
            };
            chunks.push(chunk);
        }

        Ok(chunks)
    }

    /// Reading the chunk rules out an equal checksum of other content, and notices a lost chunk.
    async fn is_stored_in(&self, chunk: &Chunk, content: &Bytes) -> bool {
        if !chunk.holds(content) {
            return false;
        }

        let stored = self.store.chunk(chunk).await;
        stored.is_ok_and(|stored| stored == *content)
    }
}
