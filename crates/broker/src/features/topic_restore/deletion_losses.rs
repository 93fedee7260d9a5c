//! Compares a backup with what the metadata remembers of the topic's deletion (ADR 76).
//!
//! Invariant: a partition whose end at the deletion is unknown never counts as complete.

use std::collections::BTreeMap;

use floe_metadata::{DeletedTopic, State};
use floe_model::{PartitionIndex, TopicName};
use floe_rpc::RestoreTopicWith;

use super::planning::Draft;

/// How many offsets each partition got after the backup, where that is known.
pub(super) fn lost_at_deletion(state: &State, draft: &Draft) -> BTreeMap<PartitionIndex, u64> {
    let mut remembered = state.deletions().deleted();
    let Some(deleted) = remembered.rfind(|topic| topic.topic_id == draft.topic.topic_id) else {
        return BTreeMap::new();
    };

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

/// Reports a loss if the request means the last topic of its name, but the backups have only an earlier one.
pub(super) fn note_lost_successor(state: &State, request: &RestoreTopicWith, draft: &mut Draft) {
    if request.at_ms.is_some() || request.source_id.is_some() {
        return;
    }

    let report = &mut draft.plan.report;
    let successor = last_without_backup(state, &request.name)
        .filter(|lost| lost.topic_id != draft.topic.topic_id && lost.at_ms > report.backup_at_ms);
    if let Some(successor) = successor {
        report.losses.push(format!(
            "a later topic of this name was deleted, but {}",
            describe_loss(successor)
        ));
    }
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
