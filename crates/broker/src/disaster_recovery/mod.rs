//! Restarts a cluster from a single disk after a majority of its disks is permanently lost (`floe log survive`).
//!
//! Every replica on the disk, including the metadata replica, becomes the only member of its Raft group. The node
//! then serves the data that it has, and other nodes join with empty disks and replicate from it. Data that only
//! the lost disks had is abandoned, so this never happens automatically.
//!
//! Invariants:
//! - Afterwards no id, epoch, generation or committed offset refers to lost data (ADR 43).
//! - The metadata is written last. Until then the node cannot serve, and an interrupted run can be repeated.

mod gaps;
mod offsets;
pub(crate) mod repair;
mod restore;
mod restored_disk;
mod transactions;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use floe_env::{Bucket, Env};
use floe_journal::repair::open_stopped;
use floe_journal::{Journal, LogKind, OpenError, RaftGroupLog, StoreError};
use floe_metadata::State;
use floe_model::{
    Generation, GroupName, NodeId, Offset, PartitionIndex, RaftGroupId, Term, TopicName,
};
use floe_raft::survivor;

pub use self::gaps::HiddenTransaction;
pub use self::repair::{Repair, RepairError, RepairedGroup, begin_repair, repair};
use self::restore::survivor::BackupParts;
pub use self::restore::{
    BackupId, Descent, RESTORE_UNFINISHED, Restore, RestoreError, RestoreLoss, RestoredPartition,
    list_backups,
};
pub use self::restored_disk::accept_restore;
use crate::features::recovery::compacted;
use crate::metadata::terms::newest_term;
use crate::metadata::{MetadataMachine, MetadataWatch, publisher};
use crate::offsets_partition::{OffsetsMachine, OffsetsPartitionState};

/// The result of restarting a cluster from one surviving disk: which data is kept, and which is lost.
#[derive(Clone, Debug, Default)]
pub struct Survival {
    /// The node that the disk belongs to.
    pub node_id: NodeId,
    /// The partitions that continue from their replica on the disk.
    pub kept: Vec<KeptPartition>,
    /// The partitions that continue from the newest backup, with their ends. The disk lacks some of its records.
    pub restored: Vec<(TopicName, PartitionIndex, Offset)>,
    /// The number of offsets partitions that continue from the newest backup.
    pub coordinators_restored: usize,
    /// The topics in the newest backup that the disk does not know. They are lost, although a restore would have them.
    pub only_in_backup: Vec<TopicName>,
    /// Whether the cluster has used a bucket, according to the disk or to the bucket.
    pub has_bucket: bool,
    /// Whether the bucket has a backup of the cluster.
    pub has_backup: bool,
    /// The number of versions that the schema registry keeps.
    pub schema_versions: usize,
    /// The number of versions in the newest backup, if that is newer than the disk.
    pub backup_schema_versions: usize,
    /// The partitions without a readable replica on the disk or in the backup. Their records are lost, and they restart empty.
    pub lost: Vec<(TopicName, PartitionIndex)>,
    /// The number of lost offsets partitions. The committed offsets stored in those partitions are lost too.
    pub coordinators_lost: usize,
    /// Committed offsets that were beyond the end of the surviving log, and are reset to that end.
    pub reset_offsets: Vec<ResetOffset>,
    /// Open transactions that are aborted, because a commit of their producer may be that of a later transaction.
    pub hidden: Vec<(TopicName, PartitionIndex, HiddenTransaction)>,
    /// Each queue that the disk knows, with each of its topics. It is `None` if the cluster cannot have had queues.
    pub subscriptions: Option<Vec<(GroupName, TopicName)>>,
}

/// A committed offset that referred to lost records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResetOffset {
    /// The consumer group.
    pub group: GroupName,
    /// The topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: PartitionIndex,
    /// The offset that the group had committed.
    pub committed: Offset,
    /// The log end offset of the surviving replica, from which the consumer group continues reading.
    pub end: Offset,
}

/// A partition that continues from a single replica.
#[derive(Clone, Debug)]
pub struct KeptPartition {
    /// Its topic.
    pub topic: TopicName,
    /// Its index.
    pub partition: PartitionIndex,
    /// The log end offset of the replica.
    pub end: Offset,
    /// The offset up to which the replica is known to be committed. A later leader may have acknowledged other records
    /// at the offsets from here to `end`, and those are lost too.
    pub confirmed_end: Offset,
    /// When the replica's last entry was appended, in milliseconds since the Unix epoch. Records acknowledged after
    /// that are lost.
    pub last_appended_at_ms: Option<i64>,
}

/// Why a cluster cannot be restarted from this disk.
#[derive(Debug, thiserror::Error)]
pub enum SurvivalError {
    /// The directory is in use, damaged as a whole, or cannot be read.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The disk has no readable metadata, so its logs cannot be mapped to topics.
    #[error("the directory has no readable metadata")]
    WithoutMetadata,
    /// A log cannot be read or written.
    #[error("group {group}: {source}")]
    Log {
        /// Its Raft group.
        group: RaftGroupId,
        /// The reason.
        source: io::Error,
    },
    /// The newest backup cannot be used.
    #[error(transparent)]
    Backup(#[from] RestoreError),
    /// The storage could not be closed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Makes the data directory of a stopped node the only member of its cluster. A dry run only reports what would
/// survive.
///
/// # Errors
/// See [`SurvivalError`]. An interrupted run can be repeated.
pub async fn survive(dir: &Path, env: &Env, is_dry_run: bool) -> Result<Survival, SurvivalError> {
    survive_with(dir, env, None, is_dry_run).await
}

/// Like [`survive`], but the Raft groups that the disk lacks continue from the newest backup in `bucket`.
///
/// # Errors
/// See [`SurvivalError`]. An interrupted run can be repeated.
pub async fn survive_with(
    dir: &Path,
    env: &Env,
    bucket: Option<&dyn Bucket>,
    is_dry_run: bool,
) -> Result<Survival, SurvivalError> {
    let journal = match is_dry_run {
        true => open_stopped(dir, env).await?,
        false => reopen_with_recorded_damage(|| open_stopped(dir, env)).await?,
    };
    let mut survived = Box::pin(survive_in(&journal, bucket, env, is_dry_run)).await;
    if survived.is_ok()
        && !is_dry_run
        && let Err(error) = stop_relying_on_peers(&journal).await
    {
        survived = Err(error.into());
    }
    journal.shutdown().await?;
    survived
}

/// No node is left that a repaired replica could ask, or that a restored disk could be rebuilt from.
async fn stop_relying_on_peers(journal: &Journal) -> Result<(), StoreError> {
    journal.set_repair_marks(BTreeMap::new()).await?;
    journal.accept_restore().await
}

/// Opens the directory once all damage is recorded on disk, because only then can a damaged replica be replaced.
async fn reopen_with_recorded_damage<F: Future<Output = Result<Journal, OpenError>>>(
    open: impl Fn() -> F,
) -> Result<Journal, SurvivalError> {
    let journal = open().await?;
    if journal
        .damaged_groups()
        .iter()
        .all(|&(_, is_recorded)| is_recorded)
    {
        return Ok(journal);
    }
    journal.shutdown().await?;
    Ok(open().await?)
}

async fn survive_in(
    journal: &Journal,
    bucket: Option<&dyn Bucket>,
    env: &Env,
    is_dry_run: bool,
) -> Result<Survival, SurvivalError> {
    let now_ms = env.clock.wall_ms();
    let metadata_log =
        readable(journal, RaftGroupId::METADATA).ok_or(SurvivalError::WithoutMetadata)?;
    let metadata = read_metadata(&metadata_log).await?;
    let mut state = State::clone(&metadata.state());
    let backup = BackupParts::choose(bucket, journal, &metadata).await?;
    let mut survival = inventory(journal, &state, &backup);
    let stored = read_offsets(journal, &metadata, &backup).await?;
    if let Some(newer) = &backup.newer {
        state.take_schemas_of(newer);
    }
    survival.schema_versions = state.schemas().version_count();
    state.skip_lost_ids();
    state.skip_random_schema_ids(env.rng.next_u64());
    state.evict_all_members(&generations(&stored));
    let mut aborts = transactions::doubtful_commits(journal, &metadata, &stored).await?;
    aborts.retain(|abort| backup.end_of(abort.group).is_none());
    for abort in &aborts {
        let named = state.partition_of(abort.group);
        let hidden = named
            .map(|(topic, partition)| (topic.name.clone(), partition.index, abort.hidden.clone()));
        survival.hidden.extend(hidden);
    }
    let decided = transactions::reconcile(&stored, now_ms).map_err(io::Error::other);
    decided.map_err(in_group(RaftGroupId::OFFSETS_FIRST))?;
    let local_end = |group| readable(journal, group).map(|log| survivor::end_offset(&log));
    let end_of = |group| {
        backup
            .end_of(group)
            .or_else(|| local_end(group))
            .unwrap_or_default()
    };
    let is_restored = |group| backup.end_of(group).is_some();
    for (&group, stored) in &stored {
        let reset = offsets::reconcile(
            &mut stored.groups.lock(),
            &state,
            end_of,
            is_restored,
            now_ms,
        );
        let reset = reset.map_err(io::Error::other).map_err(in_group(group))?;
        survival.reset_offsets.extend(reset);
    }
    if is_dry_run {
        return Ok(survival);
    }
    let groups: Vec<_> = state.replica_sets().map(|set| set.raft_group).collect();
    for group in groups {
        if backup.restore(journal, &mut state, group, now_ms).await? {
            continue;
        }
        let taken = take_over(journal, &metadata, &mut state, group, stored.get(&group)).await;
        taken.map_err(in_group(group))?;
        transactions::write_aborts(journal, group, &aborts, now_ms)
            .await
            .map_err(in_group(group))?;
    }
    let snapshot = state.snapshot().into();
    let written = survivor::make_only_member_with_state(journal, &metadata_log, Term(0), snapshot);
    written.await.map_err(in_group(RaftGroupId::METADATA))?;
    Ok(survival)
}

/// The newest generation of every consumer group, according to the offsets partitions.
fn generations(
    stored: &BTreeMap<RaftGroupId, OffsetsPartitionState>,
) -> BTreeMap<GroupName, Generation> {
    let mut all = BTreeMap::new();
    for state in stored.values() {
        let groups = state.groups.lock();
        all.extend(groups.generations().map(|(name, at)| (name.clone(), at)));
    }
    all
}

fn in_group(group: RaftGroupId) -> impl Fn(io::Error) -> SurvivalError {
    move |source| SurvivalError::Log { group, source }
}

fn readable(journal: &Journal, group: RaftGroupId) -> Option<RaftGroupLog> {
    journal
        .group(group)
        .filter(|log| log.is_damaged().is_none())
}

/// Lists which partitions have a readable replica on the disk, and where their logs end.
fn inventory(journal: &Journal, state: &State, backup: &BackupParts<'_>) -> Survival {
    let mut survival = Survival {
        node_id: journal.identity().node_id,
        only_in_backup: backup.unknown_topics.clone(),
        has_bucket: state.bucket_marker().is_some() || backup.newer.is_some(),
        has_backup: backup.is_found,
        backup_schema_versions: (backup.newer.as_ref())
            .map_or(0, |it| it.schemas().version_count()),
        subscriptions: (state.level() >= floe_model::Level::QUEUES).then(|| subscriptions(state)),
        ..Survival::default()
    };
    for set in state.replica_sets() {
        let (log, restored_end) = (
            readable(journal, set.raft_group),
            backup.end_of(set.raft_group),
        );
        let Some((topic, partition)) = state.partition_of(set.raft_group) else {
            survival.coordinators_lost += usize::from(log.is_none() && restored_end.is_none());
            survival.coordinators_restored += usize::from(restored_end.is_some());
            continue;
        };
        let (topic, partition) = (topic.name.clone(), partition.index);
        if let Some(end) = restored_end {
            survival.restored.push((topic, partition, end));
            continue;
        }
        match log {
            Some(log) => survival.kept.push(KeptPartition {
                topic,
                partition,
                end: survivor::end_offset(&log),
                confirmed_end: log
                    .high_watermark()
                    .max(log.compacted_end().unwrap_or_default()),
                last_appended_at_ms: log
                    .segments()
                    .last()
                    .map(|segment| segment.last_appended_at_ms),
            }),
            None => survival.lost.push((topic, partition)),
        }
    }
    survival
}

fn subscriptions(state: &State) -> Vec<(GroupName, TopicName)> {
    let shares = state.shares();
    let of_group = |group: &GroupName| {
        let topics = shares.topics_of(group).filter_map(|id| state.topic(&id));
        Vec::from_iter(topics.map(|topic| (group.clone(), topic.name.clone())))
    };
    shares.names().flat_map(of_group).collect()
}

/// Makes the replica on this disk the only member of the Raft group of a partition or an offsets partition. If the disk
/// has no log for that group, the replica starts with an empty log.
async fn take_over(
    journal: &Journal,
    metadata: &MetadataWatch,
    state: &mut State,
    group: RaftGroupId,
    offsets: Option<&OffsetsPartitionState>,
) -> io::Result<()> {
    let (log, disk) = (readable(journal, group), journal.identity());
    let stored = log.as_ref().map(survivor::replica_of).transpose()?;
    let replica = state.assign_to_survivor(group, (disk.node_id, disk.node_uuid), stored);
    let kind = offsets.map_or(LogKind::Data, |_| LogKind::State);
    let log = match log {
        Some(log) => log,
        None => survivor::create_empty(journal, group, kind, replica).await?,
    };
    let known = newest_term(state, group);
    let snapshot = match offsets {
        Some(offsets) => Some(offsets.snapshot().into()),
        None => compacted::state_beyond_log(&log, metadata).await?,
    };
    match snapshot {
        Some(snapshot) => {
            survivor::make_only_member_with_state(journal, &log, known, snapshot).await
        }
        None => survivor::make_only_member(journal, &log, known).await,
    }
}

/// Replays the metadata log on the disk, and returns the resulting state.
async fn read_metadata(log: &RaftGroupLog) -> Result<MetadataWatch, SurvivalError> {
    let (publisher, view) = publisher();
    let replayed = survivor::replay(log, &mut MetadataMachine::new(publisher)).await;
    replayed.map_err(in_group(RaftGroupId::METADATA))?;
    match view.state().formation() {
        Some(_) => Ok(view),
        None => Err(SurvivalError::WithoutMetadata),
    }
}

/// Replays the log of every offsets partition. The state of a partition without a readable replica is that of
/// the backup, or empty.
async fn read_offsets(
    journal: &Journal,
    metadata: &MetadataWatch,
    backup: &BackupParts<'_>,
) -> Result<BTreeMap<RaftGroupId, OffsetsPartitionState>, SurvivalError> {
    let mut all = BTreeMap::new();
    for partition in metadata.state().offsets_partitions() {
        let group = partition.replica_set.raft_group;
        let state = OffsetsPartitionState::default();
        if let Some(log) = readable(journal, group) {
            let mut machine = OffsetsMachine::new(state.clone(), metadata.clone());
            let replayed = survivor::replay(&log, &mut machine).await;
            replayed.map_err(in_group(group))?;
        }
        backup.load_offsets(group, &state).await?;
        all.insert(group, state);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use floe_metadata::{Command, NewTopic, NodeRegistration, apply};
    use floe_model::{ClusterId, Incarnation, Level, NodeUuid, TopicId};

    use super::*;

    #[test]
    fn a_recreated_partition_without_a_reported_leader_continues_from_its_base_term() {
        let seed = NodeRegistration {
            node_id: NodeId(1),
            node_uuid: NodeUuid([1; 16]),
            incarnation: Incarnation(1),
            client_addr: "host:1".to_owned(),
            peer_addr: "host:2".to_owned(),
            kafka_addr: None,
            http_addr: None,
            rack: None,
        };
        let (old, new, at_ms) = (TopicId([1; 16]), TopicId([2; 16]), 1);
        let create = |topic_id| {
            Command::CreateTopic(NewTopic {
                topic_id,
                name: TopicName::new("orders").unwrap(),
                partitions: 1,
                replication: None,
                configs: BTreeMap::new(),
                at_ms,
                if_not_exists: false,
            })
        };
        let mut state = State::new();
        for command in [
            Command::Form {
                cluster_id: ClusterId([1; 16]),
                name: "floe".to_owned(),
                seeds: vec![seed],
                at_ms,
            },
            Command::RaiseLevel {
                level: Level::TOPIC_DEFAULTS,
                at_ms,
            },
            create(old),
            Command::DeleteTopic {
                topic_id: old,
                at_ms,
            },
            create(new),
        ] {
            apply(&mut state, command).unwrap();
        }
        let partition = state.topic(&new).unwrap().partitions.first().unwrap();
        let term = newest_term(&state, partition.replica_set.raft_group);
        assert!(term > Term(0));
        assert_eq!(term, state.base_term(&new));
    }
}
