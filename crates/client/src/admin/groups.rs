//! Administration of consumer groups: list, describe, delete and reset offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_model::ordering::CollectMap as _;
use floe_model::{LeaderEpoch, NodeId, Offset, TopicPartition};
use floe_rpc::{
    CommitOffsets, CommittedOffset, FindSavedOffsets, GroupDescription, GroupListing, GroupOffset,
    ReplaceOffsets, SavedOffsets,
};

use super::Admin;
use crate::routing::{Call, Coordinator, stored_group, topic_name};
use crate::{Error, ErrorKind};

/// How long to wait for an unreachable coordinator. An election finishes within this time.
const ELECTION: Duration = Duration::from_secs(3);
/// The interval at which unreachable coordinators are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The consumer groups of all coordinators that could be reached.
#[derive(Clone, Debug)]
pub struct GroupList {
    /// The groups, sorted by name.
    pub groups: Vec<GroupListing>,
    /// The total number of coordinators in the cluster.
    pub coordinators: usize,
    /// One entry for each unreachable group coordinator, with the id of the coordinator's node if that is known.
    /// The consumer groups of these coordinators are missing from `groups`.
    pub silent: Vec<Option<NodeId>>,
}

impl Admin {
    /// Lists the consumer groups of all reachable coordinators, sorted by name. The list is
    /// complete only if [`GroupList::silent`] is empty.
    ///
    /// # Errors
    /// `Unavailable` if no node responds in time.
    pub async fn groups(&self) -> Result<GroupList, Error> {
        let clock = &self.client.core.env.clock;
        let limit = self.timeout.min(ELECTION);
        let deadline = clock.now() + limit;
        loop {
            let list = self.list_groups(limit).await?;
            if list.silent.is_empty() || clock.now() + POLL_INTERVAL >= deadline {
                return Ok(list);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn list_groups(&self, limit: Duration) -> Result<GroupList, Error> {
        let before = self.cluster().await?;
        let coordinators: BTreeSet<_> = before.coordinators.iter().flatten().collect();
        let nodes = before.nodes.iter().filter(|node| node.alive);
        let mut groups = BTreeMap::new();
        let mut answered = BTreeSet::new();
        for node in nodes.filter(|node| coordinators.contains(&node.node)) {
            let ask = |call: Call| async move { call.api.list_groups(call.context).await };
            let addr = &node.client_addr;
            match self.client.ask_addr(addr, limit, ask).await {
                Ok(listed) => {
                    answered.insert(node.node);
                    groups.extend(listed.into_iter().map(|group| (group.group.clone(), group)));
                }
                Err(error) => {
                    tracing::debug!(%error, node = %node.node, "failed to list the groups of a node")
                }
            }
        }
        let after = self.cluster().await?.coordinators;
        // A coordinator that moved to another node during the listing may have been missed on both its old and its
        // new node, so it does not count as listed.
        let was_asked = |(before, after): &(&Option<NodeId>, &Option<NodeId>)| {
            before == after && before.is_some_and(|node| answered.contains(&node))
        };
        let both = before.coordinators.iter().zip(&after);
        Ok(GroupList {
            groups: groups.into_values().collect(),
            coordinators: after.len(),
            silent: both
                .filter(|both| !was_asked(both))
                .map(|(_, now)| *now)
                .collect(),
        })
    }

    /// Describes a group, including its members and committed offsets.
    ///
    /// # Errors
    /// `NotFound`, `Unavailable`.
    pub async fn describe_group(
        &self,
        group: impl Into<String>,
    ) -> Result<GroupDescription, Error> {
        let group = stored_group(group)?;
        let ask = |call: Call| {
            let group = group.clone();
            async move { call.api.describe_group(call.context, group).await }
        };
        self.client
            .ask_coordinator(&Coordinator::new(group.clone()), self.timeout, ask)
            .await
    }

    /// Returns the IP addresses of a group's members by member id, as far as the group's coordinator at `addr` knows
    /// them.
    ///
    /// # Errors
    /// `Incompatible` if the node's release does not support this request; `NotFound`, `Unavailable`, `TimedOut`.
    pub async fn member_hosts(
        &self,
        addr: &str,
        group: impl Into<String>,
    ) -> Result<BTreeMap<String, String>, Error> {
        let group = stored_group(group)?;
        let ask = |call: Call| {
            let group = group.clone();
            async move { call.api.member_hosts(call.context, group).await }
        };
        let hosts = self.client.ask_once(addr, self.timeout, ask);
        Ok(hosts.await?.into_iter().collect_map())
    }

    /// Deletes a group and its committed offsets. The group must have no members.
    ///
    /// # Errors
    /// `NotFound`, `GroupNotEmpty`, `Unavailable`.
    pub async fn delete_group(&self, group: impl Into<String>) -> Result<(), Error> {
        let group = stored_group(group)?;
        let mut asked_before = false;
        let ask = |call: Call| {
            asked_before |= call.is_unsure;
            let group = group.clone();
            async move { call.api.delete_group(call.context, group).await }
        };
        match self
            .client
            .ask_coordinator(&Coordinator::new(group.clone()), self.timeout, ask)
            .await
        {
            // An earlier attempt of this call has already deleted the group.
            Err(error) if asked_before && error.kind() == ErrorKind::NotFound => Ok(()),
            outcome => outcome,
        }
    }

    /// Returns the committed offsets of a group.
    ///
    /// # Errors
    /// `NotFound`, `Unavailable`.
    pub async fn group_offsets(
        &self,
        group: impl Into<String>,
    ) -> Result<Vec<CommittedOffset>, Error> {
        let group = stored_group(group)?;
        self.client
            .committed_offsets(&Coordinator::new(group), None, self.timeout)
            .await
    }

    /// Resets the committed offsets of a group that has no members. Creates the group if necessary.
    ///
    /// # Errors
    /// `GroupNotEmpty` or `Fenced` if the group has members, `NotFound` if a partition does not
    /// exist, `Unavailable`.
    pub async fn seek_group(
        &self,
        group: impl Into<String>,
        offsets: &[(TopicPartition, Offset)],
    ) -> Result<(), Error> {
        let group = stored_group(group)?;
        let mut to_commit = Vec::with_capacity(offsets.len());
        for (target, offset) in offsets {
            let layout = self
                .client
                .fresh_layout_of(&target.topic, false, self.timeout)
                .await?;
            to_commit.push((
                CommittedOffset {
                    key: layout.key(target.partition)?,
                    offset: *offset,
                    leader_epoch: LeaderEpoch(-1),
                },
                None,
            ));
        }
        let request = CommitOffsets {
            group: group.clone(),
            member_id: String::new(),
            number: 0,
            offsets: to_commit,
        };
        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.commit_offsets(call.context, request).await }
        };
        self.client
            .ask_coordinator(&Coordinator::new(group.clone()), self.timeout, ask)
            .await
    }

    /// Commits offsets for a group whose consumers may be running. Its members are removed, so that they join again and
    /// continue at these offsets. What they have not committed in other partitions is processed again.
    ///
    /// # Errors
    /// `InvalidInput` for a queue or a deleted partition, `Incompatible` if the node runs an older release, `Unavailable`.
    /// After a failure, some of the offsets may be stored.
    pub async fn replace_group_offsets(
        &self,
        group: impl Into<String>,
        offsets: Vec<GroupOffset>,
    ) -> Result<(), Error> {
        let group = stored_group(group)?;
        let coordinator = Coordinator::new(group.clone());
        let request = ReplaceOffsets { group, offsets };

        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.replace_offsets(call.context, request).await }
        };
        self.client
            .ask_coordinator(&coordinator, self.timeout, ask)
            .await
    }

    /// Returns a group's offsets from the newest backup that has some, optionally only for one topic and until a time in
    /// milliseconds since the Unix epoch. [`Self::replace_group_offsets`] puts them back.
    ///
    /// # Errors
    /// `InvalidInput` if the cluster has no bucket or a backup cannot be read, `Incompatible` if the node runs an older
    /// release, `Unavailable`, `TimedOut`.
    pub async fn saved_group_offsets(
        &self,
        group: impl Into<String>,
        topic: Option<&str>,
        at_ms: Option<i64>,
    ) -> Result<Option<SavedOffsets>, Error> {
        let request = FindSavedOffsets {
            group: stored_group(group)?,
            at_ms,
            topic: topic.map(topic_name).transpose()?,
        };

        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.saved_offsets(call.context, request).await }
        };
        self.client
            .ask_any_within(self.timeout, self.timeout, ask)
            .await
    }
}
