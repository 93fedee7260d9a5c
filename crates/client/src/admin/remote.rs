//! The backups in the cluster's bucket.

use std::time::Duration;

use floe_model::{RequestId, timeouts};
use floe_rpc::{BackupSummary, RemoteStatus};

use super::Admin;
use crate::Error;
use crate::routing::Call;

/// The node waits for its peers and for the bucket.
const ATTEMPT_TIMEOUT: Duration = timeouts::CLIENT_LONG_ATTEMPT;
/// How often the client asks whether a requested backup is stored.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Admin {
    /// Returns what a restore from the newest backup would bring back, and what it would lose.
    ///
    /// # Errors
    /// `Incompatible` if no node's release supports backups; `Unavailable`, `TimedOut`.
    pub async fn remote_status(&self) -> Result<RemoteStatus, Error> {
        let ask = |call: Call| async move { call.api.remote_status(call.context).await };
        self.client
            .ask_any_within(self.timeout, ATTEMPT_TIMEOUT, ask)
            .await
    }

    /// Has the cluster write a backup now, and returns what that backup lacks. This requires `Alter` on the cluster.
    ///
    /// The timeout applies to each request. The cluster limits its own wait for uploads, to a few minutes by default.
    ///
    /// # Errors
    /// `InvalidInput` without a working bucket or below feature level 17; `Incompatible`, `Unavailable`, `TimedOut`.
    pub async fn write_backup(&self) -> Result<BackupSummary, Error> {
        let id = RequestId(self.client.core.env.rng.bytes16());
        let ask = move |call: Call| async move { call.api.write_backup(call.context, id).await };

        loop {
            match self
                .client
                .ask_any_within(self.timeout, ATTEMPT_TIMEOUT, ask)
                .await?
            {
                Some(summary) => return Ok(summary),
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Describes the cluster's newest `limit` backups, newest first.
    ///
    /// # Errors
    /// `InvalidInput` without a working bucket; `Incompatible`, `Unavailable`, `TimedOut`.
    pub async fn backups(&self, limit: usize) -> Result<Vec<BackupSummary>, Error> {
        let mut backups = Vec::<BackupSummary>::new();

        while backups.len() < limit {
            let before_ms = backups.last().map_or(i64::MAX, |backup| backup.at_ms);
            let ask = move |call: Call| async move {
                call.api.describe_backup(call.context, before_ms).await
            };

            match self
                .client
                .ask_any_within(self.timeout, ATTEMPT_TIMEOUT, ask)
                .await?
            {
                Some(backup) => backups.push(backup),
                None => break,
            }
        }

        Ok(backups)
    }

    /// Lets the cluster delete what it does not need in its folder of the bucket, and in those of the clusters from which
    /// it was restored. The backups of those clusters are deleted after `remote.delete_delay`. This requires a superuser.
    ///
    /// # Errors
    /// `InvalidInput` if another cluster has recently written a backup there, or if the bucket fails.
    pub async fn take_over_bucket(&self) -> Result<(), Error> {
        let ask = |call: Call| async move { call.api.take_over_bucket(call.context).await };
        self.client
            .ask_any_within(self.timeout, ATTEMPT_TIMEOUT, ask)
            .await
    }
}
