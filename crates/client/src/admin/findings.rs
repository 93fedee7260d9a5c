//! Health findings, as shown by `floe doctor`.

use floe_rpc::{NodeFindings, RackTolerance};

use super::Admin;
use crate::Error;
use crate::routing::Call;

impl Admin {
    /// Returns the problems that the node at `addr` has detected in itself and in the cluster.
    ///
    /// # Errors
    /// `Incompatible` if the node's release does not support this request; `Unavailable`,
    /// `TimedOut`.
    pub async fn findings(&self, addr: &str) -> Result<NodeFindings, Error> {
        let ask = |call: Call| async move { call.api.findings(call.context).await };
        self.client.ask_once(addr, self.timeout, ask).await
    }

    /// Returns whether each rack may fail now, as the node at `addr` sees the cluster.
    ///
    /// # Errors
    /// `Incompatible` if the node's release does not support this request; `Unavailable`, `TimedOut`.
    pub async fn rack_tolerance(&self, addr: &str) -> Result<Vec<RackTolerance>, Error> {
        let ask = |call: Call| async move { call.api.rack_tolerance(call.context).await };
        self.client.ask_once(addr, self.timeout, ask).await
    }
}
