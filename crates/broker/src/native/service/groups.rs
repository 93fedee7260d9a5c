//! Authorizes the native requests about consumer groups, and hides what the client may not see.

use floe_access::{Operation, RequiredPermission, Resource};
use floe_model::{GroupName, NodeAddress, TopicName};
use floe_rpc::{
    CommitOffsets, CommittedOffset, Failure, FetchOffsets, FindSavedOffsets, GroupDescription,
    GroupHeartbeat, GroupHeartbeatReply, GroupListing, JoinGroup, JoinGroupReply, LeaveGroup,
    PositionsPage, PositionsRequest, ReplaceOffsets, SavedOffsets,
};

use crate::native::authorization::ClientService;

impl ClientService {
    pub(super) async fn join(&self, request: JoinGroup) -> Result<JoinGroupReply, Failure> {
        let topics = request.topics.iter();
        let topics = topics.map(|name| (Operation::Describe, Resource::Topic(name.as_str())));
        let group = (Operation::Read, Resource::Group(request.group.as_str()));
        let needs = std::iter::once(group).chain(topics);
        let needs: Vec<_> = needs
            .map(|(operation, on)| RequiredPermission::On(operation, on))
            .collect();
        let broker = self.with_all(&needs).await?;
        Ok(broker.join_group(request.clone()).await?)
    }

    pub(super) async fn commit_or_reset(&self, request: CommitOffsets) -> Result<(), Failure> {
        let group = Resource::Group(request.group.as_str());
        self.with(Operation::Read, group).await?;
        let topics = request.offsets.iter().map(|offset| offset.0.key.topic_id);
        let broker = self.with_topics(Operation::Read, topics).await?;
        if !request.member_id.is_empty() {
            return Ok(broker.commit_offsets(request).await?);
        }
        Ok(self.admin(broker).reset_native_offsets(request).await?)
    }

    /// Whoever may read as the group may also commit its offsets and remove its members.
    pub(super) async fn expel_and_reset(&self, request: ReplaceOffsets) -> Result<(), Failure> {
        let group = Resource::Group(request.group.as_str());
        self.with(Operation::Read, group).await?;

        let topics: Vec<_> = request.offsets.iter().map(|it| it.key.topic_id).collect();
        let broker = self.with_topics(Operation::Read, topics).await?;
        Ok(self.admin(broker).replace_offsets(request).await?)
    }

    pub(super) async fn visible_saved_offsets(
        &self,
        request: FindSavedOffsets,
    ) -> Result<Option<SavedOffsets>, Failure> {
        self.with(Operation::Describe, Resource::Cluster).await?;
        let group = Resource::Group(request.group.as_str());
        let broker = self.with(Operation::Describe, group).await?;

        let is_visible = |name: &TopicName| self.sees_topic(name);
        Ok(broker.saved_offsets(&request, &is_visible).await?)
    }

    pub(super) async fn visible_offsets(
        &self,
        request: FetchOffsets,
    ) -> Result<Vec<CommittedOffset>, Failure> {
        let group = Resource::Group(request.group.as_str());
        let broker = self.with(Operation::Describe, group).await?;
        let offsets = broker.fetch_offsets(request.clone()).await?;
        Ok(self.shown_offsets(offsets))
    }

    pub(super) async fn visible_group(
        &self,
        group: GroupName,
    ) -> Result<GroupDescription, Failure> {
        let named = Resource::Group(group.as_str());
        let broker = self.with(Operation::Describe, named).await?;
        let description = broker.describe_group(group.clone()).await?;
        Ok(self.shown_group(description))
    }

    pub(super) async fn hosts_of_members(
        &self,
        group: GroupName,
    ) -> Result<Vec<(String, String)>, Failure> {
        let named = Resource::Group(group.as_str());
        let broker = self.with(Operation::Describe, named).await?;
        let members = broker.group_description(group.clone()).await?.members;
        let hosts = members.into_iter().filter_map(|member| {
            // Hosts are stored in Kafka's format, which begins with a slash.
            let host = member.client.client_host.strip_prefix('/')?;
            Some((member.member_id, host.to_owned()))
        });
        Ok(hosts.collect())
    }

    pub(super) async fn visible_positions(
        &self,
        request: PositionsRequest,
    ) -> Result<PositionsPage, Failure> {
        let is_shown = |group: &GroupName| self.sees_into_group(group);
        let page = self.for_all().group_positions(request, is_shown).await?;
        let groups = page
            .groups
            .into_iter()
            .map(|group| self.shown_positions(group));
        Ok(PositionsPage {
            groups: groups.collect(),
            ..page
        })
    }

    pub(super) async fn group_coordinator(&self, group: GroupName) -> Result<NodeAddress, Failure> {
        let named = Resource::Group(group.as_str());
        let broker = self.with(Operation::Describe, named).await?;
        Ok(broker.find_coordinator(group.clone()).await?)
    }

    pub(super) async fn beat_in_group(
        &self,
        request: GroupHeartbeat,
    ) -> Result<GroupHeartbeatReply, Failure> {
        let group = Resource::Group(request.group.as_str());
        let broker = self.with(Operation::Read, group).await?;
        Ok(broker.group_heartbeat(request.clone()).await?)
    }

    pub(super) async fn leave(&self, request: LeaveGroup) -> Result<(), Failure> {
        let group = Resource::Group(request.group.as_str());
        let broker = self.with(Operation::Read, group).await?;
        Ok(broker.leave_group(request.clone()).await?)
    }

    pub(super) async fn visible_groups(&self) -> Result<Vec<GroupListing>, Failure> {
        let mut groups = self.for_all().list_groups().await?;
        groups.retain(|listing| self.sees_group(&listing.group));
        Ok(groups)
    }

    pub(super) async fn remove_group(&self, group: GroupName) -> Result<(), Failure> {
        let named = Resource::Group(group.as_str());
        let broker = self.with(Operation::Delete, named).await?;
        Ok(self.admin(broker).delete_group(group).await?)
    }
}
