//! Repairs a damaged data directory by discarding the data that cannot be read.
//!
//! Repair is meant for the last replica of a partition; any other replica should be restored from
//! its peers. Each Raft group is truncated to its readable prefix, extended from its rescue file if
//! possible. Entries that are not in a partition segment are appended to the journal again, and a
//! final checkpoint frees the damaged journal segments. The files of groups that were known only to
//! the lost part of the journal are moved to the `damaged` directory.
//!
//! Invariant: an interrupted repair leaves the directory as damaged as before, and can be rerun.

use std::path::Path;

use floe_env::Env;
use floe_model::{LogIndex, NodeId, RaftGroupId};

use crate::crash_recovery::segments::RecoveryMode;
use crate::durable::on_durable;
use crate::tools::offline::OfflineStore;
use crate::{CompactionError, Damage, Journal, JournalConfig, OpenError, RaftGroupLog, StoreError};

/// Describes the data that a repair discarded from one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GivenUp {
    /// The group.
    pub group: RaftGroupId,
    /// What was damaged.
    pub damage: Damage,
    /// The readable prefix ended before this index.
    pub from_index: LogIndex,
    /// Whether the Raft group is still damaged, because the state machine snapshot for the start of its log is
    /// missing.
    pub is_beyond_repair: bool,
}

/// Why a repair did not finish.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// The directory could not be read or locked.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// Writing failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The readable part of the compacted segments could not be saved.
    #[error(transparent)]
    Compacted(#[from] CompactionError),
}

/// Repairs the data directory of a stopped node by discarding damaged data.
///
/// # Errors
/// Fails if the directory is in use or entirely unreadable, or if a write fails.
pub async fn repair(dir: &Path, env: &Env) -> Result<Vec<GivenUp>, RepairError> {
    let StoppedStore {
        config,
        node_id,
        damages,
    } = inspect(dir, env).await?;
    let journal = Journal::open_in(config, node_id, env, RecoveryMode::AcceptLoss).await?;
    let node = journal.node().clone();
    node.groups.lock().lost.clear();
    journal.set_unknown_groups_aside().await?;
    let groups: Vec<_> = node.groups.lock().live.values().cloned().collect();
    for group in &groups {
        if group.lock().damage.is_none() {
            RaftGroupLog::new(group.clone()).salvage_compacted().await?;
        }
    }
    let mut last = None;
    for group in &groups {
        group.reappend(&node, u64::MAX);
        let (done, finished) = on_durable();
        group.push_frame(&node, crate::wal::queue::FrameBody::Nothing, 0, Some(done));
        last = Some(finished);
    }
    if let Some(finished) = last {
        finished.await.unwrap_or(Err(StoreError::Closed))?;
    }
    let given_up = damages.into_iter().map(|(group, damage)| {
        let core = groups.iter().find(|core| core.id == group);
        let (from_index, rest) = core.map_or((LogIndex(0), Some(damage)), |core| {
            let state = core.lock();
            (state.tail.end().next_index(), state.damage)
        });
        GivenUp {
            group,
            damage,
            from_index,
            is_beyond_repair: rest.is_some(),
        }
    });
    let given_up = given_up.collect();
    journal.clone().shutdown().await?;
    journal.forget_lost_segments().await?;
    Ok(given_up)
}

/// Opens a stopped node's store for modification, using the journal segment size found on disk.
///
/// # Errors
/// Fails if the directory is in use, is unreadable, or has damage that affects the whole store.
pub async fn open_stopped(dir: &Path, env: &Env) -> Result<Journal, OpenError> {
    let stopped = inspect(dir, env).await?;
    Journal::open(stopped.config, stopped.node_id, env).await
}

/// The result of inspecting a stopped node's store.
struct StoppedStore {
    config: JournalConfig,
    node_id: NodeId,
    damages: Vec<(RaftGroupId, Damage)>,
}

async fn inspect(dir: &Path, env: &Env) -> Result<StoppedStore, OpenError> {
    let (vfs, path) = (env.vfs.clone(), dir.to_owned());
    let inspect = move || {
        let offline = OfflineStore::open(vfs, &path)?;
        let node_id = offline.identity().node_id;
        Ok::<_, OpenError>((node_id, offline.journal_segment_bytes(), offline.damages()?))
    };
    let inspected = env.spawn.blocking(inspect).await;
    let (node_id, segment_bytes, damages) =
        inspected.map_err(|source| OpenError::io(dir, source))??;
    let mut config = JournalConfig {
        prewrite: false,
        ..JournalConfig::new(dir)
    };
    match segment_bytes {
        Some(segment_bytes) => config.journal_segment_bytes = segment_bytes,
        None => check_free_space(env, &config)?,
    }
    Ok(StoppedStore {
        config,
        node_id,
        damages,
    })
}

/// Checks that the disk has space for one journal segment. If the whole journal was lost, repair
/// creates a new one and would otherwise wait for space forever.
fn check_free_space(env: &Env, config: &JournalConfig) -> Result<(), OpenError> {
    let (dir, needed_bytes) = (&config.dir, config.journal_segment_bytes);
    match env.vfs.available_bytes(dir) {
        Ok(available_bytes) if available_bytes < needed_bytes => Err(OpenError::DiskTooSmall {
            dir: dir.clone(),
            available_bytes,
            needed_bytes,
        }),
        // Continue if the free space cannot be determined.
        Ok(_) | Err(_) => Ok(()),
    }
}
