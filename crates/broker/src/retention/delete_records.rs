//! Serves DeleteRecords: moves the log start offset of a partition forward at a client's request.

use floe_model::Offset;
use floe_rpc::{PartitionKey, Trim};

use crate::Broker;
use crate::error::{Error, out_of_range};
use crate::partition::Control;

impl Broker {
    /// Moves the log start offset of a partition to `before`, or to the high watermark if that is `None`.
    /// Returns the new log start offset.
    ///
    /// # Errors
    /// This node does not lead the partition, or `before` is negative or above the high watermark.
    pub async fn delete_records(
        &self,
        key: PartitionKey,
        before: Option<Offset>,
    ) -> Result<Offset, Error> {
        self.check_serving()?;
        let (partition, _) = self.led(key).await?;
        let end = partition.log().high_watermark();
        let before = before.unwrap_or(end);
        if before < Offset(0) || before > end {
            return Err(out_of_range(before, partition.log_start_offset(), end));
        }
        if before > partition.log_start_offset() {
            partition.control(Control::TrimBefore(before)).await?;
            self.core.due.add(partition.group());
        }
        Ok(partition.log_start_offset())
    }

    /// Moves the log start offsets of several partitions forward, for a native client.
    ///
    /// # Errors
    /// The error of the first partition that failed. The partitions before it have been trimmed.
    pub async fn trim(&self, request: Trim) -> Result<(), Error> {
        self.check_serving()?;
        for (key, offset) in request.parts {
            let (partition, _) = self.led(key).await?;
            partition.control(Control::TrimBefore(offset)).await?;
            self.core.due.add(partition.group());
        }
        Ok(())
    }
}
