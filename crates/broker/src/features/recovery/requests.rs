//! Serves `floe cluster recover`: gives up disks, and stores a recovery for each Raft group that they have taken along.
//!
//! Invariants:
//! - The disks are retired before the replicas are surveyed, so the survey misses no replica that can still return.
//! - A dry run makes the same plan, on a copy of the metadata. It too reports no decision whose basis has changed.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_metadata::{Command, LostDisk, MetadataRefusal, RecoveryStep, State};
use floe_model::{Level, NodeId, RaftGroupId};
use floe_rpc::{GroupRecovery, RecoverCluster, RecoveryOrigin, RecoveryPlan};

use super::planning::{self, PlannedGroup};
use super::{COMMAND_GROUPS_MAX, Recoveries, disks};
use crate::error::Error;
use crate::metadata::METADATA_TIMEOUT;
use crate::report::wording::name_of;

/// How many groups a response lists.
const LISTED_GROUPS_MAX: usize = 10_000;
/// How often one request plans the groups whose replicas change before its decision is stored.
const ATTEMPTS: usize = 3;
/// How long a request waits for the new disks that it has admitted, so that they can become first voters.
const REGISTRATION_WAIT: Duration = Duration::from_secs(4);
/// How often it checks for them.
const REGISTRATION_POLL: Duration = Duration::from_millis(50);

impl Recoveries {
    /// Plans the recovery of all Raft groups without a majority, and begins it if the request accepts the loss.
    pub(crate) async fn recover(&self, request: RecoverCluster) -> Result<RecoveryPlan, Error> {
        let core = &*self.core;
        let state = core.confirmed_metadata().await?;
        if state.level() < Level::GROUP_RECOVERY {
            let current = state.level();
            let wanted = Level::GROUP_RECOVERY;
            return Err(MetadataRefusal::BelowLevel { current, wanted }.into());
        }

        let lost = disks::to_give_up(core, &state, &request.lost_nodes).await?;
        let lost_nodes = lost.iter().map(|disk| disk.node_id).collect();

        if !request.accepts_loss {
            let reports = self.preview(lost, request.without_bucket).await?;
            return Ok(summary(lost_nodes, reports));
        }

        if !lost.is_empty() {
            self.give_up(lost).await?;
        }
        let reports = self.begin_all(request.without_bucket).await?;
        Ok(summary(lost_nodes, reports.into_values().collect()))
    }

    /// The reports of all groups that would have no majority without the `lost` disks.
    async fn preview(
        &self,
        lost: Vec<LostDisk>,
        without_bucket: bool,
    ) -> Result<Vec<GroupRecovery>, Error> {
        let core = &*self.core;
        let give_up = Command::Recover(RecoveryStep::GiveUp(lost));
        let mut state = core.confirmed_metadata().await?;

        for _ in 0..ATTEMPTS {
            let mut assumed = State::clone(&state);
            floe_metadata::apply(&mut assumed, give_up.clone())?;
            let planned = planning::plan(core, &assumed, without_bucket).await?;

            // A group would seem to have no majority if its voters include replicas that were assigned meanwhile.
            state = core.confirmed_metadata().await?;
            if planned.iter().all(|it| is_current(&state, it)) {
                return Ok(planned.into_iter().map(|it| it.report).collect());
            }
        }

        // The client repeats the request.
        Err(Error::Timeout)
    }

    async fn give_up(&self, lost: Vec<LostDisk>) -> Result<(), Error> {
        let core = &*self.core;
        let command = Command::Recover(RecoveryStep::GiveUp(lost.clone()));
        core.controller.propose(&command, METADATA_TIMEOUT).await?;

        for disk in &lost {
            tracing::warn!(node = %disk.node_id, disk = %disk.node_uuid, "gave up a disk as lost");
        }

        let is_registering = |disk: &LostDisk| {
            let state = core.metadata.state();
            let registered = state.node(disk.node_id).map(|it| it.registration.node_uuid);
            let has_joined = registered != Some(disk.node_uuid) && core.is_connected(disk.node_id);
            core.is_running(disk.node_id) && !has_joined
        };
        let registered = async {
            while lost.iter().any(is_registering) {
                tokio::time::sleep(REGISTRATION_POLL).await;
            }
        };
        // The recovery does not depend on them.
        drop(tokio::time::timeout(REGISTRATION_WAIT, registered).await);
        Ok(())
    }

    /// Stores a recovery for each group that needs one, and returns the reports of all groups without a majority.
    async fn begin_all(
        &self,
        without_bucket: bool,
    ) -> Result<BTreeMap<RaftGroupId, GroupRecovery>, Error> {
        let core = &*self.core;
        let mut reports = BTreeMap::new();

        for _ in 0..ATTEMPTS {
            let state = core.confirmed_metadata().await?;
            let planned = planning::plan(core, &state, without_bucket).await?;

            let decisions = planned.iter().filter_map(|it| it.decision.clone());
            let decisions: Vec<_> = decisions.collect();
            for some in decisions.chunks(COMMAND_GROUPS_MAX) {
                let command = Command::Recover(RecoveryStep::Begin(some.to_vec()));
                core.controller.propose(&command, METADATA_TIMEOUT).await?;
            }

            let state = core.metadata.state();
            let mut is_complete = true;
            for planned in planned {
                if !is_stored(&state, &planned) {
                    is_complete = false;
                } else if planned.decision.is_some() {
                    let name = name_of(&state, planned.group);
                    let origin = &planned.report.origin;
                    tracing::warn!(
                        name,
                        ?origin,
                        "recovering a Raft group that has lost its majority"
                    );
                    reports.insert(planned.group, planned.report);
                } else {
                    // An earlier attempt knows more about a recovery that it has begun.
                    reports.entry(planned.group).or_insert(planned.report);
                }
            }
            if is_complete {
                return Ok(reports);
            }
        }

        // The client repeats the request.
        Err(Error::Timeout)
    }
}

/// Whether the group is still as its decision assumes, if there is one.
fn is_current(state: &State, planned: &PlannedGroup) -> bool {
    planned.decision.as_ref().is_none_or(|decision| {
        let set = state.replica_set(planned.group);
        set.is_some_and(|set| state.recovery_basis(set) == decision.basis)
    })
}

/// Whether the metadata has accepted the group's decision, if there is one. The recovery may already be complete.
fn is_stored(state: &State, planned: &PlannedGroup) -> bool {
    let (Some(decision), Some(set)) = (&planned.decision, state.replica_set(planned.group)) else {
        return true;
    };

    match state.recovery(planned.group) {
        Some(stored) => stored.term == decision.term && stored.source == decision.source,
        None => {
            let reported = set.membership.as_ref();
            reported.is_some_and(|reported| reported.epoch.term() >= decision.term)
        }
    }
}

fn summary(lost_nodes: Vec<NodeId>, mut groups: Vec<GroupRecovery>) -> RecoveryPlan {
    let is_blocked = |group: &&GroupRecovery| matches!(group.origin, RecoveryOrigin::Blocked(_));

    let mut plan = RecoveryPlan::default();
    plan.lost_nodes = lost_nodes;
    plan.groups_total = groups.len() as u64;
    plan.blocked_total = groups.iter().filter(is_blocked).count() as u64;
    plan.running_total = groups.iter().filter(|group| group.is_running).count() as u64;

    groups.sort_by_key(|group| match group.origin {
        RecoveryOrigin::Empty => 0,
        RecoveryOrigin::Backup(_) => 1,
        RecoveryOrigin::Blocked(_) => 2,
        _ => 3,
    });
    groups.truncate(LISTED_GROUPS_MAX);
    plan.groups = groups;
    plan
}
