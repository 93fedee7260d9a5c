//! Decides how a topic of the source would be mirrored, and reads the source's offsets for whole topics.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use floe_kafka_client::{Bound, Layout, PartitionError, SourcePartition};
use floe_metadata::{Origin, State};
use floe_model::{Level, Offset, TopicId, TopicName, selects, selects_topic};
use floe_rpc::{PartitionKey, SourceProblem};
use futures::future::join_all;

use super::link::Link;
use super::peers::shortened;
use super::settings::Settings;
use crate::error::Error;

const LISTED_MAX: usize = 5;

/// A topic of the source, in Floe's terms.
pub(super) struct Candidate {
    pub(super) name: TopicName,
    pub(super) source_id: Option<TopicId>,
    pub(super) partitions: u32,
    pub(super) settings: Settings,
    /// The topic that the source's topic has once mirrored.
    pub(super) origin: Option<Origin>,
    /// Why the topic cannot be created.
    pub(super) blocker: Option<SourceProblem>,
}

pub(super) fn problem(kind: &str, is_blocking: bool, text: impl AsRef<str>) -> SourceProblem {
    SourceProblem {
        kind: kind.to_owned(),
        text: text.as_ref().replace(char::is_control, " "),
        is_blocking,
    }
}

/// The first few items, and the number of the others.
pub(super) fn listed(items: impl IntoIterator<Item = impl Display>) -> String {
    let mut items = items.into_iter();
    let first = items.by_ref().take(LISTED_MAX).map(|item| item.to_string());
    let first = Vec::from_iter(first).join(", ");

    match items.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// The topics that the patterns match, but that are no candidates.
pub(super) fn omissions(layout: &Layout, patterns: &[String]) -> Vec<SourceProblem> {
    let mut problems = Vec::new();

    for name in layout.topics.keys().map(TopicName::as_str) {
        if selects(patterns, name) && !selects_topic(patterns, name) {
            let text = format!(
                "the topic '{name}' is not copied, because it starts with __; name it in --topics, or exclude it with '!__*'"
            );
            problems.push(problem("topic", false, text));
        }
    }

    for (name, cause) in &layout.unusable {
        if selects_topic(patterns, name) {
            let text = format!("the topic {:?} is not copied: {cause}", shortened(name));
            problems.push(problem("topic", true, text));
        }
    }
    problems
}

impl Link {
    /// The source's layout. It must be that of the cluster which the mirror has copied so far.
    pub(super) async fn layout(
        &self,
        state: &State,
        age_max: Duration,
    ) -> Result<Arc<Layout>, Error> {
        let layout = self.source.layout(age_max).await?;

        match state.mirrors().get(&self.name) {
            Some(mirror) if mirror.source_cluster != layout.cluster_id => {
                Err(Error::invalid_request(format!(
                    "the source '{}' is now another cluster",
                    self.name
                )))
            }
            Some(_) | None => Ok(layout),
        }
    }

    /// Reads the settings of the source's topics that `is_wanted` selects.
    pub(super) async fn candidates(
        &self,
        state: &State,
        layout: &Layout,
        is_wanted: impl Fn(&TopicName) -> bool,
    ) -> Result<Vec<Candidate>, Error> {
        let names: Vec<_> = layout
            .topics
            .keys()
            .filter(|name| is_wanted(name))
            .cloned()
            .collect();
        let mut settings = self.source.settings(layout, &names).await?;

        let candidate = |name: TopicName| {
            let topic = layout.topics.get(&name)?;
            let found = match settings.remove(name.as_str()) {
                // An older leader would not find the topic at the source.
                _ if name.as_str().starts_with("__") && state.level() < Level::MIRROR_PATTERNS => {
                    Err(format!(
                        "copying the topic '{name}' requires feature level 17"
                    ))
                }
                Some(found) => found.map_err(|error| error.to_string()),
                None => Err(format!("the source has not described the topic '{name}'")),
            };

            let blocker = found
                .as_ref()
                .err()
                .map(|reason| problem("source", true, reason));
            let mut found = found.unwrap_or_default();
            let origin = found.remove(Origin::SETTING);

            Some(Candidate {
                source_id: topic.id,
                partitions: u32::try_from(topic.leaders.len()).unwrap_or(u32::MAX),
                settings: Settings::new(state, &name, found),
                origin: origin.and_then(|setting| Origin::parse(&setting.value)),
                blocker,
                name,
            })
        };
        Ok(names.into_iter().filter_map(candidate).collect())
    }

    /// One end of each partition of the topics. Partitions without a leader are left out.
    pub(super) async fn bounds<'a>(
        &self,
        layout: &Layout,
        topics: impl IntoIterator<Item = &'a TopicName>,
        bound: Bound,
    ) -> Vec<(SourcePartition, Result<Offset, PartitionError>)> {
        let mut by_broker = BTreeMap::<_, Vec<_>>::new();
        for name in topics {
            let Some(topic) = layout.topics.get(name) else {
                continue;
            };
            for (index, leader) in (0..).zip(&topic.leaders) {
                let Some(leader) = leader.clone() else {
                    continue;
                };
                let wanted = by_broker.entry(Arc::clone(&leader.addr)).or_default();
                let partition = SourcePartition {
                    topic: name.clone(),
                    topic_id: topic.id,
                    index,
                    leader,
                };
                wanted.push((partition, bound));
            }
        }

        let responses = join_all(
            by_broker
                .iter()
                .map(|(addr, wanted)| self.source.bounds(addr, wanted)),
        )
        .await;

        let mut found = Vec::new();
        for (wanted, response) in by_broker.into_values().zip(responses) {
            let results = response.unwrap_or_else(|error| vec![Err(error.into()); wanted.len()]);
            let partitions = wanted.into_iter().map(|(partition, _)| partition);
            found.extend(partitions.zip(results));
        }
        found
    }

    /// The source's high watermarks for the mirror's topics that `is_wanted` selects, by their local ids. A topic that the
    /// source has deleted is left out, and a partition that has not responded has `None`.
    pub(super) async fn ends(
        &self,
        state: &State,
        layout: &Layout,
        is_wanted: impl Fn(&TopicId) -> bool,
    ) -> SourceEnds {
        let mut ids = BTreeMap::new();
        let mut ends = SourceEnds::new();
        for (topic, record) in state.mirrored_topics(&self.name) {
            if is_wanted(&topic.topic_id)
                && let Some(found) = layout.topics.get(&topic.name)
                && record.source_id.is_none_or(|id| found.id == Some(id))
            {
                ids.insert(topic.name.clone(), topic.topic_id);
                ends.insert(topic.topic_id, vec![None; found.leaders.len()]);
            }
        }

        for (partition, end) in self.bounds(layout, ids.keys(), Bound::End).await {
            if let Some(id) = ids.get(&partition.topic)
                && let Some(topic_ends) = ends.get_mut(id)
                && let Some(slot) = topic_ends.get_mut(partition.index.unsigned_abs() as usize)
            {
                *slot = end.ok();
            }
        }
        ends
    }
}

pub(super) type SourceEnds = BTreeMap<TopicId, Vec<Option<Offset>>>;

/// Updates `known` with `current`. A partition that has not responded keeps its last known end.
pub(super) fn merge_ends(known: &mut SourceEnds, current: SourceEnds) {
    for (id, mut ends) in current {
        let earlier = known.remove(&id).unwrap_or_default();
        for (end, earlier) in ends.iter_mut().zip(earlier) {
            *end = end.or(earlier);
        }
        known.insert(id, ends);
    }
}

/// Each partition with its end.
pub(super) fn each_end(ends: &SourceEnds) -> impl Iterator<Item = (PartitionKey, Option<Offset>)> {
    ends.iter().flat_map(|(&topic_id, all)| {
        (0..).zip(all).map(move |(index, end)| {
            let partition = floe_model::PartitionIndex(index);
            (
                PartitionKey {
                    topic_id,
                    partition,
                },
                *end,
            )
        })
    })
}

/// A partition as people name it.
pub(super) fn partition_name(state: &State, key: PartitionKey) -> String {
    let topic = state.topic(&key.topic_id);
    let name = topic.map_or("?", |topic| topic.name.as_str());
    format!("{name}/{}", key.partition)
}
