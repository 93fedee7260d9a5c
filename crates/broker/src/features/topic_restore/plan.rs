//! The plan of a restore: the part of a backup that concerns one topic, stored as a chunk in the bucket.
//!
//! Invariants:
//! - All nodes work from the same plan, so they give up the same unreadable objects.
//! - Either a sweep spares a plan and its objects, or it has expired its backups before the restore began.

use std::collections::BTreeMap;
use std::ops::Range;

use floe_group::offsets::{CommittedOffset, OffsetCommit};
use floe_metadata::{Command, State};
use floe_model::{
    ClusterId, GroupName, Level, Offset, RaftGroupId, TopicId, TopicIdPartition, TopicName,
    versioned,
};
use floe_remote::{Backup, CHUNKS_FOLDER, Chunk, FormatError, GroupBackup, Stamp};
use floe_rpc::TopicRestore;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::progress::Progress;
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
    /// From feature level 18 on, this follows as a versioned value of its own.
    #[serde(skip)]
    pub(super) origin: Option<Origin>,
}

/// Where the restored records come from. This is a stored format.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Origin {
    /// The cluster that wrote the backup, and whose folder has its chunks.
    pub(super) cluster: ClusterId,
    pub(super) name: TopicName,
    pub(super) topic_id: TopicId,
    pub(super) progress: Progress,
    pub(super) stage: Stage,
}

/// Which Raft groups a plan lists.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Stage {
    /// Those of the deleted topic, which the restored one keeps.
    InPlace,
    /// Those of the original, whose objects must still be copied.
    Uncopied {
        /// The offsets whose loss was accepted.
        gaps: BTreeMap<RaftGroupId, Range<Offset>>,
    },
    /// Those of the copy.
    Copied {
        /// The original of each.
        sources: BTreeMap<RaftGroupId, RaftGroupId>,
    },
}

/// Follows the location of a plan whose objects must still be copied, so that the nodes need not poll the bucket.
const UNCOPIED: &[u8] = &[1];

/// Whether the plan at `location` is the first of a copy, from which no replica can be written.
pub(super) fn is_uncopied(location: &[u8]) -> bool {
    versioned::decode_start::<Chunk>(location).is_ok_and(|(_, rest)| rest == UNCOPIED)
}

/// A restore whose objects a sweep must spare.
pub(crate) struct Spared {
    location: Vec<u8>,
    /// Its Raft groups while it is running. No backup knows those of a copy.
    groups: Vec<RaftGroupId>,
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
        let mut bytes = versioned::encode(self);
        if let Some(origin) = &self.origin {
            bytes.extend(versioned::encode(origin));
        }
        let chunk = Chunk::of(stamp, &bytes);

        store.put(CHUNKS_FOLDER, stamp, bytes.into()).await?;

        let mut location = versioned::encode(&chunk);
        if matches!(self.stage(), Stage::Uncopied { .. }) {
            location.extend(UNCOPIED);
        }
        Ok(location)
    }

    pub(super) async fn read(store: BackupStore<'_>, location: &[u8]) -> Result<Self, BackupError> {
        let (chunk, _) = decode::<Chunk>(location)?;
        let bytes = store.chunk(&chunk).await?;

        let (mut plan, rest) = decode::<Self>(&bytes)?;
        if !rest.is_empty() {
            let (origin, _) = decode(rest)?;
            plan.origin = Some(origin);
        }
        Ok(plan)
    }

    pub(super) fn stage(&self) -> &Stage {
        match &self.origin {
            Some(origin) => &origin.stage,
            None => &Stage::InPlace,
        }
    }

    /// Moves an offset of the topic `former_id` to the restored one.
    /// An offset outside the log could skip records, and a former leader epoch would look like a truncation.
    pub(super) fn commit_of(
        &self,
        former_id: TopicId,
        key: &TopicIdPartition,
        committed: &CommittedOffset,
    ) -> Option<OffsetCommit> {
        if key.topic_id != former_id {
            return None;
        }

        let restored = self.report.partitions.get(key.partition.0 as usize)?;
        let mut offset = committed.offset;
        // Kafka clients store a negative offset to start over.
        if offset >= Offset::ZERO {
            offset = offset.max(restored.start_offset).min(restored.end_offset);
        }

        Some(OffsetCommit {
            partition: TopicIdPartition {
                topic_id: self.report.topic_id,
                partition: key.partition,
            },
            committed: CommittedOffset {
                offset,
                leader_epoch: None,
                metadata: committed.metadata.clone(),
            },
            token: None,
        })
    }

    /// The folder that has the chunks of the partitions, given the cluster's `own`.
    pub(super) fn source_store<'a>(&self, own: BackupStore<'a>) -> BackupStore<'a> {
        let cluster = self.origin.as_ref().map_or(own.cluster, |it| it.cluster);
        BackupStore { cluster, ..own }
    }

    /// The Raft group whose records `group` gets.
    pub(super) fn source_of(&self, group: RaftGroupId) -> RaftGroupId {
        match self.stage() {
            Stage::Copied { sources } => sources.get(&group).copied().unwrap_or(group),
            Stage::InPlace | Stage::Uncopied { .. } => group,
        }
    }
}

/// Returns the value at the start of `bytes`, and what follows it.
fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), BackupError> {
    versioned::decode_start(bytes).map_err(|_| BackupError::Format {
        name: "the plan of a restore".to_owned(),
        source: FormatError::Malformed,
    })
}

/// Closes the backups before `oldest` to new restores, and returns the restores that a sweep must spare.
/// `known` is the metadata from which the sweep has taken its list of backups.
pub(crate) async fn expire_backups(
    core: &Core,
    known: &State,
    oldest: Stamp,
) -> Result<Vec<Spared>, Error> {
    if core.confirmer.confirm(METADATA_TIMEOUT).await?.level() < Level::TOPIC_RESTORES {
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

    let restores = state.restores();
    let spared = restores.plans().map(|(topic_id, location)| {
        let running = restores
            .all_running()
            .filter(|it| it.topic.topic_id == topic_id);
        let sets = running.flat_map(|restore| restore.replica_sets());
        Spared {
            location: location.to_vec(),
            groups: sets.map(|set| set.raft_group).collect(),
        }
    });
    Ok(spared.collect())
}

/// A backup that needs exactly the plan of a restore, its objects, and those that it is still copying.
pub(crate) async fn as_backup(
    store: BackupStore<'_>,
    spared: &Spared,
) -> Result<Backup, BackupError> {
    let mut plan = Plan::read(store, &spared.location).await?;
    for &group in &spared.groups {
        plan.partitions.entry(group).or_default();
    }

    // No backup refers to the chunks of an ancestor. If a takeover deletes them, the restore fails.
    if plan.source_store(store).cluster != store.cluster {
        for saved in plan.partitions.values_mut() {
            saved.file.clear();
        }
    }

    let (chunk, _) = decode(&spared.location)?;
    let itself = GroupBackup {
        file: vec![chunk],
        ..GroupBackup::default()
    };
    Ok(Backup {
        next_group: RaftGroupId(u64::MAX),
        partitions: plan.partitions,
        offsets: [(RaftGroupId::OFFSETS_FIRST, itself)].into(),
        ..Backup::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_bytes_of_an_origin() {
        let gaps = [(RaftGroupId(70), Offset(1)..Offset(3))].into();
        let sources = [(RaftGroupId(80), RaftGroupId(70))].into();

        for (stage, end) in [
            (Stage::InPlace, &[0_u8][..]),
            (Stage::Uncopied { gaps }, &[1, 1, 70, 2, 6][..]),
            (Stage::Copied { sources }, &[2, 1, 80, 70][..]),
        ] {
            let origin = Origin {
                cluster: ClusterId([3; 16]),
                name: TopicName::new("t").unwrap(),
                topic_id: TopicId([4; 16]),
                progress: Progress {
                    uses_kept_offsets: true,
                    earlier_offsets_at_ms: None,
                    earlier_queues_at_ms: Some(3),
                },
                stage,
            };
            let bytes = [
                &[1_u8][..],
                &[3; 16],
                &[1, b't'],
                &[4; 16],
                &[1, 0, 1, 6],
                end,
            ]
            .concat();

            assert_eq!(versioned::encode(&origin), bytes);
            assert_eq!(decode::<Origin>(&bytes).unwrap().0, origin);
        }
    }
}
