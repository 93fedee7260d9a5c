//! Decides which batches the sender sends next, and when it must run again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_model::{NodeId, PartitionIndex, limits};
use floe_rpc::{PartitionKey, ProducePart};

use super::Sender;
use crate::error::Cause;
use crate::producer::buffers::ReadyPartition;
use crate::producer::partition_queue::PartitionQueue;

/// Requests in flight to one node.
const REQUESTS_PER_NODE_MAX: usize = 5;
/// The approximate limit on record bytes per request. A request may carry one batch even if that batch is larger.
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// The produce request being assembled for one node.
pub(super) struct Draft {
    pub(super) id: u64,
    pub(super) addr: String,
    pub(super) parts: Vec<ProducePart>,
    bytes: usize,
}

/// When the batches of a partition can be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Readiness {
    Now,
    /// Not before this time.
    At(Duration),
    /// The batches can be sent only after an event: a response, new metadata, or a new producer id and epoch.
    Later,
}

impl Sender {
    /// Sends every batch that is ready. Returns when the next batch becomes ready if no event
    /// arrives first.
    pub(super) fn send_ready(&mut self, now: Duration) -> Duration {
        let mut due = Duration::MAX;
        let mut drafts = BTreeMap::new();
        for partition in std::mem::take(&mut self.again) {
            match self.readiness(partition, now, &mut drafts) {
                Readiness::Now => {
                    self.draft_part(partition, &mut drafts);
                    continue;
                }
                Readiness::At(then) => due = due.min(then),
                Readiness::Later => {}
            }
            self.again.insert(partition);
        }
        due.min(self.send_gathered(now, drafts))
    }

    /// The second half of `send_ready`, which sends batches that are still in the buffers.
    fn send_gathered(&mut self, now: Duration, mut drafts: BTreeMap<NodeId, Draft>) -> Duration {
        let mut due = Duration::MAX;
        let linger = self.shared.linger;
        let idle = self.idle_leaders();
        let ready_partitions = {
            let buffers = self.shared.buffers.lock();
            let opened_by = match buffers.flushes {
                0 => now.saturating_sub(linger),
                _ => Duration::MAX,
            };
            if let Some(opened_at) = buffers.oldest_after(opened_by) {
                due = opened_at.saturating_add(linger);
            }
            buffers.ready_partitions(opened_by, !idle.is_empty())
        };
        for ReadyPartition { partition, is_due } in ready_partitions {
            let leader = self.layout.leadership(partition).leader;
            if !is_due && leader.is_none_or(|leader| !idle.contains(&leader)) {
                continue;
            }
            match self.readiness(partition, now, &mut drafts) {
                Readiness::Now => {
                    self.seal_gathered(partition, &drafts);
                    self.draft_part(partition, &mut drafts);
                }
                Readiness::At(then) => due = due.min(then),
                Readiness::Later => {}
            }
        }
        for (node, draft) in drafts {
            if !draft.parts.is_empty() {
                self.start_request(node, draft, now);
            }
        }
        due
    }

    /// Leaders without a request in flight.
    fn idle_leaders(&self) -> BTreeSet<NodeId> {
        let is_idle = |node: &&NodeId| self.busy.get(node).is_none_or(|&count| count == 0);
        self.leaders.iter().filter(is_idle).copied().collect()
    }

    /// Returns when a partition's batches can be sent. If they can be sent now, this method also ensures that
    /// `drafts` (the produce requests being assembled) has a request for the partition's leader.
    fn readiness(
        &mut self,
        partition: PartitionIndex,
        now: Duration,
        drafts: &mut BTreeMap<NodeId, Draft>,
    ) -> Readiness {
        let compression = self.shared.compression;
        let queue = self.queues.entry(partition);
        let queue = queue.or_insert_with(|| PartitionQueue::new(compression));
        if queue.not_before() > now {
            return Readiness::At(queue.not_before());
        }
        let Some(node) = self.layout.leadership(partition).leader else {
            self.wants_layout = true;
            return Readiness::Later;
        };
        if self
            .busy
            .get(&node)
            .is_some_and(|&count| count >= REQUESTS_PER_NODE_MAX)
        {
            return Readiness::Later;
        }
        let can_send = match &self.shared.transaction {
            Some(transaction) => queue.join_transaction(*transaction.identity.lock()),
            None => self.shared.acks != floe_model::Acks::Quorum || queue.identify(self.identity),
        };
        if !can_send {
            if let Some(error) = &self.identity_error {
                queue.note_obstacle(error.clone());
            }
            self.wants_identity = true;
            return Readiness::Later;
        }
        if let Some(draft) = drafts.get(&node) {
            return if draft.bytes < REQUEST_BYTES_MAX {
                Readiness::Now
            } else {
                // This request is full. Send the batches in another request right after it.
                Readiness::At(now)
            };
        }
        let layouts = &self.shared.client.core.layouts;
        let Some(addr) = layouts.addr(node) else {
            if layouts.lacks_listener(node) {
                queue.note_obstacle(Cause::LeaderLacksListener { node }.into());
            }
            self.wants_layout = true;
            return Readiness::Later;
        };
        if let Some(until) = self.connections.down_until(&addr) {
            self.wants_layout = true;
            return Readiness::At(until);
        }
        let draft = Draft {
            id: self.next_request,
            addr,
            parts: Vec::new(),
            bytes: 0,
        };
        self.next_request += 1;
        drafts.insert(node, draft);
        Readiness::Now
    }

    /// Moves batches of a partition from its buffer to its queue.
    fn seal_gathered(&mut self, partition: PartitionIndex, drafts: &BTreeMap<NodeId, Draft>) {
        let node = self.layout.leadership(partition).leader;
        let draft = node.and_then(|node| drafts.get(&node));
        let bytes_max = REQUEST_BYTES_MAX - draft.map_or(0, |draft| draft.bytes);
        let mut buffers = self.shared.buffers.lock();
        let taken = buffers.take(partition, limits::PRODUCER_BATCHES_KEPT, bytes_max);
        drop(buffers);
        if let Some(queue) = self.queues.get_mut(&partition) {
            taken.into_iter().for_each(|gathered| queue.seal(gathered));
        }
    }

    /// Adds the batches in the partition's queue to the produce request that is being assembled for its leader.
    fn draft_part(&mut self, partition: PartitionIndex, drafts: &mut BTreeMap<NodeId, Draft>) {
        let leadership = self.layout.leadership(partition);
        let draft = leadership.leader.and_then(|node| drafts.get_mut(&node));
        let (Some(draft), Some(queue)) = (draft, self.queues.get_mut(&partition)) else {
            return;
        };
        if queue.is_empty() {
            return;
        }
        let bytes_max = REQUEST_BYTES_MAX - draft.bytes.min(REQUEST_BYTES_MAX);
        let known = self.layout.batch_bytes_max;
        let batch_bytes_max = known.unwrap_or(limits::BATCH_BYTES_DEFAULT);
        let batches = queue.send(draft.id, leadership.epoch, bytes_max, batch_bytes_max);
        draft.bytes += batches.iter().map(|batch| batch.len()).sum::<usize>();
        let key = PartitionKey {
            topic_id: self.layout.topic_id,
            partition,
        };
        draft.parts.push(ProducePart { key, batches });
    }
}
