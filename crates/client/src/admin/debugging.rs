//! The log level, the recent log lines and the metrics of one node.
//!
//! Invariant: each request goes only to the given address, and the node needs no controller to answer it.

use floe_model::NodeId;
use floe_rpc::tagged::{self, Tagged};
use floe_rpc::{LogOverride, NodeDiagnostics, NodeLogLevel, RecentLog, SetLogLevel};

use crate::routing::Call;
use crate::{Admin, Error};

impl Admin {
    /// Returns the log level of the node at `addr`. This requires the `DescribeConfigs` permission on the cluster.
    ///
    /// # Errors
    /// `Incompatible` if the node's release does not support this request; `Unavailable`, `TimedOut`.
    pub async fn log_level(&self, addr: &str) -> Result<NodeLogLevel, Error> {
        let ask = |call: Call| async move {
            let reply = call.api.log_level(call.context, Tagged::new(&())).await;
            reply.map(tagged::read_reply)
        };
        self.client.ask_once(addr, self.timeout, ask).await
    }

    /// Changes the log level of `node`, which listens at `addr`, until the override expires or the node restarts. It
    /// replaces an earlier override, and `None` only ends that one. This requires the `AlterConfigs` permission on the
    /// cluster.
    ///
    /// # Errors
    /// `InvalidInput` if the override fails its [check](LogOverride::check), or another node listens at `addr`; otherwise
    /// as for [`Self::log_level`].
    pub async fn set_log_level(
        &self,
        node: NodeId,
        addr: &str,
        log_override: Option<LogOverride>,
    ) -> Result<NodeLogLevel, Error> {
        let mut request = SetLogLevel::default();
        request.node = node;
        request.log_override = log_override;

        let ask = |call: Call| {
            let request = Tagged::new(&request);
            async move {
                let reply = call.api.set_log_level(call.context, request).await;
                reply.map(tagged::read_reply)
            }
        };
        self.client.ask_once(addr, self.timeout, ask).await
    }

    /// Returns the newest log lines of the node at `addr`. They name users, addresses, topics and groups regardless of
    /// ACLs, so this requires the `Alter` permission on the cluster.
    ///
    /// # Errors
    /// As for [`Self::log_level`].
    pub async fn recent_log(&self, addr: &str) -> Result<RecentLog, Error> {
        let ask = |call: Call| async move {
            let reply = call.api.recent_log(call.context, Tagged::new(&())).await;
            reply.map(tagged::read_reply)
        };
        self.client.ask_once(addr, self.timeout, ask).await
    }

    /// Returns the build and the metrics of the node at `addr`. This requires the `Describe` permission on the cluster.
    ///
    /// # Errors
    /// As for [`Self::log_level`].
    pub async fn node_diagnostics(&self, addr: &str) -> Result<NodeDiagnostics, Error> {
        let ask = |call: Call| async move {
            let request = Tagged::new(&());
            let reply = call.api.node_diagnostics(call.context, request).await;
            reply.map(tagged::read_reply)
        };
        self.client.ask_once(addr, self.timeout, ask).await
    }
}
