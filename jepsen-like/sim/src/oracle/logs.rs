//! Checks log matching, leader completeness, and that every committed entry is on the disks of a majority.

use std::collections::{BTreeMap, BTreeSet};

use floe_model::{LogId, LogIndex, NodeId, RaftGroupId};
use floe_raft::RoleState;

use super::zones::voting_nodes;
use super::{ObservedNode, ObservedReplica, has_large_zones};
use crate::book::Book;
use crate::cluster::Server;

/// The number of committed entries per Raft group that are kept for comparison.
const KEPT: usize = 64;

/// What is committed.
#[derive(Default)]
pub struct Logs {
    groups: BTreeMap<RaftGroupId, CommittedEntries>,
    compared: u64,
}

/// A sample of one Raft group's committed entries, including the newest.
#[derive(Default)]
struct CommittedEntries {
    ids: BTreeMap<LogIndex, LogId>,
}

impl CommittedEntries {
    fn newest(&self) -> Option<LogId> {
        self.ids.last_key_value().map(|(_, id)| *id)
    }
}

impl Logs {
    /// How many logs were compared with what is committed.
    pub(super) fn compared(&self) -> u64 {
        self.compared
    }

    pub(super) fn compare(
        &mut self,
        nodes: &BTreeMap<u32, ObservedNode>,
        servers: &[Server],
        book: &Book,
    ) {
        let mut fresh: BTreeMap<RaftGroupId, LogId> = BTreeMap::new();
        for (&group, observed) in all(nodes) {
            let Some(applied) = observed.progress.applied else {
                continue;
            };
            let committed = self.groups.entry(group).or_default();
            if let Some(known) = committed.ids.get(&applied.index)
                && *known != applied
            {
                book.trouble(format!(
                    "{group} on {}: {applied:?} is applied where {known:?} was committed",
                    observed.node
                ));
            }
            let newest = committed.newest();
            if newest.is_none_or(|newest| newest.index < applied.index) {
                committed.ids.insert(applied.index, applied);
                if committed.ids.len() > KEPT {
                    committed.ids.pop_first();
                }
                fresh.insert(group, applied);
            }
        }
        for (group, committed) in fresh {
            check_majority(group, committed, nodes, servers, book);
        }
        for (&group, observed) in all(nodes) {
            self.compared += 1;
            let Some(newest) = self.groups.get(&group).and_then(CommittedEntries::newest) else {
                continue;
            };
            check_prefix(group, observed, newest, book);
        }
    }
}

fn all(
    nodes: &BTreeMap<u32, ObservedNode>,
) -> impl Iterator<Item = (&RaftGroupId, &ObservedReplica)> + Clone {
    nodes.values().flat_map(|observed| &observed.replicas)
}

/// Checks that a committed entry is in every log that is applied past it, and in the log of every leader of the
/// same or a later term.
fn check_prefix(group: RaftGroupId, observed: &ObservedReplica, committed: LogId, book: &Book) {
    let progress = &observed.progress;
    if progress.is_damaged || progress.start >= Some(committed) {
        return;
    }
    let leads = matches!(observed.role.state, RoleState::Leader { .. })
        && observed.ballot.term >= committed.term
        && observed.ballot.is_elected
        && observed.ballot.candidate == observed.replica_id;
    let is_applied = progress
        .applied
        .is_some_and(|applied| applied.index >= committed.index);
    if !leads && !is_applied {
        return;
    }
    let here = observed.log.log_id_at(committed.index);
    if here != Some(committed) {
        let what = if leads { "leads" } else { "is applied" };
        book.trouble(format!(
            "{group} on {} {what} without {committed:?}, which is committed: {here:?} is there",
            observed.node
        ));
    }
}

/// Checks that a majority of the voters has a committed entry on disk. A replica that has not been observed
/// yet is assumed to have it.
fn check_majority(
    group: RaftGroupId,
    committed: LogId,
    nodes: &BTreeMap<u32, ObservedNode>,
    servers: &[Server],
    book: &Book,
) {
    let mut lack = Vec::new();
    for node in nodes.values() {
        let observed = node.replicas.get(&group).or(node.before.get(&group));
        let Some(observed) = observed else { continue };
        let progress = observed.log.progress();
        let holds = progress.start >= Some(committed)
            || (progress.durable.map(|id| id.index) >= Some(committed.index)
                && observed.log.log_id_at(committed.index) == Some(committed));
        if !holds {
            lack.push(observed.node);
        }
    }
    if lack.is_empty() {
        return;
    }

    let is_on_majority = if has_large_zones(servers) {
        // The voters may be changing, so the configuration of any running replica counts.
        let replicas = servers.iter().filter_map(|server| server.replica(group));
        let mut voter_sets = replicas.flat_map(|replica| voting_nodes(&replica));
        voter_sets.any(|voters| has_majority_without(&voters, &lack))
    } else {
        2 * lack.len() < nodes.len()
    };
    if !is_on_majority {
        book.trouble(format!(
            "{group}: {committed:?} is committed and not on the disks of {lack:?}"
        ));
    }
}

fn has_majority_without(voters: &BTreeSet<u32>, absent: &[NodeId]) -> bool {
    let absent_voters = absent.iter().filter(|node| voters.contains(&node.0));
    2 * absent_voters.count() < voters.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_voters_count_toward_a_majority() {
        let voters = BTreeSet::from([1, 2, 3]);

        assert!(has_majority_without(&voters, &[3, 4, 5, 6, 7].map(NodeId)));
        assert!(!has_majority_without(&voters, &[2, 3].map(NodeId)));
        assert!(!has_majority_without(&BTreeSet::new(), &[]));
    }
}
