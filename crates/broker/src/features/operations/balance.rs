//! Explains the dry run of a balance: the reason for each move, and the traffic of each node before and after.
//!
//! Invariant: the moves, the reasons and the traffic all come from one forecast.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_metadata::plan::{Cause, Move};
use floe_metadata::{Command, DesiredNodeState, State, apply};
use floe_model::{Level, NodeId, RaftGroupId};
use floe_rpc::{BalanceMove, BalancePlan, LedTraffic, MoveOrder, MoveReason};

use super::Operations;
use super::drain::{MOVES_NAMED, Preview, bytes_of_busiest, describe_move};
use crate::error::Error;

impl Operations {
    /// What a balance would do, and why. It changes nothing.
    ///
    /// # Errors
    /// The feature level is too low for a balance, or the controller did not respond.
    pub(crate) async fn explain_balance(&self) -> Result<BalancePlan, Error> {
        let state = self.core.confirmed_metadata().await?;
        let mut desired = State::clone(&state);
        apply(&mut desired, Command::SetBalancing { is_on: true })?;

        let desired = Arc::new(desired);
        let preview = self
            .preview(&desired, MoveOrder::Balance { is_on: true })
            .await?;

        let mut plan = BalancePlan::default();
        if state.level() >= Level::LARGE_CLUSTERS {
            plan.traffic = self.led_traffic(&state, &preview);
        }

        let moves = preview.forecast.moves;
        plan.moves_total = u32::try_from(moves.len()).unwrap_or(u32::MAX);
        plan.bytes = moves.iter().map(|planned| planned.bytes).sum();
        plan.bytes_of_busiest = bytes_of_busiest(&moves);

        let named = moves.into_iter().take(MOVES_NAMED);
        plan.moves = named.filter_map(|it| explain_move(&state, it)).collect();
        Ok(plan)
    }

    /// The traffic of the nodes among which the planner divides it.
    fn led_traffic(&self, state: &State, preview: &Preview) -> Vec<LedTraffic> {
        let mut leaders = BTreeMap::new();
        for &group in preview.traffic.keys() {
            if let Some(leader) = state
                .replica_set(group)
                .and_then(|it| it.preferred_leader())
            {
                leaders.insert(group, leader);
            }
        }
        let present = sum_by_leader(&preview.traffic, &leaders);

        for planned in &preview.forecast.moves {
            if let Some(&leader) = planned.to.first() {
                leaders.insert(planned.raft_group, leader);
            }
        }
        let planned = sum_by_leader(&preview.traffic, &leaders);

        let mut traffic = Vec::new();
        for node in state.nodes().map(|node| node.registration.node_id) {
            if state.desired_state(node) == DesiredNodeState::Stay && self.core.is_alive(node) {
                let mut led = LedTraffic::default();
                led.node = node;
                led.bytes_per_s = present.get(&node).copied().unwrap_or(0);
                led.planned_bytes_per_s = planned.get(&node).copied().unwrap_or(0);
                traffic.push(led);
            }
        }
        traffic
    }
}

fn sum_by_leader(
    traffic: &BTreeMap<RaftGroupId, u64>,
    leaders: &BTreeMap<RaftGroupId, NodeId>,
) -> BTreeMap<NodeId, u64> {
    let mut sums = BTreeMap::<NodeId, u64>::new();
    for (group, &bytes_per_s) in traffic {
        if let Some(&leader) = leaders.get(group) {
            let sum = sums.entry(leader).or_default();
            *sum = sum.saturating_add(bytes_per_s);
        }
    }
    sums
}

fn explain_move(state: &State, planned: Move) -> Option<BalanceMove> {
    let mut explained = BalanceMove::default();
    explained.reason = reason_for(planned.cause);
    explained.planned = Some(describe_move(state, planned)?);
    Some(explained)
}

fn reason_for(cause: Cause) -> MoveReason {
    match cause {
        Cause::Racks => MoveReason::Racks,
        Cause::Traffic => MoveReason::Traffic,
        Cause::Disks => MoveReason::Disks,
        Cause::Replicas => MoveReason::Replicas,
        Cause::Partners => MoveReason::SharedPartitions,
        Cause::Leaders => MoveReason::Leaders,
        Cause::UnderWay => MoveReason::InProgress,
        // These moves happen without a balance, so its plan omits them.
        Cause::NodeGone
        | Cause::TargetLost
        | Cause::TooFew
        | Cause::NodeLeaves
        | Cause::DiskFull => MoveReason::Unknown,
    }
}
