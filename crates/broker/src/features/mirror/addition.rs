//! Creates a mirror, and adds topics to it.
//!
//! Invariant: nothing is created unless the source can be read, and all commands succeed on a copy of the metadata.

use std::collections::BTreeSet;
use std::time::Duration;

use floe_metadata::{Command, Mirror, MirrorEdit, State};
use floe_model::{Level, MirrorName, TopicId, TopicName, matches_any};
use floe_rpc::SourceReport;

use super::Mirroring;
use super::plan::Candidate;
use crate::error::Error;
use crate::features::topics::creation::TopicPlan;

/// With this many topics, a command fits into a control message.
const TOPICS_PER_COMMAND: usize = 100;

/// The fields of [`floe_rpc::MirrorAction::Add`].
pub(super) struct Addition {
    pub(super) topics: Vec<String>,
    pub(super) groups: Option<Vec<String>>,
    pub(super) rate: Option<u64>,
    pub(super) replace: Vec<TopicName>,
}

/// What a local topic of the same name means for a topic of the source.
pub(super) enum Namesake {
    None,
    /// It belongs to this mirror.
    Mirrored(TopicId),
    /// The source's topic was promoted from a mirror of it.
    Origin(TopicId),
    Unrelated(TopicId),
}

pub(super) fn namesake(state: &State, name: &MirrorName, candidate: &Candidate) -> Namesake {
    let Some(id) = state.topic_named(&candidate.name).map(|it| it.topic_id) else {
        return Namesake::None;
    };
    match state.mirrors().topic(&id) {
        Some(record) if record.mirror.as_ref() == Some(name) => Namesake::Mirrored(id),
        _ if candidate
            .origin
            .as_ref()
            .is_some_and(|it| it.topic_id == id) =>
        {
            Namesake::Origin(id)
        }
        _ => Namesake::Unrelated(id),
    }
}

impl Mirroring {
    pub(super) async fn add(
        &self,
        name: &MirrorName,
        addition: Addition,
    ) -> Result<SourceReport, Error> {
        let (link, state) = (self.link(name)?, self.at_level().await?);
        let layout = link.layout(&state, Duration::ZERO).await?;
        if state
            .formation()
            .is_some_and(|it| it.cluster_id.to_string() == layout.cluster_id)
        {
            return Err(Error::invalid_request(format!(
                "the source '{name}' is this cluster"
            )));
        }
        let mut mirror = state
            .mirrors()
            .get(name)
            .cloned()
            .unwrap_or_else(|| Mirror {
                source_cluster: layout.cluster_id.clone(),
                groups: ["*".to_owned()].into(),
                ..Mirror::default()
            });
        mirror.topics.extend(addition.topics.iter().cloned());
        mirror.groups = addition.groups.map_or(mirror.groups, BTreeSet::from_iter);
        mirror.rate = addition.rate.or(mirror.rate).filter(|it| *it > 0);
        let candidates = link
            .candidates(&layout, |it| matches_any(&addition.topics, it.as_str()))
            .await?;
        let groups = Vec::from_iter(mirror.groups.iter().cloned());
        let report = self
            .examine(&link, &layout, &candidates, (&addition.topics, &groups))
            .await?;
        if let Some(blocker) = report
            .problems
            .iter()
            .find(|it| it.is_blocking && it.kind != "group")
        {
            return Err(Error::invalid_request(blocker.text.clone()));
        }
        if let Some(topic) = addition
            .replace
            .iter()
            .find(|it| !report.topics.contains(it))
        {
            return Err(Error::invalid_request(format!(
                "the topic '{topic}' cannot be replaced, because it is not among the selected topics of the source"
            )));
        }
        let mut commands = vec![Vec::new()];
        for part in candidates.chunks(TOPICS_PER_COMMAND) {
            let mut edits = Vec::new();
            for candidate in part {
                edits.extend(
                    self.edits_for(
                        &state,
                        name,
                        candidate,
                        addition.replace.contains(&candidate.name),
                    )
                    .await?,
                );
            }
            commands.push(edits);
        }
        self.define(&state, name, mirror, commands).await?;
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
            .map(|it| it.topics.clone())
            .unwrap_or_default();
        commands[0].push(MirrorEdit::Define(Mirror {
            topics: known,
            ..mirror.clone()
        }));
        commands.push(vec![MirrorEdit::Define(mirror)]);
        let mut copy = State::clone(state);
        for edits in &commands {
            floe_metadata::apply(&mut copy, self.command(name, edits.clone()))?;
        }
        drop(self.core.controller.admission.admit_change(state, &copy)?);
        for edits in commands {
            self.edit(name, edits).await?;
        }
        Ok(())
    }

    /// Confirmed metadata of a cluster whose feature level has mirrors.
    pub(super) async fn at_level(&self) -> Result<std::sync::Arc<State>, Error> {
        self.core.await_automatic_level(Level::MIRRORS).await;
        let state = self.core.confirmed_metadata().await?;
        match state.level() >= Level::MIRRORS {
            true => Ok(state),
            false => Err(Error::invalid_request(
                "mirrors require feature level 15; upgrade all nodes, and run floe cluster upgrade",
            )),
        }
    }

    async fn edits_for(
        &self,
        state: &State,
        name: &MirrorName,
        candidate: &Candidate,
        replaces: bool,
    ) -> Result<Vec<MirrorEdit>, Error> {
        Ok(match namesake(state, name, candidate) {
            Namesake::None => vec![self.creation(candidate).await?],
            Namesake::Mirrored(id) | Namesake::Origin(id) | Namesake::Unrelated(id) if replaces => {
                vec![MirrorEdit::DeleteTopic(id), self.creation(candidate).await?]
            }
            Namesake::Mirrored(id)
                if state
                    .mirrors()
                    .topic(&id)
                    .is_some_and(|it| it.is_promoted()) =>
            {
                let topic = &candidate.name;
                return Err(Error::invalid_request(format!(
                    "the topic '{topic}' has left this mirror; to let it follow the source again, run floe mirror delete {name} first"
                )));
            }
            Namesake::Mirrored(_) => Vec::new(),
            Namesake::Origin(topic_id) => {
                let at = candidate
                    .origin
                    .iter()
                    .flat_map(|it| it.cutover.clone())
                    .collect();
                vec![MirrorEdit::Resume {
                    topic_id,
                    source_id: candidate.source_id,
                    at,
                }]
            }
            Namesake::Unrelated(_) => {
                let topic = &candidate.name;
                return Err(Error::invalid_request(format!(
                    "this cluster already has a topic '{topic}'; to delete its records and copy it, add --replace {topic}"
                )));
            }
        })
    }

    pub(super) async fn creation(&self, candidate: &Candidate) -> Result<MirrorEdit, Error> {
        let plan = TopicPlan {
            name: candidate.name.clone(),
            partitions: Some(candidate.partitions),
            replication: None,
            nodes: None,
            configs: candidate.configs.clone(),
        };
        let (topic, nodes) = match self
            .topics
            .creation(TopicId(self.core.env.rng.bytes16()), plan, false)
            .await?
        {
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
