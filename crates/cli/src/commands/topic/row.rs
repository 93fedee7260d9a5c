//! Topics and partitions as tables.

use floe_console::documents::{PartitionRow, TopicDocument, TopicRow};

use crate::ui::failure::CommandError;
use crate::ui::output::Stdout;

/// The column headings of the topic list.
pub(super) const TOPIC_HEADER: [&str; 5] = [
    "TOPIC",
    "PARTITIONS",
    "REPLICATION",
    "WITHOUT LEADER",
    "TOPIC ID",
];

/// In the order of [`TOPIC_HEADER`].
pub(super) fn topic_cells(row: &TopicRow) -> Vec<String> {
    vec![
        row.name.clone(),
        row.partitions.to_string(),
        row.replication.to_string(),
        row.without_leader.to_string(),
        row.topic_id.clone(),
    ]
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
    for (key, value) in &document.configs {
        out.line(&format!("setting      {key}={value}"))?;
    }
    out.line("")?;
    out.table(
        &PARTITION_HEADER,
        document.partitions.iter().map(partition_cells),
    )
}
