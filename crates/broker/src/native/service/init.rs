//! Authorizes a request to create the cluster.
//!
//! There are no users yet. A cluster that starts open accepts the request from any client. A cluster that starts with
//! authentication accepts it only from those who have full access anyway: the local administrator, and the holder of a
//! seed node's certificate.

use floe_rpc::InitOutcome;

use crate::error::Error;
use crate::features::lifecycle::formation::init;
use crate::native::authorization::ClientService;

const DENIED: &str = "with access.closed, only the local administrator or the holder of a seed node's certificate may create the cluster";

impl ClientService {
    pub(super) async fn create_cluster(&self) -> Result<InitOutcome, Error> {
        let (broker, principal) = self.for_edits();
        broker.core().check_serving()?;
        let core = broker.core();
        // The handshake has already revealed this.
        if let Some(exists) = init::existing(&broker.features.lifecycle)? {
            return Ok(exists);
        }
        if core.config.starts_closed && !principal.is_local_administrator && !self.is_seed {
            broker.audit_denial(principal, "init_cluster", "the cluster", DENIED);
            return Err(Error::Denied(DENIED.to_owned()));
        }
        self.admin(broker).init_cluster().await
    }
}
