//! Copies the final position of one consumer group or queue, so that its members can move (`floe mirror wait`).
//!
//! It waits only for the group's own partitions, because the source still has the group's output.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_kafka_client::SourceGroup;
use floe_model::{GroupName, Level, MirrorName};
use floe_rpc::MirrorOutcome;

use super::barrier::Positions;
use super::queues::Queue;
use super::view::View;
use crate::error::Error;
use crate::features::mirror::Mirroring;
use crate::features::mirror::peers::Offsets;
use crate::features::mirror::plan::{each_end, partition_name};

/// An offset that was lowered to a moving end is reached only if the request waits for it.
const ATTEMPTS: u32 = 10;
const PAUSE: Duration = Duration::from_millis(50);

impl Mirroring {
    /// Copies the offsets if the group has no members at the source, and the mirror has reached them.
    pub(in crate::features::mirror) async fn copy_group(
        &self,
        name: &MirrorName,
        group: &GroupName,
    ) -> Result<MirrorOutcome, Error> {
        let view = View::take(self, name).await?;
        let all = view.link.source.groups(&view.layout).await?;
        let found = all.into_iter().find(|listed| {
            listed.name == group.as_str() && (listed.other_type.is_none() || listed.is_queue())
        });
        let Some(found) = found else {
            return Err(Error::invalid_request(
                "the source has no such consumer group or queue that its user may describe",
            ));
        };

        if view.link.source.has_members(&found).await? {
            return Ok(MirrorOutcome::NotYet(
                "it has members at the source".to_owned(),
            ));
        }
        if found.is_queue() {
            return Box::pin(copy_queue(&view, found)).await;
        }
        Box::pin(copy_offsets(&view, group, &found)).await
    }
}

fn copied(positions: &Positions) -> MirrorOutcome {
    MirrorOutcome::Copied(u32::try_from(positions.len()).unwrap_or(u32::MAX))
}

/// Stores a consumer group's offsets here, once the mirror has copied the records before them.
async fn copy_offsets(
    view: &View<'_>,
    group: &GroupName,
    at_source: &SourceGroup,
) -> Result<MirrorOutcome, Error> {
    let read_at_ms = view.mirroring.core.clock.wall_ms();
    let require_stable = true;

    let mut offsets = Offsets::new();
    for one in view.link.source.offsets(at_source, require_stable).await? {
        let Some(key) = view.local_key(&one.topic, one.index) else {
            continue;
        };
        let Some((offset, metadata)) = one.committed else {
            return Ok(MirrorOutcome::NotYet(
                "it has an open transaction at the source".to_owned(),
            ));
        };
        offsets.push((key, offset, metadata));
    }

    let mut positions: Positions = offsets
        .iter()
        .map(|(key, offset, _)| (*key, *offset))
        .collect();
    if let Some(obstacle) = clamp_and_await(view, &mut positions).await? {
        return Ok(MirrorOutcome::NotYet(obstacle));
    }
    for (key, offset, _) in &mut offsets {
        *offset = positions.get(key).copied().unwrap_or(*offset);
    }

    match view
        .mirroring
        .store_offsets(group, read_at_ms, &offsets)
        .await?
    {
        Some(true) => Ok(copied(&positions)),
        Some(false) => Err(Error::invalid_request(
            "the group has committed other offsets in this cluster, or a queue has its name; stop and delete it here first",
        )),
        None => Err(Error::invalid_request(
            "the group has members in this cluster; stop them first",
        )),
    }
}

async fn copy_queue(view: &View<'_>, found: SourceGroup) -> Result<MirrorOutcome, Error> {
    if !view.is_at_level() {
        return Err(Error::invalid_request(format!(
            "copying a queue requires feature level {}",
            Level::MIRRORED_QUEUES
        )));
    }

    let mut queue = Queue::read(view, found).await?;
    if view.state.is_queue_used_here(&queue.name) {
        return Err(Error::invalid_request(
            "the queue is used in this cluster; stop and delete it here first",
        ));
    }
    if let Some(obstacle) = clamp_and_await(view, &mut queue.starts).await? {
        return Ok(MirrorOutcome::NotYet(obstacle));
    }

    let settings = queue.final_settings(view).await?;
    queue.store(view, &queue.starts, settings).await?;
    Ok(copied(&queue.starts))
}

/// Lowers the positions to the source's ends, as the rounds do. Returns why the mirror has not reached them yet.
async fn clamp_and_await(
    view: &View<'_>,
    positions: &mut Positions,
) -> Result<Option<String>, Error> {
    if positions.is_empty() {
        return Err(Error::invalid_request(
            "the group has no offsets in the topics that the mirror follows",
        ));
    }

    let topics: BTreeSet<_> = positions.keys().map(|key| key.topic_id).collect();
    let ends = view
        .link
        .ends(&view.state, &view.layout, |id| topics.contains(id))
        .await;
    for (key, end) in each_end(&ends) {
        if let Some(position) = positions.get_mut(&key)
            && let Some(end) = end
        {
            *position = end.min(*position);
        }
    }

    for _ in 1..ATTEMPTS {
        if first_unreached(view, positions).await?.is_none() {
            return Ok(None);
        }
        tokio::time::sleep(PAUSE).await;
    }
    first_unreached(view, positions).await
}

async fn first_unreached(view: &View<'_>, positions: &Positions) -> Result<Option<String>, Error> {
    let progress = view
        .mirroring
        .progress_of(&view.state, &view.link.name)
        .await;

    for (key, offset) in positions {
        let place = partition_name(&view.state, *key);
        match progress.get(key) {
            Some(progress) if progress.end >= *offset => {}
            Some(progress) if progress.has_ended || progress.is_stopped => {
                return Err(Error::invalid_request(format!(
                    "the mirror of {place} has ended before the group's offset {offset}"
                )));
            }
            _ => return Ok(Some(format!("{place} has not reached its offset {offset}"))),
        }
    }
    Ok(None)
}
