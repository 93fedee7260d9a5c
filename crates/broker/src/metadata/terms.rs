//! The Raft terms that the metadata knows of.

use floe_metadata::{RaftGroupOwner, State};
use floe_model::{LeaderEpoch, RaftGroupId, Term, TopicIdPartition, TopicName};
use floe_raft::survivor::{TERMS_AHEAD, history_of};

/// The allowance for elections that a backup does not know. A re-created topic starts above the same allowance.
const UNREPORTED_TERMS: u64 = 16;

/// The newest term of a Raft group that was reported to the metadata, and at least the group's base term.
pub(crate) fn newest_term(state: &State, group: RaftGroupId) -> Term {
    let set = state.replica_set(group);
    let led = set.and_then(|set| set.leader).map(|report| report.epoch);
    let changed = set.and_then(|set| set.membership.as_ref());
    let (coordinated, base) = match state.owner_of(group) {
        Some(RaftGroupOwner::Offsets(index)) => (state.offsets_partition(index), Term(0)),
        Some(RaftGroupOwner::Partition(key)) => (None, state.base_term(&key.topic_id)),
        Some(RaftGroupOwner::Metadata) | None => (None, Term(0)),
    };
    let newest = led
        .max(changed.map(|report| report.epoch))
        .max(coordinated.map(|partition| partition.coordinator_epoch));
    Term(newest.map_or(0, |epoch| epoch.0.unsigned_abs().into())).max(base)
}

/// The base term of a restored topic whose backup has `newest` as its newest term (ADR 80).
///
/// The restored logs continue [`TERMS_AHEAD`] later, which leaves room for the epochs of the topics that have had the name
/// since. If one of those was itself restored or repaired, the base term has to lie above it.
pub(crate) fn base_term_of_restore(state: &State, name: &TopicName, newest: Term) -> Term {
    let own = Term(newest.0 + UNREPORTED_TERMS);
    let of_name = state.next_base_term(name);

    if history_of(of_name) > history_of(own) {
        of_name
    } else {
        own
    }
}

/// Whether the partition was restored, and the epoch belongs to a topic that had its name between the deletion and the restore.
pub(crate) fn is_of_namesake(state: &State, key: &TopicIdPartition, epoch: LeaderEpoch) -> bool {
    if epoch.0 < 0 || !state.restores().is_restored(&key.topic_id) {
        return false;
    }

    // A partition that was added after the restore has founders, and uses these terms itself.
    let partition = state.partition(key);
    let is_restored = partition.is_some_and(|it| it.replica_set.founding.is_empty());
    let base = state.base_term(&key.topic_id);
    is_restored && (base.0 + 1..base.0 + TERMS_AHEAD).contains(&epoch.term().0)
}

/// Whether `epoch` is from before a restore that has returned every record, and no repair has followed that up to `current`.
pub(crate) fn precedes_complete_restore(
    state: &State,
    key: &TopicIdPartition,
    epoch: LeaderEpoch,
    current: LeaderEpoch,
) -> bool {
    if epoch.0 < 0 || state.kafka_ids().kafka_id(key.topic_id) == key.topic_id {
        return false;
    }

    let base = state.base_term(&key.topic_id);
    let unrepaired = base.0 + TERMS_AHEAD..base.0 + TERMS_AHEAD + TERMS_AHEAD / 2;
    epoch.term() <= base && unrepaired.contains(&current.term().0)
}
