//! This node's replicas of offsets partitions, each with the mailbox of its coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use floe_group::Description;
use floe_group::offsets::{self, OffsetsState};
use floe_metadata::{State, offsets_partition_of};
use floe_model::{GroupName, LeaderEpoch, TopicId};
use floe_raft::{ProposeError, RaftGroup, ReadIndexError, RoleState};
use floe_rpc::LeaderHint;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::coordinator_request::{CoordinatorRequest, ListedGroup, Readership};
use crate::error::Error;
use crate::metadata::METADATA_TIMEOUT;

/// Requests that wait for one coordinator; more are answered `Busy`.
const MAILBOX: usize = 4096;

/// This node's replica of one offsets partition.
pub(crate) struct OffsetsReplica {
    pub(crate) index: u32,
    pub(crate) raft: RaftGroup,
    /// Changed by apply only. Locked only for one read.
    pub(crate) state: Arc<Mutex<OffsetsState>>,
    mailbox: mpsc::Sender<CoordinatorRequest>,
    /// Cancelled when another replica takes its place.
    pub(crate) replaced: CancellationToken,
}

/// The offsets partitions with a replica here.
#[derive(Default)]
pub(crate) struct Coordinators {
    /// Locked only for one read or change.
    open: RwLock<BTreeMap<u32, Arc<OffsetsReplica>>>,
}

impl Coordinators {
    /// Adds a replica in place of the former one, and returns it with the requests to its coordinator.
    pub(crate) fn insert(
        &self,
        index: u32,
        raft: RaftGroup,
        state: Arc<Mutex<OffsetsState>>,
    ) -> (Arc<OffsetsReplica>, mpsc::Receiver<CoordinatorRequest>) {
        let (mailbox, asks) = mpsc::channel(MAILBOX);
        let replica = Arc::new(OffsetsReplica {
            index,
            raft,
            state,
            mailbox,
            replaced: CancellationToken::new(),
        });
        let former = self.open.write().insert(index, Arc::clone(&replica));
        if let Some(former) = former {
            former.replaced.cancel();
        }
        (replica, asks)
    }

    pub(crate) fn all(&self) -> Vec<Arc<OffsetsReplica>> {
        self.open.read().values().cloned().collect()
    }

    pub(crate) fn clear(&self) {
        self.open.write().clear();
    }

    /// The replica that coordinates `group` and its epoch, if that is here and may serve.
    pub(crate) fn of(
        &self,
        group: &GroupName,
    ) -> Result<(Arc<OffsetsReplica>, LeaderEpoch), Error> {
        let replica = self.open.read().get(&offsets_partition_of(group)).cloned();
        let replica = replica.ok_or(Error::NotCoordinator(None))?;
        let epoch = replica.serving_epoch()?;
        Ok((replica, epoch))
    }
}

impl OffsetsReplica {
    pub(crate) fn serving_epoch(&self) -> Result<LeaderEpoch, Error> {
        let role = self.raft.role();
        let hint = role.leader.map(|node| LeaderHint {
            node,
            epoch: role.epoch,
        });
        let elsewhere = Error::NotCoordinator(hint);
        role.serving_epoch().ok_or(elsewhere)
    }

    /// Whether this replica was elected and does not serve yet.
    pub(crate) fn is_taking_over(&self) -> bool {
        self.raft.role().state == RoleState::Leader { ready: false }
    }

    /// Puts a question to the coordinator and waits for its answer.
    pub(crate) async fn ask<T>(
        &self,
        question: impl FnOnce(oneshot::Sender<Result<T, Error>>) -> CoordinatorRequest,
    ) -> Result<T, Error> {
        let (answer, answered) = oneshot::channel();
        self.mailbox
            .try_send(question(answer))
            .map_err(|_| Error::Busy)?;
        // The channel closes when the coordinator ends before it has answered.
        answered
            .await
            .unwrap_or_else(|_| Err(Error::NotCoordinator(None)))
    }

    /// Waits until the group is empty for certain, so that outsiders may commit to it.
    pub(crate) async fn standalone(&self, group: GroupName) -> Result<(), Error> {
        let asked = self.ask(|reply| CoordinatorRequest::Standalone { group, reply });
        let timed_out = |_| Err(Error::CoordinatorLoading);
        tokio::time::timeout(METADATA_TIMEOUT, asked)
            .await
            .unwrap_or_else(timed_out)
    }

    /// The group in full, with all that was decided before.
    pub(crate) async fn describe(&self, group: GroupName) -> Result<Description, Error> {
        self.read_index().await?;
        self.ask(|reply| CoordinatorRequest::Describe { group, reply })
            .await
    }

    /// The groups of this coordinator.
    pub(crate) async fn list(&self) -> Result<Vec<ListedGroup>, Error> {
        self.ask(|reply| CoordinatorRequest::List { reply }).await
    }

    /// Which of `topics` members of a group read.
    pub(crate) async fn readership(
        &self,
        group: GroupName,
        topics: Vec<String>,
    ) -> Result<Readership, Error> {
        let question = |reply| CoordinatorRequest::Readership {
            group,
            topics,
            reply,
        };
        self.ask(question).await
    }

    /// Makes sure that `state` has all that was committed before.
    pub(crate) async fn read_index(&self) -> Result<(), Error> {
        let read = tokio::time::timeout(METADATA_TIMEOUT, self.raft.read_index()).await;
        match read {
            Ok(Ok(())) => Ok(()),
            Ok(Err(ReadIndexError::NotLeader { .. } | ReadIndexError::NoQuorum)) => {
                Err(Error::NotCoordinator(None))
            }
            Ok(Err(ReadIndexError::ShuttingDown)) => Err(Error::ShuttingDown),
            Err(_) => Err(Error::Timeout),
        }
    }

    /// Topics that have stored offsets but are missing from metadata.
    pub(crate) fn topics_gone_from(&self, state: &State) -> BTreeSet<TopicId> {
        let stored = self.state.lock();
        let ids = stored.groups().flat_map(|group| stored.committed_by(group));
        let ids = ids.map(|(partition, _)| partition.topic_id);
        ids.filter(|id| state.topic(id).is_none()).collect()
    }

    /// Tells the coordinator that a group was deleted.
    pub(crate) async fn forget(&self, group: GroupName) {
        // Without a coordinator there is no membership either.
        drop(
            self.mailbox
                .send(CoordinatorRequest::Forget { group })
                .await,
        );
    }

    /// Proposes a command as the coordinator of `epoch`, for a client.
    pub(crate) async fn command(
        &self,
        epoch: LeaderEpoch,
        command: &offsets::Command,
    ) -> Result<offsets::OffsetsEffect, Error> {
        match self.propose(epoch, command).await {
            Ok(Ok(applied)) => Ok(applied),
            Ok(Err(refused)) => Err(refused.into()),
            Err(ProposeError::NotLeader { .. }) => Err(Error::NotCoordinator(None)),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) async fn propose(
        &self,
        epoch: LeaderEpoch,
        command: &offsets::Command,
    ) -> Result<offsets::Outcome, ProposeError> {
        let bytes = offsets::encode(command).into();
        let proposed = self
            .raft
            .propose(epoch, floe_raft::Proposal::Control(bytes));
        let unknown = |_| Err(ProposeError::Unknown);
        let applied = tokio::time::timeout(METADATA_TIMEOUT, proposed)
            .await
            .unwrap_or_else(unknown)?;
        offsets::decode_outcome(&applied.outcome).map_err(|error| {
            tracing::error!(%error, "unreadable outcome of an offsets command");
            ProposeError::Unknown
        })
    }
}
