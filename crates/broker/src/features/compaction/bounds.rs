//! Reports how far a partition may have been compacted, so that an export can tell whether it has missed a key.

use floe_rpc::{CompactionBounds, PartitionKey};

use super::Compaction;
use crate::error::Error;

impl Compaction {
    /// The bounds of a partition that this node leads.
    pub(crate) async fn compaction_bounds(
        &self,
        key: PartitionKey,
    ) -> Result<CompactionBounds, Error> {
        self.core.check_serving()?;
        let (partition, _) = self.core.leader_replica(key).await?;
        Ok(CompactionBounds {
            compacted_before: partition.compaction_marks().before,
            last_stable_offset: partition.last_stable_offset(),
        })
    }
}
