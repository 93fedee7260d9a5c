//! The tables of `floe restore`: the clusters in a bucket, the backups of one cluster, and the topics of one backup.

use std::collections::BTreeMap;

use floe_broker::{BackupId, Restore, RestoredPartition};
use floe_client::{BackupState, BackupSummary};
use floe_env::Bucket;
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use serde::Serialize;

use crate::arguments::OutputForm;
use crate::commands::operations::backup_list::{age, exact_time, or_unknown, show_backups};
use crate::ui::output::Stdout;

#[derive(Serialize)]
struct ClusterRow {
    cluster: String,
    backups: usize,
    oldest: String,
    newest: String,
    /// `None` if the newest backup cannot be read, which also leaves the cluster's origin unknown.
    name: Option<String>,
    restored_from: Option<String>,
    restored_at: Option<String>,
}

#[derive(Serialize)]
struct TopicRow {
    topic: String,
    partitions: usize,
    restored_offsets: u64,
    lost_offsets: Option<u64>,
    saved_at_ms: Option<i64>,
}

/// One unreadable backup must not hide the others.
async fn load_or_warn(bucket: &dyn Bucket, id: BackupId) -> Option<Restore<'_>> {
    let loaded = Box::pin(Restore::load(bucket, id)).await;

    loaded
        .inspect_err(|error| say(format_args!("warning: {error}")))
        .ok()
}

pub(super) async fn list_clusters(
    bucket: &dyn Bucket,
    backups: &[BackupId],
    form: OutputForm,
) -> Result<(), CommandError> {
    let mut rows = Vec::new();
    for of_one in backups.chunk_by(|one, other| one.cluster == other.cluster) {
        let newest = of_one[of_one.len() - 1];
        let restore = load_or_warn(bucket, newest).await;
        let descent = restore.as_ref().and_then(Restore::descent);

        rows.push(ClusterRow {
            cluster: newest.cluster.to_string(),
            backups: of_one.len(),
            oldest: exact_time(of_one[0].at_ms()),
            newest: exact_time(newest.at_ms()),
            name: restore.map(|restore| restore.cluster_name().to_owned()),
            restored_from: descent.map(|descent| descent.ancestor.to_string()),
            restored_at: descent.and_then(|descent| descent.at_ms).map(exact_time),
        });
    }

    let cells = |row: &ClusterRow| {
        let origin = match (&row.restored_from, &row.restored_at) {
            (Some(ancestor), Some(time)) => format!("restored from {ancestor} at {time}"),
            (Some(ancestor), None) => format!("restored from {ancestor}"),
            (None, _) => or_unknown(row.name.is_some().then_some("original")),
        };
        vec![
            row.cluster.clone(),
            row.backups.to_string(),
            row.oldest.clone(),
            row.newest.clone(),
            origin,
        ]
    };
    Stdout::new().rows(
        form,
        &rows,
        &["CLUSTER", "BACKUPS", "OLDEST", "NEWEST", "ORIGIN"],
        cells,
    )
}

pub(super) async fn list_backups(
    bucket: &dyn Bucket,
    backups: &[BackupId],
    form: OutputForm,
) -> Result<(), CommandError> {
    let mut summaries = Vec::new();
    for &id in backups {
        summaries.push(match load_or_warn(bucket, id).await {
            Some(restore) => restore.summary(),
            None => BackupSummary::new(id.at_ms(), BackupState::Unreadable),
        });
    }

    show_backups(summaries, form)
}

pub(super) fn show_topics(restore: &Restore<'_>, form: OutputForm) -> Result<(), CommandError> {
    let mut topics = BTreeMap::<String, Vec<RestoredPartition>>::new();
    for partition in restore.partitions() {
        topics
            .entry(partition.topic.to_string())
            .or_default()
            .push(partition);
    }

    let row = |(topic, parts): (String, Vec<RestoredPartition>)| TopicRow {
        topic,
        partitions: parts.len(),
        restored_offsets: parts
            .iter()
            .map(|part| part.offsets.end.0.abs_diff(part.offsets.start.0) - part.unreadable_offsets)
            .sum(),
        lost_offsets: parts.iter().map(|part| part.lost_offsets).sum(),
        saved_at_ms: parts.iter().map(|part| part.reported_at_ms).min().flatten(),
    };
    let rows: Vec<_> = topics.into_iter().map(row).collect();

    let header = [
        "TOPIC",
        "PARTITIONS",
        "RESTORED OFFSETS",
        "LOST OFFSETS",
        "AGE",
    ];
    let cells = |row: &TopicRow| {
        vec![
            row.topic.clone(),
            row.partitions.to_string(),
            row.restored_offsets.to_string(),
            or_unknown(row.lost_offsets),
            age(row.saved_at_ms),
        ]
    };
    Stdout::new().rows(form, &rows, &header, cells)
}
