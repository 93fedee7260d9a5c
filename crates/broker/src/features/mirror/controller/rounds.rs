//! Copies the positions of applications, in rounds: committed offsets, the starts of queues, and log start offsets.
//!
//! Invariants:
//! - A position is stored only after the mirror has the records that the source had once it was read. After a failover,
//!   an application may therefore repeat input, but does not skip input whose output was lost (ADR 96).
//! - Positions are stored in the reverse order of reading. A trim then never puts a group's offset out of range, and the
//!   offset of a redrive never passes a letter whose record is not reopened.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_kafka_client::Bound;
use floe_model::{MirrorName, Offset, TopicId, TopicName};
use parking_lot::Mutex;

use super::barrier::{Positions, await_records};
use super::deletions::{self, Counts};
use super::offsets::{self, GroupOffsets};
use super::queues;
use super::view::View;
use crate::error::Error;
use crate::features::mirror::Mirroring;
use crate::features::mirror::peers::{reason, shortened};

const REFRESH_INTERVAL_MAX: Duration = Duration::from_secs(3600);

/// What earlier rounds have done, and need not be repeated.
#[derive(Default)]
struct Done {
    offsets: GroupOffsets,
    log_starts: Positions,
    /// The source's numbers of offsets when deletions were last looked for.
    counts: Option<Counts>,
}

/// Keeps the offsets that it has stored in `copied`. Runs until the future is dropped.
pub(super) async fn run(mirroring: &Mirroring, name: &MirrorName, copied: &Mutex<GroupOffsets>) {
    let core = &mirroring.core;
    let refresh_interval = REFRESH_INTERVAL_MAX.min(core.config.offsets_retention / 4);
    let mut refreshed_at = core.env.clock.now();
    let mut done = Done::default();

    // The age of the offsets must grow even if no round ever succeeds.
    mirroring.note(name, |notes| {
        notes.offsets_tried_since_ms = Some(core.clock.wall_ms())
    });

    loop {
        // Sending unchanged offsets again keeps them from expiring.
        if core.env.clock.now() >= refreshed_at + refresh_interval {
            done = Done::default();
            refreshed_at = core.env.clock.now();
        }

        let pause = tokio::time::sleep(core.config.mirror.interval);
        let read_at_ms = core.clock.wall_ms();
        let outcome = Box::pin(round(mirroring, name, None, &mut done)).await;
        copied.lock().clone_from(&done.offsets);

        mirroring.note(name, |notes| match outcome {
            Ok(()) => {
                notes.offsets_read_at_ms = Some(read_at_ms);
                notes.offsets_problem = None;
            }
            Err(error) => {
                let text = format!("group offsets are not copied: {}", reason(&error));
                notes.offsets_problem = Some(shortened(&text));
            }
        });
        pause.await;
    }
}

/// Copies the positions in the topics of a promotion, which must be stable. It waits for no other topic, because the
/// applications are moving while the source still has their output.
pub(super) async fn final_round(
    mirroring: &Mirroring,
    name: &MirrorName,
    topics: &BTreeSet<TopicId>,
) -> Result<(), Error> {
    Box::pin(round(mirroring, name, Some(topics), &mut Done::default())).await
}

/// Reads all positions, waits for the records that the source has by then, and stores the positions that have changed.
async fn round(
    mirroring: &Mirroring,
    name: &MirrorName,
    promoted: Option<&BTreeSet<TopicId>>,
    done: &mut Done,
) -> Result<(), Error> {
    let read_at_ms = mirroring.core.clock.wall_ms();
    let mut view = View::take(mirroring, name).await?;
    view.promoted = promoted;

    let mut log_starts = read_log_starts(&view).await;
    let groups = view.groups().await?;
    let (mut offsets, denial) = offsets::read(&view, &groups).await?;
    let (queues, failure) = queues::read_changed(&view, &groups).await;

    let counts = deletions::count(&view, &offsets);
    done.offsets.retain(|group, _| offsets.contains_key(group));
    offsets.retain(|group, current| done.offsets.get(group) != Some(current));

    if !offsets.is_empty() || !queues.is_empty() || log_starts != done.log_starts {
        let limits = Box::pin(await_records(&view)).await?;
        Box::pin(queues::advance(&view, queues, &limits)).await?;
        offsets::store(&view, read_at_ms, offsets, &limits, &mut done.offsets).await?;

        log_starts.retain(|key, _| limits.contains_key(key));
        done.log_starts = log_starts;
    }
    mirroring.send_trims(&view.state, &done.log_starts).await?;

    if view.is_at_level() && promoted.is_none() && done.counts.as_ref() != Some(&counts) {
        Box::pin(deletions::forget_offsets(&view, &counts)).await?;
        done.counts = Some(counts);
    }

    // A group that cannot be read has not held up the others.
    match denial.or(failure) {
        Some(error) => Err(error),
        None => Ok(()),
    }
}

/// The source's log start offsets above 0.
async fn read_log_starts(view: &View<'_>) -> Positions {
    let mut starts = Positions::new();
    if !view.is_at_level() {
        return starts;
    }

    let names: Vec<TopicName> = view
        .following()
        .iter()
        .filter_map(|id| Some(view.state.topic(id)?.name.clone()))
        .collect();
    for (partition, start) in view.link.bounds(&view.layout, &names, Bound::Start).await {
        if let Some(key) = view.local_key(partition.topic.as_str(), partition.index)
            && let Ok(start) = start
            && start > Offset::ZERO
        {
            starts.insert(key, start);
        }
    }
    starts
}
