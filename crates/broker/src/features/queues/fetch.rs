//! Serves the fetch of a share consumer: reads the next records of its partitions, locks them, and waits if there are none.
//!
//! Invariants:
//! - Memory is reserved before records are read, and records are locked only after they have been read.
//! - Within a partition, a response has its batches in offset order, and each batch once.
//! - Only the first batch of a response may exceed its size limit.
//! - A record that cannot be read now stays due, and the fetch continues with later ones.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use floe_model::{GroupName, Offset, SubscriptionId};
use floe_queue::{Acquired, Demand};
use floe_record::StampedBatch;
use floe_rpc::PartitionKey;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::timeout;

use super::Queues;
use super::assignment::{ShareAssignment, SlotState};
use super::leader::LeaderState;
use super::reading::size_of_all;
use super::sessions::{Member, ShareSession};
use crate::core::hold;
use crate::error::Error;
use crate::features::fetch::{Isolation, WAIT_MAX};
use crate::partition::Partition;

/// The size limit of a response, whatever the client asks for. The response must fit into one network frame.
const BYTES_MAX: usize = 6 << 20;
/// How much is read for each wanted record. If records are larger, a response takes several reads.
const RECORD_BYTES_GUESS: usize = 4 << 10;
/// The limit on the reads of one partition in one pass.
const READS_MAX: usize = 64;
/// The pause before a fetch examines a partition again whose change no watch would report.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A request for records.
#[derive(Clone, Debug)]
pub struct ShareFetch {
    /// The partitions to take them from.
    pub partitions: Arc<ShareAssignment>,
    /// How many records are wanted.
    pub records_max: u32,
    /// Whether `records_max` is a strict limit. Otherwise it may be exceeded to complete a batch.
    pub is_strict: bool,
    /// The size limit of the response. The first batch is returned even if it is larger.
    pub bytes_max: u32,
    /// How long to wait for the first record.
    pub wait_ms_max: u32,
    /// Whether the consumer uses the Rust client, which reads only committed records, and by default all of them.
    pub is_native: bool,
}

/// The records that were locked in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockedRecords {
    /// The batches that contain them, which may contain other records too.
    pub batches: Vec<StampedBatch>,
    /// Their offsets, in ascending order.
    pub acquired: Vec<Acquired>,
}

/// The records or the error of each partition that has either.
pub type ShareReads = Vec<(PartitionKey, Result<LockedRecords, Error>)>;

/// A share partition of the request.
pub(super) struct Source {
    pub(super) leader: Arc<LeaderState>,
    pub(super) id: SubscriptionId,
    /// The number with which it must have begun.
    pub(super) number: u64,
}

/// How the read of some wanted offsets has ended.
enum ReadOutcome {
    /// It has covered the offsets below this one.
    CoveredUpTo(Offset),
    /// It has locked nothing, but has found the keys of the offsets below this one.
    KeysUpTo(Offset),
    /// The records are being loaded from the bucket.
    Loading,
    /// The response or the node has no room for them.
    NoRoom,
}

/// One attempt to fill a response.
struct Pass<'a> {
    queues: &'a Arc<Queues>,
    member: &'a Member,
    assignment: &'a ShareAssignment,
    isolation: Isolation,
    /// By the node's monotonic clock.
    deadline: Duration,
    demand: Demand,
    bytes_max: usize,
    bytes: usize,
    /// Whether a batch did not fit, after which no more records are read.
    is_closed: bool,
    /// The loads from the bucket that partitions wait for.
    waits: FuturesUnordered<BoxFuture<'static, ()>>,
}

impl Queues {
    /// Finds a group's share partition, or returns `None` if the group has not subscribed to the topic.
    pub(super) async fn source(
        self: &Arc<Self>,
        group: &GroupName,
        key: PartitionKey,
    ) -> Result<Option<Source>, Error> {
        self.core.check_serving()?;
        let partition = self.core.resolve(key).await?;
        self.source_in(group, &partition)
    }

    /// Like [`Self::source`], for a replica that has been found.
    pub(super) fn source_in(
        self: &Arc<Self>,
        group: &GroupName,
        partition: &Arc<Partition>,
    ) -> Result<Option<Source>, Error> {
        let state = self.core.metadata.state();
        let key = partition.key;
        let Some(subscription) = state.shares().subscription(group, &key.topic_id) else {
            partition.serving_epoch()?;
            return Ok(None);
        };

        let leader = self.leader_state(partition)?;
        let id = subscription.id;
        let (number, _) = subscription.start_of(key.partition);

        // If the group has yet to begin with this number, the subscription task starts it.
        if leader.load(self, id, group) < Some(number) {
            self.changed.now(partition.group());
        }
        Ok(Some(Source { leader, id, number }))
    }

    fn isolation_of(&self, group: &GroupName, request: &ShareFetch) -> Isolation {
        let metadata = &self.core.metadata;
        let is_committed =
            request.is_native || metadata.state().shares().settings(group).reads_committed;

        if is_committed {
            Isolation::HideAborted
        } else {
            Isolation::ReadUncommitted
        }
    }

    /// Locks records for the session's member and returns them. If there are none, it waits as long as the request allows.
    pub(crate) async fn fetch(
        self: &Arc<Self>,
        session: &ShareSession,
        request: &ShareFetch,
    ) -> ShareReads {
        let wait = Duration::from_millis(request.wait_ms_max.into()).min(WAIT_MAX);
        let deadline = self.core.env.clock.now() + wait;
        let member = &*session.member;
        let assignment = &*request.partitions;

        if let Err(error) = self.core.check_serving() {
            let keys = assignment.keys().iter();
            return keys.map(|key| (*key, Err(error.clone()))).collect();
        }

        let mut refused = self.subscribe_to_new_topics(&member.group, request).await;

        let mut pass = Pass {
            queues: self,
            member,
            assignment,
            isolation: self.isolation_of(&member.group, request),
            deadline,
            demand: Demand::new(request.records_max, request.is_strict).native(request.is_native),
            bytes_max: BYTES_MAX
                .min(request.bytes_max as usize)
                .min(self.core.fetch_budget.share_bytes())
                .max(1),
            bytes: 0,
            is_closed: false,
            waits: FuturesUnordered::new(),
        };

        let mut reads = ShareReads::new();
        assignment.refresh(self);
        pass.run(&mut reads).await;

        // Another member may have subscribed meanwhile.
        refused.retain(|(key, _)| reads.iter().all(|(read, _)| read != key));
        reads.append(&mut refused);

        if reads.is_empty() && request.wait_ms_max > 0 {
            Box::pin(pass.wait(&mut reads)).await;
        }

        self.fetching.metrics.fetch_bytes.inc_by(pass.bytes as u64);
        reads
    }
}

impl Pass<'_> {
    /// Repeats the pass whenever a partition changes, until it has a result or the deadline comes.
    async fn wait(&mut self, reads: &mut ShareReads) {
        let assignment = self.assignment;
        let draining = &self.queues.core.draining;

        // Only one fetch of an assignment waits for changes, so a new record does not wake all members.
        let turn = draining.run_until_cancelled(assignment.waiter.lock());
        let Ok(Some(_turn)) = timeout(self.time_left(), turn).await else {
            return;
        };

        loop {
            self.waits.clear();
            assignment.refresh(self.queues);
            let changed = assignment.changed();
            self.run(reads).await;

            let time_left = self.time_left();
            if !reads.is_empty() || time_left.is_zero() {
                return;
            }

            tokio::select! {
                biased;
                () = draining.cancelled() => return,
                () = changed => {}
                Some(()) = self.waits.next() => {}
                () = tokio::time::sleep(time_left) => return,
            }
        }
    }

    /// Reports the partitions that this node does not serve, and takes records from the others until the response is full.
    async fn run(&mut self, reads: &mut ShareReads) {
        let assignment = self.assignment;
        let unresolved = assignment.unresolved();
        for &slot in &unresolved {
            self.report_unresolved(slot, reads).await;
        }

        // No acknowledgement could be stored.
        let core = &self.queues.core;
        if core.has_full_disk(core.config.node_id) {
            return;
        }

        for slot in assignment.pending() {
            if !self.has_room() {
                break;
            }
            if unresolved.contains(&slot) {
                continue;
            }

            match assignment.examine(self.queues, slot) {
                SlotState::Pending(source) => self.read(&source, reads).await,
                SlotState::Unresolved => self.report_unresolved(slot, reads).await,
                SlotState::Unsubscribed => self.retry_soon(),
                SlotState::Drained => {}
            }
        }
    }

    async fn report_unresolved(&mut self, slot: usize, reads: &mut ShareReads) {
        let key = self.assignment.keys()[slot];
        match self.queues.source(&self.member.group, key).await {
            Ok(_) => self.retry_soon(),
            Err(error) => reads.push((key, Err(error))),
        }
    }

    /// Adds the records or the error of one partition to the response.
    async fn read(&mut self, source: &Source, reads: &mut ShareReads) {
        let key = source.leader.partition.key;
        let mut locked = LockedRecords::default();

        let outcome = self.take_from(source, &mut locked).await;
        if !locked.acquired.is_empty() {
            // The consumer must receive what was locked for it, even if a later read has failed.
            reads.push((key, Ok(locked)));
            return;
        }

        match outcome {
            Ok(()) => {}
            // A trim or an upload has overtaken the read.
            Err(Error::OffsetRemoved | Error::OffsetNotAvailable) => self.retry_soon(),
            // Other partitions may have records, and clients would repeat a failed fetch in a tight loop.
            Err(Error::StorageFailed) if RETRY_PAUSE < self.time_left() => self.retry_soon(),
            Err(error) => {
                self.queues.core.metrics.failed("share_fetch", &error);
                reads.push((key, Err(error)));
            }
        }
    }

    fn time_left(&self) -> Duration {
        self.deadline
            .saturating_sub(self.queues.core.env.clock.now())
    }

    fn retry_soon(&self) {
        self.waits.push(tokio::time::sleep(RETRY_PAUSE).boxed());
    }

    fn has_room(&self) -> bool {
        !self.is_closed && !self.demand.is_met() && self.bytes < self.bytes_max
    }

    /// Reads and locks records of one partition until the response is full or no more are due.
    async fn take_from(
        &mut self,
        source: &Source,
        locked: &mut LockedRecords,
    ) -> Result<(), Error> {
        let Source { leader, id, number } = source;
        let Some(read_lock) = leader.read_lock(*id, *number) else {
            return Ok(());
        };
        let _turn = read_lock.lock().await;

        let mut floor = Offset::ZERO;
        let mut outcome = Ok(());
        for read_count in 0..READS_MAX {
            let Some(wanted) = self.wanted(source, floor) else {
                return outcome;
            };
            if read_count == 0 && !leader.confirm(self.queues).await {
                self.retry_soon();
                return outcome;
            }

            floor = match self.take(source, wanted.clone(), locked).await {
                Ok(ReadOutcome::CoveredUpTo(end)) => end,
                Ok(ReadOutcome::KeysUpTo(end)) if locked.acquired.is_empty() => end,
                // Records that are locked do not wait for a search among blocked ones.
                Ok(ReadOutcome::KeysUpTo(_) | ReadOutcome::NoRoom) => return outcome,
                Ok(ReadOutcome::Loading) => self.skip(source, &wanted),
                Err(error @ (Error::StorageFailed | Error::OffsetNotAvailable)) => {
                    outcome = Err(error);
                    self.skip(source, &wanted)
                }
                Err(error) => return Err(error),
            };
        }

        // Nothing announces the records that lie beyond a long run of blocked ones.
        self.waits.push(tokio::task::yield_now().boxed());
        outcome
    }

    fn readable_end(&self, partition: &Partition) -> Offset {
        match self.isolation {
            Isolation::ReadUncommitted => partition.log().high_watermark(),
            Isolation::ReadCommitted | Isolation::HideAborted => partition.last_stable_offset(),
        }
    }

    /// The next offsets to read, from `floor` on.
    fn wanted(&self, source: &Source, floor: Offset) -> Option<Range<Offset>> {
        if !self.has_room() {
            return None;
        }

        let end = self.readable_end(&source.leader.partition);
        source
            .leader
            .with_delivery(self.queues, source.id, |delivery, rules, _| {
                delivery.wanted(floor..end, &self.demand, rules)
            })
            .flatten()
    }

    /// Returns the offset at which to continue after offsets that cannot be read now.
    fn skip(&self, source: &Source, unread: &Range<Offset>) -> Offset {
        let leader = &source.leader;
        let local_start = leader.partition.local_start_offset();
        let first_new = leader.with_delivery(self.queues, source.id, |delivery, rules, now| {
            if unread.start == delivery.first_new_offset() {
                delivery.pass_unreadable(local_start, rules, now);
            }
            delivery.first_new_offset()
        });

        // The neighboring retries are probably unreadable too, and could use up the reads of every pass.
        let next = first_new.unwrap_or(unread.end).max(unread.end);
        if unread.start < local_start {
            return local_start.min(next);
        }
        next
    }

    /// Reads the wanted offsets, and adds the records that it can lock to `locked`.
    async fn take(
        &mut self,
        source: &Source,
        wanted: Range<Offset>,
        locked: &mut LockedRecords,
    ) -> Result<ReadOutcome, Error> {
        let queues = self.queues;
        let partition = &*source.leader.partition;
        let guess_bytes =
            usize::try_from(wanted.end - wanted.start).unwrap_or(0) * RECORD_BYTES_GUESS;
        let asked_bytes = guess_bytes.min(self.bytes_max - self.bytes);
        let largest_bytes = partition
            .produce_policy(&queues.core.metadata.state())
            .limits
            .batch_bytes_max;
        let Some(memory) = self.reserve(asked_bytes.max(largest_bytes)).await else {
            return Ok(ReadOutcome::NoRoom);
        };

        let read = queues.read_for(source, &wanted, asked_bytes, self.isolation);
        let mut batches = match read.await? {
            Ok(batches) => batches,
            Err(load) => {
                self.waits.push(load.ended().boxed());
                return Ok(ReadOutcome::Loading);
            }
        };
        if self.bytes > 0 && size_of_all(&batches) + self.bytes > self.bytes_max {
            self.is_closed = true;
            return Ok(ReadOutcome::NoRoom);
        }

        let read = queues.describe_for(source, &wanted, &batches).await?;
        let decided = source
            .leader
            .decide(queues, source.id, |delivery, rules, now| {
                delivery.lock(self.member.holder, &read, &mut self.demand, rules, now)
            });
        let acquired = decided.map(|(acquired, _)| acquired).unwrap_or_default();

        if !acquired.is_empty() {
            self.member.partitions.lock().insert(partition.group());
            queues.counters.note_deliveries(&acquired);

            queues
                .reduce(partition.group(), &mut batches, &acquired)
                .await?;
            hold(memory, &mut batches);

            self.bytes += size_of_all(&batches);
            locked.batches.append(&mut batches);
            locked.acquired.extend(acquired);
        } else if let Some(keys) = read.keys {
            return Ok(ReadOutcome::KeysUpTo(keys.offsets.end));
        }
        Ok(ReadOutcome::CoveredUpTo(read.covered.end))
    }

    /// Only a response without records waits for memory.
    async fn reserve(&mut self, bytes: usize) -> Option<tokio::sync::OwnedSemaphorePermit> {
        let budget = &self.queues.core.fetch_budget;
        let memory = budget.take(None, bytes);
        if memory.is_some() || self.bytes > 0 {
            return memory;
        }

        Box::pin(timeout(self.time_left(), budget.wait(bytes)))
            .await
            .ok()
    }
}
