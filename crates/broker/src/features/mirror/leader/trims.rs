//! Moves the log start offset of a mirrored partition to that of its source.
//!
//! An application may trim the input that it has processed, so a trim is a position like a committed offset (ADR 96).
//!
//! Invariants:
//! - A leader deletes by itself only what the topic's retention would delete too. The controller allows all other trims,
//!   once the mirror has the records that the source had by then.
//! - Nothing is deleted that the source still has.

use floe_model::{Level, Offset, RaftGroupId};
use futures::stream::{self, StreamExt as _};

use super::MirroredPartition;
use crate::error::Error;
use crate::features::mirror::Mirroring;
use crate::features::retention::retained_from;
use crate::partition::Control;

const CONCURRENT_PARTITIONS: usize = 64;

impl MirroredPartition {
    pub(super) async fn trim_before(&self, start: Offset) -> Result<(), Error> {
        if start <= self.partition.log_start_offset() {
            return Ok(());
        }
        self.partition
            .control_in(self.epoch, Control::TrimBefore(start))
            .await
    }

    /// Follows the source's retention, so that the log stays bounded while the controller waits.
    pub(super) async fn trim_expired(
        &self,
        mirroring: &Mirroring,
        source_start: Offset,
    ) -> Result<(), Error> {
        // An older controller sends no trims.
        if mirroring.core.metadata.state().level() < Level::MIRRORED_TRIMS {
            return self.trim_before(source_start).await;
        }

        let retained = retained_from(&mirroring.core, &self.partition).await;
        self.trim_before(source_start.min(retained.unwrap_or_default()))
            .await
    }
}

impl Mirroring {
    /// Applies the controller's trims, which it repeats in every round.
    pub(in crate::features::mirror) async fn trim_locally(
        &self,
        starts: Vec<(RaftGroupId, u64, Offset)>,
    ) -> Result<(), Error> {
        let trim = |(group, generation, start): (RaftGroupId, u64, Offset)| async move {
            let Some(mirrored) = self.mirrored(group) else {
                return Ok(());
            };

            let progress = mirrored.progress();
            if mirrored.generation != generation || progress.has_ended || progress.fault.is_some() {
                return Ok(());
            }
            mirrored.trim_before(start.min(progress.end)).await
        };

        let outcomes: Vec<Result<(), Error>> = stream::iter(starts)
            .map(trim)
            .buffered(CONCURRENT_PARTITIONS)
            .collect()
            .await;
        outcomes.into_iter().collect()
    }
}
