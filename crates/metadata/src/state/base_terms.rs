//! Lets the leader epochs of a re-created topic start above those of the deleted topic (ADR 68).
//!
//! Kafka clients track epochs by topic name. They ignore a lower epoch, and keep their position at an equal one.
//!
//! Invariants:
//! - A topic's base term never changes, because all founders of a partition must start in the same term.
//! - At most [`NAMES_MAX`] deleted names are kept. Beyond that, one term stands for all names.

use floe_model::{Level, Term, TopicId, TopicName};
use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};

use crate::{State, Topic};

/// Keeps short-lived topics from growing the metadata forever. Beyond it, new names merely start at a higher epoch.
const NAMES_MAX: usize = 1024;
/// The allowance for elections that were not reported before the deletion.
const UNREPORTED_TERMS: u64 = 16;
/// A partition whose term passes a multiple of this counts as repaired (ADR 62), so no base term lies shortly below one.
const HISTORY_TERMS: u64 = 50_000;
/// A name that reaches this term starts again, so that its partitions never run out of 32-bit epochs.
const BASE_MAX: u64 = 1 << 30;

/// The terms in which partitions start. It is empty below feature level 11.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BaseTerms {
    /// The existing topics whose base term is not 0.
    of_topics: RedBlackTreeMapSync<TopicId, u64>,
    /// The base term for the next topic of each deleted name.
    of_deleted: RedBlackTreeMapSync<TopicName, u64>,
    /// The base term for all other names.
    of_forgotten: u64,
}

impl State {
    /// The term before the first election in each partition of a topic, including partitions that are added later.
    #[must_use]
    pub fn base_term(&self, topic_id: &TopicId) -> Term {
        Term(
            self.base_terms
                .of_topics
                .get(topic_id)
                .copied()
                .unwrap_or(0),
        )
    }

    /// The base term for the next topic with this name.
    #[must_use]
    pub fn next_base_term(&self, name: &TopicName) -> Term {
        let terms = &self.base_terms;
        Term(*terms.of_deleted.get(name).unwrap_or(&terms.of_forgotten))
    }

    /// Fixes the base term of a new topic.
    pub(crate) fn set_base_term(&mut self, topic: &Topic, base: Term) {
        let terms = &mut self.base_terms;
        terms.of_deleted.remove_mut(&topic.name);
        if base > Term(0) {
            terms.of_topics.insert_mut(topic.topic_id, base.0);
        }
    }

    /// Remembers how far the epochs of a deleted topic have come.
    pub(crate) fn retire_terms(&mut self, topic: &Topic) {
        if self.level() < Level::TOPIC_DEFAULTS {
            return;
        }
        let leaders = topic
            .partitions
            .iter()
            .filter_map(|one| one.replica_set.leader);
        let reached = leaders.fold(self.base_term(&topic.topic_id), |max, it| {
            max.max(it.epoch.term())
        });
        let terms = &mut self.base_terms;
        terms.of_topics.remove_mut(&topic.topic_id);
        if terms.of_deleted.size() >= NAMES_MAX {
            let forgotten = std::mem::take(&mut terms.of_deleted);
            terms.of_forgotten = forgotten
                .values()
                .copied()
                .fold(terms.of_forgotten, u64::max);
        }
        terms
            .of_deleted
            .insert_mut(topic.name.clone(), base_above(reached));
    }
}

fn base_above(reached: Term) -> u64 {
    match reached.0 + UNREPORTED_TERMS {
        BASE_MAX.. => 0,
        // At least four fifths of the interval remain for elections before the term passes the next multiple.
        base if base % HISTORY_TERMS > HISTORY_TERMS / 5 => base.next_multiple_of(HISTORY_TERMS),
        base => base,
    }
}
