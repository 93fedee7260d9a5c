//! Writes the data directory of one node from a backup in a bucket (`floe restore`).
//!
//! The node becomes the only member of a new cluster, as after `floe log survive`. Tiered records stay in the bucket.
//!
//! Invariants:
//! - The bucket is only read, and the new cluster has no address of the original one, so a restore is a safe drill.
//! - An interrupted restore leaves the file [`RESTORE_UNFINISHED`], with which no node starts.

mod lost_input;
mod report;
pub(super) mod survivor;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;

use floe_env::{Bucket, Env, OpenMode};
use floe_journal::{Journal, JournalConfig, LogKind, OpenError, RaftGroupLog, StoreError};
use floe_metadata::State;
use floe_model::{ClusterId, GroupName, Level, NodeId, Offset, RaftGroupId, TopicIdPartition};
use floe_raft::survivor::{create_empty, create_empty_metadata, make_only_member_with_state};
use floe_remote::{BACKUPS_FOLDER, Backup, CHUNKS_FOLDER, GroupBackup, Stamp};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};

pub use self::report::{Descent, RestoredPartition};
use super::{ResetOffset, generations, offsets};
use crate::core::remote::restore::salvage::{ChunkCheck, describe_gap, evident_gaps, salvage};
use crate::core::remote::restore::verification::verify;
use crate::core::remote::restore::{LoadError, partitions};
use crate::core::remote::store::{BackupError, BackupStore, list};
use crate::features::backup::coverage::is_covered;
use crate::metadata::terms::newest_term;
use crate::offsets_partition::OffsetsPartitionState;

/// How many partitions are restored at a time. Each waits for the bucket and for syncs.
const CONCURRENT_PARTITIONS: usize = 32;

/// A data directory has this file while it is being restored.
pub const RESTORE_UNFINISHED: &str = "restore.unfinished";

/// A loss that the operator must accept before a restore. The texts are for people.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreLoss {
    /// The backup has always lacked something.
    #[error("{0}")]
    Omitted(String),
    /// An object that the backup needs is missing or damaged.
    #[error("{0}")]
    Unreadable(String),
    /// Records that these groups and queues would read again were deleted while the backup kept older offsets.
    #[error("records were deleted after the backup's offsets were read, so {} may be unable to repeat their work", quoted_names(.0))]
    InputDeleted(Vec<GroupName>),
}

fn quoted_names(groups: &[GroupName]) -> String {
    let names: Vec<_> = groups
        .iter()
        .map(|group| format!("{:?}", group.as_str()))
        .collect();
    names.join(", ")
}

/// Why a restore has failed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup, or something that it refers to, cannot be read.
    #[error("cannot read {0}")]
    Bucket(#[from] BackupError),
    /// The backup's metadata or offsets cannot be used.
    #[error("the backup is unusable: {0}")]
    Unusable(String),
    /// The node id was not part of the cluster.
    #[error("the cluster had no node {0}")]
    UnknownNode(NodeId),
    /// The directory already belongs to a node.
    #[error("the directory is not empty")]
    NotEmpty,
    /// The directory cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The storage has failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A log cannot be written.
    #[error(transparent)]
    Log(#[from] io::Error),
}

impl From<LoadError> for RestoreError {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::Bucket(error) => Self::Bucket(error),
            LoadError::Unusable(reason) => Self::Unusable(reason),
            LoadError::Log(error) => Self::Log(error),
        }
    }
}

fn unusable(error: impl std::fmt::Display) -> RestoreError {
    RestoreError::Unusable(error.to_string())
}

/// Durably creates or removes the file [`RESTORE_UNFINISHED`].
async fn set_unfinished(dir: &Path, is_unfinished: bool, env: &Env) -> io::Result<()> {
    let vfs = env.vfs.clone();
    let dir = dir.to_owned();

    let change = move || {
        let path = dir.join(RESTORE_UNFINISHED);
        if is_unfinished {
            vfs.open(&path, OpenMode::CREATE)?.sync_data()?;
        } else {
            vfs.remove_file(&path)?;
        }
        vfs.sync_dir(&dir)
    };
    env.spawn.blocking(change).await?
}

async fn belongs_to_node(dir: &Path, env: &Env) -> Result<bool, RestoreError> {
    let vfs = env.vfs.clone();
    let dir = dir.to_owned();

    let read_identity = move || floe_journal::stored_identity(&*vfs, &dir);
    let identity = env.spawn.blocking(read_identity).await??;
    Ok(identity.is_some())
}

/// What the bucket lacks of one Raft group.
struct GroupDamage {
    group: RaftGroupId,
    /// Describes what was given up.
    loss: Option<String>,
    /// The offsets that are restored although they cannot be read.
    gaps: Vec<Range<Offset>>,
}

/// Tells the operator what is left of a Raft group after `saved` was reduced because of `error`.
fn describe_loss(
    state: &State,
    group: RaftGroupId,
    saved: &GroupBackup,
    error: &BackupError,
) -> String {
    let Some((topic, partition)) = state.partition_of(group) else {
        return format!("some groups lose their committed offsets: {error}");
    };

    let name = format!("{}/{}", topic.name, partition.index);
    if saved.has_content() {
        format!("{name} ends at offset {}: {error}", saved.saved_offset)
    } else {
        format!("{name} is empty: {error}")
    }
}

/// One backup in a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupId {
    /// The cluster that wrote it.
    pub cluster: ClusterId,
    stamp: Stamp,
}

impl BackupId {
    /// When the backup was begun, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn at_ms(&self) -> i64 {
        self.stamp.at_ms
    }
}

/// Lists all backups in a bucket, by cluster and then by time.
///
/// # Errors
/// The bucket cannot be listed.
pub async fn list_backups(bucket: &dyn Bucket) -> Result<Vec<BackupId>, RestoreError> {
    let folders = list(bucket, "").await?.folders;

    let mut all = Vec::new();
    for cluster in folders.iter().filter_map(|name| ClusterId::parse(name)) {
        let store = BackupStore { bucket, cluster };
        let stamps = store.stamps(BACKUPS_FOLDER).await?;
        all.extend(stamps.into_iter().map(|stamp| BackupId { cluster, stamp }));
    }
    Ok(all)
}

/// A backup that has been downloaded.
pub struct Restore<'a> {
    store: BackupStore<'a>,
    stamp: Stamp,
    backup: Backup,
    state: State,
    /// The partitions of which the bucket lacks older objects, and how many offsets those have at least.
    gaps: BTreeMap<RaftGroupId, u64>,
}

impl<'a> Restore<'a> {
    /// Downloads a backup, without the records that it refers to.
    ///
    /// # Errors
    /// The backup cannot be read.
    pub async fn load(bucket: &'a dyn Bucket, id: BackupId) -> Result<Self, RestoreError> {
        let store = BackupStore {
            bucket,
            cluster: id.cluster,
        };
        let backup = store.backup(id.stamp).await?;

        let state = State::from_snapshot(&backup.metadata).map_err(unusable)?;
        if state.level() > Level::NEWEST {
            return Err(unusable("a newer release wrote it"));
        }

        Ok(Self {
            store,
            stamp: id.stamp,
            backup,
            state,
            gaps: BTreeMap::new(),
        })
    }

    /// The name of the cluster.
    #[must_use]
    pub fn cluster_name(&self) -> &str {
        self.state
            .formation()
            .map_or("", |formation| &formation.name)
    }

    /// The ids of the cluster's nodes.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeId> {
        self.state
            .nodes()
            .map(|node| node.registration.node_id)
            .collect()
    }

    /// Whether the cluster enforced authentication and ACLs.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.state.access().phase() == floe_access::Phase::Closed
    }

    /// Checks the objects that a restore must read, and gives up what depends on a missing or damaged one. Returns
    /// each loss that the operator must accept, including what the backup has always lacked. Without
    /// `downloads_copies`, a damaged copy of a compacted partition is found only by [`Self::write`].
    ///
    /// # Errors
    /// The bucket has failed.
    pub async fn salvage(
        &mut self,
        downloads_copies: bool,
    ) -> Result<Vec<RestoreLoss>, RestoreError> {
        let mut losses = Vec::from_iter(self.omissions().into_iter().map(RestoreLoss::Omitted));

        for GroupDamage { group, loss, gaps } in self.salvage_groups(downloads_copies).await? {
            losses.extend(loss.map(RestoreLoss::Unreadable));

            // The gaps that were just found replace those that the backup had recorded.
            self.state
                .mark_readable(group, Offset::ZERO..Offset(i64::MAX));
            for gap in gaps {
                let offset_count = gap.end.0.abs_diff(gap.start.0);
                self.gaps.entry(group).or_insert(offset_count);

                let description = describe_gap(&self.partition_name(group), &gap);
                losses.push(RestoreLoss::Unreadable(description));
                self.state.mark_unreadable(group, gap);
            }
        }

        losses.extend(self.lost_input().await?);
        Ok(losses)
    }

    /// Reduces every entry of the backup to what the bucket still has. The result is sorted by Raft group.
    async fn salvage_groups(
        &mut self,
        downloads_copies: bool,
    ) -> Result<Vec<GroupDamage>, RestoreError> {
        let store = self.store;
        let state = &self.state;
        let clusters = [state.ancestors(), &[store.cluster]].concat();

        let listed = store.stamps(CHUNKS_FOLDER).await?.into_iter().collect();
        let chunks = if downloads_copies {
            ChunkCheck::Downloaded
        } else {
            ChunkCheck::Listed(&listed)
        };

        let check = async |(&group, saved): (&RaftGroupId, &mut GroupBackup)| {
            let is_partition = state.partition_of(group).is_some();
            let error = Box::pin(salvage(store, group, saved, is_partition, chunks)).await?;
            let loss = error.map(|error| describe_loss(state, group, saved, &error));

            let marked = state.unreadable(group);
            let gaps = Box::pin(evident_gaps(store, &clusters, group, saved, marked)).await?;
            Ok::<_, RestoreError>(GroupDamage { group, loss, gaps })
        };
        let groups = self
            .backup
            .partitions
            .iter_mut()
            .chain(&mut self.backup.offsets);

        // One request that hangs must not hold up the checks behind it.
        let mut checked: Vec<_> = stream::iter(groups)
            .map(check)
            .buffer_unordered(CONCURRENT_PARTITIONS)
            .try_collect()
            .await?;
        checked.sort_by_key(|damage| damage.group);
        Ok(checked)
    }

    /// Downloads the tiered records that [`Self::salvage`] has kept, and describes each object that cannot be read.
    /// Calls `on_progress` with the numbers of the finished partitions and of all partitions.
    ///
    /// # Errors
    /// The bucket has failed.
    pub async fn verify(
        &mut self,
        mut on_progress: impl FnMut(usize, usize),
    ) -> Result<Vec<RestoreLoss>, RestoreError> {
        let store = self.store;
        let check = async |(&group, saved): (&RaftGroupId, &GroupBackup)| {
            let unreadable = Box::pin(verify(store, group, saved)).await?;
            Ok::<_, RestoreError>((group, unreadable))
        };
        let mut checks = stream::iter(&self.backup.partitions)
            .map(check)
            .buffer_unordered(CONCURRENT_PARTITIONS);

        let mut losses = Vec::new();
        let mut finished = 0;
        while let Some((group, unreadable)) = checks.try_next().await? {
            if !unreadable.is_empty() {
                // A gap that the cluster had marked may include intact objects.
                let known = self.gaps.entry(group).or_default();
                if unreadable.offset_count > 0 {
                    *known = unreadable.offset_count;
                }
                losses.extend(unreadable.losses(&self.partition_name(group)));
            }
            for offsets in unreadable.offsets {
                self.state.mark_unreadable(group, offsets);
            }

            finished += 1;
            on_progress(finished, self.backup.partitions.len());
        }

        losses.sort();
        Ok(losses.into_iter().map(RestoreLoss::Unreadable).collect())
    }

    /// Writes the directory `config.dir` for `node`, and returns the committed offsets that had to be lowered.
    ///
    /// # Errors
    /// See [`RestoreError`]. After a failure, the directory must be emptied before another attempt.
    pub async fn write(
        mut self,
        config: JournalConfig,
        node: NodeId,
        env: &Env,
    ) -> Result<Vec<ResetOffset>, RestoreError> {
        if !self.nodes().contains(&node) {
            return Err(RestoreError::UnknownNode(node));
        }
        if belongs_to_node(&config.dir, env).await? {
            return Err(RestoreError::NotEmpty);
        }

        let dir = config.dir.clone();
        let journal = Journal::open(config, node, env).await?;
        let written = Box::pin(async {
            set_unfinished(&dir, true, env).await?;
            self.write_to(&journal, env).await
        })
        .await;

        // The journal is closed also after a failure.
        journal.shutdown().await?;
        let reset = written?;
        set_unfinished(&dir, false, env).await?;
        Ok(reset)
    }

    async fn committed_offsets(
        &self,
    ) -> Result<BTreeMap<RaftGroupId, OffsetsPartitionState>, RestoreError> {
        let mut committed = BTreeMap::new();

        for (group, saved) in &self.backup.offsets {
            let file = self.store.file(&saved.file).await?;
            let snapshot = if file.is_empty() {
                None
            } else {
                Some(&file[..])
            };

            let state = OffsetsPartitionState::default();
            state.restore(snapshot).map_err(unusable)?;
            committed.insert(*group, state);
        }

        Ok(committed)
    }

    /// The log start offset of a restored partition that the backup's cut covers.
    fn covered_start(&self, key: &TopicIdPartition) -> Option<Offset> {
        let topic = self.state.topic(&key.topic_id)?;
        let group = self.state.partition(key)?.replica_set.raft_group;
        if self.backup.cut().is_none()
            || !is_covered(&topic.config)
            || partitions::is_mirrored(&self.state, group)
        {
            return None;
        }

        Some(self.backup.partitions.get(&group)?.restored_offsets().start)
    }

    async fn create_log(
        &self,
        journal: &Journal,
        group: RaftGroupId,
        kind: LogKind,
    ) -> Result<RaftGroupLog, RestoreError> {
        let replica = self
            .state
            .replica_set(group)
            .and_then(|set| set.kept_on(journal.identity().node_id));
        let replica =
            replica.ok_or_else(|| unusable(format!("it lacks the Raft group {group}")))?;

        Ok(create_empty(journal, group, kind, replica.replica_id).await?)
    }

    async fn write_partitions(&self, journal: &Journal, now_ms: i64) -> Result<(), RestoreError> {
        // Copies are appended through the journal's memory, so only one is restored at a time.
        let copying = tokio::sync::Mutex::new(());
        let restore = async |(&group, saved): (&RaftGroupId, &GroupBackup)| {
            let log = self.create_log(journal, group, LogKind::Data).await?;
            let target = partitions::Target {
                journal,
                log,
                known: newest_term(&self.state, group),
                level: self.state.level(),
                peers: Vec::new(),
                now_ms,
                is_mirrored: partitions::is_mirrored(&self.state, group),
                source_group: group,
                forgets_producers: false,
            };

            let is_copy = !saved.file.is_empty();
            let _turn = if is_copy {
                Some(copying.lock().await)
            } else {
                None
            };
            Box::pin(partitions::restore(self.store, target, saved))
                .await
                .map_err(RestoreError::from)
        };

        let restored = stream::iter(&self.backup.partitions).map(restore);
        restored
            .buffer_unordered(CONCURRENT_PARTITIONS)
            .try_collect()
            .await
    }

    /// Turns the backup's metadata into that of a new cluster with one node, and writes all its Raft groups.
    async fn write_to(
        &mut self,
        journal: &Journal,
        env: &Env,
    ) -> Result<Vec<ResetOffset>, RestoreError> {
        let disk = journal.identity();
        let cluster = ClusterId(env.rng.bytes16());
        let now_ms = env.clock.wall_ms();
        journal.seal(self.state.level()).await?;
        let committed = self.committed_offsets().await?;

        // The original cluster may have issued more ids and generations after the backup.
        self.state.skip_lost_ids();
        self.state.skip_random_schema_ids(env.rng.next_u64());
        self.state.evict_all_members(&generations(&committed));
        let metadata_replica = self
            .state
            .move_to_new_cluster(
                cluster,
                (disk.node_id, disk.node_uuid),
                disk.incarnation,
                now_ms,
            )
            .map_err(unusable)?;

        self.write_partitions(journal, now_ms).await?;
        let reset = self.write_offsets(journal, &committed, now_ms).await?;

        journal.set_cluster(cluster, self.cluster_name()).await?;
        let log = create_empty_metadata(journal, metadata_replica).await?;
        // After an earlier recovery, the metadata knows a high term of its own group, and refuses reports from lower ones.
        let term = newest_term(&self.state, RaftGroupId::METADATA);
        make_only_member_with_state(journal, &log, term, self.state.snapshot().into()).await?;
        Ok(reset)
    }

    /// Moves the committed offsets into the restored logs, and writes the offsets partitions. Returns the lowered offsets.
    async fn write_offsets(
        &self,
        journal: &Journal,
        committed: &BTreeMap<RaftGroupId, OffsetsPartitionState>,
        now_ms: i64,
    ) -> Result<Vec<ResetOffset>, RestoreError> {
        let state = &self.state;
        let end_of = |group| {
            self.backup
                .partitions
                .get(&group)
                .map_or(Offset::ZERO, |saved| saved.restored_offsets().end)
        };
        let start_of = |key: &TopicIdPartition| self.covered_start(key);

        let mut reset = Vec::new();
        for (&group, stored) in committed {
            let lowered =
                offsets::reconcile(&mut stored.groups.lock(), state, end_of, |_| true, now_ms)
                    .map_err(unusable)?;
            reset.extend(lowered);
            offsets::raise_to_starts(&mut stored.groups.lock(), start_of, now_ms)
                .map_err(unusable)?;

            let log = self.create_log(journal, group, LogKind::State).await?;
            let term = newest_term(state, group);
            make_only_member_with_state(journal, &log, term, stored.snapshot().into()).await?;
        }

        Ok(reset)
    }
}
