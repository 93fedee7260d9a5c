//! Asks the nodes what they have of some Raft groups and whom they reach, and serves that request.
//!
//! Invariant: a log is reported only if its end is known. Any other counts as unusable, never as absent.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use floe_metadata::{NodeRegistration, Replica, State};
use floe_model::{NodeId, NodeUuid, Offset, RaftGroupId, Term};
use floe_raft::{RaftGroup, RoleState, Voter, survivor};
use floe_rpc::{ClusterReply, ClusterRequest, ReplicaSurvey, SurveyedLog, SurveyedReplica};
use futures::future::join_all;

use crate::core::Core;

/// How long a node may take to answer.
const ANSWER: Duration = Duration::from_secs(2);
/// How many groups one request names, so that the response fits a control message.
const GROUPS_MAX: usize = 1000;

/// The answers of the members that run on their registered disks.
pub(super) struct Survey {
    answers: BTreeMap<NodeId, NodeAnswer>,
}

#[derive(Default)]
struct NodeAnswer {
    contacts: BTreeSet<(NodeId, NodeUuid)>,
    replicas: BTreeMap<RaftGroupId, SurveyedReplica>,
}

impl Survey {
    /// Asks every member whose disk is not retired about its replicas of `groups`.
    pub(super) async fn take(core: &Core, state: &State, groups: &[RaftGroupId]) -> Self {
        let members = state.nodes().map(|node| &node.registration);
        let members = members.filter(|member| !state.is_retired(&member.node_uuid));

        let asked = members.map(|member| async move {
            let is_hosted = |group: &RaftGroupId| {
                let set = state.replica_set(*group);
                set.is_some_and(|set| set.kept_on(member.node_id).is_some())
            };
            let hosted: Vec<_> = groups.iter().copied().filter(is_hosted).collect();
            Some((member.node_id, ask(core, member, &hosted).await?))
        });

        let answers = join_all(asked).await;
        Self {
            answers: answers.into_iter().flatten().collect(),
        }
    }

    pub(super) fn has_answered(&self, node: NodeId) -> bool {
        self.answers.contains_key(&node)
    }

    /// The disks on which a node is running, according to any member.
    pub(super) fn disks_of(&self, node: NodeId) -> BTreeSet<NodeUuid> {
        let contacts = self.answers.values().flat_map(|answer| &answer.contacts);
        let of_node = contacts.filter(|(peer, _)| *peer == node);
        of_node.map(|(_, disk)| *disk).collect()
    }

    /// What a node has of the replica that the metadata assigns to it, or `None` if it has not answered.
    pub(super) fn replica(
        &self,
        group: RaftGroupId,
        assigned: &Replica,
    ) -> Option<&SurveyedReplica> {
        let surveyed = self.answers.get(&assigned.node_id)?.replicas.get(&group)?;

        Some(match surveyed {
            // An earlier replica has left the group, and only awaits its deletion.
            SurveyedReplica::Stored(log) if log.replica != assigned.replica_id => {
                &SurveyedReplica::Absent
            }
            _ => surveyed,
        })
    }
}

async fn ask(core: &Core, member: &NodeRegistration, groups: &[RaftGroupId]) -> Option<NodeAnswer> {
    let mut answer = NodeAnswer::default();
    let mut rest = groups;

    loop {
        let (page, later) = rest.split_at(rest.len().min(GROUPS_MAX));
        let request = ClusterRequest::SurveyReplicas {
            groups: page.to_vec(),
        };
        let reply = core
            .raft
            .cluster_call(member.node_id, request, ANSWER)
            .await;
        let Ok(ClusterReply::Survey(survey)) = reply else {
            return None;
        };
        if survey.node_uuid != member.node_uuid {
            return None;
        }

        answer.contacts.extend(survey.contacts);
        answer
            .replicas
            .extend(page.iter().copied().zip(survey.replicas));
        if later.is_empty() {
            return Some(answer);
        }
        rest = later;
    }
}

/// Serves a survey.
pub(crate) fn answer(core: &Core, groups: &[RaftGroupId]) -> ReplicaSurvey {
    let dialed = core.peers().into_iter();
    let dialed = dialed.filter_map(|peer| core.raft.process_at(peer));
    let contacts = dialed
        .chain(core.raft.inbound_peers())
        .filter(|process| core.is_alive(process.node_id))
        .map(|process| (process.node_id, process.node_uuid));

    let state = core.metadata.state();
    let withheld = core.withheld_replicas();
    let replicas = groups.iter().take(GROUPS_MAX);
    let replicas = replicas.map(|&group| describe(core, &state, group, withheld.contains(&group)));

    ReplicaSurvey {
        node_uuid: core.process.identity.node_uuid,
        contacts: contacts.collect(),
        replicas: replicas.collect(),
    }
}

fn describe(core: &Core, state: &State, group: RaftGroupId, is_withheld: bool) -> SurveyedReplica {
    let raft = core.raft.group(group);
    let raft = raft.filter(|raft| raft.role().state != RoleState::Stopped);

    // A repaired replica is withheld while it waits for its peers, but an open one has a known end.
    if is_withheld && raft.is_none() {
        return SurveyedReplica::Unusable;
    }
    let Some(log) = core.journal.group(group) else {
        return SurveyedReplica::Absent;
    };
    let Ok(replica) = survivor::replica_of(&log) else {
        return SurveyedReplica::Unusable;
    };
    if log.is_damaged().is_some() || log.awaits_healing() {
        return SurveyedReplica::Unusable;
    }
    let Some(last_log_id) = survivor::last_entry(&log) else {
        return SurveyedReplica::Absent;
    };

    // A recovery aborts the open transactions, although their commits may have been acknowledged.
    let partition = core.partitions.by_group(group);
    let stable_end = partition.map_or(Offset::ZERO, |partition| partition.last_stable_offset());

    let ids_of = |voters: &Vec<Voter>| voters.iter().map(|voter| voter.replica_id).collect();
    let voter_sets = raft.as_ref().map(RaftGroup::voter_sets).unwrap_or_default();
    let role = raft.map(|raft| raft.role().state);

    let surveyed = SurveyedLog {
        replica,
        term: survivor::term_of(&log),
        last_log_id,
        end: survivor::end_offset(&log),
        confirmed_end: stable_end.max(log.compacted_end().unwrap_or_default()),
        last_appended_at_ms: log.last_appended_at_ms(),
        voter_sets: voter_sets.iter().map(ids_of).collect(),
        is_leader: matches!(role, Some(RoleState::Leader { .. } | RoleState::Fenced)),
        is_rejoining: core.raft.is_rejoining(group),
    };
    unless_voters_unknown(
        surveyed,
        state.recovery(group).map(|recovery| recovery.term),
    )
}

/// A replica reports no voters while it is closed, and for a moment after it has opened. It would then seem unable to
/// win an election, even as the only voter of a recovered group. Only a log that awaits a takeover needs no voters.
fn unless_voters_unknown(log: SurveyedLog, recovery_term: Option<Term>) -> SurveyedReplica {
    let awaits_takeover = recovery_term.is_some_and(|term| log.last_log_id.term < term);
    if log.voter_sets.is_empty() && !awaits_takeover {
        return SurveyedReplica::Unusable;
    }

    SurveyedReplica::Stored(log)
}

#[cfg(test)]
mod tests {
    use floe_model::{LogId, LogIndex, ReplicaId};

    use super::*;

    #[test]
    fn a_first_voter_is_not_judged_until_its_voters_are_known() {
        let recovery_term = Term(1_000_002);
        let is_judged = |term, voter_sets, recovery_term| {
            let log = SurveyedLog {
                replica: ReplicaId(1),
                term,
                last_log_id: LogId {
                    term,
                    index: LogIndex(5),
                },
                end: Offset(0),
                confirmed_end: Offset(0),
                last_appended_at_ms: 0,
                voter_sets,
                is_leader: false,
                is_rejoining: false,
            };
            unless_voters_unknown(log, recovery_term) != SurveyedReplica::Unusable
        };

        assert!(is_judged(Term(2), Vec::new(), Some(recovery_term)));

        // After the takeover, its node may or may not know that the recovery has ended.
        assert!(!is_judged(recovery_term, Vec::new(), Some(recovery_term)));
        assert!(!is_judged(recovery_term, Vec::new(), None));
        assert!(is_judged(recovery_term, vec![vec![ReplicaId(1)]], None));
    }
}
