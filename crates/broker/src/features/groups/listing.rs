//! Finds the coordinator of a consumer group, and lists, describes and deletes groups.

use floe_group::classic::assigned_partitions;
use floe_group::offsets::{Command as OffsetsCommand, OffsetsEffect};
use floe_group::{Description, GroupState, MemberDescription};
use floe_metadata::{Command, offsets_partition_of};
use floe_model::ordering::OrderBy as _;
use floe_model::{
    Generation, GroupName, LeaderEpoch, MembershipKind, NodeAddress, NodeId, PartitionIndex,
    TopicName,
};
use floe_rpc::{Assignor, GroupDescription, GroupListing, GroupMember, GroupPhase, PartitionKey};

use super::Groups;
use super::handle::Coordinator;
use super::offsets::committed;
use super::request::ListedGroup;
use crate::config::listeners::ListenerId;
use crate::core::Core;
use crate::error::Error;
use crate::metadata::METADATA_TIMEOUT;

/// Deletes a consumer group that has no members, first from the metadata and then from the log of committed offsets.
/// Deleting the group from the metadata yields a generation number, from which `command` builds the command for the
/// offsets log.
pub(crate) async fn delete(
    core: &Core,
    coordinator: &Coordinator,
    epoch: LeaderEpoch,
    group: GroupName,
    command: impl FnOnce(GroupName, Generation) -> OffsetsCommand,
) -> Result<(), Error> {
    coordinator.standalone(group.clone()).await?;
    let deletion = Command::DeleteGroup {
        group: group.clone(),
        coordinator_epoch: epoch,
    };
    core.controller.propose(&deletion, METADATA_TIMEOUT).await?;
    let generation = core.metadata.state().generation_of(&group);
    let command = command(group.clone(), generation);
    let applied = coordinator.command(epoch, &command).await;
    // Make the coordinator drop the group from memory. The deletion from the metadata has ended the group's generation,
    // even if deleting the committed offsets failed.
    coordinator.forget(group).await;
    let OffsetsEffect::Done = applied?;
    Ok(())
}

/// Checks that a consumer group exists, either in the metadata or in the log of committed offsets.
pub(crate) fn check_known(
    core: &Core,
    coordinator: &Coordinator,
    group: &GroupName,
) -> Result<(), Error> {
    let is_recorded = core.metadata.state().group(group).is_some();
    match is_recorded || coordinator.state.lock().fenced(group).is_some() {
        true => Ok(()),
        false => Err(Error::UnknownGroup),
    }
}

impl Groups {
    /// The node that coordinates a consumer group, with the address at which that node serves Floe's own protocol.
    ///
    /// # Errors
    /// No coordinator is known at the moment.
    pub(crate) async fn find_coordinator(
        &self,
        listener: ListenerId,
        group: GroupName,
    ) -> Result<NodeAddress, Error> {
        self.core.check_serving()?;
        self.core
            .offsets_leader(listener, offsets_partition_of(&group))
    }

    /// The id of the node that coordinates a group.
    ///
    /// # Errors
    /// No coordinator is known at the moment.
    pub(crate) async fn coordinator_of(
        &self,
        listener: ListenerId,
        group: GroupName,
    ) -> Result<NodeId, Error> {
        Ok(self.find_coordinator(listener, group).await?.node)
    }

    /// The consumer groups that this node coordinates, whichever membership protocol they use.
    ///
    /// # Errors
    /// The node is stopping, or one of its coordinators is not ready yet.
    pub(crate) async fn listed_groups(&self) -> Result<Vec<ListedGroup>, Error> {
        self.core.check_serving()?;
        let mut groups = Vec::new();
        for coordinator in self.coordinators.all() {
            if coordinator.replica.is_taking_over() {
                return Err(Error::CoordinatorLoading);
            }
            if coordinator.replica.serving_epoch().is_ok() {
                groups.extend(coordinator.list().await?);
            }
        }
        groups.order_by(|a, b| a.group.cmp(&b.group));
        Ok(groups)
    }

    /// Like `listed_groups`, but in the format of Floe's own (native) protocol.
    ///
    /// # Errors
    /// The node is stopping, or one of its coordinators is not ready yet.
    pub(crate) async fn list_groups(&self) -> Result<Vec<GroupListing>, Error> {
        let listing = |one: ListedGroup| GroupListing {
            group: one.group,
            phase: wire_phase(one.state),
            members: u32::try_from(one.members).unwrap_or(u32::MAX),
        };
        let groups = self.listed_groups().await?;
        // The native protocol lists queues separately, because they have no committed offsets.
        let groups = groups
            .into_iter()
            .filter(|one| one.kind != MembershipKind::Share);
        Ok(groups.map(listing).collect())
    }

    /// Describes a group of any kind, with its members and their assignments.
    ///
    /// # Errors
    /// The group does not exist, or this node is not its coordinator.
    pub(crate) async fn group_description(&self, group: GroupName) -> Result<Description, Error> {
        self.core.check_serving()?;
        let (coordinator, _) = self.coordinator_for(&group)?;
        coordinator.describe(group).await
    }

    /// Describes a consumer group and its committed offsets in the format of Floe's own (native) protocol.
    ///
    /// # Errors
    /// The group does not exist, or this node is not its coordinator.
    pub(crate) async fn describe_group(&self, group: GroupName) -> Result<GroupDescription, Error> {
        let description = self.group_description(group.clone()).await?;
        let (coordinator, _) = self.coordinator_for(&group)?;
        // A queue would look like a group without lag.
        if coordinator.stored_kind(&self.core.metadata.state(), &group)
            == Some(MembershipKind::Share)
        {
            return Err(Error::UnknownGroup);
        }
        let members = description.members.into_iter();
        Ok(GroupDescription {
            phase: wire_phase(description.state),
            generation: description.generation,
            assignor: match description.assignor {
                Some(floe_group::Assignor::Range) => Assignor::Range,
                Some(floe_group::Assignor::StickyCooperative) => Assignor::StickyCooperative,
                None => Assignor::Members,
            },
            coordinator: self.core.config.node_id,
            members: members.map(|member| self.group_member(member)).collect(),
            offsets: committed(&coordinator, &group),
            group,
        })
    }

    pub(crate) fn group_member(&self, member: MemberDescription) -> GroupMember {
        let state = self.core.metadata.state();
        // In a classic group, an assignment is opaque bytes. If the bytes are in Kafka's consumer protocol format, they
        // refer to topics by name.
        let named = assigned_partitions(&member.assignment).unwrap_or_default();
        let named = named.into_iter().filter_map(|(topic, partitions)| {
            let topic_id = state.topic_named(&TopicName::new(topic).ok()?)?.topic_id;
            let key = move |index: u32| PartitionKey {
                topic_id,
                partition: PartitionIndex(index),
            };
            Some(partitions.into_iter().map(key))
        });
        let assigned = member.assigned.iter().copied();
        GroupMember {
            member_id: member.member_id,
            instance_id: member.client.instance_id,
            topics: member.topics.into_iter().collect(),
            partitions: assigned.chain(named.flatten()).collect(),
        }
    }

    /// Deletes an empty group and its offsets.
    ///
    /// # Errors
    /// The group does not exist or has members, or this node is not its coordinator.
    pub(crate) async fn delete_group(&self, group: GroupName) -> Result<(), Error> {
        self.core.check_serving()?;
        let (coordinator, epoch) = self.coordinator_for(&group)?;
        check_known(&self.core, &coordinator, &group)?;
        let command = |group, generation| OffsetsCommand::DeleteGroup { group, generation };
        delete(&self.core, &coordinator, epoch, group, command).await
    }
}

pub(crate) fn wire_phase(state: GroupState) -> GroupPhase {
    match state {
        GroupState::Empty => GroupPhase::Empty,
        GroupState::PreparingRebalance
        | GroupState::CompletingRebalance
        | GroupState::Reconciling => GroupPhase::Rebalancing,
        GroupState::Stable => GroupPhase::Stable,
    }
}
