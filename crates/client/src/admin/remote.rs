//! The backups in the cluster's bucket.

use std::time::Duration;

use floe_rpc::RemoteStatus;

use super::Admin;
use crate::Error;
use crate::routing::{Call, SupportedBy};

/// The node waits for its peers and for the bucket.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);

impl Admin {
    /// Returns what a restore from the newest backup would bring back, and what it would lose.
    ///
    /// # Errors
    /// `Incompatible` if no node's release supports backups; `Unavailable`, `TimedOut`.
    pub async fn remote_status(&self) -> Result<RemoteStatus, Error> {
        let ask = |call: Call| async move { call.api.remote_status(call.context).await };
        self.client
            .ask_any_newer(
                SupportedBy::NewerReleases,
                self.timeout,
                ATTEMPT_TIMEOUT,
                ask,
            )
            .await
    }

    /// Lets the cluster delete what it does not need in its folder of the bucket, and in those of the clusters from which
    /// it was restored. The backups of those clusters are deleted after `remote.delete_delay`. This requires a superuser.
    ///
    /// # Errors
    /// `InvalidInput` if another cluster has recently written a backup there, or if the bucket fails.
    pub async fn take_over_bucket(&self) -> Result<(), Error> {
        let ask = |call: Call| async move { call.api.take_over_bucket(call.context).await };
        self.client
            .ask_any_newer(
                SupportedBy::NewerReleases,
                self.timeout,
                ATTEMPT_TIMEOUT,
                ask,
            )
            .await
    }
}
