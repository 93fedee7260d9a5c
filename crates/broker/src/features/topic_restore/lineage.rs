//! Works out which of the topics that have had a name continue an earlier one, because a restore has created them from it.
//!
//! Invariant: a successor whose plan or end is unknown never counts as one without further records.

use std::collections::BTreeSet;

use floe_metadata::{DeletedTopic, State, Topic};
use floe_model::{Offset, RaftGroupId, TopicId, TopicName};

use super::plan::Plan;
use crate::core::remote::store::BackupStore;

/// What relates a topic to its successors.
#[derive(Clone, Copy)]
pub(super) struct Identity {
    pub(super) topic_id: TopicId,
    /// The Raft group of partition 0, which a restore keeps unless it copies the objects.
    pub(super) first_group: Option<RaftGroupId>,
}

/// One of the topics that have had the name.
pub(super) struct Holder {
    pub(super) identity: Identity,
    /// `None` while the topic exists.
    pub(super) deletion: Option<DeletedTopic>,
    /// The topic from whose backup it was restored, if its plan says so.
    source_id: Option<TopicId>,
    /// Where its partitions ended just after its restore, if that is known.
    restored_ends: Option<Vec<Offset>>,
}

/// The topics of one name that the metadata remembers, oldest first.
pub(super) struct Lineage {
    holders: Vec<Holder>,
}

impl Identity {
    pub(super) fn of(topic: &Topic) -> Self {
        Self {
            topic_id: topic.topic_id,
            first_group: topic.partitions.first().map(|it| it.replica_set.raft_group),
        }
    }

    fn of_deleted(topic: &DeletedTopic) -> Self {
        Self {
            topic_id: topic.topic_id,
            first_group: topic.partitions.first().map(|it| it.raft_group),
        }
    }
}

impl Holder {
    async fn read(
        state: &State,
        store: BackupStore<'_>,
        identity: Identity,
        deletion: Option<DeletedTopic>,
    ) -> Self {
        let mut holder = Self {
            identity,
            deletion,
            source_id: None,
            restored_ends: None,
        };

        let restore = state
            .restores()
            .plans()
            .find(|(id, _)| *id == identity.topic_id);
        let Some((_, location)) = restore else {
            return holder;
        };

        match Plan::read(store, location).await {
            Ok(plan) => {
                let ends = plan.report.partitions.iter().map(|it| it.end_offset);
                holder.restored_ends = Some(ends.collect());
                holder.source_id = plan.origin.map(|origin| origin.topic_id);
            }
            Err(error) => tracing::info!(%error, "could not read the plan of an earlier restore"),
        }
        holder
    }

    /// How many offsets each partition got between the topic's restore and its deletion, if all of that is known.
    pub(super) fn added_offsets(&self) -> Option<Vec<u64>> {
        let restored_ends = self.restored_ends.as_ref()?;
        let partitions = self.deletion.as_ref()?.partitions.iter().enumerate();

        partitions
            .map(|(index, partition)| {
                let restored_end = restored_ends.get(index).unwrap_or(&Offset::ZERO);
                u64::try_from(partition.end?.0 - restored_end.0).ok()
            })
            .collect()
    }
}

impl Lineage {
    pub(super) async fn read(state: &State, store: BackupStore<'_>, name: &TopicName) -> Self {
        let mut known = Vec::new();
        for topic in state.deletions().deleted().filter(|it| it.name == *name) {
            known.push((Identity::of_deleted(topic), Some(topic.clone())));
        }
        known.extend(state.topic_named(name).map(|it| (Identity::of(it), None)));

        let mut holders = Vec::new();
        for (identity, deletion) in known {
            holders.push(Holder::read(state, store, identity, deletion).await);
        }
        Self { holders }
    }

    /// The later topics that were restored from `topic`, from one of its predecessors, or from each other.
    pub(super) fn successors(&self, topic: &Topic) -> Vec<&Holder> {
        let first = Identity::of(topic);
        let is_first = |holder: &Holder| holder.identity.topic_id == first.topic_id;
        let start = self.holders.iter().position(is_first);

        let mut related = BTreeSet::from([first.topic_id]);
        let mut successors = Vec::new();
        for holder in &self.holders[start.map_or(0, |index| index + 1)..] {
            let has_related_source = holder.source_id.is_some_and(|id| related.contains(&id));
            if has_related_source || holder.identity.first_group == first.first_group {
                related.insert(holder.identity.topic_id);
                successors.push(holder);
            }
        }
        successors
    }

    /// The index of the candidate that a later topic continues, unless another candidate has had the name since.
    /// The `candidates` are sorted newest first.
    pub(super) fn continued(&self, candidates: &[Identity]) -> Option<usize> {
        let index_of = |id: TopicId| candidates.iter().position(|it| it.topic_id == id);
        let newest_first = self.holders.iter().rev();

        newest_first
            .take_while(|holder| index_of(holder.identity.topic_id).is_none())
            .find_map(|holder| {
                let group = holder.identity.first_group;
                let by_source = holder.source_id.and_then(index_of);
                by_source.or_else(|| candidates.iter().position(|it| it.first_group == group))
            })
    }
}

/// Whether a topic that was restored after the `saved` metadata is gone without a trace. It may have continued any other.
pub(super) fn has_forgotten_restore(state: &State, saved: &State) -> bool {
    let deleted = state.deletions().deleted().map(|topic| topic.topic_id);
    let earlier = saved.restores().plans().map(|(id, _)| id);
    let ended_earlier = earlier.filter(|id| !saved.restores().is_running(id));
    let explained: BTreeSet<TopicId> = deleted.chain(ended_earlier).collect();

    let restores = state.restores();
    restores.plans().any(|(id, _)| {
        let was_created = !restores.is_running(&id) && restores.failure(&id).is_none();
        was_created && state.topic(&id).is_none() && !explained.contains(&id)
    })
}
