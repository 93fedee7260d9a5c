//! Compares a backup with what the metadata remembers of the topic's deletion (ADR 76).
//!
//! Invariants:
//! - A partition whose end at the deletion is unknown never counts as complete.
//! - A restored topic continues its predecessor, whose backups therefore lack exactly the offsets that it has added.

use std::collections::BTreeMap;

use floe_metadata::{DeletedTopic, State};
use floe_model::{PartitionIndex, TopicName};
use floe_rpc::RestoreTopicWith;

use super::choice::Source;
use super::lineage::{Holder, Lineage, has_forgotten_restore};
use super::planning::Draft;

/// How many offsets each partition got after the backup, in the topic and in its successors, where that is known.
pub(super) fn lost_at_deletion(
    state: &State,
    lineage: &Lineage,
    source: &Source,
    draft: &Draft,
) -> BTreeMap<PartitionIndex, u64> {
    let mut remembered = state.deletions().deleted();
    let Some(deleted) = remembered.rfind(|topic| topic.topic_id == draft.topic.topic_id) else {
        return BTreeMap::new();
    };

    let mut lost = lost_in(deleted, draft);
    if lost.is_empty() || has_forgotten_restore(state, &source.state) {
        return BTreeMap::new();
    }

    for successor in lineage.successors(&draft.topic) {
        let Some(added) = successor.added_offsets() else {
            return BTreeMap::new();
        };

        for (index, count) in (0..).map(PartitionIndex).zip(added) {
            let is_later_partition = index.0 as usize >= deleted.partitions.len();
            if is_later_partition || lost.contains_key(&index) {
                *lost.entry(index).or_default() += count;
            }
        }
    }
    lost
}

fn lost_in(deleted: &DeletedTopic, draft: &Draft) -> BTreeMap<PartitionIndex, u64> {
    let mut lost = BTreeMap::new();
    for (index, partition) in (0..).zip(&deleted.partitions) {
        let saved = draft.plan.partitions.get(&partition.raft_group);
        let Some(end) = partition.end else {
            // The report has no row in which a later partition could show as unknown.
            if saved.is_none() {
                return BTreeMap::new();
            }
            continue;
        };

        // Late markers can extend a final backup. Any other that ends later is from before a disaster recovery.
        let count = end.0 - saved.map_or(0, |saved| saved.high_watermark.0);
        if count >= 0 || deleted.is_backed_up {
            lost.insert(PartitionIndex(index), count.max(0).unsigned_abs());
        }
    }
    lost
}

/// Reports a loss for the later topics of the name that were deleted without a final backup. A request with a time
/// does not want their records, and one with an id wants only those of the topic's successors.
pub(super) fn note_later_topics(
    state: &State,
    lineage: &Lineage,
    request: &RestoreTopicWith,
    source: &Source,
    draft: &mut Draft,
) {
    if request.at_ms.is_some() {
        return;
    }

    let successors = lineage.successors(&draft.topic);
    let report = &mut draft.plan.report;
    report.losses.extend(describe_unsaved(&successors));
    if request.source_id.is_some() {
        return;
    }

    let is_unrelated = |lost: &DeletedTopic| {
        let saved = source.history.iter().map(|it| it.topic_id);
        let continuing = successors.iter().map(|it| it.identity.topic_id);
        saved.chain(continuing).all(|id| id != lost.topic_id)
    };
    let namesake = last_without_backup(state, &request.name)
        .filter(|lost| is_unrelated(lost) && lost.at_ms > report.backup_at_ms);
    if let Some(namesake) = namesake {
        report.losses.push(format!(
            "a later topic of this name was deleted, but {}",
            describe_loss(namesake)
        ));
    }
}

/// The loss of what was added to those `successors` that were deleted without a final backup.
fn describe_unsaved(successors: &[&Holder]) -> Option<String> {
    let count: Option<u64> = successors
        .iter()
        .filter(|it| {
            it.deletion
                .as_ref()
                .is_some_and(|topic| !topic.is_backed_up)
        })
        .map(|it| it.added_offsets().map(|added| added.iter().sum::<u64>()))
        .sum();

    let records = match count {
        Some(0) => return None,
        Some(count) => format!("the {count} records"),
        None => "any records".to_owned(),
    };
    Some(format!(
        "the topic was restored, and deleted again without a final backup; this backup lacks {records} written in between"
    ))
}

/// The end of the error for a name that no backup has, if the metadata knows the reason.
pub(super) fn explain_absence(state: &State, name: &TopicName) -> String {
    match last_without_backup(state, name) {
        Some(lost) => format!("; {}", describe_loss(lost)),
        None => String::new(),
    }
}

fn last_without_backup<'a>(state: &'a State, name: &TopicName) -> Option<&'a DeletedTopic> {
    let mut remembered = state.deletions().deleted();
    let last = remembered
        .rfind(|topic| topic.name == *name && topic.was_covered && !topic.was_unused())?;

    (!last.is_backed_up).then_some(last)
}

fn describe_loss(topic: &DeletedTopic) -> String {
    let ends = topic
        .partitions
        .iter()
        .map(|partition| partition.end.map(|end| end.0));

    match ends.sum::<Option<i64>>() {
        Some(count) => format!("its final backup failed, so its {count} records are lost"),
        None => "it got no final backup, so its records are lost".to_owned(),
    }
}
