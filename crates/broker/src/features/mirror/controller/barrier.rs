//! Waits until the mirror has the records that the source has now.
//!
//! A broker cannot know where an application writes its output, so the wait covers all selected topics, including new
//! ones and those in their initial copy. It leaves out only what will not be copied without an operator.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_kafka_client::Layout;
use floe_metadata::State;
use floe_model::{Backoff, Offset};
use floe_rpc::PartitionKey;

use super::topics::next_new_topic;
use super::view::View;
use crate::error::Error;
use crate::features::mirror::peers::Progresses;
use crate::features::mirror::plan::{SourceEnds, each_end, partition_name};

const POLL_MIN: Duration = Duration::from_millis(20);
/// A source that loses records may never reach its former ends again, so they are read again after this many polls.
const POLLS_PER_READ: u32 = 20;

/// An offset for each partition.
pub(super) type Positions = BTreeMap<PartitionKey, Offset>;

/// Returns the highest position that may be copied for each partition. Stopped partitions have none.
pub(super) async fn await_records(view: &View<'_>) -> Result<Positions, Error> {
    let mirroring = view.mirroring;
    let link = &view.link;
    let metadata = &mirroring.core.metadata;
    let mut backoff = Backoff::new(POLL_MIN, longest_poll(view));

    loop {
        // The output may be in a topic or a partition that is newer than the view.
        let layout = link.layout(&view.state, Duration::ZERO).await?;
        while view.promoted.is_none()
            && let Some(topic) = Box::pin(next_new_topic(link, &metadata.state(), &layout)).await?
        {
            wait_for(view, topic.as_str(), &mut backoff).await;
        }

        let mut state = metadata.state();
        check_described(view, &state, &layout)?;
        let before = mirroring.progress_of(&state, &link.name).await;
        let mut ends = link.ends(&state, &layout, |id| view.includes(id)).await;

        let mut progress = before.clone();
        let mut polls = 0;
        while let Some(key) = first_awaited(&state, &ends, &progress)? {
            wait_for(view, &partition_name(&state, key), &mut backoff).await;
            polls += 1;
            if polls == POLLS_PER_READ {
                polls = 0;
                lower_ends(view, &state, &mut ends).await;
            }

            state = metadata.state();
            progress = mirroring.progress_of(&state, &link.name).await;
        }

        if failovers(view, &metadata.state()) != failovers(view, &view.state) {
            return Err(Error::invalid_request(
                "a failover has ended the wait for the records",
            ));
        }

        let Some(key) = first_skipped(&ends, &before, &progress) else {
            return Ok(limits(&ends, &progress));
        };
        let what = format!(
            "{}, which the source may delete before they are copied",
            partition_name(&state, key)
        );
        wait_for(view, &what, &mut backoff).await;
    }
}

/// A topic that the source has failed to describe has no ends, but must not pass for a deleted one.
fn check_described(view: &View<'_>, state: &State, layout: &Layout) -> Result<(), Error> {
    for (topic, record) in state.mirrored_topics(&view.link.name) {
        if !record.is_promoted()
            && view.includes(&topic.topic_id)
            && let Some(why) = layout.unusable.get(topic.name.as_str())
        {
            return Err(Error::invalid_request(format!("{}: {why}", topic.name)));
        }
    }
    Ok(())
}

/// Reads the source's ends again, and takes those that have moved back.
async fn lower_ends(view: &View<'_>, state: &State, ends: &mut SourceEnds) {
    let Ok(layout) = view.link.layout(state, Duration::ZERO).await else {
        return;
    };

    for (id, current) in view.link.ends(state, &layout, |id| view.includes(id)).await {
        for (end, current) in ends.get_mut(&id).into_iter().flatten().zip(current) {
            if current.is_some() && current < *end {
                *end = current;
            }
        }
    }
}

fn longest_poll(view: &View<'_>) -> Duration {
    view.mirroring.core.config.mirror.interval / 5
}

/// Backs off. Once the pause has reached its maximum, the status names `what` is awaited.
async fn wait_for(view: &View<'_>, what: &str, backoff: &mut Backoff) {
    if backoff.delay() >= longest_poll(view) {
        view.mirroring.note(&view.link.name, |notes| {
            notes.offsets_problem = Some(format!("group offsets wait for the records of {what}"));
        });
    }

    tokio::time::sleep(backoff.next_delay()).await;
}

fn failovers(view: &View<'_>, state: &State) -> usize {
    let topics = state.mirrored_topics(&view.link.name);
    topics
        .filter(|(_, record)| record.has_failed_over())
        .count()
}

/// The first partition that still follows the source, and has not reached its end.
///
/// Only `state` decides whether it still follows. A deposed controller can learn that a partition has ended before it learns
/// of the failover that forbids it to store positions.
fn first_awaited(
    state: &State,
    ends: &SourceEnds,
    progress: &Progresses,
) -> Result<Option<PartitionKey>, Error> {
    let mut awaited = None;

    for (key, end) in each_end(ends) {
        let record = state.mirrors().topic(&key.topic_id);
        if record.is_none_or(|record| record.is_promoted()) {
            continue;
        }

        match (progress.get(&key), end) {
            (Some(copy), _) if copy.is_stopped => {}
            (Some(copy), Some(end)) if copy.end >= end => {}
            (_, Some(_)) => awaited = awaited.or(Some(key)),
            (_, None) => {
                let why = format!(
                    "{} has no reachable leader at the source",
                    partition_name(state, key)
                );
                return Err(Error::invalid_request(why));
            }
        }
    }
    Ok(awaited)
}

/// A partition that may have reached its end by passing records that the source had deleted. An application may have
/// turned those into output beyond the other ends, so the wait must begin again.
fn first_skipped(
    ends: &SourceEnds,
    before: &Progresses,
    after: &Progresses,
) -> Option<PartitionKey> {
    let has_skipped = |key: &PartitionKey| {
        let Some(after) = after.get(key).filter(|after| after.end > Offset::ZERO) else {
            return false;
        };

        // A copy that begins above offset 0 records no skipped range.
        before.get(key).is_none_or(|before| {
            before.skipped != after.skipped || (before.end == Offset::ZERO && !before.has_caught_up)
        })
    };
    each_end(ends).map(|(key, _)| key).find(has_skipped)
}

/// The highest position that may be copied for each partition: its cutover offset, or the lower of both ends.
fn limits(ends: &SourceEnds, progress: &Progresses) -> Positions {
    let mut limits = Positions::new();

    for (key, source_end) in each_end(ends) {
        let Some(copy) = progress.get(&key) else {
            continue;
        };
        if copy.has_ended {
            limits.insert(key, copy.end);
        } else if !copy.is_stopped
            && let Some(source_end) = source_end
        {
            limits.insert(key, copy.end.min(source_end));
        }
    }
    limits
}

#[cfg(test)]
mod tests {
    use floe_model::{PartitionIndex, TopicId};
    use floe_rpc::MirrorProgress;

    use super::*;

    #[test]
    fn an_end_that_was_reached_by_skipping_records_does_not_count() {
        let key = PartitionKey {
            topic_id: TopicId([1; 16]),
            partition: PartitionIndex(0),
        };
        let ends = SourceEnds::from([(key.topic_id, vec![Some(Offset(9))])]);
        let at = |end, skipped| {
            let progress = MirrorProgress {
                end: Offset(end),
                skipped,
                ..MirrorProgress::default()
            };
            Progresses::from([(key, progress)])
        };
        let skipped = at(9, Some(Offset(3)..Offset(9)));

        assert_eq!(first_skipped(&ends, &at(3, None), &at(9, None)), None);
        assert_eq!(first_skipped(&ends, &skipped, &skipped), None);
        assert_eq!(first_skipped(&ends, &at(3, None), &skipped), Some(key));
        assert_eq!(first_skipped(&ends, &at(0, None), &at(9, None)), Some(key));
    }
}
