//! Executes the actions of a group that need I/O, and turns each result into an event for the group.
//!
//! The membership protocols are pure state machines. They ask for proposals to the metadata, fences in the
//! offsets log and reads of their stored record.

use std::collections::BTreeMap;

use floe_group::offsets::Fence;
use floe_group::{Event, Failure, Proposal, Record};
use floe_metadata::{Command, MetadataEffect, MetadataRefusal, Rebalance, State};
use floe_model::{GroupName, LeaderEpoch};
use floe_raft::ProposeError;

use crate::core::Core;
use crate::features::groups::Groups;
use crate::features::groups::handle::Coordinator;
use crate::metadata::{METADATA_TIMEOUT, ProposalError};

/// Proposes a change of a consumer group to the metadata log: a new generation, new assignments, or the replacement of
/// a member.
pub(super) async fn propose(
    groups: &Groups,
    group: GroupName,
    coordinator_epoch: LeaderEpoch,
    proposal: Proposal,
) -> Event {
    let core = &groups.core;
    let name = group.clone();
    let (command, former) = match proposal {
        Proposal::Rebalance {
            expected,
            kind,
            protocol,
            members,
            owners,
        } => {
            let rebalance = Rebalance {
                group,
                expected_generation: expected,
                coordinator_epoch,
                kind,
                protocol,
                members,
                owners,
            };
            (rebalance.into_command(&core.metadata.state()), expected)
        }
        Proposal::Assignments {
            generation,
            assignments,
        } => {
            let command = Command::StoreAssignment {
                group,
                generation,
                coordinator_epoch,
                assignments,
            };
            (command, generation)
        }
        Proposal::Replacement {
            generation,
            former,
            heir,
            record,
        } => {
            let command = Command::ReplaceMember {
                group,
                generation,
                coordinator_epoch,
                former,
                heir,
                record,
            };
            (command, generation)
        }
    };
    match core.controller.propose(&command, METADATA_TIMEOUT).await {
        Ok(MetadataEffect::Rebalanced { generation, tokens }) => {
            groups.metrics.group_rebalances.inc();
            groups.rebalances.lock().note(&name, core.env.clock.now());
            Event::ProposalCommitted(generation, tokens)
        }
        // Only a rebalance starts a new generation. After any other command, the group keeps its former generation.
        Ok(_) => Event::ProposalCommitted(former, BTreeMap::new()),
        Err(ProposalError::Refused(MetadataRefusal::CoordinatorFenced { .. })) => {
            Event::ProposalFailed(Failure::NotCoordinator)
        }
        Err(rejected) => {
            tracing::info!(%rejected, "failed to store a change of a consumer group");
            Event::ProposalFailed(Failure::Unknown)
        }
    }
}

/// Proposes a fence to the offsets log.
pub(super) async fn fence(coordinator: &Coordinator, epoch: LeaderEpoch, fence: Fence) -> Event {
    let generation = fence.generation;
    let level = coordinator.core.metadata.state().level();
    let command = fence.into_command(&coordinator.state.lock(), level);

    match coordinator.propose(epoch, &command).await {
        Ok(Ok(_)) => Event::FenceApplied(generation),
        Ok(Err(refused)) => {
            tracing::warn!(%refused, "the offsets log refused the commit fence of a consumer group");
            Event::FenceFailed(Failure::NotCoordinator)
        }
        Err(ProposeError::NotLeader { .. }) => Event::FenceFailed(Failure::NotCoordinator),
        Err(error) => {
            tracing::info!(%error, "failed to store the commit fence of a consumer group");
            Event::FenceFailed(Failure::Unknown)
        }
    }
}

/// Reads the stored state of a consumer group from the metadata, after confirming with the controller that the local
/// metadata is current.
pub(super) async fn read(core: &Core, group: &GroupName) -> Event {
    match core.controller.confirm(METADATA_TIMEOUT).await {
        Ok(view) => Event::RecordRead(record(&view.state, group)),
        Err(failure) => {
            tracing::info!(%failure, "failed to read the metadata of a consumer group");
            Event::ProposalFailed(Failure::Unknown)
        }
    }
}

/// The stored state of a group. It is empty if the metadata has no such group.
pub(super) fn record(state: &State, group: &GroupName) -> Record {
    let Some(record) = state.group(group) else {
        return Record {
            generation: state.generation_of(group),
            ..Record::default()
        };
    };
    Record {
        generation: record.generation,
        protocol: record.protocol.clone(),
        members: record.members.clone(),
        assignments: record.assignments.clone(),
        owners: record.owners.clone(),
    }
}
