//! How the sender follows a topic's leaders and partitions.

use std::sync::Arc;
use std::time::Duration;

use floe_model::PartitionIndex;
use futures::FutureExt as _;

use super::{Event, LOOK_SPACING, Sender};
use crate::Error;
use crate::error::Cause;
use crate::layout::Layout;

/// A request unanswered for this long makes the sender look for a new leader.
const SLOW_AFTER: Duration = Duration::from_millis(300);
/// How long one look may take.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);

impl Sender {
    /// A node told who leads a partition.
    pub(super) fn learned(&mut self, partition: PartitionIndex, now: Duration) {
        let known = self.shared.client.core.layouts.topic(&self.shared.topic);
        // If the topic was recreated under the same name, `take_layout` handles its layout.
        let known = known.filter(|layout| layout.topic_id == self.layout.topic_id);
        if let Some(layout) = known {
            self.leaders = layout.leaders();
            self.layout = layout;
        }
        if let Some(lane) = self.lanes.get_mut(&partition) {
            lane.leader_moved(now);
        }
    }

    pub(super) fn take_layout(&mut self, layout: Arc<Layout>, now: Duration) {
        self.wants_layout = false;
        if layout.topic_id != self.layout.topic_id {
            // The topic was made again: what went to the former one went with it.
            for (partition, lane) in &mut self.lanes {
                lane.start_anew();
                if !lane.is_empty() {
                    self.again.insert(*partition);
                }
            }
        }
        self.leaders = layout.leaders();
        self.layout = layout;
        self.follow_partition_count();
        let asked = self.lanes.iter().filter(|(_, lane)| !lane.is_empty());
        let asked: Vec<PartitionIndex> = asked.map(|(partition, _)| *partition).collect();
        for partition in asked {
            let epoch = self.layout.leadership(partition).epoch;
            let Some(lane) = self.lanes.get_mut(&partition) else {
                continue;
            };
            if epoch > lane.asked_epoch() {
                if lane.is_in_flight() {
                    lane.abandon(now);
                    self.again.insert(partition);
                }
                lane.leader_moved(now);
            } else if lane.doubts_leader() {
                // Still the leader that failed: look again while the lane waits.
                self.wants_layout = true;
            }
        }
    }

    /// Fails what waits for partitions that are gone: the topic was made again with fewer.
    fn follow_partition_count(&mut self) {
        let partition_count = self.layout.partition_count();
        let gathered = self.shared.buffers.lock().resize(partition_count);
        let first_gone = PartitionIndex(partition_count);
        let lanes = self.lanes.split_off(&first_gone);
        drop(self.again.split_off(&first_gone));
        let error = Error::from(Cause::NoSuchPartition { partition_count });
        for mut lane in lanes.into_values() {
            self.settle(lane.end(&error));
        }
        self.fail_gathered(gathered, |_| error.clone());
    }

    /// Looks for a new leader where a request has no answer for long.
    pub(super) fn watch_slow(&mut self, now: Duration) -> Duration {
        // Requests are numbered by time, so the first is the oldest.
        let oldest = self.requests.values().map(|request| request.sent_at).min();
        let Some(sent_at) = oldest else {
            return Duration::MAX;
        };
        if now < sent_at + SLOW_AFTER {
            return sent_at + SLOW_AFTER;
        }
        self.wants_layout = true;
        self.look_not_before = self.look_not_before.max(self.looked_at + SLOW_AFTER / 2);
        self.look_not_before.max(now + LOOK_SPACING)
    }

    pub(super) fn look(&mut self) {
        self.is_looking = true;
        self.wants_layout = false;
        let (client, topic) = (self.shared.client.clone(), self.shared.topic.clone());
        let look =
            async move { Event::Layout(client.fresh_layout_of(&topic, false, LOOK_TIMEOUT).await) };
        self.events.push(look.boxed());
    }
}
