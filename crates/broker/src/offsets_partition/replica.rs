//! This node's replica of an offsets partition: leadership, proposals and linearizable reads.
//!
//! Invariant: every proposal names the leader epoch in which it was decided, and Raft refuses it in any other
//! epoch. A former coordinator therefore cannot append to the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use floe_model::LeaderEpoch;
use floe_raft::{
    AppliedEntry, OnFullDisk, Proposal, ProposeError, RaftGroup, ReadIndexError, RoleState,
};
use floe_rpc::LeaderHint;
use parking_lot::RwLock;
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::metadata::METADATA_TIMEOUT;

/// This node's replica of one offsets partition.
pub(crate) struct OffsetsReplica {
    pub(crate) index: u32,
    pub(crate) raft: RaftGroup,
    /// Cancelled when the replica has been reopened as a new `OffsetsReplica`, so that the tasks that use this old
    /// value end.
    pub(crate) replaced: CancellationToken,
}

/// The open replicas of offsets partitions, by partition index.
#[derive(Default)]
pub(crate) struct OffsetsPartitions {
    open: RwLock<BTreeMap<u32, Arc<OffsetsReplica>>>,
}

impl OffsetsPartitions {
    /// Registers a replica, and cancels the earlier instance if the replica was reopened.
    pub(crate) fn insert(&self, index: u32, raft: RaftGroup) -> Arc<OffsetsReplica> {
        let replica = Arc::new(OffsetsReplica {
            index,
            raft,
            replaced: CancellationToken::new(),
        });
        let former = self.open.write().insert(index, Arc::clone(&replica));
        if let Some(former) = former {
            former.replaced.cancel();
        }
        replica
    }

    pub(crate) fn all(&self) -> Vec<Arc<OffsetsReplica>> {
        self.open.read().values().cloned().collect()
    }

    pub(crate) fn clear(&self) {
        self.open.write().clear();
    }
}

impl OffsetsReplica {
    /// The leader epoch, if this replica is the leader and is ready to serve.
    pub(crate) fn serving_epoch(&self) -> Result<LeaderEpoch, Error> {
        let role = self.raft.role();
        let hint = role.leader.map(|node| LeaderHint {
            node,
            epoch: role.epoch,
        });
        role.serving_epoch().ok_or(Error::NotCoordinator(hint))
    }

    /// Whether this replica has been elected leader but is not ready to serve yet.
    pub(crate) fn is_taking_over(&self) -> bool {
        self.raft.role().state == RoleState::Leader { ready: false }
    }

    /// Waits until this replica serves as the leader, and returns its epoch. Returns `None` if the replica
    /// closes first.
    pub(crate) async fn leadership_begins(&self) -> Option<LeaderEpoch> {
        let mut role = self.raft.watch_role();
        let serving = role.wait_for(|role| role.serving_epoch().is_some()).await;
        serving.ok()?.serving_epoch()
    }

    /// Waits until this replica no longer serves as the leader in `epoch`.
    pub(crate) async fn leadership_ends(&self, epoch: LeaderEpoch) {
        let mut role = self.raft.watch_role();
        let ended = role.wait_for(|role| role.serving_epoch() != Some(epoch));
        // An error means that the replica closed, which also ends the leadership.
        drop(ended.await);
    }

    /// Applies the timeout for work that waits for a commit of this replica.
    pub(crate) async fn in_time<T>(
        &self,
        work: impl Future<Output = T> + Unpin,
    ) -> Result<T, tokio::time::error::Elapsed> {
        floe_raft::patient_timeout(METADATA_TIMEOUT, || self.raft.disk_patience(), work).await
    }

    /// Waits until the state machine has applied every entry that was committed before this call.
    pub(crate) async fn read_index(&self) -> Result<(), Error> {
        let read = self.in_time(self.raft.read_index()).await;
        match read {
            Ok(Ok(())) => Ok(()),
            Ok(Err(ReadIndexError::NotLeader { .. } | ReadIndexError::NoQuorum)) => {
                Err(Error::NotCoordinator(None))
            }
            Ok(Err(ReadIndexError::ShuttingDown)) => Err(Error::ShuttingDown),
            Err(_) => Err(Error::Timeout),
        }
    }

    /// Proposes an encoded command as the leader of `epoch`, and returns the state machine's encoded result.
    pub(crate) async fn propose(
        &self,
        epoch: LeaderEpoch,
        command: Bytes,
    ) -> Result<Bytes, ProposeError> {
        self.outcome(self.queue(epoch, command)).await
    }

    /// Queues a command at once. The future has no timeout, and dropping it does not withdraw the command.
    pub(crate) fn queue(
        &self,
        epoch: LeaderEpoch,
        command: Bytes,
    ) -> impl Future<Output = Result<AppliedEntry, ProposeError>> + Send + 'static {
        let proposal = Proposal::Control(command, OnFullDisk::Accept);
        self.raft.propose(epoch, proposal)
    }

    /// Waits, for a limited time, for the encoded result of a queued command.
    pub(crate) async fn outcome(
        &self,
        proposed: impl Future<Output = Result<AppliedEntry, ProposeError>>,
    ) -> Result<Bytes, ProposeError> {
        let applied = self.in_time(std::pin::pin!(proposed)).await;
        Ok(applied.map_err(|_| ProposeError::Unknown)??.outcome)
    }
}
