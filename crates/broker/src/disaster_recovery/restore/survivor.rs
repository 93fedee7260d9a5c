//! Takes from the newest backup what a surviving disk lacks (`floe log survive`).
//!
//! Invariant: a replica is replaced only if it is unreadable, has a hole, or ends before its backup. A run that was
//! interrupted while it restored a partition therefore restores it again.

use std::collections::BTreeMap;

use floe_env::Bucket;
use floe_journal::{Journal, LogKind, RaftGroupLog};
use floe_metadata::State;
use floe_model::{Offset, RaftGroupId, Term, TopicName};
use floe_raft::survivor;
use floe_remote::{BACKUPS_FOLDER, Backup, GroupBackup};

use super::{RestoreError, unusable};
use crate::core::remote::restore::partitions;
use crate::core::remote::restore::salvage::{ChunkCheck, salvage};
use crate::core::remote::store::BackupStore;
use crate::disaster_recovery::{gaps, readable};
use crate::metadata::MetadataWatch;
use crate::metadata::terms::newest_term;
use crate::offsets_partition::OffsetsPartitionState;

/// The Raft groups that continue from the backup.
#[derive(Default)]
pub(in crate::disaster_recovery) struct BackupParts<'a> {
    store: Option<BackupStore<'a>>,
    groups: BTreeMap<RaftGroupId, GroupBackup>,
    /// Whether the bucket has a backup of the cluster.
    pub(in crate::disaster_recovery) is_found: bool,
    /// The topics that were created after the disk had fallen behind.
    pub(in crate::disaster_recovery) unknown_topics: Vec<TopicName>,
    /// The backup's metadata, if it is newer than the disk's.
    pub(in crate::disaster_recovery) newer: Option<State>,
}

impl<'a> BackupParts<'a> {
    /// Reads the cluster's newest backup, and selects the Raft groups of which it has more than the disk.
    pub(in crate::disaster_recovery) async fn choose(
        bucket: Option<&'a dyn Bucket>,
        journal: &Journal,
        metadata: &MetadataWatch,
    ) -> Result<Self, RestoreError> {
        let state = metadata.state();
        let Some((bucket, formation)) = bucket.zip(state.formation()) else {
            return Ok(Self::default());
        };
        let store = BackupStore {
            bucket,
            cluster: formation.cluster_id,
        };

        if let Some(marker) = state.bucket_marker() {
            store.check_marker_exists(marker).await?;
        }
        let Some(backup) = newest_backup(store).await? else {
            return Ok(Self::default());
        };

        let mut groups = BTreeMap::new();
        for group in state.replica_sets().map(|set| set.raft_group) {
            if let Some(saved) = backup.group(group)
                && let Some(saved) =
                    salvage_if_better(store, journal, metadata, group, saved).await?
            {
                groups.insert(group, saved);
            }
        }

        let newer = State::from_snapshot(&backup.metadata)
            .ok()
            .filter(|saved| saved.version() > state.version());
        let topics = newer.iter().flat_map(State::topics_by_name);
        let unknown = topics.filter(|topic| state.topic(&topic.topic_id).is_none());
        let unknown_topics = unknown.map(|topic| topic.name.clone()).collect();

        Ok(Self {
            store: Some(store),
            groups,
            is_found: true,
            unknown_topics,
            newer,
        })
    }

    /// Where the Raft group ends, if it continues from the backup.
    pub(in crate::disaster_recovery) fn end_of(&self, group: RaftGroupId) -> Option<Offset> {
        self.groups.get(&group).map(|saved| saved.saved_offset)
    }

    /// Loads the committed offsets of an offsets partition, if it continues from the backup.
    pub(in crate::disaster_recovery) async fn load_offsets(
        &self,
        group: RaftGroupId,
        into: &OffsetsPartitionState,
    ) -> Result<(), RestoreError> {
        let Some((store, saved)) = self.store.zip(self.groups.get(&group)) else {
            return Ok(());
        };

        let file = store.file(&saved.file).await?;
        into.restore(Some(&file)).map_err(unusable)
    }

    /// Replaces the partition's replica, if it continues from the backup. Returns whether it does.
    pub(in crate::disaster_recovery) async fn restore(
        &self,
        journal: &Journal,
        state: &mut State,
        group: RaftGroupId,
        now_ms: i64,
    ) -> Result<bool, RestoreError> {
        let Some((store, saved)) = self.store.zip(self.groups.get(&group)) else {
            return Ok(false);
        };
        if state.partition_of(group).is_none() {
            return Ok(false);
        }

        let identity = journal.identity();
        let disk = (identity.node_id, identity.node_uuid);
        let mut stored_term = Term(0);
        if let Some(log) = readable(journal, group) {
            // This keeps the new replica from getting the id that an interrupted run has used.
            state.assign_to_survivor(group, disk, Some(survivor::replica_of(&log)?));
            stored_term = survivor::term_of(&log);
            journal.delete_group(group).await?;
        }

        let replica = state.assign_to_survivor(group, disk, None);
        let target = partitions::Target {
            journal,
            log: survivor::create_empty(journal, group, LogKind::Data, replica).await?,
            known: newest_term(state, group).max(stored_term),
            level: state.level(),
            peers: Vec::new(),
            now_ms,
            is_mirrored: partitions::is_mirrored(state, group),
            source_group: group,
            forgets_producers: false,
        };
        Box::pin(partitions::restore(store, target, saved)).await?;
        Ok(true)
    }
}

/// The readable part of a Raft group's backup, if it should replace the replica on the disk.
async fn salvage_if_better(
    store: BackupStore<'_>,
    journal: &Journal,
    metadata: &MetadataWatch,
    group: RaftGroupId,
    saved: &GroupBackup,
) -> Result<Option<GroupBackup>, RestoreError> {
    if !is_better(journal, metadata, group, saved).await? {
        return Ok(None);
    }

    let mut saved = saved.clone();
    let is_partition = metadata.state().partition_of(group).is_some();
    let chunks = ChunkCheck::Downloaded;
    let lost = Box::pin(salvage(store, group, &mut saved, is_partition, chunks)).await?;

    if lost.is_some() && !is_better(journal, metadata, group, &saved).await? {
        return Ok(None);
    }
    Ok(Some(saved))
}

/// Whether `saved` should replace the replica on the disk.
async fn is_better(
    journal: &Journal,
    metadata: &MetadataWatch,
    group: RaftGroupId,
    saved: &GroupBackup,
) -> Result<bool, RestoreError> {
    if !saved.has_content() {
        return Ok(false);
    }
    let Some(log) = readable(journal, group) else {
        return Ok(true);
    };

    // Committed offsets on the disk are kept even if they are older, because newer ones would skip input whose output is lost.
    if log.kind() == LogKind::State {
        return Ok(false);
    }

    Ok(saved.saved_offset > survivor::end_offset(&log) || has_hole(&log, saved, metadata).await?)
}

/// The surviving metadata may not know the newest backups, so they are listed.
async fn newest_backup(store: BackupStore<'_>) -> Result<Option<Backup>, RestoreError> {
    let Some(stamp) = store.stamps(BACKUPS_FOLDER).await?.pop() else {
        return Ok(None);
    };
    Ok(Some(store.backup(stamp).await?))
}

/// A replica that was catching up can lack the commands that list the records before its log.
async fn has_hole(
    log: &RaftGroupLog,
    saved: &GroupBackup,
    metadata: &MetadataWatch,
) -> Result<bool, RestoreError> {
    if saved.manifest.is_none() {
        return Ok(false);
    }

    let state = gaps::replay(log, metadata).await?.state;
    Ok(state.unlisted_offsets(log.first_offset()).is_some())
}
