//! Looks up a Raft group's voters, for a replica whose log has lost a change of the membership.

use floe_metadata::State;
use floe_model::{LogId, RaftGroupId, ReplicaId};
use floe_raft::{ReportedVoters, Voter};

/// The voters that a leader of `group` has reported last.
pub(crate) fn reported_voters(state: &State, group: RaftGroupId) -> Option<ReportedVoters> {
    let set = state.replica_set(group)?;
    let report = set.membership.as_ref()?;
    let locate = |id: &ReplicaId| {
        let replica = set
            .kept()
            .chain(&set.founding)
            .find(|one| one.replica_id == *id)?;
        Some(Voter {
            replica_id: replica.replica_id,
            node_id: replica.node_id,
            node_uuid: replica.node_uuid,
        })
    };
    Some(ReportedVoters {
        at: LogId {
            term: report.epoch.term(),
            index: report.log_index,
        },
        ids: report.voters.clone(),
        located: report.voters.iter().filter_map(locate).collect(),
    })
}
