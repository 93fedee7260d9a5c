//! Reports how far a partition may have been compacted, so that an export can tell whether it has missed a key.

use floe_rpc::{CompactionBounds, PartitionKey};

use crate::broker::Broker;
use crate::error::Error;

impl Broker {
    /// The bounds of a partition that this node leads.
    pub(crate) async fn compaction_bounds(
        &self,
        key: PartitionKey,
    ) -> Result<CompactionBounds, Error> {
        self.check_serving()?;
        let (partition, _) = self.led(key).await?;
        Ok(CompactionBounds {
            compacted_before: partition.compaction_marks().before,
            last_stable_offset: partition.last_stable_offset(),
        })
    }
}
