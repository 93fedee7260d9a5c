//! Queries for the effective settings and the recent traffic of one node.

use floe_rpc::{NodeSetting, TrafficSample};

use crate::routing::Call;
use crate::{Admin, Error};

impl Admin {
    /// Returns every setting of the node at `addr` with its effective value. This requires the `DescribeConfigs`
    /// permission on the cluster.
    ///
    /// # Errors
    /// `Incompatible` if the node's release does not support this request; `Unavailable`, `TimedOut`.
    pub async fn node_settings(&self, addr: &str) -> Result<Vec<NodeSetting>, Error> {
        let ask = |call: Call| async move { call.api.node_settings(call.context).await };
        self.client.ask_once(addr, self.timeout, ask).await
    }

    /// Returns the traffic counters of the node at `addr` over the last hour, oldest first. The samples are about ten
    /// seconds apart, and the last one has the current values. This requires the `Describe` permission on the cluster.
    ///
    /// # Errors
    /// As for [`Self::node_settings`].
    pub async fn node_traffic(&self, addr: &str) -> Result<Vec<TrafficSample>, Error> {
        let ask = |call: Call| async move { call.api.node_traffic(call.context).await };
        self.client.ask_once(addr, self.timeout, ask).await
    }
}
