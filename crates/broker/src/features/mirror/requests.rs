//! Serves the operator's requests about existing mirrors, on any node.

use std::sync::Arc;

use floe_metadata::{Mirror, MirrorEdit, MirroredTopic, Promotion, State, Topic, TopicPhase};
use floe_model::{MirrorName, TopicName};
use floe_rpc::{MirrorAction, MirrorNotes, MirrorOutcome, MirrorPhase, MirrorStatus, MirrorTopic};
use futures::future::join_all;

use super::Mirroring;
use super::addition::Addition;
use super::peers::{Progresses, partitions_of};
use super::plan::merge_ends;
use crate::error::Error;

impl Mirroring {
    pub(crate) async fn change(
        self: &Arc<Self>,
        name: MirrorName,
        action: MirrorAction,
    ) -> Result<MirrorOutcome, Error> {
        let state = self.at_level().await?;
        if !matches!(action, MirrorAction::Add { .. }) && state.mirrors().get(&name).is_none() {
            return Err(Error::invalid_request(format!(
                "there is no mirror '{name}'"
            )));
        }

        let named = |topics: &[TopicName]| {
            topics
                .iter()
                .map(|topic| own_topic(&state, &name, topic))
                .collect::<Result<Vec<_>, _>>()
        };
        let edits = match action {
            MirrorAction::Add {
                topics,
                groups,
                rate,
                replace,
            } => {
                let addition = Addition {
                    topics,
                    groups,
                    rate,
                    replace,
                };
                let report = Box::pin(self.add(&name, addition)).await?;
                return Ok(MirrorOutcome::Added(report));
            }
            MirrorAction::CopyGroup(group) => {
                return Box::pin(self.copy_group(&name, &group)).await;
            }
            MirrorAction::Verify { topics, id } => {
                self.begin_verification(&state, &named(&topics)?, id).await;
                Vec::new()
            }
            MirrorAction::Promote {
                topics,
                idle_ms,
                timeout_ms,
            } => {
                let topics = named(&topics)?;
                Box::pin(self.promotion(&state, &name, &topics, idle_ms, timeout_ms)).await?
            }
            MirrorAction::FailOver(topics) => {
                self.failover(&state, &name, &named(&topics)?).await?
            }
            MirrorAction::Delete => vec![MirrorEdit::Delete],
            MirrorAction::Refresh => return Box::pin(self.refresh(&name)).await,
        };

        self.edit(&name, edits).await.map(|()| MirrorOutcome::Done)
    }

    /// Returns the edits that begin a promotion, if the topics are ready for it.
    async fn promotion(
        &self,
        state: &State,
        name: &MirrorName,
        topics: &[&Topic],
        idle_ms: u32,
        timeout_ms: u32,
    ) -> Result<Vec<MirrorEdit>, Error> {
        if idle_ms >= timeout_ms {
            return Err(Error::invalid_request(
                "the timeout of a promotion must exceed its idle time",
            ));
        }
        self.check_readiness(state, name, topics, timeout_ms)
            .await?;

        let promotion = Promotion {
            id: self.core.env.rng.next_u64(),
            since_ms: self.core.clock.wall_ms(),
            idle_ms,
            timeout_ms,
        };
        let begin = |topic: &&Topic| MirrorEdit::BeginPromotion(topic.topic_id, promotion);
        Ok(topics.iter().map(begin).collect())
    }

    pub(crate) async fn status(&self) -> Result<Vec<MirrorStatus>, Error> {
        self.core.check_serving_metadata()?;

        // Without a controller, the local metadata must do.
        let confirmed = self.core.confirmed_metadata().await;
        let state = confirmed.unwrap_or_else(|_| self.core.metadata.state());

        let mut statuses = Vec::new();
        for name in state.mirrors().names() {
            if let Some(mirror) = state.mirrors().get(name) {
                statuses.push(self.status_of(&state, name, mirror));
            }
        }
        Ok(join_all(statuses).await)
    }

    /// Combines the metadata with what the leaders and the controller report.
    async fn status_of(&self, state: &State, name: &MirrorName, mirror: &Mirror) -> MirrorStatus {
        let (progress, mut notes, stranded) = tokio::join!(
            self.progress_of(state, name),
            self.controller_notes(name),
            self.stranded_ends(state, name)
        );
        merge_ends(&mut notes.source_ends, stranded.ends);

        let mut topics: Vec<_> = state
            .mirrored_topics(name)
            .map(|(topic, record)| describe(topic, record, &progress, &notes))
            .collect();
        topics.sort_by(|one, other| one.name.cmp(&other.name));

        let mut problems = notes.problems;
        problems.extend(notes.offsets_problem);
        let unknown = stranded.problem.filter(|text| !problems.contains(text));
        problems.extend(unknown);

        MirrorStatus {
            name: name.clone(),
            topic_patterns: mirror.topics.iter().cloned().collect(),
            group_patterns: mirror.groups.iter().cloned().collect(),
            rate: mirror.rate,
            at_ms: self.core.clock.wall_ms(),
            offsets_read_at_ms: notes.offsets_read_at_ms,
            missing_acls: notes.missing_acls,
            problems,
            topics,
        }
    }
}

fn own_topic<'a>(
    state: &'a State,
    mirror: &MirrorName,
    name: &TopicName,
) -> Result<&'a Topic, Error> {
    if let Some(topic) = state.topic_named(name)
        && let Some(record) = state.mirrors().topic(&topic.topic_id)
        && record.mirror.as_ref() == Some(mirror)
    {
        return Ok(topic);
    }

    Err(Error::invalid_request(format!(
        "the mirror '{mirror}' has no topic '{name}'"
    )))
}

fn describe(
    topic: &Topic,
    record: &MirroredTopic,
    progress: &Progresses,
    notes: &MirrorNotes,
) -> MirrorTopic {
    // Partitions that were added after the promotion were never mirrored.
    let count = record.cutover().map_or(usize::MAX, <[_]>::len);
    let partitions: Vec<_> = partitions_of(topic)
        .take(count)
        .map(|(key, _)| progress.get(&key).cloned())
        .collect();

    // The controller and the leaders read the source's ends at different times, so the higher one counts.
    let mut source_ends = notes
        .source_ends
        .get(&topic.topic_id)
        .cloned()
        .unwrap_or_default();
    source_ends.resize(source_ends.len().max(partitions.len()), None);
    for (end, of_leader) in source_ends.iter_mut().zip(&partitions) {
        if let Some(progress) = of_leader
            && progress.reached_at_ms.is_some()
        {
            *end = (*end).max(progress.source_end);
        }
    }

    let phase = match record.phase {
        TopicPhase::Mirroring { .. } => MirrorPhase::Mirroring,
        TopicPhase::Promoting(_) => MirrorPhase::Promoting,
        TopicPhase::Promoted {
            is_forced: false, ..
        } => MirrorPhase::Promoted,
        TopicPhase::Promoted {
            is_forced: true, ..
        } => MirrorPhase::FailedOver,
    };
    let failed_promotion = match &record.phase {
        TopicPhase::Mirroring { failed_promotion } => failed_promotion.clone(),
        TopicPhase::Promoting(_) | TopicPhase::Promoted { .. } => None,
    };

    MirrorTopic {
        name: topic.name.clone(),
        phase,
        failed_promotion,
        cutover: record.cutover().map(<[_]>::to_vec),
        source_ends,
        partitions,
    }
}
