//! Schedules a new retention check for the partitions of a topic whose settings may have changed.

use floe_metadata::{LayoutChanges, LayoutCursor, Topic};

use super::Retention;

/// Schedules an immediate retention check for the local replicas of every topic that has changed since the last call.
pub(super) fn follow(retention: &Retention, cursor: &mut LayoutCursor) {
    let core = &retention.core;
    let state = core.metadata.state();
    let topics: Vec<&Topic> = match cursor.advance(&state) {
        LayoutChanges::Unknown => state.topics().collect(),
        LayoutChanges::Only { topics, .. } => {
            topics.keys().filter_map(|id| state.topic(id)).collect()
        }
    };
    core.count_examined(topics.len());
    let partitions = topics.iter().flat_map(|topic| &topic.partitions);
    let groups = partitions.map(|partition| partition.replica_set.raft_group);
    let here = groups.filter(|&group| core.partitions.by_group(group).is_some());
    here.for_each(|group| retention.schedule.now(group));
}
