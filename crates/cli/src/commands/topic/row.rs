//! Topics and partitions as tables.

use floe_admin::topics::{PartitionRow, TopicDocument, TopicRow};
use floe_process::failure::CommandError;
use indicatif::HumanBytes;

use super::settings;
use crate::ui::output::Stdout;

/// The column headings of the topic list.
pub(super) const TOPIC_HEADER: [&str; 7] = [
    "TOPIC",
    "PARTITIONS",
    "REPLICATION",
    "WITHOUT LEADER",
    "TOPIC ID",
    "SIZE",
    "DISK",
];

/// In the order of [`TOPIC_HEADER`].
pub(super) fn topic_cells(row: &TopicRow) -> Vec<String> {
    vec![
        row.name.clone(),
        row.partitions.to_string(),
        row.replication.to_string(),
        row.without_leader.to_string(),
        row.topic_id.clone(),
        size(row.size_bytes),
        size(row.disk_bytes),
    ]
}

/// Formats a size as one word, so that tools such as `awk` can split the table.
fn size(bytes: Option<u64>) -> String {
    match bytes {
        Some(bytes) => HumanBytes(bytes).to_string().replace(' ', ""),
        None => "?".to_owned(),
    }
}

/// The column headings of a partition table.
pub(crate) const PARTITION_HEADER: [&str; 8] = [
    "TOPIC",
    "PARTITION",
    "LEADER",
    "EPOCH",
    "REPLICAS",
    "IN SYNC",
    "START",
    "END",
];

/// In the order of [`PARTITION_HEADER`].
pub(crate) fn partition_cells(row: &PartitionRow) -> Vec<String> {
    let list = |nodes: &[u32]| {
        let nodes: Vec<_> = nodes.iter().map(u32::to_string).collect();
        nodes.join(",")
    };
    let known = |offset: Option<i64>| offset.map_or_else(|| "?".to_owned(), |o| o.to_string());
    vec![
        row.topic.clone(),
        row.partition.to_string(),
        row.leader
            .map_or_else(|| "none".to_owned(), |node| node.to_string()),
        row.leader_epoch.to_string(),
        list(&row.replicas),
        list(&row.alive_replicas),
        known(row.log_start_offset),
        known(row.high_watermark),
    ]
}

/// Which settings of a topic are printed.
#[derive(Clone, Copy)]
pub(super) enum ShownSettings<'a> {
    /// Its own, and the defaults that have an effect.
    Effective,
    /// The settings with these keys, which a command has just altered, and then its own.
    Altered(&'a [&'a str]),
}

/// Prints a topic for people.
pub(super) fn print(
    document: &TopicDocument,
    shown: ShownSettings<'_>,
    out: &mut Stdout,
) -> Result<(), CommandError> {
    let partitions = document.partitions.len();
    out.line(&format!("topic        {}", document.name))?;
    out.line(&format!("topic id     {}", document.topic_id))?;
    out.line(&format!("partitions   {partitions}"))?;
    out.line(&format!("replication  {}", document.replication))?;
    out.line(&format!("size         {}", size(document.size_bytes)))?;
    out.line(&format!("disk         {}", size(document.disk_bytes)))?;
    for line in setting_lines(document, shown) {
        out.line(&line)?;
    }
    out.line("")?;
    let header = [&PARTITION_HEADER[..], &["SIZE"][..]].concat();
    let rows = document.partitions.iter().map(|row| {
        let mut cells = partition_cells(row);
        cells.push(size(row.size_bytes));
        cells
    });
    out.table(&header, rows)
}

/// Without the effective settings, only those that the topic sets are known.
fn setting_lines(document: &TopicDocument, shown: ShownSettings<'_>) -> Vec<String> {
    let Some(all) = &document.settings else {
        let own = document.configs.iter();
        return own
            .map(|(key, value)| format!("setting      {key}={value}"))
            .collect();
    };

    let mut altered = Vec::new();
    let mut own = Vec::new();
    let mut defaults = Vec::new();
    for setting in all {
        let text = settings::line(setting);
        match shown {
            ShownSettings::Altered(keys) if keys.contains(&setting.name.as_str()) => {
                altered.push(format!("altered      {text}"));
            }
            _ if !setting.is_default => own.push(format!("setting      {text}")),
            ShownSettings::Effective if setting.has_effect => {
                defaults.push(format!("setting      {text}"));
            }
            ShownSettings::Effective | ShownSettings::Altered(_) => {}
        }
    }
    [altered, own, defaults].concat()
}
