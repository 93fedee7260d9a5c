//! Checks log matching, leader completeness, and that every committed entry is on the disks of a majority.

use std::collections::BTreeMap;

use floe_model::{LogId, LogIndex, RaftGroupId};
use floe_raft::RoleState;

use super::{ObservedNode, ObservedReplica};
use crate::book::Book;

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

    pub(super) fn compare(&mut self, nodes: &BTreeMap<u32, ObservedNode>, book: &Book) {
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
            check_majority(group, committed, nodes, book);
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

/// Checks that a majority of the replicas has a committed entry on disk. A replica that has not been observed
/// yet is assumed to have it.
fn check_majority(
    group: RaftGroupId,
    committed: LogId,
    nodes: &BTreeMap<u32, ObservedNode>,
    book: &Book,
) {
    let (mut lack, mut count) = (Vec::new(), 0);
    for node in nodes.values() {
        count += 1;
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
    if 2 * (count - lack.len()) <= count {
        book.trouble(format!(
            "{group}: {committed:?} is committed and not on the disks of {lack:?}"
        ));
    }
}
