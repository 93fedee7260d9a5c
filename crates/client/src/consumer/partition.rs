//! The read state of one assigned partition: its offsets and its prefetched batches.
//!
//! Invariant: `committed <= processed <= position <= fetch_from`.
//!
//! The application has finished all messages below `processed`, except those in `unfinished`.
//! `position` is the offset of the next message to return. The prefetched batches lie between `position` and
//! `fetch_from`. A seek changes `version`, which invalidates all requests in flight for the partition.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use floe_model::{
    Backoff, FencingToken, LeaderEpoch, Offset, PartitionIndex, TopicName, TopicPartition,
};
use floe_record::StampedBatch;

use super::Start;
use super::revocation::HookCall;
use super::unfinished::{UNFINISHED_MAX, Unfinished};
use crate::Error;
use crate::error::Cause;

const PAUSE_FIRST: Duration = Duration::from_millis(20);
const PAUSE_LONGEST: Duration = Duration::from_millis(500);

/// Where reading begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StartPosition {
    /// A known offset, which may be the group's committed offset.
    At { offset: Offset, is_committed: bool },
    /// An offset that must first be looked up at the leader.
    LookUp(Start),
}

impl StartPosition {
    pub(super) fn of(start: Start) -> Self {
        match start {
            Start::Offset(offset) => Self::At {
                offset,
                is_committed: false,
            },
            Start::Start | Start::End | Start::Timestamp(_) => Self::LookUp(start),
        }
    }
}

/// A partition being read.
#[derive(Debug)]
pub(super) struct Partition {
    pub(super) topic: Arc<TopicName>,
    pub(super) index: PartitionIndex,
    /// The fencing token that proves ownership. Only group members have one.
    pub(super) token: Option<FencingToken>,
    pub(super) version: u64,
    /// The start position that must be resolved to an offset before fetching can begin.
    pub(super) look_up: Option<Start>,
    pub(super) position: Option<Offset>,
    pub(super) processed: Option<Offset>,
    pub(super) unfinished: Unfinished,
    pub(super) committed: Option<Offset>,
    /// The sequence number of the commit request that set `committed`. Responses to older commits are ignored.
    pub(super) committed_by: u64,
    /// The offset after the highest message returned so far.
    pub(super) returned: Option<Offset>,
    /// Epoch of the last message returned.
    pub(super) position_epoch: LeaderEpoch,
    pub(super) fetch_from: Option<Offset>,
    /// Whether the group's offset may be below `committed`, so that the next commit must not be omitted.
    pub(super) may_be_lowered: bool,
    /// Where fetching continued after deleted records. A pause or a rewind must not skip further.
    pub(super) skipped_to: Option<Offset>,
    pub(super) ahead: VecDeque<StampedBatch>,
    pub(super) ahead_bytes: usize,
    /// The id of the fetch or offset lookup in flight, or of the fetch session that has the current position.
    pub(super) asked: Option<u64>,
    pub(super) asked_epoch: LeaderEpoch,
    /// Where this consumer began.
    begin: Option<Offset>,
    pub(super) not_before: Duration,
    pub(super) backoff: Backoff,
    pub(super) is_paused: bool,
    /// The partition was revoked, so no more messages are returned.
    pub(super) is_revoked: bool,
    /// The call of the revocation hook, once it has begun.
    pub(super) hook: Option<Arc<HookCall>>,
    /// Reading cannot go on without a seek.
    pub(super) is_stuck: bool,
    /// The last fetch failed with an error that a leader change could explain.
    pub(super) doubts_leader: bool,
    pub(super) high_watermark: Option<Offset>,
}

impl Partition {
    pub(super) fn new(
        topic: Arc<TopicName>,
        index: PartitionIndex,
        token: Option<FencingToken>,
        version: u64,
        begin: StartPosition,
    ) -> Self {
        let mut partition = Self {
            topic,
            index,
            token,
            version,
            look_up: None,
            position: None,
            processed: None,
            unfinished: Unfinished::default(),
            committed: None,
            // Ignore responses to commits from an earlier assignment of this partition.
            committed_by: version,
            returned: None,
            position_epoch: LeaderEpoch(-1),
            fetch_from: None,
            may_be_lowered: false,
            skipped_to: None,
            ahead: VecDeque::new(),
            ahead_bytes: 0,
            asked: None,
            asked_epoch: LeaderEpoch(-1),
            begin: None,
            not_before: Duration::ZERO,
            backoff: Backoff::new(PAUSE_FIRST, PAUSE_LONGEST),
            is_paused: false,
            is_revoked: false,
            hook: None,
            is_stuck: false,
            doubts_leader: false,
            high_watermark: None,
        };
        match begin {
            StartPosition::LookUp(start) => partition.look_up = Some(start),
            StartPosition::At {
                offset,
                is_committed,
            } => {
                partition.begin_at(offset);
                partition.committed = is_committed.then_some(offset);
            }
        }
        partition
    }

    pub(super) fn name(&self) -> TopicPartition {
        TopicPartition {
            topic: TopicName::clone(&self.topic),
            partition: self.index,
        }
    }

    /// Continues reading at `offset`, and discards the prefetched batches.
    pub(super) fn begin_at(&mut self, offset: Offset) {
        self.look_up = None;
        self.begin.get_or_insert(offset);
        self.position = Some(offset);
        self.processed = Some(offset);
        self.rewind();
        self.is_stuck = false;

        // Messages from `offset` on are returned again. `MessageId` tells the deliveries apart by this allocation.
        self.unfinished.seek(offset, &self.topic);
        self.topic = Arc::new(TopicName::clone(&self.topic));
    }

    /// Seeks to `offset`. Also clears `committed`, because an offset that was committed before the seek does not
    /// show which messages have been committed since the seek.
    pub(super) fn seek(&mut self, offset: Offset, version: u64) {
        // A member's rewind must still reach the uncommitted messages below `offset`.
        let mut begin = offset;
        if self.token.is_some() && self.has_uncommitted() {
            begin = self.committed.or(self.begin).unwrap_or(offset).min(offset);
        }

        self.version = version;
        self.begin = Some(begin);
        self.skipped_to = None;
        self.committed = None;
        self.committed_by = version;
        self.begin_at(offset);
    }

    /// Continues reading at the committed offset, or where reading began. Returns whether the position has changed.
    pub(super) fn return_to_committed(&mut self, version: u64) -> bool {
        let target = self.committed.or(self.begin);
        let Some(offset) = target.filter(|_| target != self.position) else {
            return false;
        };
        self.version = version;
        self.begin_at(offset);
        true
    }

    /// Continues fetching at `offset`, because the records before it were deleted.
    pub(super) fn skip_to(&mut self, offset: Offset) {
        let is_caught_up = self.position == self.fetch_from;
        self.fetch_from = Some(offset);
        self.skipped_to = Some(offset);

        if is_caught_up {
            self.pass_gap(offset);
        }
    }

    /// Moves the position to `offset`, before which nothing more will be returned.
    pub(super) fn pass_gap(&mut self, offset: Offset) {
        // Otherwise a message is in progress, and its end does the same.
        if self.processed == self.position {
            self.processed = Some(offset);
        }
        self.position = Some(offset);
    }

    /// Returns where reading began, unless an offset has been committed.
    pub(super) fn uncommitted_begin(&self) -> Option<Offset> {
        self.begin.filter(|_| self.committed.is_none())
    }

    /// Discards the prefetched batches, so that fetching restarts at the current position.
    pub(super) fn rewind(&mut self) {
        self.fetch_from = self.position;
        self.ahead.clear();
        self.ahead_bytes = 0;
        self.asked = None;
        self.not_before = Duration::ZERO;
    }

    /// Whether messages may be returned.
    pub(super) fn is_readable(&self) -> bool {
        !self.is_paused && !self.is_revoked
    }

    /// Whether this partition is ready for a fetch or an offset lookup.
    pub(super) fn needs_fetch(&self, now: Duration, ahead_bytes_max: usize) -> bool {
        self.is_readable()
            && !self.is_stuck
            && self.asked.is_none()
            && self.not_before <= now
            && self.ahead_bytes < ahead_bytes_max
    }

    /// Whether the application has received messages that are not committed yet.
    pub(super) fn has_uncommitted(&self) -> bool {
        self.position.min(self.returned) > self.committed.or(self.begin)
    }

    /// Whether `offset` lies in the range of offsets that this consumer has read since the partition was assigned,
    /// or since the last seek. Both ends of the range are included.
    pub(super) fn has_passed(&self, offset: Offset) -> bool {
        self.begin <= Some(offset) && Some(offset) <= self.position.max(self.returned)
    }

    /// Returns the offset up to which the application has processed messages, if that is beyond the committed
    /// offset.
    pub(super) fn to_commit(&self) -> Option<Offset> {
        let mut offset = self.processed?;
        if let Some(unfinished) = self.unfinished.offsets.first() {
            offset = offset.min(*unfinished);
        }

        let is_repeated = self.may_be_lowered && Some(offset) == self.committed;
        (is_repeated || Some(offset) > self.committed).then_some(offset)
    }

    /// Fails if the partition cannot track more unfinished messages.
    pub(super) fn check_unfinished(&self) -> Result<(), Error> {
        let offsets = &self.unfinished.offsets;
        match offsets.first() {
            Some(&first) if offsets.len() >= UNFINISHED_MAX => {
                Err(Error::from(Cause::NeverStored { first }).in_partition(&self.topic, self.index))
            }
            _ => Ok(()),
        }
    }
}
