//! Applies the changes of mirrors.
//!
//! Invariants:
//! - A topic is created and marked as mirrored by the same command, so it never accepts a local record before.
//! - Only a mirror without topics that follow it is deleted.

use std::collections::BTreeMap;
use std::sync::Arc;

use floe_model::{Level, MirrorName, NodeId, Offset, TopicId};
use serde::{Deserialize, Serialize};

use super::{Change, Reach, topics};
use crate::{
    MetadataEffect, MetadataRefusal, Mirror, MirroredTopic, NewTopic, Promotion, State, TopicPhase,
};

/// Every mirror is stored on every node, so the number of mirrors and the size of each are limited.
const MIRRORS_MAX: usize = 16;
/// With [`PATTERN_BYTES_MAX`], this keeps the patterns of a mirror below 512 KiB.
const PATTERNS_MAX: usize = 2_000;
/// Room for the longest topic name, which has 249 bytes.
const PATTERN_BYTES_MAX: usize = 255;

/// One change of a mirror. Variants are stored in the log, so they may only be appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorEdit {
    /// Creates the mirror, or replaces its patterns and rate.
    Define(Mirror),
    /// Creates a topic that follows the source.
    CreateTopic {
        /// The topic.
        topic: NewTopic,
        /// Its replica assignment, unless that is chosen automatically.
        nodes: Option<Vec<Vec<NodeId>>>,
        /// Its id at the source.
        source_id: Option<TopicId>,
    },
    /// Makes an existing topic follow the source, which has once been its mirror.
    Resume {
        /// The topic.
        topic_id: TopicId,
        /// Its id at the source.
        source_id: Option<TopicId>,
        /// The offset at which each partition must end.
        at: Vec<Offset>,
    },
    /// Deletes a topic, so that it can be copied again.
    DeleteTopic(TopicId),
    /// Copies settings and added partitions, unless the topic was promoted.
    Follow {
        /// The topic.
        topic_id: TopicId,
        /// The new values.
        configs: BTreeMap<String, Option<String>>,
        /// The new number of partitions.
        partitions: Option<u32>,
    },
    /// Lets the producers of a topic wait for its promotion.
    BeginPromotion(TopicId, Promotion),
    /// Gives up a promotion for a reason.
    CancelPromotion(TopicId, Promotion, String),
    /// Completes a promotion, or without one, forces a failover.
    Promote(TopicId, Option<Promotion>),
    /// Stores where a generation has ended in each partition.
    RecordCutover(TopicId, u64, Vec<Offset>),
    /// Deletes the mirror.
    Delete,
}

fn refused(reason: impl Into<String>) -> MetadataRefusal {
    MetadataRefusal::Mirror {
        reason: reason.into(),
    }
}

pub(super) fn edit(
    state: &mut State,
    name: &MirrorName,
    edits: Vec<MirrorEdit>,
    at_ms: i64,
) -> Change {
    let (mut next, mut reach) = (state.clone(), Reach::Facts);
    for edit in edits {
        if !matches!(edit, MirrorEdit::Define(_)) && next.mirrors.get(name).is_none() {
            return Err(refused(format!("there is no mirror '{name}'")));
        }
        if apply(&mut next, name, edit, at_ms)? == Reach::Layout {
            reach = Reach::Layout;
        }
    }
    *state = next;
    Ok((MetadataEffect::Done, reach))
}

fn apply(
    state: &mut State,
    name: &MirrorName,
    edit: MirrorEdit,
    at_ms: i64,
) -> Result<Reach, MetadataRefusal> {
    match edit {
        MirrorEdit::Define(mirror) => define(state, name, mirror)?,
        MirrorEdit::CreateTopic {
            topic,
            nodes,
            source_id,
        } => {
            let topic_id = topic.topic_id;
            let listed = (name.clone(), topic.name.clone());
            if state.topic_named(&topic.name).is_some() {
                return Err(MetadataRefusal::TopicExists { name: topic.name });
            }

            topics::create(state, topic, nodes.as_deref())?;
            Arc::make_mut(&mut state.mirrors)
                .deleted
                .remove_mut(&listed);
            begin(state, name, (topic_id, source_id), None, at_ms);
            return Ok(Reach::Layout);
        }
        MirrorEdit::Resume {
            topic_id,
            source_id,
            at,
        } => {
            let topic = state
                .topic(&topic_id)
                .ok_or(MetadataRefusal::UnknownTopic { topic_id })?;
            let mirrored = state.mirrors.topic(&topic_id);
            if let Some(other) = mirrored.and_then(|it| it.mirror.as_ref()) {
                return Err(refused(format!(
                    "the topic '{}' belongs to the mirror '{other}'; delete that mirror first",
                    topic.name
                )));
            }

            begin(state, name, (topic_id, source_id), Some(at), at_ms);
        }
        MirrorEdit::DeleteTopic(topic_id) => return Ok(topics::delete(state, topic_id, at_ms)?.1),
        MirrorEdit::Follow {
            topic_id,
            configs,
            partitions,
        } => {
            if !record(state, name, topic_id)?.is_promoted() {
                return Ok(topics::alter_unchecked(state, topic_id, configs, partitions, None)?.1);
            }
        }
        MirrorEdit::Delete => delete(state, name)?,
        MirrorEdit::BeginPromotion(topic_id, _)
        | MirrorEdit::CancelPromotion(topic_id, ..)
        | MirrorEdit::Promote(topic_id, _)
        | MirrorEdit::RecordCutover(topic_id, ..) => {
            let mut topic = record(state, name, topic_id)?.clone();
            topic.phase = next_phase(&topic, edit)?;
            Arc::make_mut(&mut state.mirrors)
                .topics
                .insert_mut(topic_id, topic);
        }
    }

    Ok(Reach::Facts)
}

fn next_phase(topic: &MirroredTopic, edit: MirrorEdit) -> Result<TopicPhase, MetadataRefusal> {
    use {MirrorEdit as E, TopicPhase as P};

    Ok(match (edit, &topic.phase) {
        (E::BeginPromotion(_, promotion), P::Mirroring { .. }) => P::Promoting(promotion),
        (E::CancelPromotion(_, meant, reason), P::Promoting(it)) if meant == *it => P::Mirroring {
            failed_promotion: Some(reason),
        },
        (E::Promote(_, Some(meant)), P::Promoting(it)) if meant == *it => P::Promoted {
            is_forced: false,
            cutover: None,
        },
        (E::Promote(_, Some(_)), P::Mirroring { .. } | P::Promoting(_)) => {
            return Err(refused("the promotion has been given up"));
        }
        (E::Promote(_, None), P::Mirroring { .. } | P::Promoting(_)) => P::Promoted {
            is_forced: true,
            cutover: None,
        },
        (
            E::RecordCutover(_, generation, offsets),
            &P::Promoted {
                is_forced,
                cutover: None,
            },
        ) if generation == topic.generation => P::Promoted {
            is_forced,
            cutover: Some(offsets),
        },
        // A repeated or outdated step changes nothing.
        (_, phase) => phase.clone(),
    })
}

fn record<'a>(
    state: &'a State,
    name: &MirrorName,
    topic_id: TopicId,
) -> Result<&'a MirroredTopic, MetadataRefusal> {
    let record = state
        .mirrors
        .topic(&topic_id)
        .filter(|it| it.mirror.as_ref() == Some(name));
    record.ok_or(MetadataRefusal::UnknownTopic { topic_id })
}

fn define(state: &mut State, name: &MirrorName, mirror: Mirror) -> Result<(), MetadataRefusal> {
    let mut patterns = mirror.topics.iter().chain(&mirror.groups);
    if patterns.clone().count() > PATTERNS_MAX
        || patterns.any(|it| !(1..=PATTERN_BYTES_MAX).contains(&it.len()))
    {
        return Err(refused(format!(
            "a mirror has at most {PATTERNS_MAX} patterns, each of 1 to {PATTERN_BYTES_MAX} bytes"
        )));
    }
    match state.mirrors.get(name) {
        Some(known) if known.source_cluster != mirror.source_cluster => Err(refused(format!(
            "the source '{name}' is now another cluster; fail over or delete its topics, and delete the mirror first"
        ))),
        None if state.mirrors.mirrors.size() >= MIRRORS_MAX => Err(refused(format!(
            "a cluster has at most {MIRRORS_MAX} mirrors"
        ))),
        Some(_) | None => {
            Arc::make_mut(&mut state.mirrors)
                .mirrors
                .insert_mut(name.clone(), mirror);
            Ok(())
        }
    }
}

fn begin(
    state: &mut State,
    name: &MirrorName,
    (topic_id, source_id): (TopicId, Option<TopicId>),
    resume_at: Option<Vec<Offset>>,
    since_ms: i64,
) {
    let mirrors = Arc::make_mut(&mut state.mirrors);
    mirrors.last_generation += 1;
    let topic = MirroredTopic {
        mirror: Some(name.clone()),
        source_id,
        generation: mirrors.last_generation,
        since_ms,
        resume_at,
        phase: TopicPhase::Mirroring {
            failed_promotion: None,
        },
        has_lost_origin: false,
    };
    mirrors.topics.insert_mut(topic_id, topic);

    if state.level() >= Level::MIRRORED_QUEUES {
        state.inherit_queues(topic_id);
    }
}

fn delete(state: &mut State, name: &MirrorName) -> Result<(), MetadataRefusal> {
    let mut mirrors = crate::Mirrors::clone(&state.mirrors);
    for (topic, record) in state.mirrored_topics(name) {
        if record.cutover().is_none() {
            return Err(refused(format!(
                "the topic '{}' still follows the mirror; promote it, fail it over or delete it first",
                topic.name
            )));
        }

        let detached = MirroredTopic {
            mirror: None,
            ..record.clone()
        };
        mirrors.topics.insert_mut(topic.topic_id, detached);
    }

    mirrors.deleted = mirrors
        .deleted
        .iter()
        .filter(|it| it.0 != *name)
        .cloned()
        .collect();

    mirrors.mirrors.remove_mut(name);
    state.mirrors = Arc::new(mirrors);
    Ok(())
}
