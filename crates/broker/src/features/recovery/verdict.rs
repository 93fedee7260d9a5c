//! Decides from the replicas' own reports whether a Raft group has lost its majority, and which log is the best.
//!
//! The voters in the metadata may be outdated, so each replica is judged by the membership in its own log, as in an
//! election.
//!
//! Invariant: a group counts as lost only if every replica that is not on a retired disk has reported its log.

use floe_metadata::Replica;
use floe_model::{NodeId, ReplicaId, Term};
use floe_rpc::{RecoveryBlockers, SurveyedLog, SurveyedReplica};

/// A replica whose disk is not retired.
pub(super) struct Remaining<'a> {
    pub(super) replica: Replica,
    /// `None` if its node has not answered.
    pub(super) surveyed: Option<&'a SurveyedReplica>,
}

impl<'a> Remaining<'a> {
    fn log(&self) -> Option<&'a SurveyedLog> {
        match self.surveyed? {
            SurveyedReplica::Stored(log) => Some(log),
            SurveyedReplica::Absent | SurveyedReplica::Unusable => None,
        }
    }

    pub(super) fn is_absent(&self) -> bool {
        self.surveyed == Some(&SurveyedReplica::Absent)
    }
}

/// The surviving replica with the best log.
pub(super) struct Survivor<'a> {
    pub(super) node: NodeId,
    pub(super) log: &'a SurveyedLog,
}

/// Whether the usable replicas have a leader that can commit, or can elect one. `founders` decide if no replica has a log.
pub(super) fn can_continue(remaining: &[Remaining<'_>], founders: &[ReplicaId]) -> bool {
    let logs: Vec<_> = remaining.iter().filter_map(Remaining::log).collect();
    if logs.is_empty() {
        let is_waiting = |voter: &Remaining<'_>| voter.is_absent();
        return has_majority(founders, remaining, is_waiting);
    }

    logs.into_iter().any(|candidate| {
        // A leader is asked at another moment than its followers, which may therefore seem to be ahead of it.
        let supports = |voter: &Remaining<'_>| match voter.log() {
            Some(log) => candidate.is_leader || log.last_log_id <= candidate.last_log_id,
            None => voter.is_absent(),
        };

        let sets = &candidate.voter_sets;
        let is_voter = sets
            .iter()
            .any(|voters| voters.contains(&candidate.replica));
        is_voter
            && sets
                .iter()
                .all(|voters| has_majority(voters, remaining, supports))
    })
}

fn has_majority(
    voters: &[ReplicaId],
    remaining: &[Remaining<'_>],
    supports: impl Fn(&Remaining<'_>) -> bool,
) -> bool {
    let supporters = remaining
        .iter()
        .filter(|voter| voters.contains(&voter.replica.replica_id) && supports(voter));
    2 * supporters.count() > voters.len()
}

/// The replicas whose logs are unknown, if there are any.
pub(super) fn blockers(remaining: &[Remaining<'_>]) -> Option<RecoveryBlockers> {
    let mut blockers = RecoveryBlockers::default();
    for Remaining { replica, surveyed } in remaining {
        match surveyed {
            None => blockers.unreachable.push(replica.node_id),
            Some(SurveyedReplica::Unusable) => blockers.unusable.push(replica.node_id),
            Some(SurveyedReplica::Absent | SurveyedReplica::Stored(_)) => {}
        }
    }

    (blockers != RecoveryBlockers::default()).then_some(blockers)
}

/// The replica that Raft would elect. The log's term comes first, because a longer log may end in uncommitted entries.
pub(super) fn best_survivor<'a>(remaining: &[Remaining<'a>]) -> Option<Survivor<'a>> {
    let survivors = remaining.iter().filter_map(|one| {
        Some(Survivor {
            node: one.replica.node_id,
            log: one.log()?,
        })
    });
    survivors.max_by_key(|survivor| (survivor.log.last_log_id, survivor.log.confirmed_end))
}

/// The newest term that any replica has seen.
pub(super) fn newest_term(remaining: &[Remaining<'_>]) -> Term {
    let logs = remaining.iter().filter_map(Remaining::log);
    logs.map(|log| log.term).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use floe_model::{LogId, LogIndex, NodeUuid, Offset};

    use super::*;

    /// The log of replica `id`, which ends at `(term, index)`.
    fn log(id: u64, (term, index): (u64, u64), voter_sets: &[&[u64]]) -> SurveyedLog {
        let ids = |voters: &&[u64]| voters.iter().copied().map(ReplicaId).collect();
        SurveyedLog {
            replica: ReplicaId(id),
            term: Term(term),
            last_log_id: LogId {
                term: Term(term),
                index: LogIndex(index),
            },
            end: Offset(0),
            confirmed_end: Offset(0),
            last_appended_at_ms: 0,
            voter_sets: voter_sets.iter().map(ids).collect(),
            is_leader: false,
            is_rejoining: false,
        }
    }

    /// The replicas 1, 2 and so on, each on the node of the same number.
    fn remaining(surveyed: &[SurveyedReplica]) -> Vec<Remaining<'_>> {
        let numbered = (1_u32..).zip(surveyed);
        let remaining = numbered.map(|(id, surveyed)| Remaining {
            replica: Replica {
                replica_id: ReplicaId(id.into()),
                node_id: NodeId(id),
                node_uuid: NodeUuid([0; 16]),
            },
            surveyed: Some(surveyed),
        });
        remaining.collect()
    }

    fn continues<const N: usize>(logs: [SurveyedLog; N]) -> bool {
        can_continue(&remaining(&logs.map(SurveyedReplica::Stored)), &[])
    }

    #[test]
    fn a_group_continues_only_if_an_election_could_succeed() {
        let old: &[u64] = &[1, 2, 3];
        let new: &[u64] = &[1, 8, 9];

        assert!(continues([log(1, (2, 5), &[old]), log(2, (2, 6), &[old])]));
        assert!(!continues([log(1, (2, 5), &[old])]));

        // The lagging replica counts a majority, but would not get the other one's vote.
        let joint = log(1, (2, 6), &[old, new]);
        assert!(!continues([joint.clone(), log(2, (2, 5), &[old])]));
        // Two lagging replicas can still overwrite the uncommitted change.
        assert!(continues([
            joint,
            log(2, (2, 5), &[old]),
            log(3, (2, 5), &[old])
        ]));
    }

    #[test]
    fn a_leader_with_a_majority_continues_even_if_its_follower_seems_ahead() {
        let leader = SurveyedLog {
            is_leader: true,
            ..log(1, (2, 5), &[&[1, 2, 9]])
        };
        assert!(continues([leader.clone(), log(2, (2, 6), &[&[1, 8, 9]])]));
        assert!(!continues([leader]));
    }

    #[test]
    fn founders_that_have_not_opened_their_logs_still_count() {
        let founders = [1, 2, 3].map(ReplicaId);
        let absent = [SurveyedReplica::Absent, SurveyedReplica::Absent];

        assert!(can_continue(&remaining(&absent), &founders));
        assert!(!can_continue(&remaining(&absent[..1]), &founders));
    }

    #[test]
    fn the_newest_term_beats_the_longest_log() {
        let logs = [
            log(1, (2, 9), &[]),
            log(2, (3, 6), &[]),
            log(3, (3, 5), &[]),
        ];
        let surveyed = logs.map(SurveyedReplica::Stored);

        let best = best_survivor(&remaining(&surveyed));
        assert_eq!(best.map(|survivor| survivor.node), Some(NodeId(2)));
    }

    #[test]
    fn a_replica_with_an_unknown_log_blocks_the_recovery() {
        let surveyed = [SurveyedReplica::Absent, SurveyedReplica::Unusable];
        let mut remaining = remaining(&surveyed);
        assert_eq!(blockers(&remaining[..1]), None);

        remaining[0].surveyed = None;
        let blockers = blockers(&remaining).unwrap_or_default();
        assert_eq!(blockers.unreachable, [NodeId(1)]);
        assert_eq!(blockers.unusable, [NodeId(2)]);
    }
}
