//! The Raft terms that the metadata knows of.

use floe_metadata::{RaftGroupOwner, State};
use floe_model::{RaftGroupId, Term};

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
