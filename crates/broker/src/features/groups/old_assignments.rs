//! Remembers which groups held a partition when its topic was deleted (ADR 68).
//!
//! Their members may continue at their old positions in a new topic of the same name. Every node follows the
//! deletions in memory, so the next coordinator knows them too.
//!
//! Invariants:
//! - Only an assignment that the metadata had before the deletion counts as old. No clock is involved.
//! - A group has one entry, which is no larger than its assignment and ends when every member has a newer
//!   generation or has left.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use floe_group::classic::assigned_partitions;
use floe_group::consumer::held_partitions;
use floe_group::offsets::CommittedOffset;
use floe_metadata::{GroupRecord, LayoutChanges, LayoutCursor, State, offsets_partition_of};
use floe_model::{
    Generation, GroupName, MembershipKind, Offset, PartitionIndex, TopicId, TopicIdPartition,
    TopicName,
};

use super::Groups;

/// The assignments that include partitions of deleted topics.
#[derive(Default)]
pub(super) struct OldAssignments {
    /// The metadata up to which deletions have been noted.
    seen: Option<Arc<State>>,
    layout: LayoutCursor,
    by_group: BTreeMap<GroupName, OldAssignment>,
}

#[derive(Default)]
struct OldAssignment {
    /// The generation at the deletion, or the highest member epoch of a KIP-848 group.
    generation: Generation,
    /// The offset that the group had committed in each deleted partition, or 0.
    reached: BTreeMap<(TopicName, PartitionIndex), Offset>,
}

impl OldAssignment {
    /// Whether a member may still commit with the old generation.
    fn is_in_use(&self, record: &GroupRecord) -> bool {
        record.members.values().any(|member| match record.kind {
            // The offsets log learns of the next generation after the metadata does.
            MembershipKind::Classic => record.generation.0 - 1 <= self.generation.0,
            MembershipKind::Consumer => member.member_epoch <= self.generation.0,
            MembershipKind::Native | MembershipKind::Share => false,
        })
    }
}

/// Runs until it is dropped.
pub(super) async fn run(groups: Arc<Groups>) {
    let mut metadata = groups.core.metadata.clone();
    loop {
        groups.note_deletions();
        metadata.changed().await;
    }
}

impl Groups {
    /// Catches up with the metadata, and returns it. Call this before the offsets of a deleted topic are removed.
    pub(super) fn note_deletions(&self) -> Arc<State> {
        let mut old = self.old_assignments.lock();
        let state = self.core.metadata.state();
        let changes = old.layout.advance(&state);
        let before = old.seen.replace(Arc::clone(&state));
        let Some(before) = before.filter(|before| !Arc::ptr_eq(before, &state)) else {
            return state;
        };
        let is_deleted = |id: &TopicId| state.topic(id).is_none();
        let has_deletion = match changes {
            LayoutChanges::Unknown => before.topics().any(|topic| is_deleted(&topic.topic_id)),
            LayoutChanges::Only { topics, .. } => topics.keys().any(is_deleted),
        };
        if has_deletion {
            for (group, record) in before.groups() {
                for key in held_by(record, &before) {
                    if is_deleted(&key.topic_id)
                        && let Some(topic) = before.topic(&key.topic_id)
                    {
                        let entry = old.by_group.entry(group.clone()).or_default();
                        let generation = newest_generation(record);
                        if std::mem::replace(&mut entry.generation, generation) != generation {
                            entry.reached.clear();
                        }
                        let reached = self.reached(group, &key).unwrap_or(Offset::ZERO);
                        entry
                            .reached
                            .insert((topic.name.clone(), key.partition), reached);
                    }
                }
            }
        }
        old.by_group.retain(|group, entry| {
            state
                .group(group)
                .is_some_and(|record| entry.is_in_use(record))
        });
        state
    }

    /// The partitions for which a member of `generation` may be committing a position that began in a deleted topic.
    /// A partition is cleared for good by an offset which shows that the member has started again.
    pub(super) fn suspect_positions(
        &self,
        group: &GroupName,
        generation: Generation,
        offsets: &[(TopicIdPartition, CommittedOffset)],
    ) -> BTreeSet<TopicIdPartition> {
        let state = self.note_deletions();
        let mut old = self.old_assignments.lock();
        let mut suspects = BTreeSet::new();
        let entry = old.by_group.get_mut(group);
        let Some(entry) = entry.filter(|entry| generation <= entry.generation) else {
            return suspects;
        };
        for (key, committed) in offsets {
            let has_epoch = committed.leader_epoch.is_some_and(|epoch| epoch.0 > 0);
            let Some(topic) = state.topic(&key.topic_id).filter(|_| !has_epoch) else {
                continue;
            };
            let name = (topic.name.clone(), key.partition);
            let Some(&reached) = entry.reached.get(&name) else {
                continue;
            };
            if (Offset::ZERO..reached.max(Offset(1))).contains(&committed.offset) {
                entry.reached.remove(&name);
            } else if self.reached(group, key) <= Some(Offset::ZERO) {
                suspects.insert(*key);
            }
        }
        suspects
    }

    /// The committed offset according to this node's replica of the group's offsets partition.
    fn reached(&self, group: &GroupName, key: &TopicIdPartition) -> Option<Offset> {
        let coordinator = self.coordinators.get(offsets_partition_of(group)).ok()?;
        let stored = coordinator.state.lock();
        stored.committed(group, key).map(|one| one.offset)
    }
}

fn newest_generation(record: &GroupRecord) -> Generation {
    let epochs = record.members.values().map(|member| member.member_epoch);
    match record.kind {
        MembershipKind::Consumer => Generation(epochs.max().unwrap_or(0)),
        MembershipKind::Classic | MembershipKind::Native | MembershipKind::Share => {
            record.generation
        }
    }
}

/// The partitions of the members that commit by topic name.
fn held_by(record: &GroupRecord, state: &State) -> Vec<TopicIdPartition> {
    if record.kind == MembershipKind::Consumer {
        let members = record.members.values();
        return members
            .flat_map(|member| held_partitions(&member.subscription))
            .collect();
    }
    let mut held = Vec::new();
    let assignments = record.assignments.values();
    for (name, indexes) in assignments
        .filter_map(|bytes| assigned_partitions(bytes))
        .flatten()
    {
        if let Some(topic) = TopicName::new(name)
            .ok()
            .and_then(|name| state.topic_named(&name))
        {
            let indexes = indexes.into_iter().map(PartitionIndex);
            let existing = indexes.filter(|index| topic.partition(*index).is_some());
            let topic_id = topic.topic_id;
            held.extend(existing.map(|partition| TopicIdPartition {
                topic_id,
                partition,
            }));
        }
    }
    held
}

#[cfg(test)]
mod tests {
    use floe_model::{FencingToken, MemberId, MemberRecord};

    use super::*;

    #[test]
    fn an_entry_ends_when_its_group_is_empty_or_has_moved_on() {
        let entry = OldAssignment {
            generation: Generation(5),
            ..OldAssignment::default()
        };
        for (kind, generation, member_epoch, is_kept) in [
            (MembershipKind::Classic, 6, 0, true),
            (MembershipKind::Classic, 7, 0, false),
            (MembershipKind::Consumer, 9, 5, true),
            (MembershipKind::Consumer, 9, 6, false),
        ] {
            let member = MemberRecord {
                instance_id: None,
                session_timeout_ms: 1,
                rebalance_timeout_ms: 1,
                subscription: Vec::new(),
                member_epoch,
            };
            let mut record = GroupRecord {
                generation: Generation(generation),
                kind,
                protocol: String::new(),
                members: [(MemberId::new("a").unwrap(), member)].into(),
                assignments: BTreeMap::new(),
                owners: BTreeMap::new(),
                next_token: FencingToken(1),
            };
            assert_eq!(entry.is_in_use(&record), is_kept);
            record.members.clear();
            assert!(!entry.is_in_use(&record));
        }
    }
}
