//! Nodes that come and go, and the copies that move then.

use floe_model::RequestId;
use floe_rpc::{MoveOrder, MovePlan, NodeState, OrderMoves};

use super::Admin;
use crate::Error;
use crate::routing::{ATTEMPT_TIMEOUT, Call, PATIENT_ATTEMPT_TIMEOUT};

impl Admin {
    /// All nodes as their operator looks at them.
    ///
    /// # Errors
    /// `Unavailable` when no node answers in time, or none finds the controller; `Incompatible` when all
    /// nodes run a build that does not know the request.
    pub async fn node_states(&self) -> Result<Vec<NodeState>, Error> {
        let ask = |call: Call| async move { call.api.node_states(call.context).await };
        self.client
            .ask_any_newer(self.timeout, ATTEMPT_TIMEOUT, ask)
            .await
    }

    /// Orders copies to move, unless some of them could not. Returns what moves, before it does.
    ///
    /// # Errors
    /// `InvalidInput` for an unknown node, `Unavailable`, `TimedOut`.
    pub async fn order_moves(&self, what: MoveOrder) -> Result<MovePlan, Error> {
        self.moves(what, false).await
    }

    /// What an order would move or, if it was given, what it still has to.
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
            .ask_any_newer(self.timeout, PATIENT_ATTEMPT_TIMEOUT, ask)
            .await
    }
}
