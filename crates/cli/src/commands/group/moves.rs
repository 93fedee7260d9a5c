//! What `floe group reset` and `floe group restore` share: checking new offsets, storing them, and showing the change.

use std::collections::BTreeMap;

use floe_admin::groups::SeekRow;
use floe_admin::offsets::{LogPosition, find_group_offsets, find_offsets};
use floe_client::{
    ErrorKind, GroupDescription, GroupOffset, Offset, PartitionIndex, PartitionKey, TopicInfo,
};
use floe_model::ordering::CollectMap as _;
use floe_process::failure::CommandError;
use floe_process::stderr::say;
use serde::Serialize;

use crate::connect::connection::Connection;

pub(super) const HEADER: [&str; 4] = ["TOPIC", "PARTITION", "NEW OFFSET", "OLD OFFSET"];

pub(super) type Offsets = BTreeMap<PartitionIndex, Offset>;

/// The new offsets in one topic.
pub(super) struct Target {
    pub(super) topic: TopicInfo,
    pub(super) offsets: Offsets,
    /// The text that Kafka clients have committed with offsets that are restored.
    pub(super) metadata: BTreeMap<PartitionIndex, String>,
}

impl Target {
    pub(super) fn new(topic: TopicInfo, offsets: Offsets) -> Self {
        Self {
            topic,
            offsets,
            metadata: BTreeMap::new(),
        }
    }

    /// Clamps each offset to the range of its partition's log, and warns the user if an offset changes. A consumer would
    /// treat an out-of-range committed offset as if nothing were committed.
    pub(super) async fn keep_in_log(
        &mut self,
        connection: &Connection,
    ) -> Result<(), CommandError> {
        let topic = self.topic.name.as_str();
        let partitions: Vec<_> = self.offsets.keys().map(|index| index.0).collect();
        let admin = connection.admin().select_partitions(&partitions);

        let starts = find_offsets(&admin, topic, LogPosition::Start).await;
        let starts = starts.map_err(|error| connection.explain(&error))?;
        let ends = find_group_offsets(&admin, topic, LogPosition::End).await;
        let ends = ends.map_err(|error| connection.explain(&error))?;

        for (index, offset) in &mut self.offsets {
            let start = starts.get(index).copied().unwrap_or(Offset::ZERO);
            let end = ends.get(index).copied().unwrap_or(start).max(start);
            let nearest = (*offset).clamp(start, end);
            if nearest != *offset {
                say(format_args!(
                    "warning: partition {} has offsets {} to {}; the group's new offset is {} \
                     instead of {} in topic '{topic}'",
                    index.0, start.0, end.0, nearest.0, offset.0
                ));
                *offset = nearest;
            }
        }
        Ok(())
    }
}

/// The change of one partition.
#[derive(Serialize)]
pub(super) struct MoveRow {
    #[serde(flatten)]
    pub(super) new: SeekRow,
    /// `None` if the group had no committed offset.
    pub(super) previous_offset: Option<i64>,
}

impl MoveRow {
    pub(super) fn cells(&self) -> Vec<String> {
        let previous = self.previous_offset;
        vec![
            self.new.topic.clone(),
            self.new.partition.to_string(),
            self.new.offset.to_string(),
            previous.map_or_else(|| "-".to_owned(), |offset| offset.to_string()),
        ]
    }
}

pub(super) fn rows(targets: &[Target], before: Option<&GroupDescription>) -> Vec<MoveRow> {
    let mut rows = Vec::new();

    for target in targets {
        let committed = committed_offsets(&target.topic, before);
        rows.extend(target.offsets.iter().map(|(partition, offset)| MoveRow {
            new: SeekRow {
                topic: target.topic.name.to_string(),
                partition: partition.0,
                offset: offset.0,
            },
            previous_offset: committed.get(partition).map(|offset| offset.0),
        }));
    }
    rows
}

pub(super) fn committed_offsets(topic: &TopicInfo, group: Option<&GroupDescription>) -> Offsets {
    let all = group.into_iter().flat_map(|group| &group.offsets);
    all.filter(|one| one.key.topic_id == topic.topic_id)
        .map(|one| (one.key.partition, one.offset))
        .collect_map()
}

pub(super) async fn describe_if_exists(
    connection: &Connection,
    group: &str,
) -> Result<Option<GroupDescription>, CommandError> {
    match connection.admin().describe_group(group).await {
        Ok(description) => Ok(Some(description)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(connection.explain_group(&error, group).await),
    }
}

pub(super) async fn describe_topic(
    connection: &Connection,
    topic: &str,
) -> Result<TopicInfo, CommandError> {
    match connection.admin().describe_topic(topic).await {
        Ok(info) => Ok(info),
        Err(error) => Err(connection.explain_existing_topic(&error, topic).await),
    }
}

/// Removes the group's members, and stores the offsets.
pub(super) async fn replace(
    connection: &Connection,
    group: &str,
    targets: &[Target],
) -> Result<(), CommandError> {
    let mut offsets = Vec::new();
    for target in targets {
        let topic_id = target.topic.topic_id;
        for (&partition, &offset) in &target.offsets {
            offsets.push(GroupOffset {
                key: PartitionKey {
                    topic_id,
                    partition,
                },
                offset,
                metadata: target.metadata.get(&partition).cloned().unwrap_or_default(),
            });
        }
    }

    let admin = connection.working_admin();
    if let Err(error) = admin.replace_group_offsets(group, offsets).await {
        let shown = connection.explain_group(&error, group).await;
        return Err(shown.unknown_if(error.is_outcome_unknown()));
    }
    Ok(())
}

/// Says what [`replace`] means for the consumers that were running.
pub(super) fn note_members(before: &GroupDescription, is_dry_run: bool) {
    let count = before.members.len();
    if count == 0 {
        return;
    }

    let verb = if is_dry_run {
        "would remove"
    } else {
        "removed"
    };
    say(format_args!(
        "{verb} the group's active members ({count}); they join again by themselves, and continue at the new offsets"
    ));
}
