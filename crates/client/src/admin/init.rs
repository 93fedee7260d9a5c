//! Creates a cluster whose nodes wait for that request.

use floe_rpc::InitOutcome;

use crate::routing::Call;
use crate::{Admin, Error};

impl Admin {
    /// Asks the node at `addr` to create its cluster, as `floe cluster init` does. The cluster is created only if every
    /// seed node responds and none belongs to a cluster, so the call is safe to repeat.
    ///
    /// Build the client with [`connect_lazily`](crate::ClientBuilder::connect_lazily), because there is no cluster to
    /// connect to yet. A node with `access.closed` accepts only its local administrator or a seed node's certificate.
    ///
    /// # Errors
    /// `Incompatible` if the node's release does not support this request; `Unavailable`, `TimedOut`.
    pub async fn init_cluster(&self, addr: &str) -> Result<InitOutcome, Error> {
        let ask = |call: Call| async move { call.api.init_cluster(call.context).await };
        self.client.ask_once(addr, self.timeout, ask).await
    }
}
