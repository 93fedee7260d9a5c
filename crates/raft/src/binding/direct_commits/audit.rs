//! Debug assertions that compare a run's count with the journal, the accepted replies and openraft's membership.
//!
//! A wrong count loses records only if several failures coincide, so tests would rarely notice it otherwise.
//!
//! Invariant: the caller holds the lock of a run that has not ended, so the vote and the membership cannot change.

use floe_model::{LogId, ReplicaId, Term};
use openraft::async_runtime::watch::WatchReceiver as _;

use super::positions::Positions;
use crate::replica::Replica;

/// Asserts that the run has counted only what each replica is known to have synced.
pub(super) fn check_positions(leader: &Replica, positions: &Positions, term: Term) {
    if !cfg!(debug_assertions) {
        return;
    }

    for position in positions.all() {
        let synced = synced(leader, position.replica, term);
        assert!(
            position.durable <= synced,
            "a run has counted an unconfirmed replica: {position:?} has only {synced:?}"
        );
    }
}

/// Asserts that a majority of every configuration has synced the entry `id`.
pub(super) fn check_commit(leader: &Replica, id: LogId) {
    if !cfg!(debug_assertions) {
        return;
    }

    let metrics = leader.raft.server_metrics();
    let stored = metrics.borrow_watched().membership_config.clone();
    let has_entry = |voter: &&u64| synced(leader, ReplicaId(**voter), id.term) >= Some(id);

    for voters in stored.membership().get_joint_config() {
        assert!(
            voters.iter().filter(has_entry).count() > voters.len() / 2,
            "a run has committed {id:?} without a majority of {voters:?}"
        );
    }
}

fn synced(leader: &Replica, replica: ReplicaId, term: Term) -> Option<LogId> {
    if replica == leader.spec.replica_id {
        leader.log.durable_log_id()
    } else {
        leader.acknowledged.end(replica, term)
    }
}
