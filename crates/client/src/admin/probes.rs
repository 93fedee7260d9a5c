//! Asks one node whether it is ready, and whether it may stop.

use floe_rpc::StopVerdict;

use crate::routing::Call;
use crate::{Admin, Error};

impl Admin {
    /// Returns the reasons why the node at `addr` is not ready, as text for people. The list is empty if the node is
    /// ready.
    ///
    /// # Errors
    /// `Incompatible` if the node's release does not support this request; `Unavailable`, `TimedOut`.
    pub async fn readiness(&self, addr: &str) -> Result<Vec<String>, Error> {
        let ask = |call: Call| async move { call.api.readiness(call.context).await };
        self.client.ask_once(addr, self.timeout, ask).await
    }

    /// Asks whether the node at `addr` can stop now without making a partition unavailable.
    ///
    /// # Errors
    /// `Incompatible` if the node's release does not support this request; `Unavailable` if the node or the
    /// controller cannot be reached; `TimedOut`.
    pub async fn may_stop(&self, addr: &str) -> Result<StopVerdict, Error> {
        self.stop_turn(addr, false).await
    }

    /// Like [`Self::may_stop`], but a positive verdict also reserves the turn to stop. Other nodes are then refused
    /// until this node has stopped, or for a minute.
    ///
    /// # Errors
    /// As for [`Self::may_stop`].
    pub async fn take_stop_turn(&self, addr: &str) -> Result<StopVerdict, Error> {
        self.stop_turn(addr, true).await
    }

    async fn stop_turn(&self, addr: &str, takes_turn: bool) -> Result<StopVerdict, Error> {
        let ask = |call: Call| async move { call.api.stop_turn(call.context, takes_turn).await };
        self.client.ask_once(addr, self.timeout, ask).await
    }
}
