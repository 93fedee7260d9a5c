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
            let Some(saved) = backup.group(group).filter(|saved| saved.has_content()) else {
                continue;
            };
            if !is_better(journal, metadata, group, saved).await? {
                continue;
            }
            let (mut saved, is_partition) = (saved.clone(), state.partition_of(group).is_some());
            let lost = Box::pin(salvage(
                store,
                group,
                &mut saved,
                is_partition,
                ChunkCheck::Downloaded,
            ))
            .await?;
            if lost.is_none()
                || (saved.has_content() && is_better(journal, metadata, group, &saved).await?)
            {
                groups.insert(group, saved);
            }
        }
        let newer = State::from_snapshot(&backup.metadata)
            .ok()
            .filter(|it| it.version() > state.version());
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
        match self.store.zip(self.groups.get(&group)) {
            Some((store, saved)) => into
                .restore(Some(&store.file(&saved.file).await?))
                .map_err(unusable),
            None => Ok(()),
        }
    }

    /// Replaces the partition's replica, if it continues from the backup. Returns whether it does.
    pub(in crate::disaster_recovery) async fn restore(
        &self,
        journal: &Journal,
        state: &mut State,
        group: RaftGroupId,
        now_ms: i64,
    ) -> Result<bool, RestoreError> {
        let saved = self
            .groups
            .get(&group)
            .filter(|_| state.partition_of(group).is_some());
        let Some((store, saved)) = self.store.zip(saved) else {
            return Ok(false);
        };
        let (identity, mut stored_term) = (journal.identity(), Term(0));
        let disk = (identity.node_id, identity.node_uuid);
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
        };
        Box::pin(partitions::restore(store, target, saved)).await?;
        Ok(true)
    }
}

/// Committed offsets on the disk are kept even if they are older, because newer ones would skip input whose output is lost.
async fn is_better(
    journal: &Journal,
    metadata: &MetadataWatch,
    group: RaftGroupId,
    saved: &GroupBackup,
) -> Result<bool, RestoreError> {
    Ok(match readable(journal, group) {
        None => true,
        Some(log) if log.kind() == LogKind::State => false,
        Some(log) => {
            saved.saved_offset > survivor::end_offset(&log)
                || has_hole(&log, saved, metadata).await?
        }
    })
}

/// The surviving metadata may not know the newest backups, so they are listed.
async fn newest_backup(store: BackupStore<'_>) -> Result<Option<Backup>, RestoreError> {
    Ok(match store.stamps(BACKUPS_FOLDER).await?.pop() {
        Some(stamp) => Some(store.backup(stamp).await?),
        None => None,
    })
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
