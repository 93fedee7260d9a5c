//! Establishes that a log at the source ends with offsets that have no batch, as compaction can leave it.
//!
//! Kafka's protocol cannot say so. A fetch returns nothing there, but so does one that was throttled, had no room in its
//! response, or has timed out in tiered storage. A wrong conclusion would lose records, so each of those is ruled out.

use floe_kafka_client::{Bound, Error, PartitionError, SourcePartition};
use floe_model::Offset;

use super::Link;
use crate::features::mirror::Mirroring;

impl Link {
    /// Returns the last stable offset, if the log has no batch from `from` up to it. A failure leaves that open.
    pub(in crate::features::mirror) async fn final_gap(
        &self,
        mirroring: &Mirroring,
        partition: &SourcePartition,
        from: Offset,
    ) -> Option<Offset> {
        // An empty response says nothing about offsets in tiered storage.
        let local_start = match self.source.bound(partition, Bound::LocalStart).await {
            Err(PartitionError::Failed(Error::Unsupported(_))) => {
                self.source.bound(partition, Bound::Start).await.ok()?
            }
            local_start => local_start.ok()?,
        };
        if local_start > from {
            return None;
        }

        // The newest batch is the easiest one for the source to read.
        let stable = self.empty_until(mirroring, partition, from).await?;
        let last = Offset(stable.0 - 1);
        if self.empty_until(mirroring, partition, last).await? != stable {
            return None;
        }

        // The source must show that it serves this partition at all, or state that it has no record.
        let mut is_serving = false;
        if local_start < from {
            let oldest = self.fetch_first(mirroring, partition, local_start).await;
            is_serving = oldest.ok()?.fetched.has_batch();
        }
        if !is_serving {
            let first_record = self.source.bound(partition, Bound::FirstRecord).await;
            if first_record.ok()? >= Offset::ZERO {
                return None;
            }
        }

        // The source may have recovered only just before it served the oldest batch.
        if self.empty_until(mirroring, partition, from).await? != stable {
            return None;
        }
        tracing::info!(topic = %partition.topic, partition = partition.index, %from, until = %stable, "the log at the mirror's source ends with offsets that have no records");
        Some(stable)
    }

    /// Returns the last stable offset, if a fetch of only this partition promptly returns nothing below it.
    async fn empty_until(
        &self,
        mirroring: &Mirroring,
        partition: &SourcePartition,
        from: Offset,
    ) -> Option<Offset> {
        let fetched = self
            .fetch_first(mirroring, partition, from)
            .await
            .ok()?
            .fetched;

        let is_empty = fetched.is_prompt && fetched.records.is_empty() && from < fetched.stable;
        if is_empty { Some(fetched.stable) } else { None }
    }
}
