//! Starts the partition reassignments that the desired state requires, and removes decommissioned nodes.
//!
//! A plan is computed from the metadata and the nodes' reports, so a new controller continues where the previous one
//! stopped. Each node measures for itself how long a peer has been unreachable, so a controller that has just started
//! does not consider any node lost.
//!
//! Invariants:
//! - No move starts once a step has seen that the nodes or the operator's requests differ from those of its plan.
//! - Only planning visits every partition. It needs a cause, and becomes rare while nothing changes.

use std::sync::Arc;
use std::time::Duration;

use floe_metadata::plan::{self, Backlog, Facts, Move, Situation};
use floe_metadata::{Command, MetadataRefusal, State};
use floe_model::{Backoff, Level};
use futures::future::join_all;

use super::{Controller, STEP_MAX};
use crate::core::Core;
use crate::features::cluster::inventory;
use crate::metadata::{METADATA_TIMEOUT, ProposalError};

/// The pause between two plans. It grows while nothing changes, as when replicas wait for a rack. Planning never stops
/// entirely, because disk space can become free unnoticed.
const PLAN_PAUSE: Backoff = Backoff::new(STEP_MAX, Duration::from_secs(30));

/// The plan that this controller is following.
#[derive(Default)]
pub(super) struct Rebalancer {
    backlog: Backlog,
    /// `None` makes the next step discard the plan.
    situation: Option<Situation>,
    /// The metadata's layout version in the previous step.
    layout_version: u64,
    planned_at: Duration,
    /// The plans that were made since the situation or the layout last changed.
    unchanged_plans: u32,
}

impl Rebalancer {
    /// Starts the reassignments and node removals that are possible now. Returns whether it started a reassignment.
    pub(super) async fn step(&mut self, controller: &Controller) -> bool {
        let core = &controller.core;
        let state = core.metadata.state();
        if state.level() < Level::REASSIGNMENT {
            return false;
        }

        let facts = self.observe(core, &state);
        if self.is_plan_due(core.env.clock.now()) {
            self.backlog = Backlog::default();
            if plan::has_cause(&state, &facts) {
                self.backlog = make_plan(controller, &state).await;
            }
            self.planned_at = core.env.clock.now();
            self.unchanged_plans = self.unchanged_plans.saturating_add(1);

            // Planning takes a while, in which a request may have been cancelled.
            self.observe(core, &core.metadata.state());
        }

        if self.backlog.is_final() && state.operations().is_balancing {
            end_balancing(core).await;
            self.situation = None;
        }

        let has_started_moves = self.start_moves(core).await;
        remove_nodes(core).await;
        has_started_moves
    }

    /// Returns the present facts, and discards the plan if they have outdated it.
    fn observe(&mut self, core: &Core, state: &State) -> Facts {
        let facts = inventory::facts(core, state);

        let situation = Some(Situation::of(state, &facts));
        if situation != self.situation {
            self.situation = situation;
            self.backlog = Backlog::default();
            self.unchanged_plans = 0;
        }

        if state.layout_version() != self.layout_version {
            self.layout_version = state.layout_version();
            self.unchanged_plans = 0;
        }
        facts
    }

    fn is_plan_due(&self, now: Duration) -> bool {
        let pause = if self.backlog.is_empty() {
            PLAN_PAUSE.delay_after(self.unchanged_plans)
        } else {
            self.backlog.lifetime()
        };
        now.saturating_sub(self.planned_at) >= pause
    }

    async fn start_moves(&mut self, core: &Core) -> bool {
        if self.backlog.is_empty() {
            return false;
        }

        // Concurrent proposals share the syncs of the metadata log.
        let moves = self.backlog.take_startable(&core.metadata.state());
        let mut proposals = Vec::new();
        for planned in moves {
            proposals.push(start_reassignment(core, planned));
        }
        let are_known = join_all(proposals).await;

        if are_known.contains(&false) {
            self.situation = None;
        }
        !are_known.is_empty()
    }
}

/// Plans with a new inventory, because an earlier one lacks the replicas that have just arrived.
async fn make_plan(controller: &Controller, state: &Arc<State>) -> Backlog {
    let inventory = inventory::take(&controller.cluster, state).await;
    let is_complete = inventory.is_complete;
    let planned = inventory::plan(&controller.core, state, inventory, plan::next).await;
    let backlog = planned.unwrap_or_default();

    // Partitions without a report look empty and idle, which only mandatory moves must put up with.
    if !is_complete && (backlog.is_balance() || backlog.is_final()) {
        return Backlog::default();
    }
    backlog
}

async fn end_balancing(core: &Core) {
    tracing::info!("the cluster is balanced");

    let command = Command::SetBalancing { is_on: false };
    if let Err(error) = core.controller.propose(&command, METADATA_TIMEOUT).await {
        tracing::info!(%error, "could not record the end of the rebalance; retrying");
    }
}

/// Starts one reassignment. Returns false if the outcome is unknown, in which case the plan must be made again.
async fn start_reassignment(core: &Core, planned: Move) -> bool {
    let Move {
        raft_group,
        from,
        to,
        bytes,
        cause,
    } = planned;
    tracing::info!(%raft_group, ?from, ?to, bytes, ?cause, "reassigning replicas");

    let command = Command::MoveGroup {
        raft_group,
        from,
        to,
    };
    match core.controller.propose(&command, METADATA_TIMEOUT).await {
        // `ReplicasElsewhere` counts as success: an earlier attempt or another request has already moved the replicas.
        Ok(_) | Err(ProposalError::Refused(MetadataRefusal::ReplicasElsewhere { .. })) => true,
        Err(error) => {
            tracing::info!(%raft_group, %error, "could not start the reassignment; retrying");
            matches!(error, ProposalError::Refused(_))
        }
    }
}

/// Removes decommissioned nodes from the metadata once they host no replicas and are no longer voters in the metadata
/// quorum.
async fn remove_nodes(core: &Core) {
    let state = core.metadata.state();

    for node in state.nodes() {
        let node_id = node.registration.node_id;
        // The last check visits every partition.
        if !state.desired_state(node_id).is_removal()
            || state.load_of(node_id).replicas > 0
            || state.is_in_use(node_id)
        {
            continue;
        }

        let command = Command::RemoveNode {
            node_id,
            node_uuid: node.registration.node_uuid,
            at_ms: core.env.clock.wall_ms(),
        };
        match core.controller.propose(&command, METADATA_TIMEOUT).await {
            Ok(_) => tracing::info!(%node_id, "node removed"),
            Err(error) => tracing::info!(%node_id, %error, "could not remove the node; retrying"),
        }
    }
}
