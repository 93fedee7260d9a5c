//! A leader's part of a backup: it reports what the bucket has of its Raft groups, and copies what it lacks.
//!
//! A copy can take longer than a request, so the controller asks again until it is complete.
//!
//! Invariant: a copy consists of new chunks and chunks of the previous backup, and is reported only while it is much
//! younger than the delete delay. The sweeper can therefore not have deleted any of them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use floe_model::{RaftGroupId, versioned};
use floe_remote::{CHUNKS_FOLDER, Chunk, GroupBackup, Stamp};
use floe_rpc::Payload;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Backups, Failure, compacted};
use crate::core::remote::store::BackupStore;
use crate::error::Error;
use crate::features::remote::uploads::object_bytes;
use crate::features::remote::{marker, millis};
use crate::partition::Partition;

/// Why a leader is asked.
#[derive(Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum Purpose {
    Backup,
    /// Only the offsets of the partitions are wanted, so nothing is copied.
    Status,
    /// The node lists the offsets that it has not found in the bucket, instead of reporting on Raft groups.
    Unreadable,
}

/// For each Raft group, its file in the previous backup.
pub(super) type Request = Vec<(RaftGroupId, Vec<Chunk>)>;
/// The Raft groups that the node leads. `None` means that the copy is still in progress.
pub(super) type Reply = Vec<(RaftGroupId, Option<GroupBackup>)>;

enum CopyState {
    Running,
    Done(GroupBackup),
    Failed,
}

/// The copies that the controller has asked for and not collected. There is at most one for each replica.
#[derive(Default)]
pub(super) struct Copies {
    states: Mutex<BTreeMap<RaftGroupId, CopyState>>,
    waiting: Mutex<VecDeque<(RaftGroupId, Vec<Chunk>)>>,
    queued: Notify,
}

impl Backups {
    /// Serves the controller's request.
    pub(crate) fn report_encoded(&self, request: &Payload) -> Result<Payload, Error> {
        let (purpose, request) =
            versioned::decode_any_size(&request.0).map_err(|_| Error::InvalidRequest(None))?;
        let reply = match purpose {
            Purpose::Unreadable => versioned::encode(&self.unreadable()),
            Purpose::Backup | Purpose::Status => versioned::encode(&self.report(purpose, request)),
        };
        Ok(Payload(reply.into()))
    }

    pub(super) fn report(&self, purpose: Purpose, request: Request) -> Reply {
        let (core, state) = (&self.core, self.core.metadata.state());
        self.copies.states.lock().retain(|group, it| {
            matches!(it, CopyState::Running) || core.raft.group(*group).is_some()
        });
        let report = |(group, previous): (_, Vec<Chunk>)| {
            core.raft.group(group)?.role().serving_epoch()?;
            let needs_copy = match core.partitions.by_group(group) {
                Some(partition) => {
                    let is_local = partition.local_start_offset() == partition.log_start_offset();
                    let config = &state.topic(&partition.key.topic_id)?.config;
                    // The previous backup knows more of the bucket than an incomplete manifest.
                    if purpose == Purpose::Backup
                        && config.is_tiered()
                        && partition.unlisted_offsets().is_some()
                    {
                        return None;
                    }
                    // A compacted topic that has become tiered keeps its copy until the uploads have replaced it.
                    let awaits_uploads = config.is_tiered() && !previous.is_empty() && {
                        let view = partition.stable_view();
                        view.uploaded_offset()
                            < view.last_stable_offset.min(
                                partition
                                    .compaction_marks()
                                    .before
                                    .max(view.log_start_offset + 1),
                            )
                    };
                    if purpose == Purpose::Status
                        || !(is_local && (config.requires_keys() || awaits_uploads))
                    {
                        return Some((group, Some(position_of(&partition, core.clock.wall_ms()))));
                    }
                    true
                }
                None => self.offsets.lock().contains_key(&group),
            };
            (needs_copy && core.config.remote.bucket.is_some()).then_some(())?;
            Some((group, self.collect_copy(group, previous)?))
        };
        request.into_iter().filter_map(report).collect()
    }

    /// Returns the finished copy, or starts one. Returns `None` once if the copy has failed.
    fn collect_copy(
        &self,
        group: RaftGroupId,
        previous: Vec<Chunk>,
    ) -> Option<Option<GroupBackup>> {
        let oldest_ms =
            self.core.clock.wall_ms() - millis(self.core.config.remote.delete_delay / 2);
        let mut states = self.copies.states.lock();
        match states.remove(&group) {
            Some(CopyState::Done(copy)) if copy.at_ms >= oldest_ms => return Some(Some(copy)),
            Some(CopyState::Failed) => return None,
            Some(CopyState::Running) => {}
            Some(CopyState::Done(_)) | None => {
                self.copies.waiting.lock().push_back((group, previous));
                self.copies.queued.notify_one();
            }
        }
        states.insert(group, CopyState::Running);
        Some(None)
    }
}

/// Where a partition and its manifest end.
pub(super) fn position_of(partition: &Partition, at_ms: i64) -> GroupBackup {
    let view = partition.stable_view();
    GroupBackup {
        at_ms,
        log_start_offset: view.log_start_offset,
        high_watermark: view.high_watermark,
        saved_offset: view.uploaded_offset(),
        manifest: view.remote.and_then(|manifest| manifest.end()),
        file: Vec::new(),
    }
}

/// Makes the requested copies, one at a time. Runs until the future is dropped.
pub(super) async fn run(backups: Arc<Backups>) {
    let copies = &backups.copies;
    loop {
        let next = copies.waiting.lock().pop_front();
        let Some((group, previous)) = next else {
            copies.queued.notified().await;
            continue;
        };
        let state = match Box::pin(copy(&backups, group, &previous)).await {
            Ok(copy) => CopyState::Done(copy),
            Err(failure) => {
                tracing::info!(%group, %failure, "could not copy a Raft group for a backup");
                CopyState::Failed
            }
        };
        copies.states.lock().insert(group, state);
    }
}

async fn copy(
    backups: &Backups,
    group: RaftGroupId,
    previous: &[Chunk],
) -> Result<GroupBackup, Failure> {
    let (core, store) = (&*backups.core, backups.store().ok_or(Error::Internal)?);
    let writer = ChunkWriter {
        backups,
        store,
        is_checked: tokio::sync::OnceCell::new(),
    };
    let _memory = backups
        .remote
        .uploads
        .memory
        .wait(writer.chunk_bytes())
        .await;
    if let Some(partition) = core.partitions.by_group(group) {
        return compacted::copy(&writer, &partition, previous).await;
    }
    let (replica, state) = backups
        .offsets
        .lock()
        .get(&group)
        .cloned()
        .ok_or(Error::NotCoordinator(None))?;
    replica.serving_epoch()?;
    let (at_ms, committed) = (core.clock.wall_ms(), state.groups.lock().clone());
    // This snapshot leaves out the offsets that transactions have staged.
    let snapshot = core.env.spawn.blocking(move || committed.snapshot()).await;
    let file = writer
        .file(snapshot.map_err(|_| Error::ShuttingDown)?.into(), previous)
        .await?;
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
    is_checked: tokio::sync::OnceCell<()>,
}

impl ChunkWriter<'_> {
    pub(super) fn chunk_bytes(&self) -> usize {
        // A chunk is checksummed at once, which must not hold up producers.
        object_bytes(&self.backups.core.config.remote).min(4 << 20)
    }

    pub(super) async fn chunk(&self, bytes: Bytes) -> Result<Chunk, Failure> {
        let (core, store) = (&*self.backups.core, self.store);
        self.is_checked
            .get_or_try_init(|| marker::check(core, store.bucket, store.cluster))
            .await?;
        let stamp = Stamp {
            at_ms: core.clock.wall_ms(),
            random: core.env.rng.next_u64(),
        };
        let chunk = Chunk::of(stamp, &bytes);
        store.put(CHUNKS_FOLDER, stamp, bytes).await?;
        self.backups
            .remote
            .uploads
            .uploaded_bytes
            .inc_by(chunk.size_bytes.into());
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
            chunks.push(match previous.get(chunks.len()) {
                // Reading the chunk rules out an equal checksum of other content, and replaces a lost chunk.
                Some(old)
                    if old.holds(&part)
                        && self.store.chunk(old).await.is_ok_and(|it| it == part) =>
                {
                    *old
                }
                Some(_) | None => self.chunk(part).await?,
            });
        }
        Ok(chunks)
    }
}
