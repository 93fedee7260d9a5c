//! Creates a mirror, and adds topics to it.
//!
//! Invariants:
//! - Nothing is created unless the source can be read, and all commands succeed on a copy of the metadata.
//! - A replacement keeps the local topic's replication factor, and the settings that do not follow the source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_metadata::{Command, MIRRORED_SETTINGS, Mirror, MirrorEdit, State, Topic, TopicConfig};
use floe_model::{Level, MirrorName, TopicId, TopicName, excluded_by, selects_topic};
use floe_rpc::{SourceProblem, SourceReport};

use super::Mirroring;
use super::check::Patterns;
use super::failback::check_failback_names;
use super::plan::{Candidate, listed, problem};
use crate::core::Core;
use crate::error::Error;
use crate::features::backup::coverage::is_covered;
use crate::features::topics::creation::TopicPlan;
use crate::features::topics::deletion::back_up_replaced;

/// With this many topics, a command fits into a control message.
const TOPICS_PER_COMMAND: usize = 100;
const REMOTE_STORAGE: &str = "remote.storage.enable";

/// The fields of [`floe_rpc::MirrorAction::Add`].
pub(super) struct Addition {
    pub(super) topics: Vec<String>,
    pub(super) groups: Option<Vec<String>>,
    pub(super) rate: Option<u64>,
    pub(super) replace: Vec<TopicName>,
}

impl Addition {
    /// The mirror after this addition, in which a pattern of topics replaces its opposite.
    fn applied_to(&self, known: Option<&Mirror>, source_cluster: &str) -> Result<Mirror, Error> {
        let mut mirror = known.cloned().unwrap_or_else(|| Mirror {
            source_cluster: source_cluster.to_owned(),
            groups: ["*".to_owned()].into(),
            ..Mirror::default()
        });

        for pattern in &self.topics {
            let opposite =
                excluded_by(pattern).map_or_else(|| format!("!{pattern}"), str::to_owned);
            mirror.topics.remove(&opposite);
        }
        mirror.topics.extend(self.topics.iter().cloned());

        let only_excludes = self
            .topics
            .iter()
            .all(|pattern| excluded_by(pattern).is_some());
        if known.is_none() && only_excludes && !self.topics.is_empty() {
            return Err(Error::invalid_request(
                "exclusions alone select no topic; add the pattern *",
            ));
        }

        if let Some(groups) = &self.groups {
            mirror.groups = BTreeSet::from_iter(groups.iter().cloned());
        }
        mirror.rate = self.rate.or(mirror.rate).filter(|rate| *rate > 0);
        Ok(mirror)
    }
}

/// Warns of the topics that an exclusion comes too late for.
fn still_mirrored(state: &State, name: &MirrorName, mirror: &Mirror) -> Vec<SourceProblem> {
    let mut problems = Vec::new();

    for (topic, record) in state.mirrored_topics(name) {
        if !record.is_promoted() && !selects_topic(&mirror.topics, topic.name.as_str()) {
            let text = format!(
                "the excluded topic '{}' follows the source until you delete or promote it",
                topic.name
            );
            problems.push(problem("topic", false, text));
        }
    }
    problems
}

/// Warns of the mirror's topics whose records this cluster's backups leave out.
pub(super) fn without_backups(
    core: &Core,
    state: &State,
    name: &MirrorName,
) -> Option<SourceProblem> {
    let mut uncovered = Vec::new();
    for (topic, _) in state.mirrored_topics(name) {
        if !is_covered(&topic.config) {
            uncovered.push(format!("'{}'", topic.name));
        }
    }
    if uncovered.is_empty() || core.config.remote.bucket.is_none() {
        return None;
    }

    uncovered.sort();
    let text = format!(
        "the backups of this cluster do not cover {}; floe remote status says why, and {REMOTE_STORAGE}=true covers a topic",
        listed(uncovered)
    );
    Some(problem("topic", false, text))
}

/// The settings of a copy that replaces `former`: the source's, and the local ones that do not follow the source.
fn replacement_settings(
    state: &State,
    former: &Topic,
    candidate: &Candidate,
) -> BTreeMap<String, String> {
    let mut configs = former.config.overrides().clone();
    configs.retain(|key, _| {
        !MIRRORED_SETTINGS.contains(&key.as_str()) && !candidate.settings.resets.contains(key)
    });
    configs.extend(candidate.settings.configs.clone());

    // The source's topic may be compacted by now. Backups cover such a topic without tiering.
    let config = TopicConfig::new(configs.clone(), former.replication, state.level());
    if config.is_ok_and(|config| !config.can_be_tiered()) {
        configs.remove(REMOTE_STORAGE);
    }
    configs
}

/// What a local topic of the same name means for a topic of the source.
pub(super) enum LocalTopic {
    None,
    /// It belongs to this mirror.
    Mirrored(TopicId),
    /// The source's topic was promoted from a mirror of it.
    Origin(TopicId),
    Unrelated(TopicId),
}

pub(super) fn local_topic(state: &State, name: &MirrorName, candidate: &Candidate) -> LocalTopic {
    let Some(id) = state
        .topic_named(&candidate.name)
        .map(|topic| topic.topic_id)
    else {
        return LocalTopic::None;
    };

    let record = state.mirrors().topic(&id);
    let origin = candidate.origin.as_ref();
    if record.is_some_and(|record| record.mirror.as_ref() == Some(name)) {
        LocalTopic::Mirrored(id)
    } else if origin.is_some_and(|origin| origin.topic_id == state.kafka_ids().kafka_id(id)) {
        LocalTopic::Origin(id)
    } else {
        LocalTopic::Unrelated(id)
    }
}

impl Mirroring {
    pub(super) async fn add(
        &self,
        name: &MirrorName,
        addition: Addition,
    ) -> Result<SourceReport, Error> {
        let link = self.link(name)?;
        let state = self.core.confirmed_metadata().await?;
        let layout = link.layout(&state, Duration::ZERO).await?;
        if state
            .formation()
            .is_some_and(|formation| formation.cluster_id.to_string() == layout.cluster_id)
        {
            return Err(Error::invalid_request(format!(
                "the source '{name}' is this cluster"
            )));
        }

        let mirror = addition.applied_to(state.mirrors().get(name), &layout.cluster_id)?;
        let groups = Vec::from_iter(mirror.groups.iter().cloned());
        let mut topics = Vec::from_iter(mirror.topics.iter().cloned());
        // Only the topics that this request selects are examined and created.
        topics
            .retain(|pattern| excluded_by(pattern).is_some() || addition.topics.contains(pattern));

        let patterns = Patterns {
            topics: &topics,
            groups: &groups,
        };
        let found = Box::pin(self.examine(&link, &state, &layout, patterns)).await?;
        let candidates = found.candidates;
        let mut report = found.report;

        // Records can be copied while the problems of groups and schemas are being solved.
        let blocks = |problem: &SourceProblem| {
            problem.is_blocking && problem.kind != "group" && problem.kind != "schema"
        };
        if let Some(blocker) = report.problems.iter().find(|problem| blocks(problem)) {
            return Err(Error::invalid_request(blocker.text.clone()));
        }
        if let Some(topic) = addition
            .replace
            .iter()
            .find(|topic| !report.topics.contains(topic))
        {
            return Err(Error::invalid_request(format!(
                "the topic '{topic}' cannot be replaced, because it is not among the selected topics of the source"
            )));
        }
        check_failback_names(&state, name, &candidates, &addition.replace)?;
        report
            .problems
            .extend(still_mirrored(&state, name, &mirror));

        let mut commands = Vec::new();
        for part in candidates.chunks(TOPICS_PER_COMMAND) {
            let mut edits = Vec::new();
            for candidate in part {
                let replaces = addition.replace.contains(&candidate.name);
                edits.extend(self.edits_for(&state, name, candidate, replaces).await?);
            }
            commands.push(edits);
        }

        self.define(&state, name, mirror, commands).await?;

        let state = self.core.metadata.state();
        report
            .problems
            .extend(without_backups(&self.core, &state, name));
        Ok(report)
    }

    /// Proposes the `commands` that create topics, between two that define the mirror.
    async fn define(
        &self,
        state: &State,
        name: &MirrorName,
        mirror: Mirror,
        mut commands: Vec<Vec<MirrorEdit>>,
    ) -> Result<(), Error> {
        // The patterns come last, or the controller would add the same topics in the meantime.
        let known = state
            .mirrors()
            .get(name)
            .map(|mirror| mirror.topics.clone())
            .unwrap_or_default();
        let with_former_patterns = Mirror {
            topics: known,
            ..mirror.clone()
        };
        commands.insert(0, vec![MirrorEdit::Define(with_former_patterns)]);
        commands.push(vec![MirrorEdit::Define(mirror)]);

        // A trial on a copy keeps a refusal or an exceeded budget from leaving only some of the topics.
        let mut copy = State::clone(state);
        for edits in &commands {
            floe_metadata::apply(&mut copy, self.command(name, edits.clone()))?;
        }
        drop(self.core.controller.admission.admit_change(state, &copy)?);

        let mut replaced = Vec::new();
        for edit in commands.iter().flatten() {
            if let MirrorEdit::DeleteTopic(topic_id) = edit {
                replaced.push(*topic_id);
            }
        }
        back_up_replaced(&self.core, &replaced).await?;

        for edits in commands {
            self.edit(name, edits).await?;
        }
        Ok(())
    }

    /// Confirmed metadata of a cluster whose feature level has mirrors.
    pub(super) async fn at_level(&self) -> Result<std::sync::Arc<State>, Error> {
        let state = self.core.confirmed_metadata().await?;

        if state.level() < Level::MIRRORS {
            return Err(Error::invalid_request(
                "mirrors require feature level 15; upgrade all nodes, and run floe cluster upgrade",
            ));
        }
        Ok(state)
    }

    /// The edits that make a local topic follow the candidate. With `replaces`, one that exists is deleted first.
    async fn edits_for(
        &self,
        state: &State,
        name: &MirrorName,
        candidate: &Candidate,
        replaces: bool,
    ) -> Result<Vec<MirrorEdit>, Error> {
        let topic = &candidate.name;

        Ok(match local_topic(state, name, candidate) {
            LocalTopic::None => vec![self.creation(candidate, None)?],
            LocalTopic::Mirrored(id) | LocalTopic::Origin(id) | LocalTopic::Unrelated(id)
                if replaces =>
            {
                let creation = self.creation(candidate, state.topic(&id))?;
                vec![MirrorEdit::DeleteTopic(id), creation]
            }
            LocalTopic::Mirrored(id) => {
                let record = state.mirrors().topic(&id);
                if record.is_some_and(|record| record.is_promoted()) {
                    return Err(Error::invalid_request(format!(
                        "the topic '{topic}' has left this mirror; to let it follow the source again, run floe mirror delete {name} first"
                    )));
                }
                Vec::new()
            }
            LocalTopic::Origin(topic_id) => {
                let at = candidate
                    .origin
                    .iter()
                    .flat_map(|origin| origin.cutover.clone())
                    .collect();
                vec![MirrorEdit::Resume {
                    topic_id,
                    source_id: candidate.source_id,
                    at,
                }]
            }
            LocalTopic::Unrelated(_) => {
                return Err(Error::invalid_request(format!(
                    "this cluster already has a topic '{topic}'; to delete its records and copy it, add --replace {topic}, or exclude it with '!{topic}'"
                )));
            }
        })
    }

    /// The edit that creates the candidate's copy. `former` is the local topic that it replaces.
    pub(super) fn creation(
        &self,
        candidate: &Candidate,
        former: Option<&Topic>,
    ) -> Result<MirrorEdit, Error> {
        let configs = match former {
            Some(former) => replacement_settings(&self.core.metadata.state(), former, candidate),
            None => candidate.settings.configs.clone(),
        };
        let plan = TopicPlan {
            name: candidate.name.clone(),
            partitions: Some(candidate.partitions),
            replication: former.map(|topic| topic.replication),
            nodes: None,
            configs,
        };

        let topic_id = TopicId(self.core.env.rng.bytes16());
        let (topic, nodes) = match self.topics.creation(topic_id, plan, false)? {
            Command::CreateTopic(topic) => (topic, None),
            Command::CreateTopicAt { topic, nodes } => (topic, Some(nodes)),
            _ => return Err(Error::Internal),
        };

        Ok(MirrorEdit::CreateTopic {
            topic,
            nodes,
            source_id: candidate.source_id,
        })
    }
}
