//! The requests about copies of records in other places: backups and mirrors.

use std::time::Duration;

use floe_metadata::Command;
use floe_model::{RequestId, TopicName};
use floe_rpc::{
    BackupSummary, DeletedTopicInfo, RemoteStatus, SaveRecords, SavedRecords, UndoOutlook,
    UndoQuery,
};

use super::topics::edits_of;
use crate::broker::Broker;
use crate::error::Error;
use crate::features::topics::coverage::EditOrigin;
use crate::features::topics::defaults::resolve_names;

/// Without a controller, the local metadata answers a question about undoing after this time.
const CONFIRM_LIMIT: Duration = Duration::from_millis(500);

impl Broker {
    /// Describes all mirrors.
    ///
    /// # Errors
    /// The node is stopping.
    pub async fn mirrors(&self) -> Result<Vec<floe_rpc::MirrorStatus>, crate::error::Error> {
        self.features.mirroring.status().await
    }

    /// Says what a mirror is not set up to copy.
    pub async fn mirror_omissions(&self, name: &floe_model::MirrorName) -> Vec<String> {
        match self.core().metadata.state().mirrors().get(name) {
            Some(_) => self.features.mirroring.omissions(name).await,
            None => Vec::new(),
        }
    }

    /// Reports what mirroring the topics and groups with these patterns would break.
    ///
    /// # Errors
    /// The source cannot be read.
    pub async fn check_source(
        &self,
        name: floe_model::MirrorName,
        topics: Vec<String>,
        groups: Vec<String>,
    ) -> Result<floe_rpc::SourceReport, crate::error::Error> {
        self.features.mirroring.check(name, topics, groups).await
    }

    /// What a restore from the newest backup would bring back.
    pub fn remote_status(&self) -> impl Future<Output = RemoteStatus> {
        self.features.backups.status()
    }

    /// Requests a backup, and returns `None` until it is stored.
    pub fn write_backup(
        &self,
        id: RequestId,
    ) -> impl Future<Output = Result<Option<BackupSummary>, Error>> {
        Box::pin(self.features.backups.back_up_now(id))
    }

    /// Describes the newest backup that was begun before `before_ms`.
    pub fn describe_backup(
        &self,
        before_ms: i64,
    ) -> impl Future<Output = Result<Option<BackupSummary>, Error>> {
        Box::pin(self.features.backups.describe(before_ms))
    }

    /// Says whether backups can undo the removal of records, by this node's metadata.
    pub(crate) async fn undo_outlook(&self, query: UndoQuery) -> Result<UndoOutlook, Error> {
        self.core().check_serving_metadata()?;

        // The console's overview asks about the coverage all the time, which must not cost requests to the bucket.
        let precedes_removal = query.topic.is_some() || !query.changes.is_empty();
        let mut outlook = Box::pin(self.coverage_outlook(query)).await?;
        if precedes_removal {
            outlook.is_bucket_failing = self.features.backups.is_bucket_failing().await;
        }
        Ok(outlook)
    }

    async fn coverage_outlook(&self, query: UndoQuery) -> Result<UndoOutlook, Error> {
        let backups = &self.features.backups;
        let has_changes = !query.changes.is_empty();
        let mut edits = edits_of(query.changes.into_iter().map(|it| (it.name, it.value)));

        let Some(name) = &query.topic else {
            let change = Command::EditTopicDefaults {
                replace: false,
                edits: resolve_names(edits)?,
            };
            let state = self.core().metadata.state();
            return Ok(backups.undo_outlook(&state, None, has_changes.then_some(change)));
        };

        // The topic's settings may have been changed through another node a moment ago.
        let confirmed = self.core().confirmer.confirm(CONFIRM_LIMIT).await;
        let state = confirmed.unwrap_or_else(|_| self.core().metadata.state());
        let topic = state
            .topic_named(name)
            .ok_or(Error::UnknownTopicOrPartition)?;

        self.complete_edits(&state, topic, &mut edits, EditOrigin::Native);
        let change = Command::EditTopicConfig {
            topic_id: topic.topic_id,
            replace: false,
            edits,
        };
        Ok(backups.undo_outlook(&state, Some(topic), has_changes.then_some(change)))
    }

    /// Has records backed up before their removal, and waits for a few seconds.
    pub(crate) fn save_records(
        &self,
        topic: &TopicName,
        request: SaveRecords,
    ) -> impl Future<Output = Result<SavedRecords, Error>> {
        self.features.backups.save_records(topic, request)
    }

    /// The visible ones of the deleted topics that backups have covered.
    pub(crate) fn deleted_topics(
        &self,
        is_visible: &(dyn Fn(&TopicName) -> bool + Sync),
    ) -> impl Future<Output = Result<Vec<DeletedTopicInfo>, Error>> {
        self.features.backups.deleted_topics(is_visible)
    }

    /// Claims the cluster's folder in the bucket, and those of the clusters from which it was restored.
    pub fn take_over_bucket(&self) -> impl Future<Output = Result<(), Error>> {
        self.features.backups.take_over()
    }

    /// Begins to restore a deleted topic, and returns what that brings back.
    ///
    /// # Errors
    /// The topic exists, no backup has it, a loss was not accepted, or the bucket has failed.
    pub async fn restore_topic(
        &self,
        request: &floe_rpc::RestoreTopicWith,
    ) -> Result<floe_rpc::TopicRestoreDetails, Error> {
        let mut existing = None;
        if request.replaces {
            existing = Box::pin(self.features.backups.count_existing(&request.name)).await;
        }

        Box::pin(self.features.topic_restores.begin(request, existing)).await
    }

    /// Waits briefly for a restore, and returns whether its topic exists and has leaders.
    ///
    /// # Errors
    /// The restore has failed.
    pub async fn await_topic_restore(&self, topic_id: floe_model::TopicId) -> Result<bool, Error> {
        Box::pin(self.features.topic_restores.wait(topic_id)).await
    }

    /// Finds a group's offsets in the backups, for the topics that are visible.
    pub(crate) async fn saved_offsets(
        &self,
        request: &floe_rpc::FindSavedOffsets,
        is_visible: &(dyn Fn(&floe_model::TopicName) -> bool + Sync),
    ) -> Result<Option<floe_rpc::SavedOffsets>, Error> {
        let restores = &self.features.topic_restores;
        Box::pin(restores.saved_offsets(request, is_visible)).await
    }
}
