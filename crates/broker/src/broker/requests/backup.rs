//! The methods of [`Broker`] that `features/backup/` implements.

use floe_rpc::RemoteStatus;

use crate::broker::Broker;
use crate::error::Error;

impl Broker {
    /// What a restore from the newest backup would bring back.
    pub fn remote_status(&self) -> impl Future<Output = RemoteStatus> {
        self.features.backups.status()
    }

    /// Claims the cluster's folder in the bucket, and those of the clusters from which it was restored.
    pub fn take_over_bucket(&self) -> impl Future<Output = Result<(), Error>> {
        self.features.backups.take_over()
    }
}
