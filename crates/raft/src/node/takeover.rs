//! Lets one replica of a running node continue a Raft group that has lost its majority (ADR 124).
//!
//! Invariants:
//! - A takeover changes the log only while the replica is closed, and only once.
//! - The replicas that it leaves behind get no response from which they could learn the new term. They could otherwise
//!   elect a leader above it, who would overwrite the recovered log.

use std::io;

use bytes::Bytes;
use floe_journal::RaftGroupLog;
use floe_model::{LogId, NodeId, RaftGroupId, ReplicaId, Term};
use openraft::async_runtime::watch::WatchReceiver as _;

use super::RaftNode;
use super::core::NodeCore;
use crate::binding::layout;
use crate::replica::Replica;
use crate::survivor::{self, TERMS_AHEAD, is_after_loss, last_entry};

impl RaftNode {
    /// Closes a replica, and makes it the only member of its group in `term` or a later one. With a `state`, that snapshot
    /// replaces the log. Nothing changes if the log has already reached the term. Returns the log's last entry.
    ///
    /// # Errors
    /// This disk has no usable log of the replica, or cannot write it.
    pub async fn take_over(
        &self,
        group: RaftGroupId,
        replica: ReplicaId,
        term: Term,
        state: Option<Bytes>,
    ) -> io::Result<LogId> {
        let core = &self.core;
        let _alone = core.opening_lock(group).lock().await;

        let log = core.journal.group(group).ok_or(io::ErrorKind::NotFound)?;
        if survivor::replica_of(&log)? != replica {
            return Err(io::Error::other("the log belongs to another replica"));
        }
        if let Some(last) = last_entry(&log).filter(|last| last.term >= term) {
            return durable(&log, last);
        }

        core.close(group).await;
        if log.is_damaged().is_some() || log.awaits_healing() {
            return Err(io::Error::other("the log is damaged"));
        }

        let known = Term(term.0.saturating_sub(TERMS_AHEAD));
        match state {
            Some(state) => {
                survivor::make_only_member_with_state(&core.journal, &log, known, state).await?;
            }
            None => survivor::make_only_member(&core.journal, &log, known).await?,
        }
        last_entry(&log).ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

/// An earlier attempt may have appended the entry without seeing it synced.
fn durable(log: &RaftGroupLog, last: LogId) -> io::Result<LogId> {
    if log.durable_log_id().or_else(|| log.log_start()) < Some(last) {
        return Err(io::Error::other("the end of the log is not durable yet"));
    }
    Ok(last)
}

/// Whether a message comes from a retired disk, or from a replica that a takeover has left behind. `vote` is the
/// message's, if it has one. The metadata group serves a retired disk, which learns from it that it must stop.
pub(super) fn is_left_behind(
    replica: &Replica,
    is_disk_retired: bool,
    from: ReplicaId,
    vote: Option<&[u8]>,
) -> bool {
    if is_disk_retired && replica.log.id() != RaftGroupId::METADATA {
        return true;
    }

    let own_term = last_entry(&replica.log).unwrap_or_default().term;
    if !is_after_loss(Term(0), own_term) {
        return false;
    }

    let metrics = replica.raft.server_metrics();
    let membership = metrics.borrow_watched().membership_config.clone();
    if membership.get_node(&from.0).is_some() {
        return false;
    }

    // A leader that joined after the end of this log is no member either, but it has a current term.
    let vote = vote.and_then(|vote| layout::decode_vote(vote).ok());
    vote.is_some_and(|vote| is_after_loss(Term(vote.leader_id.term), own_term))
}

impl NodeCore {
    /// Whether the process that this node reaches under the id `node` has a retired disk.
    pub(super) fn runs_on_retired_disk(&self, node: NodeId) -> bool {
        let process = self.links.process_at(node);
        process.is_some_and(|process| self.cluster.is_retired(&process.node_uuid))
    }
}
