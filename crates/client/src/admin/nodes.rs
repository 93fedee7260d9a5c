//! Node states, decommissioning, replica reassignment and the recovery from lost disks.

use floe_model::RequestId;
use floe_rpc::tagged::{self, Tagged};
use floe_rpc::{
    BalancePlan, DrainRack, MoveOrder, MovePlan, NodeState, OrderMoves, RecoverCluster,
    RecoveryOrigin, RecoveryPlan, RollbackWindow,
};

use super::Admin;
use crate::Error;
use crate::routing::{ATTEMPT_TIMEOUT, Call, LONG_ATTEMPT_TIMEOUT};

impl Admin {
    /// Returns the operational state of every node.
    ///
    /// # Errors
    /// `Unavailable` if no node responds in time or the controller cannot be reached;
    /// `Incompatible` if no node's release supports this request.
    pub async fn node_states(&self) -> Result<Vec<NodeState>, Error> {
        let ask = |call: Call| async move { call.api.node_states(call.context).await };
        self.client
            .ask_any_within(self.timeout, ATTEMPT_TIMEOUT, ask)
            .await
    }

    /// Like [`node_states`](Self::node_states), but it needs no controller. The states come from the metadata of the node
    /// at `addr`, so they may be outdated. Never conclude from them that a node is empty.
    ///
    /// # Errors
    /// `Incompatible` if the node's release does not support this request; `Unavailable`, `TimedOut`.
    pub async fn last_known_nodes(&self, addr: &str) -> Result<Vec<NodeState>, Error> {
        let ask = |call: Call| async move {
            let request = Tagged::new(&());
            let reply = call.api.last_known_nodes(call.context, request).await;
            reply.map(tagged::read_reply)
        };
        let known = self.client.ask_once(addr, self.timeout, ask).await?;
        Ok(known.nodes)
    }

    /// Returns until when the nodes can be rolled back to their previous release.
    ///
    /// # Errors
    /// `Incompatible` if no node's release supports this request; `Unavailable`, `TimedOut`.
    pub async fn rollback_window(&self) -> Result<RollbackWindow, Error> {
        let ask = |call: Call| async move {
            let reply = call
                .api
                .describe_rollback(call.context, Tagged::new(&()))
                .await;
            reply.map(tagged::read_reply)
        };
        self.client
            .ask_any_within(self.timeout, ATTEMPT_TIMEOUT, ask)
            .await
    }

    /// Starts a drain, removal or rebalance, and returns its plan without waiting for the
    /// reassignments. Nothing is started if any replica cannot be moved; see [`MovePlan::stuck`].
    ///
    /// # Errors
    /// `InvalidInput` for an unknown node, `Unavailable`, `TimedOut`.
    pub async fn order_moves(&self, what: MoveOrder) -> Result<MovePlan, Error> {
        self.moves(what, false).await
    }

    /// Returns the reassignments that `what` would cause, without changing anything. If `what` is
    /// already in progress, returns the remaining reassignments.
    ///
    /// # Errors
    /// `InvalidInput` for an unknown node, `Unavailable`.
    pub async fn planned_moves(&self, what: MoveOrder) -> Result<MovePlan, Error> {
        self.moves(what, true).await
    }

    /// Like [`planned_moves`](Self::planned_moves) for a balance, but also returns the reason for each move and the
    /// traffic of each node. It asks each node at most once.
    ///
    /// # Errors
    /// `Incompatible` if the first node that responds runs a release without this request; `Unavailable`, `TimedOut`.
    pub async fn explain_balance(&self) -> Result<BalancePlan, Error> {
        let ask = |call: Call| async move {
            let reply = call
                .api
                .explain_balance(call.context, Tagged::new(&()))
                .await;
            reply.map(tagged::read_reply)
        };
        self.ask_first_node(ask).await
    }

    /// Gives up a rack by draining all its nodes, even if partitions then depend on another rack. It returns the plan
    /// like [`order_moves`](Self::order_moves).
    ///
    /// # Errors
    /// `InvalidInput` for an unknown rack; `Incompatible` if no node's release supports this request; `Unavailable`,
    /// `TimedOut`.
    pub async fn drain_rack(&self, rack: &str) -> Result<MovePlan, Error> {
        self.rack_moves(rack, false).await
    }

    /// Returns the reassignments that [`drain_rack`](Self::drain_rack) would cause, without changing anything.
    ///
    /// # Errors
    /// The same as for `drain_rack`.
    pub async fn planned_rack_drain(&self, rack: &str) -> Result<MovePlan, Error> {
        self.rack_moves(rack, true).await
    }

    /// Lists the partitions and coordinators that have lost their majority, and how each would continue. If the request
    /// accepts the loss, this also begins their recovery, without waiting for it. The call can be repeated.
    ///
    /// # Errors
    /// `InvalidInput` if a named node is unknown or reachable, or the backups cannot be read; `Incompatible` if no node's
    /// release supports this request; `Unavailable`, `TimedOut`.
    pub async fn recover_cluster(&self, request: &RecoverCluster) -> Result<RecoveryPlan, Error> {
        let mut question = request.clone();
        question.accepts_loss = false;
        let preview = self.request_recovery(&question).await?;
        if !request.accepts_loss {
            return Ok(preview);
        }

        let mut plan = self.request_recovery(request).await?;
        add_earlier_attempts(&mut plan, preview);
        Ok(plan)
    }

    async fn request_recovery(&self, request: &RecoverCluster) -> Result<RecoveryPlan, Error> {
        let ask = |call: Call| {
            let request = Tagged::new(request);
            async move {
                let reply = call.api.recover_cluster(call.context, request).await;
                reply.map(tagged::read_reply)
            }
        };
        self.client
            .ask_any_within(self.timeout, LONG_ATTEMPT_TIMEOUT, ask)
            .await
    }

    async fn rack_moves(&self, rack: &str, is_question: bool) -> Result<MovePlan, Error> {
        let request = DrainRack {
            rack: rack.to_owned(),
            is_question,
            request_id: RequestId(self.client.core.env.rng.bytes16()),
        };
        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.drain_rack(call.context, request).await }
        };
        self.client
            .ask_any_within(self.timeout, LONG_ATTEMPT_TIMEOUT, ask)
            .await
    }

    async fn moves(&self, what: MoveOrder, is_question: bool) -> Result<MovePlan, Error> {
        let request = OrderMoves {
            what,
            is_question,
            request_id: RequestId(self.client.core.env.rng.bytes16()),
        };
        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.order_moves(call.context, request).await }
        };
        self.client
            .ask_any_within(self.timeout, LONG_ATTEMPT_TIMEOUT, ask)
            .await
    }
}

/// Completes a plan from the dry run before it. An attempt whose response was lost may have begun recoveries, and the
/// cluster no longer knows what those have lost.
fn add_earlier_attempts(plan: &mut RecoveryPlan, preview: RecoveryPlan) {
    plan.lost_nodes.extend(preview.lost_nodes);
    plan.lost_nodes.sort_unstable();
    plan.lost_nodes.dedup();

    // A group that a truncated list lacks may still be among the counted ones.
    let is_listed_in_full = plan.groups.len() as u64 == plan.groups_total;
    for foreseen in preview.groups {
        if foreseen.is_running || matches!(foreseen.origin, RecoveryOrigin::Blocked(_)) {
            continue;
        }

        match plan.groups.iter_mut().find(|group| group.of == foreseen.of) {
            Some(group) if group.is_running => {
                *group = foreseen;
                plan.running_total = plan.running_total.saturating_sub(1);
            }
            None if is_listed_in_full => {
                plan.groups.push(foreseen);
                plan.groups_total += 1;
            }
            Some(_) | None => {}
        }
    }
}
