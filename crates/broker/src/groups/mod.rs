//! Consumer groups of every kind as clients and tools see them from outside: where they are, what
//! they are, and their end.

pub(crate) mod coordinator;
pub(crate) mod expiry;
pub(crate) mod lag;
pub(crate) mod lost_offsets;
pub(crate) mod members;
pub(crate) mod offsets;

use floe_group::classic::assigned_partitions;
use floe_group::offsets::{Command as OffsetsCommand, OffsetsEffect};
use floe_group::{Description, GroupState, MemberDescription};
use floe_metadata::{ClientListener, Command, offsets_partition_of};
use floe_model::{
    Generation, GroupName, LeaderEpoch, NodeAddress, NodeId, PartitionIndex, RaftGroupId, TopicName,
};
use floe_rpc::{
    Assignor, GroupDescription, GroupListing, GroupMember, GroupPhase, LeaderHint, PartitionKey,
};

use crate::Broker;
use crate::core::{Coordinator, Core, ListedGroup, METADATA_TIMEOUT};
use crate::error::Error;
use crate::groups::offsets::committed;

/// Deletes a group without members: from metadata, then by `command` from the offsets log. The
/// command is given the generation that the deletion has.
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
    // The membership's generation is over, whether or not the offsets were deleted.
    coordinator.forget(group).await;
    let OffsetsEffect::Done = applied?;
    Ok(())
}

/// Refuses a group that neither metadata nor the offsets log has.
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

impl Broker {
    /// Which node coordinates a group.
    ///
    /// # Errors
    /// No coordinator is known at the moment.
    pub async fn find_coordinator(&self, group: GroupName) -> Result<NodeAddress, Error> {
        self.check_serving()?;
        let state = self.core.metadata.state();
        let raft_group = RaftGroupId::offsets(offsets_partition_of(&group));
        let (node, epoch) = self
            .leader_of(&state, raft_group)
            .ok_or(Error::NotCoordinator(None))?;
        let hint = LeaderHint { node, epoch };
        let unregistered = Error::NotCoordinator(Some(hint));
        let registration = state.node(node).map(|record| &record.registration);
        let address = registration.and_then(|node| node.advertised(ClientListener::Native));
        Ok(NodeAddress {
            node,
            client_addr: address.ok_or(unregistered)?.to_owned(),
        })
    }

    /// The node that coordinates a group, whatever the state of its address.
    ///
    /// # Errors
    /// No coordinator is known at the moment.
    pub async fn coordinator_of(&self, group: GroupName) -> Result<NodeId, Error> {
        Ok(self.find_coordinator(group).await?.node)
    }

    /// The groups of every kind that this node coordinates.
    ///
    /// # Errors
    /// The node is stopping, or a coordinator here is not ready.
    pub async fn listed_groups(&self) -> Result<Vec<ListedGroup>, Error> {
        self.check_serving()?;
        let mut groups = Vec::new();
        for coordinator in self.core.coordinators.all() {
            if coordinator.replica.is_taking_over() {
                return Err(Error::CoordinatorLoading);
            }
            if coordinator.replica.serving_epoch().is_ok() {
                groups.extend(coordinator.list().await?);
            }
        }
        groups.sort_by(|a, b| a.group.cmp(&b.group));
        Ok(groups)
    }

    /// The same in the words of the native protocol.
    ///
    /// # Errors
    /// The node is stopping, or a coordinator here is not ready.
    pub async fn list_groups(&self) -> Result<Vec<GroupListing>, Error> {
        let listing = |one: ListedGroup| GroupListing {
            group: one.group,
            phase: wire_phase(one.state),
            members: u32::try_from(one.members).unwrap_or(u32::MAX),
        };
        let groups = self.listed_groups().await?;
        Ok(groups.into_iter().map(listing).collect())
    }

    /// One group in full, of whatever kind.
    ///
    /// # Errors
    /// There is no such group, or another node coordinates.
    pub async fn group_description(&self, group: GroupName) -> Result<Description, Error> {
        self.check_serving()?;
        let (coordinator, _) = self.core.coordinators.of(&group)?;
        coordinator.describe(group).await
    }

    /// The same in the words of the native protocol, with its offsets.
    ///
    /// # Errors
    /// There is no such group, or another node coordinates.
    pub async fn describe_group(&self, group: GroupName) -> Result<GroupDescription, Error> {
        let description = self.group_description(group.clone()).await?;
        let (coordinator, _) = self.core.coordinators.of(&group)?;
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

    fn group_member(&self, member: MemberDescription) -> GroupMember {
        let state = self.core.metadata.state();
        // Members of classic groups call topics by their names, if they are consumers at all.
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
    /// There is no such group, it has members, or another node coordinates.
    pub async fn delete_group(&self, group: GroupName) -> Result<(), Error> {
        self.check_serving()?;
        let (coordinator, epoch) = self.core.coordinators.of(&group)?;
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
