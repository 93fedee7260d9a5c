//! Handles produce responses, and requests that failed without a response.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use floe_model::PartitionIndex;
use floe_rpc::{PartitionKey, ProducePartReply};

use super::Sender;
use crate::Error;
use crate::error::Cause;
use crate::producer::partition_queue::RefreshNeeds;

impl Sender {
    pub(super) fn answered(
        &mut self,
        id: u64,
        outcome: Result<Vec<ProducePartReply>, Error>,
        now: Duration,
    ) {
        let Some(request) = self.requests.remove(&id) else {
            return;
        };
        if let Some(count) = self.busy.get_mut(&request.node) {
            *count -= 1;
        }
        let mut answers = BTreeMap::new();
        let missing: Error = match outcome {
            Ok(replies) => {
                let topic_id = self.layout.topic_id;
                let ours = replies
                    .into_iter()
                    .filter(|reply| reply.key.topic_id == topic_id);
                answers.extend(ours.map(|reply| (reply.key.partition, reply.outcome)));
                Cause::Answer.into()
            }
            Err(error) => error,
        };
        for partition in request.partitions {
            let Some(queue) = self.queues.get_mut(&partition) else {
                continue;
            };
            if !queue.arrived(id) {
                continue;
            }
            let error = match answers.remove(&partition) {
                Some(Ok(produced)) if queue.is_answered_by(&produced, self.shared.acks) => {
                    let settled = queue.acknowledged(&produced.base_offsets);
                    self.identity_backoff.reset();
                    self.settle(settled);
                    self.arrived(partition);
                    continue;
                }
                Some(Err(failure)) => {
                    let key = PartitionKey {
                        topic_id: self.layout.topic_id,
                        partition,
                    };
                    let hint = failure.leader.as_ref();
                    let layouts = &self.shared.client.core.layouts;
                    let is_news = hint.is_some_and(|hint| layouts.learn(key, hint));
                    let error = Error::refused(&failure, Some(request.node));
                    self.failed(partition, error, now);
                    if is_news {
                        self.learned(partition, now);
                    }
                    continue;
                }
                Some(Ok(_)) => Cause::Answer.into(),
                None => missing.clone(),
            };
            self.failed(partition, error, now);
        }
    }

    fn failed(&mut self, partition: PartitionIndex, error: Error, now: Duration) {
        let Some(queue) = self.queues.get_mut(&partition) else {
            return;
        };
        let core = &self.shared.client.core;
        core.retries.fetch_add(1, Ordering::Relaxed);
        tracing::debug!(%error, %partition, "batches were not acknowledged");
        let (settled, wants) = queue.failed(error, now, &core.env.rng);
        let RefreshNeeds { layout, identity } = wants;
        self.wants_layout |= layout;
        self.wants_identity |= identity;
        self.settle(settled);
        self.arrived(partition);
    }

    /// Called when a partition's produce request has completed. If the partition's queue still has batches,
    /// schedules them for sending. Otherwise allows the sender to take the partition's next batches from the
    /// producer's buffer.
    pub(super) fn arrived(&mut self, partition: PartitionIndex) {
        if self
            .queues
            .get(&partition)
            .is_some_and(|queue| !queue.is_empty())
        {
            self.again.insert(partition);
        } else {
            self.again.remove(&partition);
            self.shared.buffers.lock().release(partition);
        }
    }
}
