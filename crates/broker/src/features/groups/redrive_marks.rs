//! Stores how far a queue's dead letters have been redriven, as the offsets of the group `QUEUE.redrive` (ADR 107).
//!
//! Leaders ignore a letter that they have seen in the same *pass*. The pass is kept in the commit's metadata, so it ends when
//! anything but a redrive moves or deletes the offset, and the next redrive then reopens every letter that it reads.
//!
//! Invariant: concurrent redrives get the same pass, within which the offset only increases.

use std::collections::BTreeSet;

use floe_group::offsets::CommittedOffset;
use floe_model::{GroupName, Offset};
use floe_rpc::{MarkRedrive, PartitionKey, RedriveMark};

use super::Groups;
use super::offsets::Claimant;
use crate::error::Error;

/// The text repeats the offset, because some tools keep the metadata when they reset a group.
fn metadata_prefix(offset: Offset) -> String {
    format!("redriven before {offset} in pass ")
}

/// Whether the metadata of a committed offset continues a pass.
///
/// A disaster recovery and a mirror must drop it. A leader may remember letters whose offsets are used again, or whose
/// records are no longer open, and would ignore them.
pub(crate) fn has_redrive_pass(offset: Offset, metadata: &str) -> bool {
    metadata.starts_with(&metadata_prefix(offset))
}

fn mark_of(committed: &CommittedOffset) -> Option<RedriveMark> {
    let offset = committed.offset;
    let pass = committed.metadata.strip_prefix(&metadata_prefix(offset))?;
    Some(RedriveMark {
        pass: pass.parse().ok()?,
        offset,
    })
}

impl Groups {
    /// The first offset that no redrive has passed.
    pub(crate) async fn redrive_position(
        &self,
        group: &GroupName,
        key: PartitionKey,
    ) -> Result<Offset, Error> {
        let wanted = BTreeSet::from([key]);
        let stored = self.stable_offsets(group, Some(&wanted)).await?;
        let committed = stored.committed.get(&key);
        Ok(committed.map_or(Offset::ZERO, |it| it.offset))
    }

    /// Returns the mark that is stored after the request.
    pub(crate) async fn mark_redrive(&self, request: MarkRedrive) -> Result<RedriveMark, Error> {
        let MarkRedrive {
            group,
            key,
            reached,
        } = request;
        if self
            .core
            .confirmed_metadata()
            .await?
            .partition(&key)
            .is_none()
        {
            return Err(Error::UnknownTopicOrPartition);
        }

        let _turn = self.marking_redrive.lock().await;
        let (coordinator, epoch) = self.coordinator_for(&group)?;
        let stored = self
            .stable_offsets(&group, Some(&BTreeSet::from([key])))
            .await?;
        let stored = stored.committed.get(&key);

        let mark = match (stored.and_then(mark_of), reached) {
            (Some(old), Some(new)) if new.pass == old.pass && new.offset > old.offset => new,
            (Some(old), _) => return Ok(old),
            (None, _) => RedriveMark {
                pass: self.core.env.rng.below(u64::MAX),
                offset: stored.map_or(Offset::ZERO, |it| it.offset),
            },
        };

        let committed = CommittedOffset {
            offset: mark.offset,
            leader_epoch: None,
            metadata: format!("{}{}", metadata_prefix(mark.offset), mark.pass),
        };
        self.store_corrected(
            &coordinator,
            epoch,
            group,
            Claimant::Standalone,
            vec![(key, committed)],
        )
        .await?;
        Ok(mark)
    }
}
