//! Works out what the backup of a topic brings back. This only reads the bucket.
//!
//! Invariant: whatever the backup should have and lacks is listed as a loss, and what it does not know is never 0.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use floe_group::offsets::OffsetsState;
use floe_metadata::{PartitionStart, State, Topic};
use floe_model::{GroupName, Level, Offset, RaftGroupId, Term};
use floe_remote::{CHUNKS_FOLDER, GroupBackup};
use floe_rpc::{EarlierRecords, PartitionRestore, RestoreTopicWith, TopicRestore};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};

use super::choice::{Source, earlier_records};
use super::plan::{Origin, Plan, Stage};
use super::progress::{Progress, lagging_since_ms};
use crate::core::Core;
use crate::core::remote::restore::salvage::{ChunkCheck, describe_gap, evident_gaps, salvage};
use crate::core::remote::restore::verification::verify;
use crate::core::remote::restore::{LoadError, unusable};
use crate::core::remote::store::{BackupError, BackupStore};
use crate::metadata::terms::newest_term;
use crate::offsets_partition::OffsetsPartitionState;

/// How many partitions are checked at a time. Each may hold a chunk in memory.
const CONCURRENT_CHECKS: usize = 4;

/// A plan, and what the metadata needs besides it.
pub(super) struct Draft {
    pub(super) plan: Plan,
    /// The topic in the backup.
    pub(super) topic: Topic,
    pub(super) newest_term: Term,
    pub(super) queues: BTreeMap<GroupName, Vec<Offset>>,
    pub(super) unreadable: BTreeMap<RaftGroupId, Range<Offset>>,
    pub(super) earlier_records: Option<EarlierRecords>,
    pub(super) progress: Progress,
}

/// A partition whose objects have been checked.
struct Checked {
    group: RaftGroupId,
    saved: GroupBackup,
    report: PartitionRestore,
    gaps: Vec<Range<Offset>>,
    losses: Vec<String>,
}

/// Checks the backup that the request has chosen. `own` is the folder of this cluster. `kept` lists the groups
/// that have their offsets from the deletion, if the restore uses those.
pub(super) async fn draft(
    core: &Core,
    own: BackupStore<'_>,
    source: &Source,
    request: &RestoreTopicWith,
    kept: Option<BTreeSet<GroupName>>,
) -> Result<Draft, LoadError> {
    let store = BackupStore {
        cluster: source.cluster,
        ..own
    };
    let is_inherited = source.cluster != own.cluster;
    // This cluster cannot keep an ancestor from deleting objects that it has not inherited.
    let is_copy = request.new_name.is_some() || is_inherited;

    // Copying reads every object anyway, and fails at one that is unreadable.
    let must_know_losses =
        !is_copy || request.is_dry_run || request.accepts_loss || request.replaces;
    let checks = RestoreTopicWith {
        verifies_records: request.verifies_records && must_know_losses,
        ..request.clone()
    };

    let mut draft = Draft::new(source, request);
    for checked in check_partitions(store, source, &checks).await? {
        draft.add_partition(&source.state, checked);
    }

    let live = core.metadata.state();
    if request.new_name.is_some() || !source.topic.config.is_covered_by_backups() {
        draft.earlier_records = Box::pin(earlier_records(core, store, source)).await?;
        draft.name_earlier_backup();
    }
    if request.new_name.is_none() {
        for saved in source.backup.offsets.values() {
            let losses = draft.add_offsets(store, source, saved, &live).await?;
            if kept.is_none() {
                draft.plan.report.losses.extend(losses);
            }
        }
        draft.add_queues(&source.state, &live);
        draft.add_progress(source, kept, &live);
    }

    if is_copy || live.level() >= Level::LIVE_RESTORES {
        draft.add_origin(source, is_copy);
    }
    draft.plan.report.losses.dedup();
    draft.plan.report.queues = draft.queues.keys().cloned().collect();
    Ok(draft)
}

async fn check_partitions(
    store: BackupStore<'_>,
    source: &Source,
    request: &RestoreTopicWith,
) -> Result<Vec<Checked>, BackupError> {
    let listed = store.stamps(CHUNKS_FOLDER).await?.into_iter().collect();
    let chunks = if request.is_dry_run || request.accepts_loss || request.replaces {
        ChunkCheck::Downloaded
    } else {
        ChunkCheck::Listed(&listed)
    };

    // One request that hangs must not hold up the checks behind it.
    let mut checked: Vec<Checked> = stream::iter(0..source.topic.partitions.len())
        .map(|index| async move {
            let mut checked = Box::pin(check_partition(store, source, index, chunks)).await?;
            if request.verifies_records {
                Box::pin(verify_records(store, &source.topic, &mut checked)).await?;
            }
            Ok::<_, BackupError>(checked)
        })
        .buffer_unordered(CONCURRENT_CHECKS)
        .try_collect()
        .await?;

    checked.sort_by_key(|checked| checked.report.partition);
    Ok(checked)
}

async fn check_partition(
    store: BackupStore<'_>,
    source: &Source,
    index: usize,
    chunks: ChunkCheck<'_>,
) -> Result<Checked, BackupError> {
    let partition = &source.topic.partitions[index];
    let group = partition.replica_set.raft_group;
    let place = format!("{}/{index}", source.topic.name);
    let mut saved = source
        .backup
        .partitions
        .get(&group)
        .cloned()
        .unwrap_or_default();

    let clusters = [source.state.ancestors(), &[store.cluster]].concat();
    let unreadable = salvage(store, group, &mut saved, true, chunks).await?;
    let marked = source.state.unreadable(group);
    let gaps = evident_gaps(store, &clusters, group, &saved, marked).await?;

    let offsets = saved.restored_offsets();
    let lost =
        (saved.high_watermark.0 - saved.log_start_offset.0) - (offsets.end.0 - offsets.start.0);
    let is_reported = saved.at_ms != 0;
    let is_end_known = source.backup.lost_offsets(source.stamp, group).is_some();

    let mut losses = Vec::from_iter(match unreadable {
        Some(error) if saved.has_content() => {
            Some(format!("{place} ends at offset {}: {error}", offsets.end))
        }
        Some(error) => Some(format!("{place} is empty: {error}")),
        None if !is_reported => Some(format!(
            "{place} was not reported to the backup, so its loss is unknown"
        )),
        None if lost > 0 && !saved.has_content() => Some(format!(
            "{place} is empty, because this backup has none of its records"
        )),
        None => None,
    });
    losses.extend(gaps.iter().map(|gap| describe_gap(&place, gap)));

    let report = PartitionRestore {
        partition: partition.index,
        start_offset: offsets.start,
        end_offset: offsets.end,
        saved_at_ms: is_reported.then_some(saved.at_ms),
        // More gaps may follow the first one.
        lost_offsets: (is_end_known && gaps.is_empty()).then_some(lost.max(0).unsigned_abs()),
    };
    Ok(Checked {
        group,
        saved,
        report,
        gaps,
        losses,
    })
}

async fn verify_records(
    store: BackupStore<'_>,
    topic: &Topic,
    checked: &mut Checked,
) -> Result<(), BackupError> {
    let unreadable = verify(store, checked.group, &checked.saved).await?;

    if !unreadable.is_empty() {
        let partition = format!("{}/{}", topic.name, checked.report.partition);
        checked.losses.extend(unreadable.losses(&partition));
        checked.report.lost_offsets = None;
        checked.gaps.extend(unreadable.offsets);
    }
    Ok(())
}

impl Draft {
    fn new(source: &Source, request: &RestoreTopicWith) -> Self {
        let report = TopicRestore {
            topic_id: request.topic_id,
            backup_at_ms: source.stamp.at_ms,
            replication: source.topic.replication,
            partitions: Vec::new(),
            groups: Vec::new(),
            queues: Vec::new(),
            skipped_groups: Vec::new(),
            losses: source.losses.clone(),
        };
        Self {
            plan: Plan {
                requested_at_ms: request.at_ms,
                report,
                partitions: BTreeMap::new(),
                offsets: BTreeMap::new(),
                origin: None,
            },
            topic: source.topic.clone(),
            newest_term: Term(0),
            queues: BTreeMap::new(),
            unreadable: BTreeMap::new(),
            earlier_records: None,
            progress: Progress::default(),
        }
    }

    /// A refusal quotes only the first loss, so that must tell the user of a better backup.
    fn name_earlier_backup(&mut self) {
        let losses = &mut self.plan.report.losses;

        if let Some((earlier, first)) = self.earlier_records.as_ref().zip(losses.first_mut()) {
            *first = format!(
                "an earlier backup has {} more records, which --at {} selects; {first}",
                earlier.records, earlier.backup_at_ms
            );
        }
    }

    fn add_origin(&mut self, source: &Source, is_copy: bool) {
        // A copy has gaps instead of unreadable objects, so the metadata marks none.
        let stage = if is_copy {
            let gaps = std::mem::take(&mut self.unreadable);
            Stage::Uncopied { gaps }
        } else {
            Stage::InPlace
        };

        self.plan.origin = Some(Origin {
            cluster: source.cluster,
            name: source.topic.name.clone(),
            topic_id: source.topic.topic_id,
            progress: self.progress,
            stage,
        });
    }

    /// Lists the groups that get offsets, and notes which positions are older than the records.
    fn add_progress(&mut self, source: &Source, kept: Option<BTreeSet<GroupName>>, live: &State) {
        let since_ms = lagging_since_ms(&source.backup);
        let uses_saved_offsets = kept
            .as_ref()
            .is_none_or(|kept| self.plan.offsets.keys().any(|it| !kept.contains(it)));
        self.progress = Progress {
            uses_kept_offsets: kept.is_some(),
            earlier_offsets_at_ms: since_ms.filter(|_| uses_saved_offsets),
            earlier_queues_at_ms: since_ms.filter(|_| !self.queues.is_empty()),
        };

        let mut groups = kept.unwrap_or_default();
        groups.retain(|group| !live.is_share_group(group));
        groups.extend(self.plan.offsets.keys().cloned());
        self.plan.report.groups = groups.into_iter().collect();
    }

    fn add_partition(&mut self, saved_state: &State, checked: Checked) {
        let term = newest_term(saved_state, checked.group);
        self.newest_term = self.newest_term.max(term);

        self.plan.partitions.insert(checked.group, checked.saved);
        self.plan.report.partitions.push(checked.report);
        self.plan.report.losses.extend(checked.losses);

        for gap in checked.gaps {
            let known = self.unreadable.entry(checked.group).or_insert(gap.clone());
            *known = known.start.min(gap.start)..known.end.max(gap.end);
        }
    }

    /// Adds the topic's committed offsets from the backup of one offsets partition, and returns what that lacks.
    async fn add_offsets(
        &mut self,
        store: BackupStore<'_>,
        source: &Source,
        saved: &GroupBackup,
        live: &State,
    ) -> Result<Vec<String>, LoadError> {
        let mut losses = Vec::new();
        let Some(saved_at_ms) = saved.reported_at_ms() else {
            losses.push(
                "the committed offsets of some groups were not reported to the backup".to_owned(),
            );
            return Ok(losses);
        };

        let was_restored = source.state.restores().is_restored(&source.topic.topic_id);
        if was_restored && saved_at_ms < source.topic.created_at_ms {
            losses.push(
                "some committed offsets were saved before the topic's previous restore".to_owned(),
            );
        }

        let file = match store.file(&saved.file).await {
            Err(error) if error.is_of_object() => {
                losses.push(format!("some groups lose their committed offsets: {error}"));
                return Ok(losses);
            }
            file => file?,
        };

        let stored = OffsetsPartitionState::default();
        stored
            .restore((!file.is_empty()).then_some(&file[..]))
            .map_err(unusable)?;
        self.add_groups(&stored.groups.lock(), live);
        Ok(losses)
    }

    fn add_groups(&mut self, stored: &OffsetsState, live: &State) {
        for group in stored.groups() {
            let commits = stored.committed_by(group).filter_map(|(key, committed)| {
                self.plan.commit_of(self.topic.topic_id, key, committed)
            });
            let commits: Vec<_> = commits.collect();
            if commits.is_empty() {
                continue;
            }

            if live.is_share_group(group) {
                self.plan.report.skipped_groups.push(group.clone());
            } else {
                self.plan.offsets.insert(group.clone(), commits);
            }
        }
    }

    fn add_queues(&mut self, saved: &State, live: &State) {
        for (group, subscription) in saved.shares().of_topic(&self.topic.topic_id) {
            if !live.is_share_group(group) {
                self.plan.report.skipped_groups.push(group.clone());
                continue;
            }

            let start_in = |restored: &PartitionRestore| {
                let (_, start) = subscription.start_of(restored.partition);
                match start {
                    PartitionStart::Offset(offset) => offset.min(restored.end_offset),
                    // The backup has no position, and any later start could skip work.
                    PartitionStart::Time(_) | PartitionStart::End => restored.start_offset,
                }
            };
            let starts = self.plan.report.partitions.iter().map(start_in);
            self.queues.insert(group.clone(), starts.collect());
        }
    }
}
