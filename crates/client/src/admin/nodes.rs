//! Node states, decommissioning and replica reassignment.

use floe_model::RequestId;
use floe_rpc::{MoveOrder, MovePlan, NodeState, OrderMoves};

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
