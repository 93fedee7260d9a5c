//! Detects a leader whose log contradicts an entry that the local replica has applied.
//!
//! That is possible only after another voter has lost acknowledged data unnoticed. Openraft assumes that it never happens,
//! and would append the leader's entries to the other history. The replica stops instead, and keeps its copy.

use floe_journal::RaftGroupLog;
use floe_model::{LogId, Term};
use floe_rpc::WireEntry;
use openraft::vote::RaftLeaderId as _;

use crate::binding::direct_appends::AppendHeader;
use crate::binding::layout;
use crate::binding::type_config::RaftVote;

/// Whether this append shows that the leader lacks an entry that `log` has applied.
pub(super) fn is_revealed_by(
    log: &RaftGroupLog,
    header: &AppendHeader,
    entries: &[WireEntry],
) -> bool {
    let Some(applied) = log.progress().applied else {
        return false;
    };
    let ids = entries.iter().map(|WireEntry(entry)| LogId {
        term: entry.term,
        index: entry.index,
    });
    let term_of = |vote: RaftVote| Term(vote.leader_id.term());
    let own_term = || Some(term_of(layout::decode_vote(&log.vote()?).ok()?));
    let ids = header.prev.into_iter().chain(ids);
    contradicts(applied, own_term, term_of(header.vote), ids)
}

/// A deposed leader proves nothing, because it may have entries that were never committed.
fn contradicts(
    applied: LogId,
    own_term: impl FnOnce() -> Option<Term>,
    leader_term: Term,
    mut leader_ids: impl Iterator<Item = LogId>,
) -> bool {
    leader_ids.any(|id| id.index <= applied.index && id.term > applied.term)
        && own_term().is_some_and(|own| leader_term >= own)
}

#[cfg(test)]
mod tests {
    use floe_model::LogIndex;

    use super::*;

    #[test]
    fn only_a_current_leader_with_a_newer_term_at_an_applied_index_contradicts() {
        let id = |term, index| LogId {
            term: Term(term),
            index: LogIndex(index),
        };
        let against = |leader_term, ids: &[LogId]| {
            let ids = ids.iter().copied();
            contradicts(id(2, 5), || Some(Term(4)), Term(leader_term), ids)
        };
        assert!(against(4, &[id(3, 5)]) && against(5, &[id(1, 2), id(5, 3)]));
        assert!(!against(4, &[id(1, 4), id(2, 5), id(4, 6)]));
        assert!(!against(3, &[id(3, 5)]));
    }
}
