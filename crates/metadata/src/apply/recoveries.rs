//! Applies the steps of `floe cluster recover` (ADR 124).
//!
//! Invariants:
//! - A step is skipped for each group to which it no longer applies, so it can arrive late or twice.
//! - Surviving replicas keep their ids, and thus their logs, until the first voter has durably taken over.

use floe_model::{
    Incarnation, LeaderEpoch, LogIndex, NodeId, NodeUuid, RaftGroupId, ReplicaId, Term,
};
use serde::{Deserialize, Serialize};

use super::nodes::{check_process, reserve_replicas, retire_disk};
use super::{Change, Reach, damage};
use crate::{
    MembershipReport, MetadataEffect, MetadataRefusal, Recovery, RecoveryBasis, RecoverySource,
    Replica, State,
};

/// A step in the recovery of Raft groups that have lost their majority.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecoveryStep {
    /// Retires disks that are gone for good.
    GiveUp(Vec<LostDisk>),
    /// Chooses the first voters.
    Begin(Vec<NewRecovery>),
    /// Reports that first voters have taken over.
    Complete(Vec<Takeover>),
}

/// A disk that the operator gives up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostDisk {
    /// Its node.
    pub node_id: NodeId,
    /// The disk.
    pub node_uuid: NodeUuid,
    /// Its last registered start. A later one proves that the disk is not lost.
    pub incarnation: Incarnation,
}

/// The plan for one Raft group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewRecovery {
    /// The group.
    pub group: RaftGroupId,
    /// What the plan has assumed.
    pub basis: RecoveryBasis,
    /// The node of the first voter.
    pub node_id: NodeId,
    /// Where the log comes from.
    pub source: RecoverySource,
    /// The lowest term in which the group continues.
    pub term: Term,
}

/// A first voter's report that its log durably ends in a membership with only itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Takeover {
    /// The group.
    pub group: RaftGroupId,
    /// The recovery that it has executed.
    pub recovery: Recovery,
    /// The term of the log's last entry.
    pub epoch: LeaderEpoch,
    /// The index of that entry.
    pub log_index: LogIndex,
}

pub(super) fn step(state: &mut State, step: RecoveryStep) -> Change {
    // A refused command must leave the state unchanged.
    let mut changed = state.clone();
    let mut has_changed = false;

    match step {
        RecoveryStep::GiveUp(disks) => {
            for disk in disks {
                has_changed |= give_up(&mut changed, disk)?;
            }
        }
        RecoveryStep::Begin(plans) => {
            for plan in &plans {
                has_changed |= begin(&mut changed, plan)?;
            }
        }
        RecoveryStep::Complete(takeovers) => {
            for takeover in takeovers {
                has_changed |= complete(&mut changed, takeover)?;
            }
        }
    }
    if !has_changed {
        return Ok((MetadataEffect::Done, Reach::Nothing));
    }

    damage::forget_unwanted(&mut changed);
    *state = changed;
    Ok((MetadataEffect::Done, Reach::Layout))
}

/// Retires a disk. Its node stays a member, so that an empty disk can take its place.
fn give_up(state: &mut State, disk: LostDisk) -> Result<bool, MetadataRefusal> {
    if state.is_retired(&disk.node_uuid) {
        return Ok(false);
    }

    check_process(state, disk.node_id, disk.node_uuid, disk.incarnation)?;
    retire_disk(state, disk.node_id, disk.node_uuid);
    Ok(true)
}

fn begin(state: &mut State, plan: &NewRecovery) -> Result<bool, MetadataRefusal> {
    let group = plan.group;
    let (Some(set), Some(node)) = (state.replica_set(group), state.node(plan.node_id)) else {
        return Ok(false);
    };
    let node_uuid = node.registration.node_uuid;

    let is_lost = state.has_lost_replica(set) || state.recovery(group).is_some();
    let is_current = state.recovery_basis(set) == plan.basis && !state.is_retired(&node_uuid);
    if group == RaftGroupId::METADATA || !is_lost || !is_current {
        return Ok(false);
    }

    // A first voter on another node must displace no survivor, which is needed again if a backup cannot be loaded.
    let is_retired = |replica: &Replica| state.is_retired(&replica.node_uuid);
    let spare = set.replicas.iter().position(is_retired).unwrap_or(0);

    let replica_id = match plan.source {
        RecoverySource::Replica(survivor) => survivor,
        RecoverySource::Backup { .. } | RecoverySource::Empty => reserve_replicas(state, 1)?,
    };
    let first_voter = Replica {
        replica_id,
        node_id: plan.node_id,
        node_uuid,
    };
    let recovery = Recovery {
        first_voter,
        source: plan.source,
        term: plan.term,
    };

    state.update_replica_set(group, |set| set.assign(first_voter, spare));
    state.recoveries.insert_mut(group, recovery);
    Ok(true)
}

fn complete(state: &mut State, takeover: Takeover) -> Result<bool, MetadataRefusal> {
    let group = takeover.group;
    let Some(set) = state.replica_set(group) else {
        return Ok(false);
    };
    if state.viable_recovery(set) != Some(&takeover.recovery) {
        return Ok(false);
    }

    let first_voter = takeover.recovery.first_voter;
    let count = set.replicas.len() as u64;
    let first_id = reserve_replicas(state, count)?;

    state.update_replica_set(group, |set| {
        // Under its old id, a replica could combine the new term with the old membership.
        let others = set.replicas.iter_mut().filter(|it| **it != first_voter);
        for (replica, id) in others.zip(first_id.0..) {
            replica.replica_id = ReplicaId(id);
        }
        if let Some(moving) = &mut set.moving {
            moving.leaving.retain(|replica| *replica == first_voter);
        }

        set.membership = Some(MembershipReport {
            epoch: takeover.epoch,
            log_index: takeover.log_index,
            voters: vec![first_voter.replica_id],
            learners: Vec::new(),
        });
    });

    state.retain_dead_replicas(group, |_| false);
    state.recoveries.remove_mut(&group);
    Ok(true)
}
