//! Decides how a topic of the source would be mirrored, and reads the source's offsets for whole topics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use floe_kafka_client::{Bound, Layout, PartitionError, SourcePartition, SourceSetting};
use floe_metadata::{Effect, MIRRORED_SETTINGS, Origin, State, TopicConfig, setting};
use floe_model::limits::BATCH_BYTES_MAX;
use floe_model::{Level, Offset, TopicId, TopicName};
use floe_rpc::{PartitionKey, SourceProblem};
use futures::future::join_all;

use super::link::Link;
use super::peers::shortened;
use crate::error::Error;

/// A topic of the source, in Floe's terms.
pub(super) struct Candidate {
    pub(super) name: TopicName,
    pub(super) source_id: Option<TopicId>,
    pub(super) partitions: u32,
    pub(super) configs: BTreeMap<String, String>,
    /// The topic that the source's topic has once mirrored.
    pub(super) origin: Option<Origin>,
    /// Whether the source accepts batches that Floe does not.
    pub(super) allows_large_batches: bool,
    pub(super) problems: Vec<SourceProblem>,
}

pub(super) fn problem(kind: &str, is_blocking: bool, text: impl AsRef<str>) -> SourceProblem {
    SourceProblem {
        kind: kind.to_owned(),
        text: text.as_ref().replace(char::is_control, " "),
        is_blocking,
    }
}

impl Candidate {
    fn take_settings(&mut self, mut settings: BTreeMap<String, SourceSetting>) {
        let name = &self.name;
        self.origin = settings
            .remove(Origin::SETTING)
            .and_then(|it| Origin::parse(&it.value));
        for key in MIRRORED_SETTINGS {
            let Some(SourceSetting { mut value, is_own }) = settings.remove(key) else {
                continue;
            };
            if key == "max.message.bytes"
                && value.parse::<usize>().is_ok_and(|it| it > BATCH_BYTES_MAX)
            {
                self.problems.push(problem("batch", false, format!("the topic '{name}' allows batches of {value} bytes, and one above 16 MiB would stop its mirror")));
                (value, self.allows_large_batches) = (BATCH_BYTES_MAX.to_string(), true);
            }
            let mut configs = self.configs.clone();
            configs.insert(key.to_owned(), value);
            // With another cleanup, the promoted topic could delete what the source would have kept.
            let is_essential = key.starts_with("cleanup.") || key.starts_with("retention.");
            match TopicConfig::new(configs.clone(), 1, Level::NEWEST) {
                Ok(_) => self.configs = configs,
                Err(_) if !is_own && !is_essential => {}
                Err(error) => self.problems.push(problem(
                    "setting",
                    is_essential,
                    format!(
                        "the topic '{name}' cannot keep {key}: {}",
                        shortened(&error.to_string())
                    ),
                )),
            }
        }
        for (key, value) in settings.into_iter().filter(|it| it.1.is_own) {
            let fate = match setting(&key) {
                None => "which Floe does not support",
                Some(known) if known.effect == Effect::Honoured => "which is not copied",
                Some(_) => "which has no effect in Floe",
            };
            self.problems.push(problem(
                "setting",
                false,
                format!(
                    "the topic '{name}' has {}, {fate}",
                    shortened(&format!("{key}={}", value.value))
                ),
            ));
        }
    }

    pub(super) fn blocker(&self) -> Option<&SourceProblem> {
        self.problems.iter().find(|it| it.is_blocking)
    }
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

    pub(super) async fn candidates(
        &self,
        layout: &Layout,
        is_wanted: impl Fn(&TopicName) -> bool,
    ) -> Result<Vec<Candidate>, Error> {
        let names: Vec<_> = layout
            .topics
            .keys()
            .filter(|it| is_wanted(it))
            .cloned()
            .collect();
        let mut settings = self.source.settings(layout, &names).await?;
        let candidate = |name: TopicName| {
            let (topic, found) = (layout.topics.get(&name)?, settings.remove(name.as_str())?);
            let mut candidate = Candidate {
                name,
                source_id: topic.id,
                partitions: u32::try_from(topic.leaders.len()).unwrap_or(u32::MAX),
                configs: BTreeMap::new(),
                origin: None,
                allows_large_batches: false,
                problems: Vec::new(),
            };
            match found {
                Ok(settings) => candidate.take_settings(settings),
                Err(error) => candidate
                    .problems
                    .push(problem("source", true, error.to_string())),
            }
            Some(candidate)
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
        for (name, topic) in topics
            .into_iter()
            .filter_map(|it| layout.topics.get_key_value(it))
        {
            for (index, leader) in (0..)
                .zip(&topic.leaders)
                .filter_map(|(index, it)| Some((index, it.clone()?)))
            {
                let partition = SourcePartition {
                    topic: name.clone(),
                    topic_id: topic.id,
                    index,
                    leader,
                };
                by_broker
                    .entry(Arc::clone(&partition.leader.addr))
                    .or_default()
                    .push((partition, bound));
            }
        }
        let asked = join_all(
            by_broker
                .iter()
                .map(|(addr, wanted)| self.source.bounds(addr, wanted)),
        )
        .await;
        let mut found = Vec::new();
        for (wanted, response) in by_broker.into_values().zip(asked) {
            let results = response.unwrap_or_else(|error| vec![Err(error.into()); wanted.len()]);
            found.extend(wanted.into_iter().map(|it| it.0).zip(results));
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
        let (mut ids, mut ends) = (BTreeMap::new(), SourceEnds::new());
        for (topic, record) in state
            .mirrored_topics(&self.name)
            .filter(|it| is_wanted(&it.0.topic_id))
        {
            if let Some(found) = layout
                .topics
                .get(&topic.name)
                .filter(|it| record.source_id.is_none_or(|id| it.id == Some(id)))
            {
                ids.insert(topic.name.clone(), topic.topic_id);
                ends.insert(topic.topic_id, vec![None; found.leaders.len()]);
            }
        }
        for (partition, end) in self.bounds(layout, ids.keys(), Bound::End).await {
            let of_topic = ids.get(&partition.topic).and_then(|id| ends.get_mut(id));
            if let Some(slot) =
                of_topic.and_then(|it| it.get_mut(partition.index.unsigned_abs() as usize))
            {
                *slot = end.ok();
            }
        }
        ends
    }
}

pub(super) type SourceEnds = BTreeMap<TopicId, Vec<Option<Offset>>>;

/// Each partition with its end.
pub(super) fn each_end(ends: &SourceEnds) -> impl Iterator<Item = (PartitionKey, Option<Offset>)> {
    ends.iter().flat_map(|(&topic_id, all)| {
        (0..).zip(all).map(move |(index, end)| {
            (
                PartitionKey {
                    topic_id,
                    partition: floe_model::PartitionIndex(index),
                },
                *end,
            )
        })
    })
}

/// A partition as people name it.
pub(super) fn place(state: &State, key: PartitionKey) -> String {
    format!(
        "{}/{}",
        state
            .topic(&key.topic_id)
            .map_or("?", |it| it.name.as_str()),
        key.partition
    )
}
