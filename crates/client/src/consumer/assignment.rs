//! A consumer's assigned partitions, their prefetched batches, and the consumer's lease: the time until which the
//! consumer is certain to still be a member of its group.
//!
//! The consumer, the fetcher task and the membership task share this state under one lock.
//!
//! Invariant: no message is returned after the lease expires. A member that was paused for longer
//! than its session must first receive a heartbeat response.

mod losses;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use floe_model::{
    FencingToken, Generation, LeaderEpoch, Offset, TopicId, TopicName, TopicPartition,
};
use floe_record::StampedBatch;
use floe_rpc::PartitionKey;

use super::partition::{Partition, StartPosition};
use super::unfinished::FinishedBy;
use crate::Error;

/// The maximum number of errors buffered until the application requests the next message.
const ERRORS_MAX: usize = 64;

/// A prefetched batch that is next to be returned to the application.
pub(super) struct ReadyBatch {
    pub(super) key: PartitionKey,
    pub(super) version: u64,
    pub(super) topic: Arc<TopicName>,
    pub(super) batch: StampedBatch,
}

/// An offset commit request, which stays the same across retries.
#[derive(Debug)]
pub(super) struct Commit {
    /// The sequence number of this commit, which is higher than that of every earlier commit.
    pub(super) number: u64,
    pub(super) progress: Vec<Progress>,
}

/// The offset to commit for one partition.
#[derive(Clone, Debug)]
pub(super) struct Progress {
    pub(super) key: PartitionKey,
    pub(super) offset: Offset,
    pub(super) epoch: LeaderEpoch,
    pub(super) token: Option<FencingToken>,
}

/// The assigned partitions and the group state of a consumer.
pub(super) struct HeldPartitions {
    pub(super) partitions: BTreeMap<PartitionKey, Partition>,
    names: BTreeMap<TopicPartition, PartitionKey>,
    /// Partitions with prefetched batches, in round-robin order.
    turns: VecDeque<PartitionKey>,
    pub(super) ahead_bytes: usize,
    errors: VecDeque<Error>,
    /// The partition of the message that the application is processing, and that partition's version (a number that
    /// changes on each seek or pause).
    in_progress: Option<(PartitionKey, u64)>,
    pub(super) finished_by: FinishedBy,
    waker: Option<Waker>,
    /// The time after which the group may have expelled this member. Each heartbeat response moves this time
    /// forward.
    pub(super) lease_until: Duration,
    /// No partition is added before this time, because a leader may keep refusing one that the group keeps assigning.
    pub(super) assign_not_before: Duration,
    pub(super) member_id: String,
    pub(super) generation: Generation,
    /// Partitions that this consumer lost while it had uncommitted messages from them. An entry stays until the
    /// loss is reported to the application, even if the partition is assigned to this consumer again.
    lost: BTreeMap<TopicPartition, TopicId>,
    /// For each previously assigned partition, the offset up to which messages were returned.
    returned_before: BTreeMap<TopicPartition, Offset>,
    /// Where reading began in the partitions that had no committed offset when a commit's outcome became unknown.
    begins: BTreeMap<PartitionKey, Offset>,
    next_version: u64,
}

impl HeldPartitions {
    pub(super) fn new(member_id: String, lease_until: Duration) -> Self {
        Self {
            partitions: BTreeMap::new(),
            names: BTreeMap::new(),
            turns: VecDeque::new(),
            ahead_bytes: 0,
            errors: VecDeque::new(),
            in_progress: None,
            finished_by: FinishedBy::NextPoll,
            waker: None,
            lease_until,
            assign_not_before: Duration::ZERO,
            member_id,
            generation: Generation(-1),
            lost: BTreeMap::new(),
            returned_before: BTreeMap::new(),
            begins: BTreeMap::new(),
            next_version: 0,
        }
    }

    pub(super) fn key_of(&self, name: &TopicPartition) -> Option<PartitionKey> {
        self.names.get(name).copied()
    }

    pub(super) fn get(&self, name: &TopicPartition) -> Option<&Partition> {
        self.partitions.get(self.names.get(name)?)
    }

    /// Returns the next unique number, for use as a partition version, fetch id or commit number.
    pub(super) fn number(&mut self) -> u64 {
        self.next_version += 1;
        self.next_version
    }

    pub(super) fn add(
        &mut self,
        key: PartitionKey,
        topic: Arc<TopicName>,
        token: Option<FencingToken>,
        begin: StartPosition,
    ) -> TopicPartition {
        let version = self.number();
        let partition = Partition::new(topic, key.partition, token, version, begin);
        let name = partition.name();
        self.names.insert(name.clone(), key);
        self.partitions.insert(key, partition);
        name
    }

    /// Moves a partition to `offset`.
    pub(super) fn seek(&mut self, key: PartitionKey, offset: Offset) {
        let version = self.number();
        if let Some(partition) = self.partitions.get_mut(&key) {
            self.ahead_bytes -= partition.ahead_bytes;
            partition.seek(offset, version);
        }
    }

    /// Stops returning messages from a partition, and discards its prefetched batches.
    pub(super) fn suspend(&mut self, key: PartitionKey, suspend: impl FnOnce(&mut Partition)) {
        let version = self.number();
        if let Some(partition) = self.partitions.get_mut(&key) {
            self.ahead_bytes -= partition.ahead_bytes;
            // The partition's version changes below. Update `in_progress` to match, so that the message that the
            // application is processing can still be marked as processed.
            if self.in_progress == Some((key, partition.version)) {
                self.in_progress = Some((key, version));
            }
            partition.version = version;
            partition.rewind();
            suspend(partition);
        }
    }

    /// Returns the partition's state if its version is still `version`, which means that the application has not
    /// paused the partition or seeked in it since then.
    pub(super) fn unmoved(&mut self, key: PartitionKey, version: u64) -> Option<&mut Partition> {
        let partition = self.partitions.get_mut(&key);
        partition.filter(|partition| partition.version == version)
    }

    /// Adds fetched batches to a partition's prefetch buffer.
    pub(super) fn buffer_batches(&mut self, key: PartitionKey, batches: Vec<StampedBatch>) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        for batch in batches {
            let next = batch.next_offset();
            if partition.fetch_from.is_none_or(|from| next <= from) {
                continue;
            }
            partition.fetch_from = Some(next);
            partition.ahead_bytes += batch.size_bytes();
            self.ahead_bytes += batch.size_bytes();
            partition.ahead.push_back(batch);
        }
        if !partition.ahead.is_empty() && !self.turns.contains(&key) {
            self.turns.push_back(key);
        }
        self.wake();
    }

    /// Takes the next prefetched batch, visiting the partitions in round-robin order.
    pub(super) fn next_ready(&mut self) -> Option<ReadyBatch> {
        while let Some(key) = self.turns.pop_front() {
            let Some(partition) = self.partitions.get_mut(&key) else {
                continue;
            };
            if !partition.is_readable() {
                continue;
            }
            let Some(batch) = partition.ahead.pop_front() else {
                continue;
            };
            partition.ahead_bytes -= batch.size_bytes();
            self.ahead_bytes -= batch.size_bytes();
            if !partition.ahead.is_empty() {
                self.turns.push_back(key);
            }
            return Some(ReadyBatch {
                key,
                version: partition.version,
                topic: Arc::clone(&partition.topic),
                batch,
            });
        }
        None
    }

    /// Returns the partition's state if batches that were fetched at `version` may still be returned to the
    /// application. A seek or pause changes the partition's version, and so invalidates those batches.
    pub(super) fn readable(&mut self, key: PartitionKey, version: u64) -> Option<&mut Partition> {
        let partition = self.partitions.get_mut(&key)?;
        (partition.version == version && partition.is_readable()).then_some(partition)
    }

    /// Records that the application is now processing a message of this partition.
    pub(super) fn mark_in_progress(&mut self, key: PartitionKey, offset: Offset) {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        self.in_progress = Some((key, partition.version));

        if self.finished_by != FinishedBy::NextPoll {
            partition.unfinished.offsets.insert(offset);
            partition.processed = partition.position;
        }
        if self.finished_by == FinishedBy::Handler {
            partition.unfinished.handlers += 1;
        }
    }

    /// Marks the message that was last returned to the application as processed, and returns the message's
    /// partition.
    pub(super) fn finish(&mut self) -> Option<PartitionKey> {
        let (key, version) = self.in_progress.take()?;
        let partition = self.partitions.get_mut(&key)?;
        if partition.version == version {
            partition.processed = partition.position;
        }
        Some(key)
    }

    /// Whether the application is processing a message of this partition.
    pub(super) fn is_in_progress(&self, key: PartitionKey) -> bool {
        let Some(partition) = self.partitions.get(&key) else {
            return false;
        };
        let was_returned_last = self.in_progress.is_some_and(|(last, _)| last == key);

        match self.finished_by {
            FinishedBy::NextPoll => was_returned_last,
            // Earlier messages do not count, because they may be in a buffer that only the revocation hook flushes.
            FinishedBy::Store => was_returned_last && !partition.unfinished.offsets.is_empty(),
            FinishedBy::Handler => partition.unfinished.handlers > 0,
        }
    }

    /// Whether a revoked partition no longer waits for the application.
    pub(super) fn is_drained(&self, key: PartitionKey, has_auto_commit: bool) -> bool {
        let Some(partition) = self.partitions.get(&key) else {
            return true;
        };

        let awaits_hook = partition
            .hook
            .as_ref()
            .is_some_and(|hook| hook.is_running());
        let awaits_store =
            self.finished_by == FinishedBy::Store && !partition.unfinished.offsets.is_empty();
        let awaits_commit = !has_auto_commit && partition.has_uncommitted();
        !(self.is_in_progress(key) || awaits_hook || awaits_store || awaits_commit)
    }

    /// Continues to read a revoked partition that the group has assigned again. Returns `false` if the partition must
    /// be released first, because the hook has announced that, or because a drain may have skipped messages.
    pub(super) fn withdraw_revocation(&mut self, key: PartitionKey) -> bool {
        let Some(partition) = self.partitions.get_mut(&key) else {
            return true;
        };
        if partition.hook.is_some() || self.finished_by == FinishedBy::Handler {
            return false;
        }

        partition.is_revoked = false;
        partition.unfinished.cancel_drain();
        true
    }

    /// Builds a commit of these offsets, with a higher number than all earlier commits.
    pub(super) fn commit(&mut self, progress: Vec<Progress>) -> Commit {
        for Progress { key, offset, .. } in &progress {
            if let Some(partition) = self.partitions.get_mut(key) {
                // A committed message counts as processed, so that auto-commit never moves the
                // offset back.
                let returned = partition.position.min(Some(*offset));
                partition.processed = partition.processed.max(returned);
            }
        }
        let number = self.number();
        Commit { number, progress }
    }

    /// Builds a commit of the processed but uncommitted offsets in the partitions that `which`
    /// selects.
    pub(super) fn commit_processed(&mut self, which: impl Fn(PartitionKey) -> bool) -> Commit {
        let all = self.partitions.iter().filter(|(key, _)| which(**key));
        let progress = all.filter_map(|(key, partition)| {
            Some(Progress {
                key: *key,
                offset: partition.to_commit()?,
                epoch: partition.position_epoch,
                token: partition.token,
            })
        });
        let progress = progress.collect();
        self.commit(progress)
    }

    /// Builds a commit in which all messages that were returned so far count as processed.
    pub(super) fn commit_positions(&mut self) -> Commit {
        for partition in self.partitions.values_mut() {
            if partition.look_up.is_none() {
                partition.processed = partition.position;
            }
        }
        self.commit_processed(|_| true)
    }

    /// Returns every partition to its committed offset. The application discards its work on the uncommitted
    /// messages, so the loss of a partition no longer needs to be reported.
    pub(super) fn rewind(&mut self) {
        let version = self.number();
        for partition in self.partitions.values_mut() {
            let ahead_bytes = partition.ahead_bytes;
            if partition.return_to_committed(version) {
                self.ahead_bytes -= ahead_bytes;
            }
        }
        self.in_progress = None;
        self.forget_losses();
    }

    /// Records the offsets of a successful commit. Skips partitions for which a later commit is already recorded.
    pub(super) fn committed(&mut self, commit: &Commit) {
        for Progress { key, offset, .. } in &commit.progress {
            let partition = self.partitions.get_mut(key);
            if let Some(partition) = partition.filter(|one| one.committed_by < commit.number) {
                partition.committed = Some(*offset);
                partition.committed_by = commit.number;
                partition.may_be_lowered = false;
            }
        }
    }

    /// Called before explicit offsets are sent, because their commit can take effect without a response.
    pub(super) fn note_lowering(&mut self, progress: &[Progress]) {
        for Progress { key, offset, .. } in progress {
            if let Some(partition) = self.partitions.get_mut(key) {
                partition.may_be_lowered |= Some(*offset) < partition.committed;
            }
        }
    }

    /// Called after a response from the coordinator. Extends the time until which this consumer is certain to be a
    /// group member, and may therefore return messages.
    pub(super) fn renew_lease(&mut self, lease_until: Duration) {
        self.lease_until = lease_until;
        self.wake();
    }

    pub(super) fn report(&mut self, error: Error) {
        if self.errors.len() < ERRORS_MAX {
            self.errors.push_back(error);
        }
        self.wake();
    }

    pub(super) fn next_error(&mut self) -> Option<Error> {
        self.errors.pop_front()
    }

    pub(super) fn wait(&mut self, waker: &Waker) {
        self.waker = Some(waker.clone());
    }

    pub(super) fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests;
