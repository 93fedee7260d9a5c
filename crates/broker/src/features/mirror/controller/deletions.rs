//! Deletes the copies of offsets and queues that the source has deleted.
//!
//! Invariants:
//! - Only the group's coordinator at the source can confirm a deletion, and only in a topic that the source still has.
//! - Nothing is deleted in a promoted topic, or from a group that is used in this cluster.

use std::collections::{BTreeMap, BTreeSet};

use floe_kafka_client::Error as SourceError;
use floe_metadata::{ShareEdit, ShareOrigin, offsets_partition_of};
use floe_model::limits::OFFSETS_PARTITIONS;
use floe_model::{GroupName, TopicId};
use floe_rpc::{MirrorReply, StandbyCall};

use super::offsets::GroupOffsets;
use super::view::View;
use crate::error::Error;

/// The number of each group's offsets in the topics that follow the source.
pub(super) type Counts = BTreeMap<GroupName, u64>;

pub(super) fn count(view: &View<'_>, offsets: &GroupOffsets) -> Counts {
    let topics = view.following();

    let mut counts = Counts::new();
    for (group, all) in offsets {
        let followed = all
            .iter()
            .filter(|(key, ..)| topics.contains(&key.topic_id));
        counts.insert(group.clone(), followed.count() as u64);
    }
    counts
}

/// Deleting a topic also deletes its offsets, but its copy needs them.
async fn still_following(view: &View<'_>) -> Result<BTreeSet<TopicId>, Error> {
    let current = View::take(view.mirroring, &view.link.name).await?;
    Ok(&current.following() & &view.following())
}

/// Looks for groups that have more copied offsets than the source has.
pub(super) async fn forget_offsets(view: &View<'_>, at_source: &Counts) -> Result<(), Error> {
    let topics = view.following();

    for index in 0..OFFSETS_PARTITIONS {
        let mut after = None;
        loop {
            let call = StandbyCall::CountCopies {
                index,
                topics: topics.clone(),
                after: after.take(),
            };
            let MirrorReply::Counts(page) = view.mirroring.ask_coordinator(index, call).await?
            else {
                return Err(Error::Internal);
            };
            if page.is_empty() {
                break;
            }

            for (group, count) in page {
                let expected = at_source.get(&group).copied().unwrap_or(0);
                if count > expected && view.selects_group(group.as_str()) {
                    forget_offsets_of(view, &group).await?;
                }
                after = Some(group);
            }
        }
    }
    Ok(())
}

async fn forget_offsets_of(view: &View<'_>, group: &GroupName) -> Result<(), Error> {
    let source = &view.link.source;
    let read = async {
        let found = source.unlisted_group(&view.layout, group.as_str()).await?;
        source.offsets(&found, false).await
    };
    let offsets = match read.await {
        Err(SourceError::Denied(_)) => return Ok(()),
        offsets => offsets?,
    };

    let topics = still_following(view).await?;
    let call = StandbyCall::ForgetCopies {
        group: group.clone(),
        topics,
        kept: offsets
            .iter()
            .filter_map(|offset| view.local_key(&offset.topic, offset.index))
            .collect(),
    };
    view.mirroring
        .ask_coordinator(offsets_partition_of(group), call)
        .await
        .map(drop)
}

/// The topics among `following` to which a mirror has subscribed a queue.
pub(super) fn copied_topics(
    view: &View<'_>,
    group: &GroupName,
    following: &BTreeSet<TopicId>,
) -> BTreeSet<TopicId> {
    let mut origins = view.state.shares().origins_of(group);
    origins.retain(|id, origin| *origin == ShareOrigin::Copied && following.contains(id));
    origins.into_keys().collect()
}

/// Unsubscribes a queue from the topics that it no longer reads at the source, and deletes it with the last one.
pub(super) async fn forget_subscriptions(view: &View<'_>, group: &GroupName) -> Result<(), Error> {
    let source = &view.link.source;
    let found = source.unlisted_group(&view.layout, group.as_str()).await?;
    let starts = source.queue_starts(&found).await?;

    let mut gone = copied_topics(view, group, &still_following(view).await?);
    for start in &starts {
        if let Some(key) = view.local_key(&start.topic, start.index) {
            gone.remove(&key.topic_id);
        }
    }

    if gone.len() == view.state.shares().origins_of(group).len() {
        let call = StandbyCall::DeleteQueue(group.clone());
        return view
            .mirroring
            .ask_coordinator(offsets_partition_of(group), call)
            .await
            .map(drop);
    }

    let mut edits = Vec::new();
    for topic_id in gone {
        // This refuses the command if the queue has been used here meanwhile.
        edits.push(ShareEdit::Follow {
            topic_id,
            starts: Vec::new(),
        });
        edits.push(ShareEdit::Unsubscribe(topic_id));
    }
    view.mirroring.edit_queue(group.clone(), edits).await
}
