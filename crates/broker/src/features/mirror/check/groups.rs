//! Reads the selected groups of a source, and finds those that cannot move as they are.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use floe_kafka_client::{Error, Layout, SourceGroup, SourceOffset, SourcePartition};
use floe_model::{GroupName, Offset, PartitionIndex, TopicName, selects};
use floe_rpc::SourceProblem;
use futures::stream::{self, StreamExt as _};

use crate::features::mirror::link::Link;
use crate::features::mirror::peers::shortened;
use crate::features::mirror::plan::{listed, problem};

const READ_TIME: Duration = Duration::from_secs(5);
const CONCURRENT_GROUPS: usize = 4;

/// The selected groups.
#[derive(Default)]
pub(in crate::features::mirror) struct Groups {
    /// The consumer groups whose offsets a mirror copies.
    pub(super) names: Vec<String>,
    pub(super) problems: Vec<SourceProblem>,
    /// Why a group may not be read. Kafka lists all groups to a user who may describe the cluster.
    pub(in crate::features::mirror) denial: Option<String>,
    offsets: BTreeMap<String, Vec<SourceOffset>>,
    queues: BTreeSet<String>,
}

pub(in crate::features::mirror) async fn read(
    link: &Link,
    layout: &Layout,
    patterns: &[String],
) -> Result<Groups, Error> {
    let mut all = link.source.groups(layout).await?;
    all.retain(|group| selects(patterns, &group.name));

    let mut groups = Groups::default();
    let mut copied = Vec::new();
    for group in all {
        let name = shortened(&group.name);
        if group.is_queue() {
            groups.queues.insert(group.name.clone());
        }

        if let Some(kind) = &group.other_type {
            groups.problems.extend(of_other_type(&name, kind));
        } else if GroupName::new(group.name.clone()).is_err() {
            let text = format!("Floe does not accept the name of the group {name:?}");
            groups.problems.push(problem("group", true, text));
        } else {
            groups.names.push(group.name.clone());
            copied.push(group);
        }
    }

    let read_one = |group: SourceGroup| async move {
        let offsets = link.source.offsets(&group, false).await;
        (group.name, offsets)
    };
    let responses = stream::iter(copied)
        .map(read_one)
        .buffered(CONCURRENT_GROUPS);
    let mut responses = pin!(responses.take_until(tokio::time::sleep(READ_TIME)));

    while let Some((name, outcome)) = responses.next().await {
        match outcome {
            Ok(offsets) => {
                groups.offsets.insert(name, offsets);
            }
            Err(error @ Error::Denied(_)) => {
                groups.denial = Some(format!(
                    "{error}; grant that, or select other groups with --groups"
                ));
                break;
            }
            // The group counts as unread.
            Err(_) => {}
        }
    }
    Ok(groups)
}

impl Groups {
    pub(in crate::features::mirror) fn has_queue(&self, name: &GroupName) -> bool {
        self.queues.contains(name.as_str())
    }

    /// Whether the mirror is known to have no offset of the group to copy. Unread groups are reported by [`Self::compare`].
    pub(in crate::features::mirror) fn lacks_offset(
        &self,
        group: &GroupName,
        topic: &TopicName,
        partition: PartitionIndex,
    ) -> bool {
        let Some(offsets) = self.offsets.get(group.as_str()) else {
            return !self.names.iter().any(|name| name == group.as_str());
        };

        !offsets.iter().any(|offset| {
            offset.topic == topic.as_str() && offset.index == partition.0.cast_signed()
        })
    }

    /// Compares the offsets with the high watermarks, which must have been read later.
    pub(super) fn compare(&mut self, ends: &[(SourcePartition, Offset)]) {
        let ends = ends
            .iter()
            .map(|(partition, end)| ((partition.topic.as_str(), partition.index), *end));
        let ends = BTreeMap::from_iter(ends);

        for (name, offsets) in &self.offsets {
            let mut beyond = Vec::new();
            for position in offsets {
                if let Some((offset, _)) = &position.committed
                    && let Some(end) = ends.get(&(position.topic.as_str(), position.index))
                    && offset > end
                {
                    beyond.push(format!(
                        "{}/{} ({offset} of {end})",
                        position.topic, position.index
                    ));
                }
            }

            if !beyond.is_empty() {
                let places = listed(beyond);
                let text = format!(
                    "the group {name:?} has committed an offset beyond the end of {places}, and gets the end instead"
                );
                self.problems.push(problem("group", false, text));
            }
        }

        if self.offsets.len() < self.names.len() {
            let text = format!(
                "the offsets of only {} of {} groups were read",
                self.offsets.len(),
                self.names.len()
            );
            self.problems.push(problem("unchecked", false, text));
        }
    }
}

fn of_other_type(name: &str, kind: &str) -> Option<SourceProblem> {
    let text = match kind {
        // Queues are examined together with their settings.
        "share" => return None,
        "streams" => format!(
            "the group {name:?} uses group.protocol=streams, which Floe does not support; switch it to classic first"
        ),
        "connect" | "sr" => format!(
            "the members of the group {name:?} write to their own topics, as Kafka Connect does; move them only after the promotion"
        ),
        _ => format!(
            "the group {name:?} of the type {:?} has no offsets to copy",
            shortened(kind)
        ),
    };
    Some(problem("group", kind == "streams", text))
}
