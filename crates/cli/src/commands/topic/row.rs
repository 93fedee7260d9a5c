//! Topics and partitions as tables.

use floe_console::documents::{PartitionRow, TopicDocument, TopicRow};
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

/// Prints a topic for people.
pub(super) fn print(document: &TopicDocument, out: &mut Stdout) -> Result<(), CommandError> {
    let partitions = document.partitions.len();
    out.line(&format!("topic        {}", document.name))?;
    out.line(&format!("topic id     {}", document.topic_id))?;
    out.line(&format!("partitions   {partitions}"))?;
    out.line(&format!("replication  {}", document.replication))?;
    out.line(&format!("size         {}", size(document.size_bytes)))?;
    out.line(&format!("disk         {}", size(document.disk_bytes)))?;
    for setting in setting_lines(document) {
        out.line(&format!("setting      {setting}"))?;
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

/// The settings that the topic sets, followed by the defaults that have an effect if those are known.
fn setting_lines(document: &TopicDocument) -> Vec<String> {
    let Some(all) = &document.settings else {
        let own = document.configs.iter();
        return own.map(|(key, value)| format!("{key}={value}")).collect();
    };
    let own = all.iter().filter(|setting| !setting.is_default);
    let defaults = all
        .iter()
        .filter(|setting| setting.is_default && setting.has_effect);
    own.chain(defaults).map(settings::line).collect()
}
