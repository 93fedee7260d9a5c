//! Tracks the messages of a partition that the application processes concurrently, and may finish in any order.
//!
//! Invariants:
//! - A message stays unfinished until the application reports it, even if its handler fails or never starts.
//!   A seek forgets only those at or above its target.
//! - Once a drain has refused to start a message, it refuses all later ones, which keeps the order of each key.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_model::{Offset, PartitionIndex, TopicName, TopicPartition};
use tokio_util::sync::CancellationToken;

use super::assignment::HeldPartitions;
use super::partition::Partition;
use crate::Message;

/// An application with more unfinished messages in one partition has forgotten to store them.
pub(super) const UNFINISHED_MAX: usize = 1_000_000;

/// What makes a message count as processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FinishedBy {
    /// The request for the next message.
    NextPoll,
    /// [`OffsetStore::store`](super::OffsetStore::store).
    Store,
    /// The success of its handler in [`Consumer::process`](super::Consumer::process).
    Handler,
}

/// Identifies one delivery of a message.
pub(super) struct MessageId {
    /// A partition allocates its topic's name again at each assignment and seek. The address therefore tells this
    /// delivery from another one of the same offset, and from a record of a recreated topic.
    pub(super) topic: Arc<TopicName>,
    pub(super) partition: PartitionIndex,
    pub(super) offset: Offset,
}

impl MessageId {
    pub(super) fn of(message: &Message) -> Self {
        Self {
            topic: Arc::clone(&message.topic),
            partition: message.partition,
            offset: message.offset,
        }
    }
}

impl HeldPartitions {
    /// Returns the partition of a message, unless it was released since, or a seek has forgotten the message.
    pub(super) fn origin_of(&mut self, message: &MessageId) -> Option<&mut Partition> {
        let key = self.key_of(&TopicPartition {
            topic: TopicName::clone(&message.topic),
            partition: message.partition,
        })?;

        let partition = self.partitions.get_mut(&key)?;
        let kept = partition.unfinished.before_seek.get(&message.offset);
        if !Arc::ptr_eq(kept.unwrap_or(&partition.topic), &message.topic) {
            return None;
        }

        Some(partition)
    }
}

/// The unfinished messages of one partition.
#[derive(Debug, Default)]
pub(super) struct Unfinished {
    pub(super) offsets: BTreeSet<Offset>,
    /// The lowest of `offsets`, which were returned before a seek, with the names that identify their deliveries.
    before_seek: BTreeMap<Offset, Arc<TopicName>>,
    /// The number of messages whose handlers run or wait for their turn.
    pub(super) handlers: usize,
    /// Cancels those handlers when this value is dropped.
    pub(super) released: CancellationToken,
    highest_started: Option<Offset>,
    /// During a drain, the time from which no handler starts.
    starts_until: Option<Duration>,
}

impl Unfinished {
    pub(super) fn finish(&mut self, offset: Offset) {
        self.offsets.remove(&offset);
        self.before_seek.remove(&offset);
    }

    /// Keeps only the messages below `target`. Those since the last seek were returned with the name `topic`.
    pub(super) fn seek(&mut self, target: Offset, topic: &Arc<TopicName>) {
        self.offsets.split_off(&target);
        self.before_seek.split_off(&target);

        let added = self.offsets.len() - self.before_seek.len();
        for offset in self.offsets.iter().rev().take(added) {
            self.before_seek.insert(*offset, Arc::clone(topic));
        }
    }

    /// From now on, a handler starts only to close a gap, which would make the next owner repeat the finished
    /// messages behind it.
    pub(super) fn drain(&mut self, starts_until: Duration) {
        let earlier = self.starts_until.unwrap_or(Duration::MAX);
        self.starts_until = Some(starts_until.min(earlier));
    }

    /// The group has withdrawn its revocation.
    pub(super) fn cancel_drain(&mut self) {
        debug_assert_eq!(self.handlers, 0);
        self.starts_until = None;
    }

    pub(super) fn may_start(&self, offset: Offset, now: Duration) -> bool {
        let Some(starts_until) = self.starts_until else {
            return true;
        };

        let closes_gap = self.highest_started.is_some_and(|highest| offset < highest);
        closes_gap && now < starts_until
    }

    pub(super) fn start(&mut self, offset: Offset) {
        self.highest_started = self.highest_started.max(Some(offset));
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        self.released.cancel();
    }
}
