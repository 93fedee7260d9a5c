//! Recognizes a failback, and finds the groups and queues that it leaves at their former positions.
//!
//! The source's positions replace those of this cluster, but it has none for a group that never reached it. Such a group
//! may have passed input whose output was stranded. A broker cannot know where a group writes, and a reset would repeat
//! all of its work, so the operator decides.

use std::collections::{BTreeMap, BTreeSet};

use floe_kafka_client::Layout;
use floe_metadata::State;
use floe_model::limits::OFFSETS_PARTITIONS;
use floe_model::{GroupName, Level, MirrorName, TopicId, TopicName};
use floe_rpc::{MirrorReply, PartitionKey, SourceProblem, StandbyCall};

use super::Mirroring;
use super::addition::{LocalTopic, local_topic};
use super::check::groups::Groups;
use super::link::Link;
use super::peers::reason;
use super::plan::{Candidate, problem};
use crate::error::Error;

/// The groups of this cluster, each with the topics in which only this cluster has its position.
type LeftBehind = BTreeMap<GroupName, BTreeSet<TopicId>>;

/// The topics that follow the source with the records and the positions that they had before.
fn resumed_topics(state: &State, name: &MirrorName) -> BTreeSet<TopicId> {
    state
        .mirrored_topics(name)
        .filter(|(_, record)| record.resume_at.is_some() && !record.is_promoted())
        .map(|(topic, _)| topic.topic_id)
        .collect()
}

/// Whether this cluster follows a source that has taken over from it.
pub(super) fn is_failing_back(state: &State, name: &MirrorName) -> bool {
    !resumed_topics(state, name).is_empty()
}

/// The local topics that a failback has resumed, or would resume if it added the candidates.
pub(super) fn failback_topics(
    state: &State,
    name: &MirrorName,
    candidates: &[Candidate],
) -> BTreeSet<TopicId> {
    let mut topics = resumed_topics(state, name);
    for candidate in candidates {
        if let LocalTopic::Origin(id) = local_topic(state, name, candidate) {
            topics.insert(id);
        }
    }
    topics
}

/// Refuses a failback's topic that this cluster already has, unless it is `replaced`.
///
/// The source's topic may be an unfinished copy of the local one, so a replacement must not be the first advice.
pub(super) fn check_failback_names(
    state: &State,
    name: &MirrorName,
    candidates: &[Candidate],
    replaced: &[TopicName],
) -> Result<(), Error> {
    if failback_topics(state, name, candidates).is_empty() {
        return Ok(());
    }

    for candidate in candidates {
        let topic = &candidate.name;
        let local = local_topic(state, name, candidate);
        if matches!(local, LocalTopic::Unrelated(_)) && !replaced.contains(topic) {
            return Err(Error::invalid_request(format!(
                "this cluster already has a topic '{topic}'; if the source still mirrors it from here, first run floe mirror failover and floe mirror delete there; otherwise export its records and add --replace {topic}, or exclude it with '!{topic}'"
            )));
        }
    }
    Ok(())
}

impl Link {
    /// Whether one of the two clusters may have taken over from the other, so that both have been administered.
    pub(super) async fn may_have_swapped_roles(&self, state: &State, layout: &Layout) -> bool {
        let has_swapped = state
            .mirrored_topics(&self.name)
            .any(|(_, record)| record.has_failed_over() || record.resume_at.is_some());
        if has_swapped {
            return true;
        }

        // Until a failback has resumed a topic, only the source's settings reveal it.
        let is_local = |topic: &TopicName| state.topic_named(topic).is_some();
        match self.candidates(state, layout, is_local).await {
            Ok(candidates) => !failback_topics(state, &self.name, &candidates).is_empty(),
            Err(_) => true,
        }
    }
}

impl Mirroring {
    /// Names each group and queue whose position in one of the failback's `topics` the source will not replace.
    pub(super) async fn examine_former_positions(
        &self,
        state: &State,
        topics: &BTreeSet<TopicId>,
        at_source: &Groups,
    ) -> Vec<SourceProblem> {
        if topics.is_empty() {
            return Vec::new();
        }

        let mut problems = Vec::new();
        match self.groups_left_behind(state, topics, at_source).await {
            Ok(groups) => problems.extend(warnings(state, "group", &groups)),
            Err(error) => {
                let text = format!(
                    "groups that only this cluster has may skip work whose output is stranded, and cannot be listed: {}",
                    reason(&error)
                );
                problems.push(problem("unchecked", false, text));
            }
        }

        let mut queues = LeftBehind::new();
        for id in topics {
            for (queue, _) in state.shares().of_topic(id) {
                if !at_source.has_queue(queue) {
                    queues.entry(queue.clone()).or_default().insert(*id);
                }
            }
        }
        problems.extend(warnings(state, "queue", &queues));
        problems
    }

    async fn groups_left_behind(
        &self,
        state: &State,
        topics: &BTreeSet<TopicId>,
        at_source: &Groups,
    ) -> Result<LeftBehind, Error> {
        // An older coordinator does not know the request.
        if state.level() < Level::LIVE_RESTORES {
            return Err(Error::invalid_request(format!(
                "that requires feature level {}",
                Level::LIVE_RESTORES
            )));
        }

        let mut groups = LeftBehind::new();
        for index in 0..OFFSETS_PARTITIONS {
            let mut after = None;
            loop {
                let mut page = self.readers(index, topics, after).await?;
                for (group, key) in &page {
                    if let Some(topic) = state.topic(&key.topic_id)
                        && at_source.lacks_offset(group, &topic.name, key.partition)
                    {
                        let lacking = groups.entry(group.clone()).or_default();
                        lacking.insert(key.topic_id);
                    }
                }

                after = page.pop();
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(groups)
    }

    async fn readers(
        &self,
        index: u32,
        topics: &BTreeSet<TopicId>,
        after: Option<(GroupName, PartitionKey)>,
    ) -> Result<Vec<(GroupName, PartitionKey)>, Error> {
        let call = StandbyCall::ListReaders {
            index,
            topics: topics.clone(),
            after,
        };

        match self.ask_coordinator(index, call).await? {
            MirrorReply::Readers(page) => Ok(page),
            _ => Err(Error::Internal),
        }
    }
}

/// `noun` is `group` or `queue`, as in the command that resets it.
fn warnings(state: &State, noun: &str, left_behind: &LeftBehind) -> Vec<SourceProblem> {
    let mut problems = Vec::new();

    for (group, topics) in left_behind {
        for topic in topics.iter().filter_map(|id| state.topic(id)) {
            let text = format!(
                "only this cluster has a position of the {noun} {:?} in '{}', so it skips work whose output is stranded; to repeat that work:  floe {noun} reset --help",
                group.as_str(),
                topic.name
            );
            problems.push(problem("group", false, text));
        }
    }
    problems
}
