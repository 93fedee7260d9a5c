//! Authorizes the native requests about backups and restores, and hides the topics that the client may not see.

use floe_access::{Operation, RequiredPermission, Resource};
use floe_model::{RequestId, TopicId, TopicName};
use floe_rpc::{
    BackupSummary, DeletedTopics, Failure, RemoteStatus, RestoreTopic, RestoreTopicWith,
    SaveRecords, SavedRecords, TopicRestore, TopicRestoreDetails, UndoOutlook, UndoQuery,
};

use crate::error::Error;
use crate::native::authorization::ClientService;

impl ClientService {
    pub(super) async fn visible_new_backup(
        &self,
        id: RequestId,
    ) -> Result<Option<BackupSummary>, Failure> {
        let broker = self.with(Operation::Alter, Resource::Cluster).await?;

        let mut backup = self.admin(broker).write_backup(id).await?;
        if let Some(backup) = &mut backup {
            backup.lacking.retain(|topic| self.sees_topic(&topic.name));
        }
        Ok(backup)
    }

    pub(super) async fn visible_backup(
        &self,
        before_ms: i64,
    ) -> Result<Option<BackupSummary>, Failure> {
        let broker = self.with(Operation::Describe, Resource::Cluster).await?;

        let mut backup = broker.describe_backup(before_ms).await?;
        if let Some(backup) = &mut backup {
            backup.lacking.retain(|topic| self.sees_topic(&topic.name));
        }
        Ok(backup)
    }

    pub(super) async fn visible_remote_status(&self) -> Result<RemoteStatus, Failure> {
        let broker = self.with(Operation::Describe, Resource::Cluster).await?;
        let mut status = Box::pin(broker.remote_status()).await;
        status.topics.retain(|topic| self.sees_topic(&topic.name));
        Ok(status)
    }

    pub(super) async fn visible_undo_outlook(
        &self,
        query: UndoQuery,
    ) -> Result<UndoOutlook, Failure> {
        let broker = match &query.topic {
            Some(topic) => {
                self.with(Operation::Describe, Resource::Topic(topic.as_str()))
                    .await?
            }
            None => self.with(Operation::Describe, Resource::Cluster).await?,
        };

        let mut outlook = Box::pin(broker.undo_outlook(query)).await?;
        outlook.uncovered.retain(|topic| self.sees_topic(topic));
        outlook
            .uncovered_by_change
            .retain(|topic| self.sees_topic(topic));
        Ok(outlook)
    }

    /// Whoever may remove the records may have them saved first.
    pub(super) async fn save_before_removal(
        &self,
        request: SaveRecords,
    ) -> Result<SavedRecords, Failure> {
        let topic = request.topic.clone().ok_or(Error::InvalidRequest(None))?;
        let removals = [Operation::Delete, Operation::AlterConfigs]
            .map(|operation| RequiredPermission::On(operation, Resource::Topic(topic.as_str())));

        let broker = self.with_one(&removals).await?;
        Ok(Box::pin(broker.save_records(&topic, request)).await?)
    }

    pub(super) async fn visible_deleted_topics(&self) -> Result<DeletedTopics, Failure> {
        let is_visible = |name: &TopicName| self.sees_topic(name);

        let mut deleted = DeletedTopics::default();
        deleted.topics = Box::pin(self.for_all().deleted_topics(&is_visible)).await?;
        Ok(deleted)
    }

    pub(super) async fn claim_bucket(&self) -> Result<(), Failure> {
        let broker = self.as_superuser("take_over_bucket")?;
        Ok(self.admin(broker).take_over_bucket().await?)
    }

    pub(super) async fn begin_restore(
        &self,
        request: RestoreTopic,
    ) -> Result<TopicRestore, Failure> {
        let broker = self.as_superuser("restore_topic")?;
        let details = self.admin(broker).restore_topic(&request.into()).await?;
        Ok(details.restore)
    }

    pub(super) async fn begin_restore_with(
        &self,
        request: RestoreTopicWith,
    ) -> Result<TopicRestoreDetails, Failure> {
        let broker = self.as_superuser("restore_topic")?;
        Ok(self.admin(broker).restore_topic(&request).await?)
    }

    pub(super) async fn await_restore(&self, topic_id: TopicId) -> Result<bool, Failure> {
        let broker = self.as_superuser("restore_topic")?;
        Ok(broker.await_topic_restore(topic_id).await?)
    }
}
