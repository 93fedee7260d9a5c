//! Fault injection on nodes whose configuration allows it.

use floe_rpc::{ChaosRequest, ChaosState};

use super::Admin;
use crate::Error;
use crate::routing::Call;

impl Admin {
    /// Injects, heals or describes faults on the node whose client listener is at `addr`. A request
    /// that times out is retried, so a fault may be injected twice.
    ///
    /// # Errors
    /// `InvalidInput` if the node does not allow fault injection; `Unavailable`.
    pub async fn chaos(&self, addr: &str, request: ChaosRequest) -> Result<ChaosState, Error> {
        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.chaos(call.context, request).await }
        };
        self.client.ask_addr(addr, self.timeout, ask).await
    }
}
