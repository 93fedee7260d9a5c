//! Applies the steps by which a topic is closed, and then deleted, replaced or reopened (ADR 76).
//!
//! Invariants:
//! - A step that names an earlier closing of the topic has no effect.
//! - A topic that must not be deleted is not closed, and reopens if that became so during its closing.
//! - A replacement deletes the topic and reserves its name in one step.

use floe_model::TopicId;
use serde::{Deserialize, Serialize};

use super::{Change, Reach, RestoreStep, restores, topics};
use crate::{
    Closing, ClosingPurpose, FinalOffsets, MetadataEffect, MetadataRefusal, Settlement, State,
};

/// One step of a closing. Variants are stored in the log, so they may only be appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClosingStep {
    /// Closes the topic, unless it is closed for this purpose already.
    Begin(ClosingPurpose),
    /// Reports that the controller has done what it can.
    Settle {
        /// The closing.
        version: u64,
        /// What the topic has.
        offsets: FinalOffsets,
    },
    /// Deletes the settled topic, and begins a restore in its place.
    Replace {
        /// The closing.
        version: u64,
        /// The id that the restored topic gets.
        restored_id: TopicId,
        /// The first step of the restore.
        restore: Box<RestoreStep>,
    },
    /// Reopens a topic whose replacement has not arrived.
    Reopen {
        /// The closing.
        version: u64,
    },
}

pub(super) fn step(state: &mut State, topic_id: TopicId, step: ClosingStep, at_ms: i64) -> Change {
    let current = state.deletions.closing(&topic_id).cloned();

    match (step, current) {
        (ClosingStep::Begin(purpose), _) => begin(state, topic_id, purpose, at_ms),
        (ClosingStep::Settle { version, offsets }, Some(closing))
            if closing.version == version && closing.settled.is_none() =>
        {
            let settled = Settlement { at_ms, offsets };
            Ok(settle(state, topic_id, &closing, settled))
        }
        (
            ClosingStep::Replace {
                version,
                restored_id,
                restore,
            },
            Some(closing),
        ) if closing.version == version && closing.settled.is_some() => {
            let mut next = state.clone();
            topics::delete(&mut next, topic_id, at_ms)?;
            restores::step(&mut next, restored_id, *restore, at_ms)?;

            *state = next;
            Ok((MetadataEffect::Done, Reach::Layout))
        }
        (ClosingStep::Replace { .. }, _) => Err(refused(
            "the existing topic has changed during its replacement; try again",
        )),
        (ClosingStep::Reopen { version }, Some(closing)) if closing.version == version => {
            Ok(reopen(state, topic_id))
        }
        (ClosingStep::Settle { .. } | ClosingStep::Reopen { .. }, _) => {
            Ok((MetadataEffect::Done, Reach::Nothing))
        }
    }
}

fn refused(reason: &str) -> MetadataRefusal {
    MetadataRefusal::Restore {
        reason: reason.to_owned(),
    }
}

fn begin(state: &mut State, topic_id: TopicId, purpose: ClosingPurpose, at_ms: i64) -> Change {
    // A trial on a copy gives every refusal of the deletion.
    topics::delete(&mut state.clone(), topic_id, at_ms)?;

    let current = state.deletions.closing(&topic_id);
    let current = current.map(|closing| closing.purpose);
    if current == Some(purpose) {
        return Ok((MetadataEffect::Done, Reach::Nothing));
    }
    if current == Some(ClosingPurpose::Deletion) {
        return Err(refused("the existing topic is being deleted; try again"));
    }

    state.close_topic(topic_id, purpose);
    Ok((MetadataEffect::Done, Reach::Facts))
}

fn settle(
    state: &mut State,
    topic_id: TopicId,
    closing: &Closing,
    settled: Settlement,
) -> (MetadataEffect, Reach) {
    let at_ms = settled.at_ms;
    let topic = state.topic(&topic_id);
    let is_empty = topic.and_then(|topic| settled.offsets.count_in(topic)) == Some(0);

    let settled = Closing {
        settled: Some(settled),
        ..closing.clone()
    };
    state.deletions.closings.insert_mut(topic_id, settled);

    match closing.purpose {
        ClosingPurpose::Deletion => {
            topics::delete(state, topic_id, at_ms).unwrap_or_else(|_| reopen(state, topic_id))
        }
        ClosingPurpose::ReplacementIfEmpty if !is_empty => reopen(state, topic_id),
        ClosingPurpose::Replacement | ClosingPurpose::ReplacementIfEmpty => {
            (MetadataEffect::Done, Reach::Facts)
        }
    }
}

fn reopen(state: &mut State, topic_id: TopicId) -> (MetadataEffect, Reach) {
    state.deletions.closings.remove_mut(&topic_id);
    (MetadataEffect::Done, Reach::Facts)
}
