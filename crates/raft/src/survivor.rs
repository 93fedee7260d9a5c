//! Disaster recovery: lets the replicas on one disk continue after a majority is permanently lost.
//!
//! Raft does not allow this, because the lost majority may have committed more entries. This module
//! appends a membership that contains only the local replica, in a term far above any that the
//! other replicas can have reached. Entries that never reached this disk are lost.
//!
//! Invariants:
//! - Only the log of a closed replica is changed, and each change is durable before it opens.
//! - Every entry in a log is kept, committed or not, because the only member commits all of them. The
//!   exception is a log that compacted segments cover entirely.

mod new_log;

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use floe_journal::repair::ReadableLog;
use floe_journal::{Journal, LogKind, RaftGroupLog, StoreError};
use floe_model::{LogId, LogIndex, NodeId, Offset, RaftGroupId, ReplicaId, Term};
use floe_record::{Entry, EntryBody, StampedBatch};
use openraft::EntryPayload;
use openraft::entry::RaftEntry as _;
use openraft::vote::RaftLeaderId as _;
use tokio::sync::oneshot;

pub use self::new_log::NewLog;
use crate::binding::layout::{self, RaftGroupMeta, RaftGroupState};
use crate::binding::saved_state;
use crate::binding::type_config::{
    LogEntry, RaftMembership, RaftVote, ReplicaLocation, StoredMembership, invalid_data, to_raft,
};
pub use crate::node::rejoin::term_of;
use crate::{StateMachine, Voter};

/// The amount by which disaster recovery raises the Raft term. It exceeds the number of elections that the lost
/// replicas can have held.
pub const TERMS_AHEAD: u64 = 100_000;
/// The amount by which a repaired replica raises the term if committed entries may be lost on all replicas.
pub const TERMS_AFTER_LOSS: u64 = 1_000_000;
/// The bytes of entries that are read at once, so that a log of any length is replayed in bounded memory.
const REPLAY_BYTES: usize = 4 << 20;

/// Whether a repaired replica has announced a loss between two terms.
#[must_use]
pub fn is_after_loss(earlier: Term, later: Term) -> bool {
    later.0.saturating_sub(earlier.0) >= TERMS_AFTER_LOSS / 2
}

/// A number that is equal for two terms only if no repair or disaster recovery lies between them. It is 0 at first.
#[must_use]
pub fn history_of(term: Term) -> u32 {
    u32::try_from(term.0 / (TERMS_AHEAD / 2)).unwrap_or(u32::MAX)
}

/// Encodes the content of a state file for the entry `id`. Returns `None` if there are no voters.
#[must_use]
pub fn state_with_voters(
    id: LogId,
    next_offset: Offset,
    voters: &[Voter],
    machine: Bytes,
) -> Option<Bytes> {
    let membership = membership_of(voters)?;
    Some(layout::encode_state(&RaftGroupState {
        membership: StoredMembership::new(Some(to_raft(id)), membership),
        next_offset,
        machine,
    }))
}

/// Encodes the body of an entry that makes these replicas the voters. Returns `None` if there are none.
#[must_use]
pub fn membership_entry(voters: &[Voter]) -> Option<Bytes> {
    Some(layout::encode_membership(&membership_of(voters)?))
}

pub(crate) fn membership_of(voters: &[Voter]) -> Option<RaftMembership> {
    let location = |voter: &Voter| ReplicaLocation {
        node_id: voter.node_id,
        node_uuid: voter.node_uuid,
    };
    let locations: BTreeMap<_, _> = voters
        .iter()
        .map(|one| (one.replica_id.0, location(one)))
        .collect();
    let ids = locations.keys().copied().collect();
    RaftMembership::new(vec![ids], locations)
        .ok()
        .filter(|_| !voters.is_empty())
}

/// The replica that a log belongs to.
///
/// # Errors
/// The log's identity cannot be read.
pub fn replica_of(log: &RaftGroupLog) -> io::Result<ReplicaId> {
    let meta = layout::decode_meta(&log.meta()).map_err(invalid_data)?;
    Ok(meta.replica_id)
}

/// Creates an empty log for a group that has no readable replica on this disk. The files of a damaged replica are
/// set aside.
///
/// # Errors
/// The store failed, or has not recorded the damage yet.
pub async fn create_empty(
    journal: &Journal,
    group: RaftGroupId,
    kind: LogKind,
    replica_id: ReplicaId,
) -> io::Result<RaftGroupLog> {
    create(journal, group, kind, replica_id, false).await
}

/// Like [`create_empty`], for the metadata, whose replicas have election timers.
///
/// # Errors
/// The store failed.
pub async fn create_empty_metadata(
    journal: &Journal,
    replica_id: ReplicaId,
) -> io::Result<RaftGroupLog> {
    create(
        journal,
        RaftGroupId::METADATA,
        LogKind::State,
        replica_id,
        true,
    )
    .await
}

async fn create(
    journal: &Journal,
    group: RaftGroupId,
    kind: LogKind,
    replica_id: ReplicaId,
    timers: bool,
) -> io::Result<RaftGroupLog> {
    let meta = layout::encode_meta(&RaftGroupMeta {
        replica_id,
        timers,
        founders: Vec::new(),
    });
    let created = match journal.renew_group(group, kind, meta.clone()).await {
        Err(StoreError::UnknownGroup(_)) => journal.create_group(group, kind, meta).await,
        renewed => renewed,
    };
    created.map_err(io::Error::other)
}

/// The last entry of a log, even if only a snapshot covers it.
#[must_use]
pub fn last_entry(log: &RaftGroupLog) -> Option<LogId> {
    log.last_log_id().or_else(|| log.log_start())
}

/// The offset after the last record on this disk. A replica that was catching up may have received compacted segments
/// that reach beyond the end of its log.
#[must_use]
pub fn end_offset(log: &RaftGroupLog) -> Offset {
    log.next_offset()
        .max(log.compacted_end().unwrap_or_default())
}

/// Makes the replica on this disk the only member of its group. `known` is the group's newest term
/// according to another source, such as the metadata.
///
/// # Errors
/// The log cannot be read or written.
pub async fn make_only_member(
    journal: &Journal,
    log: &RaftGroupLog,
    known: Term,
) -> io::Result<()> {
    let (id, membership) = take_over(journal, log, known).await?;
    let entry = LogEntry::new(to_raft(id), EntryPayload::Membership(membership)).into_entry()?;
    append(log, entry).await
}

/// Durably appends record batches in the term of the last entry. Call [`make_only_member`] first.
///
/// # Errors
/// The log cannot be written.
pub async fn append_batches(
    log: &RaftGroupLog,
    batches: Vec<StampedBatch>,
    at_ms: i64,
) -> io::Result<()> {
    let last = log.last_log_id().unwrap_or_default();
    let entry = Entry {
        term: last.term,
        index: last.index.next(),
        base_offset: Offset(-1),
        appended_at_ms: at_ms,
        body: EntryBody::Data(batches),
    };
    append(log, entry).await
}

async fn append(log: &RaftGroupLog, entry: Entry) -> io::Result<()> {
    let (done, appended) = oneshot::channel();
    log.append(vec![entry], Box::new(move |result| drop(done.send(result))))
        .map_err(io::Error::other)?;
    let written = appended.await.map_err(io::Error::other)?;
    written.map(drop).map_err(io::Error::other)
}

/// Like [`make_only_member`], but also atomically replaces the whole log with a snapshot of `machine`. The new log
/// starts at [`end_offset`].
///
/// # Errors
/// The log cannot be read or written.
pub async fn make_only_member_with_state(
    journal: &Journal,
    log: &RaftGroupLog,
    known: Term,
    machine: Bytes,
) -> io::Result<()> {
    let (id, membership) = take_over(journal, log, known).await?;
    let next_offset = end_offset(log);
    let state = layout::encode_state(&RaftGroupState {
        membership: StoredMembership::new(Some(to_raft(id)), membership),
        next_offset,
        machine,
    });
    let reset = log.reset(id, next_offset, state).await;
    reset.map(drop).map_err(io::Error::other)
}

/// Makes every state machine of the group learn that committed entries may be lost, once this replica has met a leader.
///
/// # Errors
/// The log cannot be read or written.
pub async fn announce_loss(log: &RaftGroupLog) -> io::Result<()> {
    vote_for_itself(log, term_of(log).0 + TERMS_AFTER_LOSS).await
}

async fn vote_for_itself(log: &RaftGroupLog, term: u64) -> io::Result<()> {
    let (done, voted) = oneshot::channel();
    let vote = layout::encode_vote(&RaftVote::new(term, replica_of(log)?.0));
    log.save_vote(vote, Box::new(move |result| drop(done.send(result))))
        .map_err(io::Error::other)?;
    let written = voted.await.map_err(io::Error::other)?;
    written.map(drop).map_err(io::Error::other)
}

/// Votes for this replica in a much later term. Returns the next log id and the new membership.
async fn take_over(
    journal: &Journal,
    log: &RaftGroupLog,
    known: Term,
) -> io::Result<(LogId, RaftMembership)> {
    let identity = journal.identity();
    let location = ReplicaLocation {
        node_id: identity.node_id,
        node_uuid: identity.node_uuid,
    };
    let me = replica_of(log)?.0;

    let vote = log
        .vote()
        .map(|vote| layout::decode_vote(&vote))
        .transpose();
    let voted = vote.map_err(invalid_data)?;
    let voted = voted.map_or(0, |vote| vote.leader_id.term());
    let last = last_entry(log);
    let term = voted.max(known.0).max(last.map_or(0, |last| last.term.0)) + TERMS_AHEAD;
    let id = LogId {
        term: Term(term),
        index: last.map_or(LogIndex(0), |last| last.index.next()),
    };

    let locations = BTreeMap::from([(me, location)]);
    let membership = RaftMembership::new(vec![BTreeSet::from([me])], locations);
    let membership = membership.map_err(invalid_data)?;

    vote_for_itself(log, term).await?;
    Ok((id, membership))
}

/// Applies the whole log of a stopped node to a state machine, without changing the log.
///
/// # Errors
/// The log or its state cannot be read.
pub async fn replay(log: &RaftGroupLog, machine: &mut dyn StateMachine) -> io::Result<()> {
    let restored = saved_state::restore(log, machine).map_err(invalid_data)?;
    replay_after(log, restored.map(|(id, _)| id), machine).await
}

/// Like [`replay`], for a closed replica of a running node, whose tasks must not read files themselves.
///
/// # Errors
/// The log or its state cannot be read.
pub async fn replay_closed(
    log: &RaftGroupLog,
    mut machine: Box<dyn StateMachine>,
) -> io::Result<()> {
    let restore = |log: &RaftGroupLog| (saved_state::restore(log, machine.as_mut()), machine);
    let reading = log.reading_states(restore).await;
    let (restored, mut machine) = reading.map_err(io::Error::other)?;

    let restored = restored.map_err(invalid_data)?;
    replay_after(log, restored.map(|(id, _)| id), machine.as_mut()).await
}

async fn replay_after(
    log: &RaftGroupLog,
    restored: Option<LogId>,
    machine: &mut dyn StateMachine,
) -> io::Result<()> {
    let mut next = restored.map_or(LogIndex(0), |id| id.index.next());
    let mut term = restored.map_or(Term(0), |id| id.term);
    let end = log.last_log_id().map_or(next, |last| last.index.next());
    while next < end {
        let entries = log.read_entries(next..end, REPLAY_BYTES).await;
        for entry in entries.map_err(invalid_data)? {
            next = entry.index.next();
            apply(machine, std::mem::replace(&mut term, entry.term), &entry)?;
        }
    }
    Ok(())
}

/// Like [`replay`], for the part of a damaged log that a repair keeps. Returns the nodes of the group's members.
///
/// # Errors
/// The state or an entry cannot be decoded.
pub fn replay_readable(
    log: &ReadableLog,
    machine: &mut dyn StateMachine,
) -> io::Result<BTreeSet<NodeId>> {
    let (mut membership, mut term) = (RaftMembership::default(), None);
    if let Some(bytes) = &log.state {
        let state = layout::decode_state(bytes).map_err(invalid_data)?;
        machine
            .restore(Some(&state.machine))
            .map_err(invalid_data)?;
        membership = state.membership.membership().clone();
    }
    for entry in &log.entries {
        if let EntryBody::Membership(bytes) = &entry.body {
            membership = layout::decode_membership(bytes).map_err(invalid_data)?;
        }
        apply(
            machine,
            term.replace(entry.term).unwrap_or(entry.term),
            entry,
        )?;
    }
    Ok(membership.nodes().map(|(_, at)| at.node_id).collect())
}

/// Whether the voters that a repair discards from `log` have a majority without any of the `known` nodes.
#[must_use]
pub fn loses_majority(log: &ReadableLog, known: &BTreeSet<NodeId>) -> bool {
    let Some(Ok(lost)) = log
        .lost_membership
        .as_ref()
        .map(|bytes| layout::decode_membership(bytes))
    else {
        return false;
    };
    let is_unknown = |id: &&u64| {
        lost.get_node(id)
            .is_some_and(|at| !known.contains(&at.node_id))
    };
    let mut configs = lost.get_joint_config().iter();
    configs.any(|voters| 2 * voters.iter().filter(is_unknown).count() > voters.len())
}

fn apply(machine: &mut dyn StateMachine, previous: Term, entry: &Entry) -> io::Result<()> {
    if is_after_loss(previous, entry.term) {
        machine.reconcile_after_loss();
    }
    if matches!(entry.body, EntryBody::Data(_) | EntryBody::Control(_)) {
        machine.apply(entry).map_err(invalid_data)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use floe_model::NodeUuid;

    use super::*;

    #[test]
    fn forgotten_voters_matter_once_they_are_a_majority() {
        let voter = |node: u32| Voter {
            replica_id: ReplicaId(node.into()),
            node_id: NodeId(node),
            node_uuid: NodeUuid([0; 16]),
        };
        let loses = |nodes: [u32; 3]| {
            let log = ReadableLog {
                lost_membership: membership_entry(&nodes.map(voter)),
                ..ReadableLog::default()
            };
            loses_majority(&log, &[1, 2, 3].map(NodeId).into())
        };
        assert!(loses([3, 4, 5]) && !loses([2, 3, 4]));
    }
}
