//! Authorizes the native requests about backups and mirrors, and hides the topics that the client may not see.

use floe_access::{Operation, Resource};
use floe_model::RequestId;
use floe_rpc::{BackupSummary, Failure, MirrorStatus};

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

    pub(super) async fn visible_mirrors(&self) -> Result<Vec<MirrorStatus>, Failure> {
        let broker = self.with(Operation::Describe, Resource::Cluster).await?;
        let mut mirrors = Box::pin(broker.mirrors()).await?;
        for mirror in &mut mirrors {
            let count = mirror.topics.len();
            mirror.topics.retain(|topic| self.sees_topic(&topic.name));
            // These can name any topic.
            if mirror.topics.len() < count {
                (mirror.problems, mirror.topic_patterns) = Default::default();
            }
        }
        Ok(mirrors)
    }
}
