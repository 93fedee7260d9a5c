//! Waits until the mirror has the records that the source has now.
//!
//! A broker cannot know where an application writes its output, so the wait covers all selected topics, including new
//! ones and those in their initial copy. It leaves out only what will not be copied without an operator.

use std::collections::BTreeMap;
use std::time::Duration;

use floe_kafka_client::Layout;
use floe_metadata::State;
use floe_model::Offset;
use floe_rpc::PartitionKey;

use super::topics::next_new_topic;
use super::view::View;
use crate::error::Error;
use crate::features::mirror::peers::Progresses;
use crate::features::mirror::plan::{SourceEnds, each_end, place};

const POLL_MIN: Duration = Duration::from_millis(20);
/// A source that loses records may never reach its former ends again, so they are read again after this many polls.
const POLLS_PER_READ: u32 = 20;

/// An offset for each partition.
pub(super) type Positions = BTreeMap<PartitionKey, Offset>;

/// Returns the highest position that may be copied for each partition. Stopped partitions have none.
pub(super) async fn await_records(view: &View<'_>) -> Result<Positions, Error> {
    let View {
        mirroring, link, ..
    } = view;
    let metadata = &mirroring.core.metadata;
    let mut pause = POLL_MIN;

    loop {
        // The output may be in a topic or a partition that is newer than the view.
        let layout = link.layout(&view.state, Duration::ZERO).await?;
        while view.promoted.is_none()
            && let Some(topic) = Box::pin(next_new_topic(link, &metadata.state(), &layout)).await?
        {
            wait_for(view, topic.as_str(), &mut pause).await;
        }

        let mut state = metadata.state();
        check_described(view, &state, &layout)?;
        let before = mirroring.progress_of(&state, &link.name).await;
        let mut ends = link.ends(&state, &layout, |id| view.includes(id)).await;

        let mut progress = before.clone();
        let mut polls = 0;
        while let Some(key) = first_awaited(&state, &ends, &progress)? {
            wait_for(view, &place(&state, key), &mut pause).await;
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
            place(&state, key)
        );
        wait_for(view, &what, &mut pause).await;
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

async fn lower_ends(view: &View<'_>, state: &State, ends: &mut SourceEnds) {
    let Ok(layout) = view.link.layout(state, Duration::ZERO).await else {
        return;
    };

    for (id, current) in view.link.ends(state, &layout, |id| view.includes(id)).await {
        for (end, current) in ends.get_mut(&id).into_iter().flatten().zip(current) {
            *end = current.or(*end).min(*end);
        }
    }
}

async fn wait_for(view: &View<'_>, what: &str, pause: &mut Duration) {
    let longest = view.mirroring.core.config.mirror.interval / 5;
    if *pause >= longest {
        view.mirroring.note(&view.link.name, |it| {
            it.offsets_problem = Some(format!("group offsets wait for the records of {what}"));
        });
    }

    tokio::time::sleep(*pause).await;
    *pause = longest.min(*pause * 2);
}

fn failovers(view: &View<'_>, state: &State) -> usize {
    let topics = state.mirrored_topics(&view.link.name);
    topics.filter(|(_, it)| it.has_failed_over()).count()
}

fn first_awaited(
    state: &State,
    ends: &SourceEnds,
    progress: &Progresses,
) -> Result<Option<PartitionKey>, Error> {
    let mut awaited = None;

    for (key, end) in each_end(ends) {
        let record = state.mirrors().topic(&key.topic_id);
        if record.is_none_or(|it| it.is_promoted()) {
            continue;
        }

        match (progress.get(&key), end) {
            (Some(it), _) if it.has_ended || it.is_stopped => {}
            (Some(it), Some(end)) if it.end >= end => {}
            (_, Some(_)) => awaited = awaited.or(Some(key)),
            (_, None) => {
                let why = format!(
                    "{} has no reachable leader at the source",
                    place(state, key)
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
        let Some(after) = after.get(key).filter(|it| it.end > Offset::ZERO) else {
            return false;
        };

        // A copy that begins above offset 0 records no skipped range.
        before.get(key).is_none_or(|it| {
            it.skipped != after.skipped || (it.end == Offset::ZERO && !it.has_caught_up)
        })
    };
    each_end(ends).map(|(key, _)| key).find(has_skipped)
}

fn limits(ends: &SourceEnds, progress: &Progresses) -> Positions {
    let limit = |(key, end): (PartitionKey, Option<Offset>)| match progress.get(&key)? {
        it if it.has_ended => Some((key, it.end)),
        it if it.is_stopped => None,
        it => Some((key, it.end.min(end?))),
    };
    each_end(ends).filter_map(limit).collect()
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
