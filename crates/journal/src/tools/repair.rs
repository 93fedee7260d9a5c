//! Makes a damaged data directory usable again by giving up what cannot be read.
//!
//! For the last replica of a partition only: any other is replaced from its peers. Each group is
//! cut to its readable prefix, which its rescue file may continue; what no partition segment holds
//! of it is written to the journal again, behind the damage; the last checkpoint then frees
//! everything before. Groups that only the lost part of the journal knew leave their files under
//! `damaged`. Stopped halfway, the directory is as damaged as before and repair starts over.

use std::path::Path;

use floe_env::Env;
use floe_model::{LogIndex, NodeId, RaftGroupId};

use crate::crash_recovery::segments::RecoveryMode;
use crate::durable::on_durable;
use crate::tools::offline::OfflineStore;
use crate::{Damage, Journal, JournalConfig, OpenError, StoreError};

/// What was given up of one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GivenUp {
    /// The group.
    pub group: RaftGroupId,
    /// What was damaged.
    pub damage: Damage,
    /// The readable prefix ended before this index.
    pub from_index: LogIndex,
    /// The group is damaged still: its log start has no state to begin with.
    pub is_beyond_repair: bool,
}

/// Why a repair did not finish.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// The directory could not be read or taken.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// Writing failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Repairs the directory of a stopped node, accepting the loss of what is damaged.
///
/// # Errors
/// The directory is in use or unreadable as a whole, or writing failed.
pub async fn repair(dir: &Path, env: &Env) -> Result<Vec<GivenUp>, RepairError> {
    let StoppedStore {
        config,
        node_id,
        damages,
    } = look(dir, env).await?;
    let journal = Journal::open_in(config, node_id, env, RecoveryMode::AcceptLoss).await?;
    let node = journal.node().clone();
    node.groups.lock().lost.clear();
    journal.set_strangers_aside().await?;
    let groups: Vec<_> = node.groups.lock().live.values().cloned().collect();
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

/// Opens the store of a stopped node as it was configured, to change what its groups hold.
///
/// # Errors
/// The directory is in use, damaged as a whole, or cannot be read.
pub async fn open_stopped(dir: &Path, env: &Env) -> Result<Journal, OpenError> {
    let stopped = look(dir, env).await?;
    Journal::open(stopped.config, stopped.node_id, env).await
}

/// The store of a stopped node as a start of it would find it.
struct StoppedStore {
    config: JournalConfig,
    node_id: NodeId,
    damages: Vec<(RaftGroupId, Damage)>,
}

async fn look(dir: &Path, env: &Env) -> Result<StoppedStore, OpenError> {
    let (vfs, looked_at) = (env.vfs.clone(), dir.to_owned());
    let look = move || {
        let offline = OfflineStore::open(vfs, &looked_at)?;
        let node_id = offline.identity().node_id;
        Ok::<_, OpenError>((node_id, offline.journal_segment_bytes(), offline.damages()?))
    };
    let looked = env.spawn.blocking(look).await;
    let (node_id, segment_bytes, damages) =
        looked.map_err(|source| OpenError::io(dir, source))??;
    let mut config = JournalConfig {
        prewrite: false,
        ..JournalConfig::new(dir)
    };
    match segment_bytes {
        Some(segment_bytes) => config.journal_segment_bytes = segment_bytes,
        None => check_room(env, &config)?,
    }
    Ok(StoppedStore {
        config,
        node_id,
        damages,
    })
}

/// A journal that is lost as a whole is begun anew, and without room for that repair would wait.
fn check_room(env: &Env, config: &JournalConfig) -> Result<(), OpenError> {
    let (dir, needed_bytes) = (&config.dir, config.journal_segment_bytes);
    match env.vfs.available_bytes(dir) {
        Ok(available_bytes) if available_bytes < needed_bytes => Err(OpenError::DiskTooSmall {
            dir: dir.clone(),
            available_bytes,
            needed_bytes,
        }),
        // Unknown free space is no reason to stop.
        Ok(_) | Err(_) => Ok(()),
    }
}
