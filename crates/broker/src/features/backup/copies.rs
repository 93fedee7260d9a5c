//! Copies what tiered storage does not upload: compacted partitions, those with a key index, and committed offsets.
//!
//! Invariant: a copy consists of new chunks and chunks of the previous backup, and is reported only while it is much
//! younger than the delete delay. The sweeper can therefore not have deleted any of them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use floe_model::{LeaderEpoch, RaftGroupId};
use floe_remote::{CHUNKS_FOLDER, Chunk, GroupBackup, Stamp};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::protocol::{Report, Round};
use super::{Backups, Failure, compacted};
use crate::core::Core;
use crate::core::remote::store::BackupStore;
use crate::error::Error;
use crate::features::remote::uploads::object_bytes;
use crate::features::remote::{marker, millis};

/// A copy that the controller has asked for.
struct Order {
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
    waiting: Mutex<VecDeque<Order>>,
    queued: Notify,
}

impl Copies {
    pub(super) fn forget_closed(&self, core: &Core) {
        self.states.lock().retain(|group, state| {
            matches!(state, CopyState::Running) || core.raft.group(*group).is_some()
        });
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

        let order = Order {
            group,
            epoch: current_epoch,
            backup: round.stamp,
            previous_file,
        };
        self.waiting.lock().push_back(order);
        self.queued.notify_one();

        in_progress
    }
}

/// Makes the requested copies, one at a time. Runs until the future is dropped.
pub(super) async fn run(backups: Arc<Backups>) {
    let copies = &backups.copies;

    loop {
        let next = copies.waiting.lock().pop_front();
        let Some(order) = next else {
            copies.queued.notified().await;
            continue;
        };

        let outcome = Box::pin(copy(&backups, order.group, &order.previous_file)).await;
        if let Err(failure) = &outcome {
            tracing::info!(group = %order.group, %failure, "could not copy a Raft group for a backup");
        }

        let ended = CopyState::Ended {
            epoch: order.epoch,
            backup: order.backup,
            saved: outcome.ok(),
        };
        copies.states.lock().insert(order.group, ended);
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
