//! The methods of [`Broker`] that `features/compaction/` implements.

use floe_rpc::{CompactionBounds, PartitionKey};

use crate::broker::Broker;
use crate::error::Error;

impl Broker {
    pub(crate) fn compaction_bounds(
        &self,
        key: PartitionKey,
    ) -> impl Future<Output = Result<CompactionBounds, Error>> {
        self.features.compaction.compaction_bounds(key)
    }
}
