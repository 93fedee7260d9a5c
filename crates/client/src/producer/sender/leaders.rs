//! Keeps the sender up to date with the topic's partition leaders and partition count.

use std::sync::Arc;
use std::time::Duration;

use floe_model::PartitionIndex;
use futures::FutureExt as _;

use super::{Event, REFRESH_INTERVAL_MIN, Sender};
use crate::Error;
use crate::error::Cause;
use crate::layout::Layout;

/// A request without a response after this time triggers a metadata refresh.
const SLOW_AFTER: Duration = Duration::from_millis(300);
/// The timeout of one metadata refresh.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

impl Sender {
    /// Switches to the new leader of `partition`, after a node has named that leader in an error response.
    pub(super) fn learned(&mut self, partition: PartitionIndex, now: Duration) {
        let known = self.shared.client.core.layouts.topic(&self.shared.topic);
        // Ignore cached metadata with a different topic id, which means that the topic was recreated under the same
        // name. `take_layout` handles that case.
        let known = known.filter(|layout| layout.topic_id == self.layout.topic_id);
        if let Some(layout) = known {
            self.leaders = layout.leaders();
            self.layout = layout;
        }
        if let Some(queue) = self.queues.get_mut(&partition) {
            queue.leader_moved(now);
        }
    }

    pub(super) fn take_layout(&mut self, layout: Arc<Layout>, now: Duration) {
        self.wants_layout = false;
        if layout.topic_id != self.layout.topic_id {
            // The topic was recreated. Batches sent to the old topic were deleted with it.
            for (partition, queue) in &mut self.queues {
                queue.start_anew();
                if !queue.is_empty() {
                    self.again.insert(*partition);
                }
            }
        }
        self.leaders = layout.leaders();
        self.layout = layout;
        self.follow_partition_count();
        if std::mem::take(&mut self.is_topic_missing) {
            self.shared.buffers.lock().missing_topic = None;
        }

        let asked = self.queues.iter().filter(|(_, queue)| !queue.is_empty());
        let asked: Vec<PartitionIndex> = asked.map(|(partition, _)| *partition).collect();
        for partition in asked {
            let epoch = self.layout.leadership(partition).epoch;
            let Some(queue) = self.queues.get_mut(&partition) else {
                continue;
            };
            if epoch > queue.asked_epoch() {
                if queue.is_in_flight() {
                    queue.abandon(now);
                    self.again.insert(partition);
                }
                queue.leader_moved(now);
            } else if queue.doubts_leader() {
                // The metadata still names the leader that failed, so refresh again during the
                // backoff.
                self.wants_layout = true;
            }
        }
    }

    /// Fails the batches of partitions that no longer exist because the topic was recreated with fewer partitions.
    fn follow_partition_count(&mut self) {
        let partition_count = self.layout.partition_count();
        let gathered = self.shared.buffers.lock().resize(partition_count);
        let first_gone = PartitionIndex(partition_count);
        let queues = self.queues.split_off(&first_gone);
        drop(self.again.split_off(&first_gone));
        let error = Error::from(Cause::NoSuchPartition { partition_count });
        for mut queue in queues.into_values() {
            self.settle(queue.end(&error));
        }
        self.fail_gathered(gathered, |_| error.clone());
    }

    /// Schedules a metadata refresh if a request is overdue, because its leader may have failed.
    pub(super) fn watch_slow(&mut self, now: Duration) -> Duration {
        // The oldest request in flight is the first to become overdue.
        let oldest = self.requests.values().map(|request| request.sent_at).min();
        let Some(sent_at) = oldest else {
            return Duration::MAX;
        };
        if now < sent_at + SLOW_AFTER {
            return sent_at + SLOW_AFTER;
        }
        self.wants_layout = true;
        self.refresh_not_before = self
            .refresh_not_before
            .max(self.refreshed_at + SLOW_AFTER / 2);
        self.refresh_not_before.max(now + REFRESH_INTERVAL_MIN)
    }

    pub(super) fn start_refresh(&mut self) {
        self.is_refreshing = true;
        self.wants_layout = false;
        let (client, topic) = (self.shared.client.clone(), self.shared.topic.clone());
        let refresh = async move {
            Event::Layout(client.fresh_layout_of(&topic, false, REFRESH_TIMEOUT).await)
        };
        self.events.push(refresh.boxed());
    }
}
