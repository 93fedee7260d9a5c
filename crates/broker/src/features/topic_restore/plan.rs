//! The plan of a restore: the part of a backup that concerns one topic, stored as a chunk in the bucket.
//!
//! Invariants:
//! - All nodes work from the same plan, so they give up the same unreadable objects.
//! - Either a sweep spares a plan and its objects, or it has expired its backups before the restore began.

use std::collections::BTreeMap;

use floe_group::offsets::OffsetCommit;
use floe_metadata::{Command, State};
use floe_model::{GroupName, Level, RaftGroupId, versioned};
use floe_remote::{Backup, CHUNKS_FOLDER, Chunk, FormatError, GroupBackup, Stamp};
use floe_rpc::TopicRestore;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::core::Core;
use crate::core::remote::store::{BackupError, BackupStore};
use crate::error::Error;
use crate::metadata::METADATA_TIMEOUT;

/// What the nodes restore. This is a stored format.
#[derive(Serialize, Deserialize)]
pub(super) struct Plan {
    /// The time that the request has named, by which a repeated request is recognized.
    pub(super) requested_at_ms: Option<i64>,
    pub(super) report: TopicRestore,
    pub(super) partitions: BTreeMap<RaftGroupId, GroupBackup>,
    pub(super) offsets: BTreeMap<GroupName, Vec<OffsetCommit>>,
}

impl Plan {
    /// Stores the plan, and returns its location.
    pub(super) async fn write(
        &self,
        core: &Core,
        store: BackupStore<'_>,
    ) -> Result<Vec<u8>, BackupError> {
        let stamp = Stamp {
            at_ms: core.clock.wall_ms(),
            random: core.env.rng.next_u64(),
        };
        let bytes = versioned::encode(self);
        let chunk = Chunk::of(stamp, &bytes);

        store.put(CHUNKS_FOLDER, stamp, bytes.into()).await?;
        Ok(versioned::encode(&chunk))
    }

    pub(super) async fn read(store: BackupStore<'_>, location: &[u8]) -> Result<Self, BackupError> {
        let chunk: Chunk = decode(location)?;
        let bytes = store.chunk(&chunk).await?;
        decode(&bytes)
    }
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, BackupError> {
    versioned::decode_any_size(bytes).map_err(|_| BackupError::Format {
        name: "the plan of a restore".to_owned(),
        source: FormatError::Malformed,
    })
}

/// Closes the backups before `oldest` to new restores, and returns the locations of the plans that a sweep must spare.
/// `known` is the metadata from which the sweep has taken its list of backups.
pub(crate) async fn expire_backups(
    core: &Core,
    known: &State,
    oldest: Stamp,
) -> Result<Vec<Vec<u8>>, Error> {
    if core.confirmer.confirm(METADATA_TIMEOUT).await?.level() < Level::CONSISTENT_BACKUPS {
        return Ok(Vec::new());
    }

    let command = Command::ExpireBackups {
        before_ms: oldest.at_ms,
    };
    core.propose_once(&command, METADATA_TIMEOUT).await?;
    let state = core.confirmer.confirm(METADATA_TIMEOUT).await?;

    // Another controller has swept meanwhile, and may have released a restore of which this sweep knows no backup.
    if state.restores().expired_before_ms() > oldest.at_ms.max(known.restores().expired_before_ms())
    {
        return Err(Error::NotController(None));
    }

    Ok(state
        .restores()
        .plans()
        .map(|(_, location)| location.to_vec())
        .collect())
}

/// A backup that needs exactly the plan at `location` and its objects.
pub(crate) async fn as_backup(
    store: BackupStore<'_>,
    location: &[u8],
) -> Result<Backup, BackupError> {
    let itself = GroupBackup {
        file: vec![decode(location)?],
        ..GroupBackup::default()
    };
    Ok(Backup {
        next_group: RaftGroupId(u64::MAX),
        partitions: Plan::read(store, location).await?.partitions,
        offsets: [(RaftGroupId::OFFSETS_FIRST, itself)].into(),
        ..Backup::default()
    })
}
