//! The state of an offsets partition and the logic that applies commands to it.
//!
//! Cloning the state is cheap because groups are copy-on-write, so taking a snapshot does not block
//! `apply`.

mod changes;
mod copies;
mod size;
mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use floe_model::limits::OFFSET_METADATA_BYTES_MAX;
use floe_model::{Generation, GroupName, TopicId, TopicIdPartition};
use serde::{Deserialize, Serialize};

pub use self::changes::{Change, ChangeKind};
use self::changes::{ChangeLog, Local, Recency};
use self::size::Totals;
use super::staged::Staged;
use super::{
    Command, CommittedOffset, Committer, Fence, OffsetCommit, OffsetsEffect, OffsetsRefusal,
    Outcome,
};
use crate::versioned::{self, DecodeError};

/// The replicated state of one offsets partition (like a partition of Kafka's `__consumer_offsets`). For each
/// group, it holds the committed offsets and the fence, which lists the members that may commit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetsState {
    groups: Groups,
    /// For each group that uses Floe's own (native) protocol, the highest commit sequence number received from
    /// each partition's current owner. Snapshots that older versions of Floe wrote lack this field.
    newest: BTreeMap<GroupName, Arc<CommitNumbers>>,
    /// This field has its own snapshot, so that older versions of Floe can read the snapshot of the other fields.
    #[serde(skip)]
    staged: Staged,
    #[serde(skip)]
    totals: Totals,
    #[serde(skip)]
    changes: Local<ChangeLog>,
}

floe_model::replicated_fields! {
    OffsetsState {
        groups: GroupOffsets | GroupMembers,
        newest: GroupMembers,
        staged: Transactions,
    }
    derived { totals, changes }
}

type Groups = BTreeMap<GroupName, Arc<GroupOffsets>>;
type CommitNumbers = BTreeMap<TopicIdPartition, u64>;

/// The state of one group. `generation` is the highest generation seen, and it is retained when the
/// group is deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct GroupOffsets {
    generation: Generation,
    fence: Option<Arc<Fence>>,
    committed: BTreeMap<TopicIdPartition, StoredOffset>,
    /// The group's latest commit, and when the group last ceased to be empty.
    #[serde(skip)]
    recency: Local<Recency>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredOffset {
    committed: CommittedOffset,
    /// The start of the offset's retention period: the commit time, or the time at which the group
    /// became empty if that is later.
    aging_since_ms: i64,
    /// When a mirror read the offset, unless it was committed here. This field has its own snapshot.
    #[serde(skip)]
    copied_at_ms: Option<i64>,
    /// The latest commit, and when a commit last moved the offset.
    #[serde(skip)]
    recency: Local<Recency>,
}

/// Applies one command. `at_ms` is the append time of its log entry.
///
/// # Errors
/// Returns the reason if the command is refused. The state is then unchanged, and every replica
/// computes the same refusal.
pub fn apply(state: &mut OffsetsState, at_ms: i64, command: Command) -> Outcome {
    state.changes.0.now_ms = at_ms;

    match command {
        Command::Commit {
            group,
            committer,
            at_ms,
            offsets,
        } => state.commit(&group, Some(&committer), at_ms, offsets),
        Command::RestoreOffsets { group, offsets } => state.restore(&group, at_ms, offsets),
        Command::Fence(fence) => state.fence(at_ms, fence),
        Command::AmendFence(delta) => state.fence(at_ms, delta.resolve(state)?),
        Command::DeleteOffsets { group, partitions } => {
            state.forget_unused(&group, |id, _| partitions.contains(id))?;
            state.staged.remove(&group, |id| partitions.contains(id));
            Ok(OffsetsEffect::Done)
        }
        Command::DeleteGroup { group, generation } => state.delete_group(&group, generation),
        Command::ForgetTopics { topic_ids } => {
            state.forget_topics(&topic_ids);
            Ok(OffsetsEffect::Done)
        }
        Command::DeleteUnread {
            group,
            generation,
            partitions,
        } => state.delete_unread(&group, generation, &partitions),
        Command::Expire { group, before_ms } => {
            let staged = state.staged_by(&group);
            state.forget_unused(&group, |id, stored| {
                stored.aging_since_ms < before_ms && !staged.contains(id)
            })
        }
        Command::DeleteUnused { group, generation } => {
            let has_offsets = state.committed_by(&group).next().is_some();
            if has_offsets || state.has_staged(&group) {
                return Err(OffsetsRefusal::HasOffsets);
            }
            state.delete_group(&group, generation)
        }
        Command::Stage(stage) => state.stage(stage),
        Command::EndTransaction {
            producer_id,
            number,
            outcome,
        } => {
            state.end_transaction(at_ms, producer_id, number, outcome);
            Ok(OffsetsEffect::Done)
        }
        Command::CopyOffsets {
            group,
            read_at_ms,
            offsets,
        } => state.copy(&group, at_ms, read_at_ms, offsets),
        Command::ForgetCopies { group, partitions } => state.forget_copies(&group, &partitions),
        Command::ExpireProducers => {
            state.staged.expire(at_ms);
            Ok(OffsetsEffect::Done)
        }
        Command::ForgetDeleted => {
            state.groups.retain(|_, group| group.fence.is_some());
            state.totals = Totals::of(&state.groups);
            Ok(OffsetsEffect::Done)
        }
    }
}

impl OffsetsState {
    /// Nothing committed, nothing fenced.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// What a group committed for one partition.
    #[must_use]
    pub fn committed(
        &self,
        group: &GroupName,
        partition: &TopicIdPartition,
    ) -> Option<&CommittedOffset> {
        let stored = self.groups.get(group)?.committed.get(partition);
        stored.map(|stored| &stored.committed)
    }

    /// All that a group committed.
    pub fn committed_by(
        &self,
        group: &GroupName,
    ) -> impl Iterator<Item = (&TopicIdPartition, &CommittedOffset)> {
        let stored = self.groups.get(group).into_iter();
        let stored = stored.flat_map(|group| &group.committed);
        stored.map(|(partition, stored)| (partition, &stored.committed))
    }

    /// Returns the time at which the retention period most recently started for any of the group's committed
    /// offsets.
    #[must_use]
    pub fn aging_since_ms(&self, group: &GroupName) -> Option<i64> {
        let stored = self.groups.get(group)?.committed.values();
        stored.map(|stored| stored.aging_since_ms).max()
    }

    /// Returns the group's current fence, which lists the members that may commit offsets. Returns `None` if no
    /// fence has been written for the group, or if the group has been deleted.
    #[must_use]
    pub fn fenced(&self, group: &GroupName) -> Option<&Fence> {
        self.groups.get(group)?.fence.as_deref()
    }

    /// Every group with a fence.
    pub fn groups(&self) -> impl Iterator<Item = &GroupName> {
        self.groups
            .iter()
            .filter(|(_, group)| group.fence.is_some())
            .map(|(name, _)| name)
    }

    /// The newest generation of every group, including deleted ones.
    pub fn generations(&self) -> impl Iterator<Item = (&GroupName, Generation)> {
        let groups = self.groups.iter();
        groups.map(|(name, group)| (name, group.generation))
    }

    /// Lists the empty groups that have an offset whose retention period started before
    /// `before_ms`. An offset does not expire while a transaction has staged its successor.
    pub fn aged(&self, before_ms: i64) -> impl Iterator<Item = &GroupName> {
        let is_aged = move |name: &GroupName, group: &GroupOffsets| {
            let is_old = |(id, stored): (&TopicIdPartition, &StoredOffset)| {
                stored.aging_since_ms < before_ms && !self.staged.contains(name, id)
            };
            let fence = group.fence.as_ref();
            fence.is_some_and(|fence| fence.members.is_empty())
                && group.committed.iter().any(is_old)
        };
        let groups = self
            .groups
            .iter()
            .filter(move |(name, group)| is_aged(name, group));
        groups.map(|(name, _)| name)
    }

    /// Groups that have neither members nor offsets, whether committed or staged.
    pub fn unused(&self) -> impl Iterator<Item = &GroupName> {
        let is_unused = |group: &GroupOffsets| {
            let fence = group.fence.as_ref();
            // The progress of a share group is in its partitions.
            fence.is_some_and(|it| {
                it.members.is_empty() && it.kind != floe_model::MembershipKind::Share
            }) && group.committed.is_empty()
        };
        let groups = self
            .groups
            .iter()
            .filter(move |(name, group)| is_unused(group) && !self.has_staged(name));
        groups.map(|(name, _)| name)
    }

    /// The state as bytes, without the part that [`OffsetsState::staged_snapshot`] returns.
    #[must_use]
    pub fn snapshot(&self) -> Vec<u8> {
        versioned::encode(self)
    }

    /// Restores the state from the output of [`OffsetsState::snapshot`].
    ///
    /// # Errors
    /// Fails if the bytes have an unknown version or are malformed.
    pub fn from_snapshot(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut state = versioned::decode_any_size::<Self>(bytes).or_else(|error| {
            let groups = versioned::decode_any_size::<Groups>(bytes).map_err(|_| error)?;
            Ok::<_, DecodeError>(Self {
                groups,
                ..Self::default()
            })
        })?;
        state.totals = Totals::of(&state.groups);
        state.number_offsets();
        Ok(state)
    }

    fn has_staged(&self, group: &GroupName) -> bool {
        self.staged.partitions(group).next().is_some()
    }

    /// Checks a commit against the group's fence, and returns those of its offsets that no newer commit of the same
    /// member has overtaken. The caller must then store them.
    fn admit(
        &mut self,
        group: &GroupName,
        committer: Option<&Committer>,
        mut offsets: Vec<OffsetCommit>,
    ) -> Result<Vec<OffsetCommit>, OffsetsRefusal> {
        let fence = self.fenced(group).ok_or(OffsetsRefusal::NotFenced)?;
        if let Some(committer) = committer {
            fence.admits(committer)?;
        }

        let too_long =
            |commit: &&OffsetCommit| commit.committed.metadata.len() > OFFSET_METADATA_BYTES_MAX;
        if let Some(commit) = offsets.iter().find(too_long) {
            let length = u32::try_from(commit.committed.metadata.len()).unwrap_or(u32::MAX);
            let limit = OFFSET_METADATA_BYTES_MAX as u32;
            return Err(OffsetsRefusal::MetadataTooLong { length, limit });
        }

        // Refuse the whole commit if the fencing token of any partition is outdated, so that the member learns
        // that its assignment is stale.
        if matches!(committer, Some(Committer::Native | Committer::Owner { .. })) {
            offsets.iter().try_for_each(|commit| fence.owned(commit))?;
        }

        if let Some(Committer::Owner { number }) = committer {
            let newest = self.newest.entry(group.clone()).or_default();
            let newest = Arc::make_mut(newest);
            offsets.retain(|commit| {
                let known = newest.entry(commit.partition).or_default();
                *known = *number.max(known);
                *known == *number
            });
        }
        Ok(offsets)
    }

    fn restore(
        &mut self,
        group: &GroupName,
        at_ms: i64,
        mut offsets: Vec<OffsetCommit>,
    ) -> Outcome {
        offsets.retain(|it| {
            self.committed(group, &it.partition).is_none()
                && !self.staged.contains(group, &it.partition)
        });
        self.commit(group, None, at_ms, offsets)
    }

    fn commit(
        &mut self,
        group: &GroupName,
        committer: Option<&Committer>,
        at_ms: i64,
        offsets: Vec<OffsetCommit>,
    ) -> Outcome {
        let offsets = self.admit(group, committer, offsets)?;

        // The last write wins, so a transaction that commits later must not replace these offsets.
        if self.has_staged(group) {
            let newer: BTreeSet<_> = offsets.iter().map(|commit| commit.partition).collect();
            self.staged.remove(group, |id| newer.contains(id));
        }

        let known = self
            .groups
            .get_mut(group)
            .ok_or(OffsetsRefusal::NotFenced)?;
        let known = Arc::make_mut(known);
        for commit in offsets {
            let stored = self
                .changes
                .0
                .commit(known, &commit.partition, commit.committed, at_ms);
            self.totals
                .insert(&mut known.committed, commit.partition, stored);
        }
        Ok(OffsetsEffect::Done)
    }

    /// Stores a fence, which lists the members that may commit offsets for a group. Applying the same fence
    /// again has no effect, because a new coordinator may resend the previous coordinator's fence.
    /// [`Fence::may_become`] decides whether a different fence of the same generation is accepted.
    fn fence(&mut self, at_ms: i64, fence: Fence) -> Outcome {
        let known = self.groups.get(&fence.group);
        let current = known.map_or(Generation(0), |group| group.generation);
        let given = fence.generation;
        if given < current {
            return Err(OffsetsRefusal::StaleGeneration { current, given });
        }

        let in_force = known.and_then(|group| group.fence.as_ref());
        if given == current && in_force.is_some_and(|in_force| !in_force.may_become(&fence)) {
            return Err(OffsetsRefusal::FenceConflict { generation: given });
        }

        if let Some(newest) = self.newest.get_mut(&fence.group) {
            // A partition's new owner has its own commit sequence numbers. Discard the stored sequence number
            // of each partition whose fencing token changed, because that partition has changed owner.
            let stays = |partition: &TopicIdPartition| {
                let token = fence.tokens.get(partition);
                token.is_some() && token == in_force.and_then(|old| old.tokens.get(partition))
            };
            Arc::make_mut(newest).retain(|partition, _| stays(partition));
            if newest.is_empty() {
                self.newest.remove(&fence.group);
            }
        }

        let had_members = in_force.is_some_and(|in_force| !in_force.members.is_empty());
        let name = fence.group.clone();
        if let Some(known) = known {
            self.totals.uncount_group(&name, known);
        }
        let group = Arc::make_mut(self.groups.entry(name.clone()).or_default());

        // The retention period of the offsets starts again when the group becomes empty.
        if had_members && fence.members.is_empty() {
            for stored in group.committed.values_mut() {
                stored.aging_since_ms = stored.aging_since_ms.max(at_ms);
            }
        }
        if !had_members {
            group.recency.0.since_ms = at_ms;
        }

        group.generation = given;
        group.fence = Some(Arc::new(fence));
        self.totals.count_group(&name, group);
        Ok(OffsetsEffect::Done)
    }

    fn forget_topics(&mut self, topic_ids: &BTreeSet<TopicId>) {
        let gone = |id: &TopicIdPartition| topic_ids.contains(&id.topic_id);
        self.staged.remove_everywhere(gone);

        for group in self.groups.values_mut() {
            if group.committed.keys().any(gone) {
                let committed = &mut Arc::make_mut(group).committed;
                self.totals.remove(committed, |id, _| gone(id));
            }
        }
    }

    /// Forgets offsets of a group without members.
    fn forget_unused(
        &mut self,
        group: &GroupName,
        is_gone: impl Fn(&TopicIdPartition, &StoredOffset) -> bool,
    ) -> Outcome {
        let known = self
            .groups
            .get_mut(group)
            .ok_or(OffsetsRefusal::NotFenced)?;
        let fence = known.fence.as_ref().ok_or(OffsetsRefusal::NotFenced)?;
        fence.admits(&Committer::Standalone)?;
        let committed = &mut Arc::make_mut(known).committed;
        let gone = committed.iter().filter(|(id, stored)| is_gone(id, stored));
        self.changes.0.delete(group, gone.map(|(id, _)| Some(*id)));
        self.totals.remove(committed, is_gone);
        Ok(OffsetsEffect::Done)
    }

    /// Deletes offsets, provided that the group is still in generation `given`. The caller has checked that no
    /// member of that generation subscribes to the partitions. That check is still valid, because subscriptions
    /// change only when the generation changes.
    fn delete_unread(
        &mut self,
        group: &GroupName,
        given: Generation,
        partitions: &BTreeSet<TopicIdPartition>,
    ) -> Outcome {
        let known = self
            .groups
            .get_mut(group)
            .ok_or(OffsetsRefusal::NotFenced)?;
        let fence = known.fence.as_ref().ok_or(OffsetsRefusal::NotFenced)?;
        let current = fence.generation;
        if current != given {
            return Err(OffsetsRefusal::StaleGeneration { current, given });
        }
        let committed = &mut Arc::make_mut(known).committed;
        let gone = partitions.iter().filter(|id| committed.contains_key(id));
        self.changes.0.delete(group, gone.copied().map(Some));
        self.totals
            .remove(committed, |id, _| partitions.contains(id));
        self.staged.remove(group, |id| partitions.contains(id));
        Ok(OffsetsEffect::Done)
    }

    /// Deletes a group. The cluster metadata gives the deletion a new generation number. A delayed `Fence`
    /// command from the previous generation is therefore refused, and cannot recreate the group.
    fn delete_group(&mut self, group: &GroupName, given: Generation) -> Outcome {
        let known = self.groups.get(group);
        let current = known.map_or(Generation(0), |known| known.generation);
        if given < current {
            return Err(OffsetsRefusal::StaleGeneration { current, given });
        }

        // Check that the group is empty only if the command has the generation that is stored here. A higher
        // generation in the command means that the group became empty after the stored member list (the fence)
        // was written.
        let fence = known.and_then(|known| known.fence.as_deref());
        if let Some(fence) = fence.filter(|_| given == current) {
            fence.admits(&Committer::Standalone)?;
        }

        let deleted = GroupOffsets {
            generation: given,
            ..GroupOffsets::default()
        };
        self.totals.count_group(group, &deleted);
        if let Some(mut former) = self.groups.insert(group.clone(), Arc::new(deleted)) {
            self.totals.uncount_group(group, &former);
            let committed = &mut Arc::make_mut(&mut former).committed;
            let gone = committed.keys().copied().map(Some);
            self.changes.0.delete(group, gone.chain([None]));
            self.totals.remove(committed, |_, _| true);
        }

        self.newest.remove(group);
        self.staged.remove(group, |_| true);
        Ok(OffsetsEffect::Done)
    }
}
