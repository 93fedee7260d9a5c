//! The offsets that unfinished transactions have staged in an offsets partition.
//!
//! A staged offset is invisible until the marker of its transaction commits it.
//!
//! Invariants:
//! - A transaction that has ended can stage nothing more, and a repeated marker changes nothing.
//! - Of several offsets for one group and partition, the one that was written last wins, whatever the order in which
//!   their transactions commit.
//! - Only transactional commands change this state, so it keeps its default value in a cluster that does not use them.

use std::collections::BTreeMap;

use floe_model::{GroupName, LogClock, ProducerId, TopicIdPartition, TransactionNumber};
use serde::{Deserialize, Serialize};

use super::{CommittedOffset, OffsetCommit};
use crate::size;

/// How long the number of a producer's last transaction is remembered, so that its delayed requests are refused.
/// Partitions remember a producer for a day as well (ADR 60).
const ENDED_KEPT_MS: u64 = 86_400_000;
/// The estimated memory of an entry in [`Staged::ended`].
const ENDED_BYTES: usize = 80;

/// Staged offsets by group and partition.
pub(super) type GroupsOffsets = BTreeMap<GroupName, BTreeMap<TopicIdPartition, StagedOffset>>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Staged {
    clock: LogClock,
    /// How many commands have staged offsets.
    writes: u64,
    open: BTreeMap<ProducerId, OpenTransaction>,
    ended: BTreeMap<ProducerId, EndedTransaction>,
    /// The estimated memory of `open`.
    #[serde(skip)]
    open_bytes: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct OpenTransaction {
    number: TransactionNumber,
    groups: GroupsOffsets,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StagedOffset {
    pub(super) committed: CommittedOffset,
    /// The value of [`Staged::writes`] when the offset was staged.
    write: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct EndedTransaction {
    number: TransactionNumber,
    /// The reading of the log's clock when the marker was applied.
    at_ms: u64,
}

impl Staged {
    /// Completes a deserialized state.
    pub(super) fn measured(mut self) -> Self {
        self.open_bytes = self.open.values().map(OpenTransaction::size_bytes).sum();
        self
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.open_bytes + self.ended.len() * ENDED_BYTES
    }

    pub(super) fn open_bytes(&self) -> usize {
        self.open_bytes
    }

    pub(super) fn has_ended(&self, producer_id: ProducerId, number: TransactionNumber) -> bool {
        let ended = self.ended.get(&producer_id);
        ended.is_some_and(|ended| number <= ended.number)
    }

    /// Stages offsets for a transaction that has not ended.
    pub(super) fn stage(
        &mut self,
        producer_id: ProducerId,
        number: TransactionNumber,
        group: GroupName,
        offsets: Vec<OffsetCommit>,
    ) {
        self.writes += 1;
        let write = self.writes;

        let open = self.open.entry(producer_id).or_default();
        if open.number != number {
            self.open_bytes -= open.size_bytes();
            let groups = GroupsOffsets::new();
            *open = OpenTransaction { number, groups };
        }

        if !open.groups.contains_key(&group) {
            self.open_bytes += size::of_group(&group);
        }
        let staged = open.groups.entry(group).or_default();
        for commit in offsets {
            self.open_bytes += commit.size_bytes();
            let committed = commit.committed;
            let former = staged.insert(commit.partition, StagedOffset { committed, write });
            self.open_bytes -= former.as_ref().map_or(0, StagedOffset::size_bytes);
        }
    }

    /// Ends a transaction, and returns what it had staged.
    pub(super) fn end(
        &mut self,
        at_ms: i64,
        producer_id: ProducerId,
        number: TransactionNumber,
    ) -> GroupsOffsets {
        if self.has_ended(producer_id, number) {
            return GroupsOffsets::new();
        }
        self.clock = self.clock.after(at_ms);
        let at_ms = self.clock.elapsed_ms();
        self.ended
            .insert(producer_id, EndedTransaction { number, at_ms });
        let open = self.open.remove(&producer_id);
        self.open_bytes -= open.as_ref().map_or(0, OpenTransaction::size_bytes);
        let open = open.filter(|open| open.number == number);
        open.map(|open| open.groups).unwrap_or_default()
    }

    /// Removes the offsets that were staged for a partition before `newer`, which has just been committed.
    pub(super) fn supersede(
        &mut self,
        group: &GroupName,
        partition: &TopicIdPartition,
        newer: &StagedOffset,
    ) {
        let groups = self.open.values_mut();
        for staged in groups.filter_map(|open| open.groups.get_mut(group)) {
            if let Some(older) = staged.get(partition).filter(|one| one.write < newer.write) {
                self.open_bytes -= older.size_bytes();
                staged.remove(partition);
            }
        }
    }

    /// Removes the staged offsets of a group's partitions for which `is_gone` returns true.
    pub(super) fn remove(
        &mut self,
        group: &GroupName,
        is_gone: impl Fn(&TopicIdPartition) -> bool,
    ) {
        let groups = self.open.values_mut();
        for staged in groups.filter_map(|open| open.groups.get_mut(group)) {
            self.open_bytes -= remove_from(staged, &is_gone);
        }
    }

    /// Like [`remove`](Self::remove), for all groups.
    pub(super) fn remove_everywhere(&mut self, is_gone: impl Fn(&TopicIdPartition) -> bool) {
        let groups = self.open.values_mut();
        for staged in groups.flat_map(|open| open.groups.values_mut()) {
            self.open_bytes -= remove_from(staged, &is_gone);
        }
    }

    /// The partitions for which a group has staged offsets. A partition may appear more than once.
    pub(super) fn partitions(&self, group: &GroupName) -> impl Iterator<Item = &TopicIdPartition> {
        let groups = self.open.values();
        let staged = groups.filter_map(move |open| open.groups.get(group));
        staged.flat_map(BTreeMap::keys)
    }

    pub(super) fn contains(&self, group: &GroupName, partition: &TopicIdPartition) -> bool {
        let groups = self.open.values();
        let mut staged = groups.filter_map(|open| open.groups.get(group));
        staged.any(|staged| staged.contains_key(partition))
    }

    pub(super) fn transactions(&self) -> impl Iterator<Item = (ProducerId, TransactionNumber)> {
        self.open.iter().map(|(id, open)| (*id, open.number))
    }

    pub(super) fn is_expiry_due(&self, now_ms: i64) -> bool {
        let is_stale = self.clock.is_stale(now_ms);
        let mut ended = self.ended.values();
        ended.any(|ended| is_stale || ended.is_old(self.clock))
    }

    pub(super) fn expire(&mut self, at_ms: i64) {
        self.clock = self.clock.after(at_ms);
        let clock = self.clock;
        self.ended.retain(|_, ended| !ended.is_old(clock));
    }
}

/// Removes the offsets for which `is_gone` returns true, and returns their estimated memory.
fn remove_from(
    staged: &mut BTreeMap<TopicIdPartition, StagedOffset>,
    is_gone: impl Fn(&TopicIdPartition) -> bool,
) -> usize {
    let mut removed_bytes = 0;
    staged.retain(|partition, offset| {
        let is_gone = is_gone(partition);
        removed_bytes += usize::from(is_gone) * offset.size_bytes();
        !is_gone
    });
    removed_bytes
}

impl OpenTransaction {
    fn size_bytes(&self) -> usize {
        let offsets = self.groups.values().flat_map(BTreeMap::values);
        let groups = self.groups.keys().map(size::of_group);
        groups.chain(offsets.map(StagedOffset::size_bytes)).sum()
    }
}

impl StagedOffset {
    fn size_bytes(&self) -> usize {
        size::of_offset(&self.committed)
    }
}

impl EndedTransaction {
    fn is_old(self, clock: LogClock) -> bool {
        clock.elapsed_ms().saturating_sub(self.at_ms) >= ENDED_KEPT_MS
    }
}
