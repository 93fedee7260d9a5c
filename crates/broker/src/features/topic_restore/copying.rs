//! Lets the controller copy the tiered objects of a topic into the folders of its copy, one object at a time.
//!
//! Every footer has the manifest from before its object, so a new controller continues after the last stored object.
//!
//! Invariants:
//! - An object has a random name and is stored after all that its footer lists, so two controllers cannot harm each other.
//!   The metadata accepts the result of one, and the sweeper deletes the other objects.
//! - Only offsets whose loss was accepted become a gap.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use floe_metadata::{RestoreStep, RunningRestore};
use floe_model::{LeaderEpoch, Offset, RaftGroupId};
use floe_record::{LostMarkers, gap_batches};
use floe_remote::{
    Footer, GroupBackup, Manifest, ManifestEnd, ObjectOrigin, ObjectWriter, RemoteObject, Row,
};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};

use super::plan::{Plan, Stage, is_uncopied};
use super::{TopicRestores, final_error};
use crate::core::remote::restore::unusable;
use crate::core::remote::store::{BackupError, BackupStore};
use crate::error::{Error, RetryCause};

/// Each partition holds one object in the memory for uploads, which has room for four. Live topics keep the other half.
const CONCURRENT_PARTITIONS: usize = 2;
/// How many blocks of an object are downloaded at a time.
const CONCURRENT_BLOCKS: usize = 8;

/// Runs until it is dropped.
pub(super) async fn run(restores: Arc<TopicRestores>) {
    loop {
        for restore in restores.next_check().await {
            if is_uncopied(&restore.plan) && is_due(&restores, &restore) {
                let outcome = Box::pin(copy_topic(&restores, &restore)).await;
                restores.report(&restore, outcome).await;
            }
        }
    }
}

/// Whether this node is the controller, and the restore has neither advanced nor ended.
fn is_due(restores: &TopicRestores, restore: &RunningRestore) -> bool {
    let state = restores.core.metadata.state();
    let current = state.restores().running_named(&restore.topic.name);

    restores.core.controller.is_local() && current.is_some_and(|it| it.plan == restore.plan)
}

/// Copies all partitions, and stores the plan from which their replicas are written.
async fn copy_topic(
    restores: &TopicRestores,
    restore: &RunningRestore,
) -> Result<RestoreStep, Error> {
    let store = restores.store()?;
    let mut plan = Plan::read(store, &restore.plan)
        .await
        .map_err(final_error)?;
    let Stage::Uncopied { gaps } = plan.stage() else {
        return Err(final_error(unusable("the plan is not that of a copy")));
    };

    // The Raft groups of both topics ascend with their partitions.
    let mut sources = BTreeMap::new();
    let mut copies = Vec::new();
    for (set, (&source, saved)) in restore.replica_sets().zip(&plan.partitions) {
        sources.insert(set.raft_group, source);
        copies.push(PartitionCopy {
            restores,
            restore,
            store,
            source,
            target: set.raft_group,
            saved: saved.clone(),
            accepted_gap: gaps.get(&source).cloned(),
            manifest: Manifest::default(),
        });
    }

    let copies: Vec<_> = copies.into_iter().map(PartitionCopy::run).collect();
    plan.partitions = stream::iter(copies)
        .buffer_unordered(CONCURRENT_PARTITIONS)
        .try_collect()
        .await?;
    if let Some(origin) = &mut plan.origin {
        origin.stage = Stage::Copied { sources };
    }

    let location = plan.write(&restores.core, store).await;
    Ok(RestoreStep::ObjectsCopied {
        former_plan: restore.plan.clone(),
        plan: location.map_err(final_error)?,
    })
}

/// The copy of one partition.
struct PartitionCopy<'a> {
    restores: &'a TopicRestores,
    restore: &'a RunningRestore,
    store: BackupStore<'a>,
    source: RaftGroupId,
    target: RaftGroupId,
    /// What the backup has of the original.
    saved: GroupBackup,
    accepted_gap: Option<Range<Offset>>,
    /// The objects that the copy has so far.
    manifest: Manifest,
}

impl PartitionCopy<'_> {
    /// Returns the new Raft group and its entry in the plan.
    async fn run(mut self) -> Result<(RaftGroupId, GroupBackup), Error> {
        // The replicas download a compacted partition, and later backups store it anew.
        if self.saved.file.is_empty()
            && let Some(end) = self.saved.manifest
        {
            Box::pin(self.copy_rows(end)).await?;
        }

        self.saved.manifest = self.manifest.end();
        Ok((self.target, self.saved))
    }

    async fn copy_rows(&mut self, end: ManifestEnd) -> Result<(), Error> {
        self.resume().await.map_err(final_error)?;

        let original = self
            .store
            .manifest(self.source, end, self.saved.log_start_offset)
            .await
            .map_err(final_error)?;
        let rows: Vec<_> = original.rows_from(self.next_offset()).collect();

        for row in rows {
            let objects = match row {
                Row::Object(object) => vec![object],
                Row::Fold(fold) => match self.store.footer(self.source, &fold.newest).await {
                    Ok(footer) => fold.members(&footer.manifest),
                    Err(error) => {
                        self.give_up_before(row.next_offset(), error).await?;
                        continue;
                    }
                },
            };

            for object in objects {
                if object.next_offset > self.next_offset() {
                    self.copy_object(object).await?;
                }
            }
        }
        Ok(())
    }

    /// Takes over the objects that an earlier attempt has stored.
    async fn resume(&mut self) -> Result<(), BackupError> {
        let stored = self.store.object_names(self.target).await?;
        let Some(last) = stored.into_iter().max_by_key(|object| object.next_offset) else {
            return Ok(());
        };

        let footer = self.store.footer_named(self.target, &last).await?;
        let end = ManifestEnd {
            newest: footer.object,
            ends_fold: self.ends_fold(&footer.manifest),
        };
        self.manifest = self
            .store
            .manifest(self.target, end, self.saved.log_start_offset)
            .await?;
        Ok(())
    }

    /// The first offset that the copy lacks.
    fn next_offset(&self) -> Offset {
        let uploaded = self.manifest.uploaded_offset();
        uploaded.max(self.saved.log_start_offset)
    }

    /// Whether the object after those of `manifest` completes a fold.
    fn ends_fold(&self, manifest: &Manifest) -> bool {
        manifest.unfolded_count() + 1 >= self.restores.core.config.remote.fold_objects
    }

    async fn copy_object(&mut self, object: RemoteObject) -> Result<(), Error> {
        if !is_due(self.restores, self.restore) {
            return Err(Error::Retry(RetryCause::RestoreEnded));
        }

        let restores = self.restores;
        let uploads = &restores.remote.uploads;
        let _memory = uploads.memory.wait(object.data_bytes as usize).await;
        let (footer, mut parts) = match self.download(&object).await {
            Ok(content) => content,
            Err(error) => return self.give_up_before(object.next_offset, error).await,
        };

        let (copy, footer) = footer.for_copy(self.origin(), self.manifest.clone());
        parts.push(footer.into());
        self.append(copy, &parts).await
    }

    async fn download(&self, object: &RemoteObject) -> Result<(Footer, Vec<Bytes>), BackupError> {
        let footer = self.store.footer(self.source, object).await?;

        let blocks: Vec<Bytes> = stream::iter(0..footer.blocks.len())
            .map(|number| self.store.block(&footer, number))
            .buffered(CONCURRENT_BLOCKS)
            .try_collect()
            .await?;
        Ok((footer, blocks))
    }

    /// Stores a gap up to `end`, which consumers pass, if `error` is a loss that was accepted.
    async fn give_up_before(&mut self, end: Offset, error: BackupError) -> Result<(), Error> {
        if !error.is_of_object() {
            return Err(final_error(error));
        }

        let start = self.next_offset();
        let accepted = self.accepted_gap.as_ref();
        if !accepted.is_some_and(|gap| gap.start <= start && end <= gap.end) {
            return Err(Error::invalid_request(format!(
                "an object is unreadable (--dry-run lists all): {error}"
            )));
        }

        // The footers before and after the gap know the outcomes of their own transactions.
        let block_bytes = self.restores.core.config.remote.block_bytes;
        let mut writer = ObjectWriter::new(start, block_bytes);
        for batch in gap_batches(start..end, LeaderEpoch(-1), &LostMarkers::None) {
            writer.push(&batch);
        }

        let finished = writer.finish(self.origin(), Vec::new(), self.manifest.clone());
        let (gap, parts) = finished.ok_or(Error::Internal)?;
        self.append(gap, &parts).await
    }

    fn origin(&self) -> ObjectOrigin {
        let core = &self.restores.core;
        ObjectOrigin {
            cluster: self.store.cluster,
            group: self.target,
            random: core.env.rng.next_u64(),
            at_ms: core.clock.wall_ms(),
        }
    }

    async fn append(&mut self, object: RemoteObject, parts: &[Bytes]) -> Result<(), Error> {
        let ends_fold = self.ends_fold(&self.manifest);
        if !self
            .manifest
            .add(object, ends_fold, self.saved.log_start_offset)
        {
            let reason = format!("it lacks the records before offset {}", object.base_offset);
            return Err(final_error(unusable(reason)));
        }

        let stored = self.store.put_object(self.target, &object, parts).await;
        stored.map_err(final_error)?;

        let uploads = &self.restores.remote.uploads;
        uploads.uploaded_bytes.inc_by(object.footer_range().end);
        Ok(())
    }
}
