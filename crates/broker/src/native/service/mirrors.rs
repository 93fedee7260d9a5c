//! Authorizes the native requests about mirrors, and hides the topics that the client may not see.

use floe_access::{Operation, Resource};
use floe_model::MirrorName;
use floe_rpc::{
    AccessComparison, Failure, MirrorAction, MirrorOutcome, MirrorStatus, SourceReport,
};

use crate::native::authorization::ClientService;

impl ClientService {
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

    pub(super) async fn examine_source(
        &self,
        name: MirrorName,
        topics: Vec<String>,
        groups: Vec<String>,
    ) -> Result<SourceReport, Failure> {
        let broker = self.as_superuser("check_source")?;
        Ok(Box::pin(broker.check_source(name, topics, groups)).await?)
    }

    pub(super) async fn act_on_mirror(
        &self,
        name: MirrorName,
        action: MirrorAction,
    ) -> Result<MirrorOutcome, Failure> {
        let admin = self.admin(self.as_superuser("change_mirror")?);
        Ok(Box::pin(admin.change_mirror(name, action)).await?)
    }

    pub(super) async fn omissions_of_mirror(
        &self,
        name: MirrorName,
    ) -> Result<Vec<String>, Failure> {
        let broker = self.with(Operation::Describe, Resource::Cluster).await?;
        Ok(Box::pin(broker.mirror_omissions(&name)).await)
    }

    pub(super) async fn compare_access(
        &self,
        name: MirrorName,
        copies_acls: bool,
    ) -> Result<AccessComparison, Failure> {
        let admin = self.admin(self.as_superuser("mirror_access")?);
        Ok(Box::pin(admin.mirror_access(&name, copies_acls)).await?)
    }

    pub(super) async fn reconcile_with_source(
        &self,
        name: MirrorName,
    ) -> Result<AccessComparison, Failure> {
        let admin = self.admin(self.as_superuser("mirror_access")?);
        Ok(Box::pin(admin.reconcile_acls(&name)).await?)
    }
}
