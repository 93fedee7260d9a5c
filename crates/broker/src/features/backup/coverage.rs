//! Which topics a backup covers, and what a stored backup lacks. The cluster and `floe restore` share this judgement.
//!
//! Invariant: what a backup does not know is `None`, never zero.

use std::collections::BTreeSet;
use std::ops::Range;

use floe_metadata::{State, Topic, TopicConfig};
use floe_model::{Offset, RaftGroupId};
use floe_remote::{Backup, Stamp};
use floe_rpc::{BackupMethod, BackupState, BackupSummary, TopicBackup};

pub(super) fn method_of(config: &TopicConfig) -> BackupMethod {
    if config.is_tiered() {
        BackupMethod::Tiered
    } else if config.can_be_tiered() {
        BackupMethod::None
    } else {
        BackupMethod::Copied
    }
}

pub(crate) fn is_covered(config: &TopicConfig) -> bool {
    config.is_covered_by_backups()
}

pub(crate) fn groups_of(topic: &Topic) -> impl Iterator<Item = RaftGroupId> + '_ {
    topic
        .partitions
        .iter()
        .map(|partition| partition.replica_set.raft_group)
}

pub(super) fn covered_groups(state: &State) -> impl Iterator<Item = RaftGroupId> + '_ {
    state
        .topics()
        .filter(|topic| is_covered(&topic.config))
        .flat_map(groups_of)
}

/// The covered partitions that may lack output of the work that the backup's committed offsets have passed.
pub(crate) fn behind_offsets<'a>(
    backup: &'a Backup,
    state: &'a State,
) -> impl Iterator<Item = RaftGroupId> + 'a {
    covered_groups(state).filter(|group| {
        backup
            .cut()
            .is_some_and(|cut| !cut.is_reached_by(*group, backup.partitions.get(group)))
    })
}

/// The topics that `floe topic restore` has brought back, under a new id, after the backup's offsets were read.
pub(crate) fn restored_after_offsets<'a>(
    backup: &Backup,
    state: &'a State,
) -> impl Iterator<Item = &'a Topic> + use<'a> {
    let offsets_at_ms = backup.offsets_at_ms();

    state.topics().filter(move |topic| {
        state.restores().is_restored(&topic.topic_id) && offsets_at_ms < Some(topic.created_at_ms)
    })
}

/// Whether a topic was deleted after the offsets that a lagging backup keeps, unless a restore would have had none of its
/// records anyway. Its readers are deleted with it, so it is unknown whether anyone would have to process it again.
pub(crate) fn has_deletion_after_offsets(backup: &Backup, state: &State) -> bool {
    let details = backup.details.as_ref();
    let is_current = details.is_some_and(|details| details.is_current);
    let Some(cut) = backup.cut() else {
        return false;
    };

    let created_since = (cut.next_group.0..backup.next_group.0).map(RaftGroupId);
    let mut groups = cut.ends.keys().copied().chain(created_since);

    let harmless = harmless_deletions(state);
    !is_current && groups.any(|group| state.owner_of(group).is_none() && !harmless.contains(&group))
}

/// The deleted partitions that never had a record, or that backups did not cover.
fn harmless_deletions(state: &State) -> BTreeSet<RaftGroupId> {
    let mut harmless = BTreeSet::new();
    let mut harmful = BTreeSet::new();

    // A restored topic keeps its Raft groups, so a group can be deleted several times.
    for topic in state.deletions().deleted() {
        let groups = topic.partitions.iter().map(|it| it.raft_group);
        if topic.was_covered && !topic.was_unused() {
            harmful.extend(groups);
        } else {
            harmless.extend(groups);
        }
    }

    &harmless - &harmful
}

/// Judges a backup by what it says of itself, without reading the objects that it refers to.
pub(crate) fn state_of(backup: &Backup, state: &State) -> BackupState {
    if backup.unreported().next().is_some()
        || behind_offsets(backup, state).next().is_some()
        || restored_after_offsets(backup, state).next().is_some()
        || has_deletion_after_offsets(backup, state)
    {
        return BackupState::Incomplete;
    }

    match &backup.details {
        Some(details) if details.is_current => BackupState::Current,
        Some(details) if details.cut.is_some() => BackupState::Lagging,
        Some(_) | None => BackupState::Unverified,
    }
}

/// The partitions of which the backup refers to some of the `unreadable` offsets.
pub(crate) fn needing(
    backup: &Backup,
    unreadable: impl IntoIterator<Item = (RaftGroupId, Range<Offset>)>,
) -> BTreeSet<RaftGroupId> {
    let needed = unreadable.into_iter().filter_map(|(group, gap)| {
        let restored = backup.partitions.get(&group)?.restored_offsets();
        (gap.start.max(restored.start) < gap.end.min(restored.end)).then_some(group)
    });

    needed.collect()
}

/// `state` is the metadata in the backup. The partitions `with_gaps` are known to lack objects that it refers to.
pub(crate) fn summarize(
    stamp: Stamp,
    backup: &Backup,
    state: &State,
    with_gaps: &BTreeSet<RaftGroupId>,
) -> BackupSummary {
    let mut summary = BackupSummary::new(stamp.at_ms, state_of(backup, state));
    summary.offsets_at_ms = backup.offsets_at_ms();

    for topic in state.topics_by_name() {
        let mut described = describe_topic(stamp, backup, topic);
        if groups_of(topic).any(|group| with_gaps.contains(&group)) {
            described.lost_offsets = None;
            summary.state = BackupState::Incomplete;
        }

        if described.lost_offsets != Some(0) {
            summary.lacking.push(described);
        }
    }

    summary
}

fn describe_topic(stamp: Stamp, backup: &Backup, topic: &Topic) -> TopicBackup {
    let entries = || groups_of(topic).filter_map(|group| backup.partitions.get(&group));

    TopicBackup {
        name: topic.name.clone(),
        method: method_of(&topic.config),
        saved_at_ms: entries()
            .map(|saved| saved.reported_at_ms())
            .min()
            .flatten(),
        restorable_offsets: entries().map(|saved| saved.restored_count()).sum(),
        lost_offsets: groups_of(topic)
            .map(|group| backup.lost_offsets(stamp, group))
            .sum(),
    }
}
