//! Keeps consumer groups from skipping records while the rounds cannot copy their offsets.
//!
//! A group without an offset would start where `auto.offset.reset` says, which is the end by default. A group that the
//! source has reset would miss its replay.
//!
//! Invariant: no offset is moved past a record that the group would have read otherwise.

use std::collections::BTreeMap;

use floe_model::MirrorName;
use parking_lot::Mutex;

use super::offsets::{self, GroupOffsets};
use super::view::View;
use crate::error::Error;
use crate::features::mirror::Mirroring;
use crate::features::mirror::peers::Offsets;

/// For how many intervals no round must have succeeded.
const DELAY_INTERVALS: u32 = 6;
/// An offset with this time of reading replaces no real copy.
const BEFORE_ALL_MS: i64 = 0;

/// `copied` has the offsets that this controller has stored. Runs until the future is dropped.
pub(super) async fn run(mirroring: &Mirroring, name: &MirrorName, copied: &Mutex<GroupOffsets>) {
    let last_round = || {
        mirroring
            .notes
            .lock()
            .get(name)
            .and_then(|notes| notes.offsets_read_at_ms)
    };

    loop {
        let before = last_round();
        tokio::time::sleep(DELAY_INTERVALS * mirroring.core.config.mirror.interval).await;

        if last_round() == before
            && let Err(error) = Box::pin(hold_back(mirroring, name, copied)).await
        {
            tracing::debug!(%name, %error, "failed to hold back the offsets of groups");
        }
    }
}

/// Copies the offsets that have moved back, and gives a group the log start offset where it has no copied one.
async fn hold_back(
    mirroring: &Mirroring,
    name: &MirrorName,
    copied: &Mutex<GroupOffsets>,
) -> Result<(), Error> {
    let view = View::take(mirroring, name).await?;
    if !view.is_at_level() {
        return Ok(());
    }

    let mut copied = copied.lock().clone();
    let read_at_ms = mirroring.core.clock.wall_ms();
    let (at_source, _) = offsets::read(&view, &view.groups().await?).await?;

    // In a failback, the groups have their own earlier offsets.
    let mut topics = view.following();
    topics.retain(|id| {
        view.state
            .mirrors()
            .topic(id)
            .is_some_and(|record| record.resume_at.is_none())
    });
    let starts = mirroring.log_starts(&view.state, &topics).await;

    for (group, offsets) in at_source {
        let known = copied.remove(&group).unwrap_or_default();
        let known: BTreeMap<_, _> = known
            .into_iter()
            .map(|(key, offset, _)| (key, offset))
            .collect();

        let mut lowered = Offsets::new();
        let mut first = Offsets::new();
        for (key, offset, metadata) in offsets {
            match (known.get(&key), starts.get(&key)) {
                (Some(copy), _) if offset < *copy => lowered.push((key, offset, metadata)),
                (None, Some(start)) => first.push((key, *start, String::new())),
                _ => {}
            }
        }

        mirroring
            .store_offsets(&group, read_at_ms, &lowered)
            .await?;
        mirroring
            .store_offsets(&group, BEFORE_ALL_MS, &first)
            .await?;
    }
    Ok(())
}
