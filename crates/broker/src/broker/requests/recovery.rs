//! The methods of [`Broker`] that `features/recovery/` implements.

use floe_rpc::{RecoverCluster, RecoveryPlan};

use crate::broker::Broker;
use crate::error::Error;

impl Broker {
    /// Lists the Raft groups that have lost their majority, and begins to recover them if the request accepts the loss.
    pub fn recover_cluster(
        &self,
        request: RecoverCluster,
    ) -> impl Future<Output = Result<RecoveryPlan, Error>> {
        self.features.recoveries.recover(request)
    }
}
