//! Replaces a change of the membership that a repair has discarded (ADR 62).
//!
//! A replica that fell back to an earlier membership could lead beside the real majority, or wait for replicas that no
//! longer exist. It therefore starts with the voters that a leader has reported to the metadata.
//!
//! Invariant: reported voters were committed, and replace only a membership that is older than the report.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use floe_journal::RaftGroupLog;
use floe_model::{LogId, ReplicaId};
use openraft::async_runtime::watch::WatchReceiver as _;

use super::rejoin::term_of;
use crate::Voter;
use crate::binding::type_config::{RaftMembership, StoredMembership, from_raft};
use crate::replica::Replica;
use crate::survivor::{history_of, membership_of};

/// The interval between two attempts to write the membership, and the timeout of each. The replica already uses the
/// reported voters, so nothing waits for the entry.
const RETRY: Duration = Duration::from_secs(1);

/// A committed membership, as a leader has reported it.
#[derive(Clone, Debug)]
pub struct ReportedVoters {
    /// The end of that leader's log at the time.
    pub at: LogId,
    /// All voters.
    pub ids: Vec<ReplicaId>,
    /// Those of them whose disks are still known.
    pub located: Vec<Voter>,
}

impl ReportedVoters {
    /// The reported membership, if `stored` is an earlier one.
    pub(crate) fn replacing(&self, stored: &StoredMembership) -> Option<RaftMembership> {
        let ids: BTreeSet<_> = self.ids.iter().map(|id| id.0).collect();
        let is_same = stored.membership().get_joint_config()[..] == [ids];
        let written = stored.log_id().as_ref().map(from_raft).unwrap_or_default();
        let is_earlier = written.term <= self.at.term && written.index <= self.at.index;
        // The majorities of two memberships overlap if they differ by one voter.
        let is_located = self.located.len() + 1 >= self.ids.len();
        membership_of(&self.located).filter(|_| !is_same && is_earlier && is_located)
    }

    /// Whether `log` may never receive the reported membership as an entry.
    pub(super) fn is_behind(&self, log: &RaftGroupLog) -> bool {
        log.applied_floor()
            .is_some_and(|id| id.index >= self.at.index)
            || history_of(term_of(log)) > history_of(self.at.term)
    }
}

/// Writes the membership that `replica` has assumed at `id` into the log when it leads, so that every follower learns it.
pub(super) async fn write_again(replica: Arc<Replica>, id: LogId) {
    let server = replica.raft.server_metrics();
    let written = async {
        loop {
            let current = server.borrow_watched().membership_config.clone();
            if current.log_id().as_ref().map(from_raft) > Some(id) {
                return;
            }
            let leads = replica.role.borrow().serving_epoch().is_some();
            if leads {
                let nothing = openraft::ChangeMembers::RemoveNodes(BTreeSet::new());
                let change = async {
                    let _pause = replica.commits.pause().await;
                    replica.raft.change_membership(nothing, false).await
                };
                // The next round sees whether the entry was written.
                drop(tokio::time::timeout(RETRY, change).await);
            }
            tokio::time::sleep(RETRY).await;
        }
    };
    tokio::select! {
        biased;
        () = replica.closed.cancelled() => {}
        () = written => {}
    }
}
