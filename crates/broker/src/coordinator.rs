//! Coordinators of consumer groups: one per offsets partition with a replica here.
//!
//! The leader of an offsets partition coordinates the groups that hash to it. What was committed
//! is replicated state; membership is soft state of one task per partition, the [`tenure`],
//! which lives as long as the leadership. Others talk to it through a bounded mailbox.

mod ask;
mod machine;
mod proposal;
mod tenure;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use floe_group::Description;
use floe_group::offsets::OffsetsState;
use floe_metadata::{State, offsets_partition_of};
use floe_model::{ErrorCode, GroupName, LeaderEpoch, TopicId};
use floe_raft::{RaftGroup, ReadIndexError, RoleState};
use floe_rpc::{Failure, LeaderHint};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

pub(crate) use ask::CoordinatorRequest;
pub use ask::{ListedGroup, Readership};
pub(crate) use machine::OffsetsMachine;

use crate::core::{Core, METADATA_TIMEOUT};

/// Requests that wait for one coordinator; more are answered `Busy`.
const MAILBOX: usize = 4096;

/// This node's replica of one offsets partition.
pub(crate) struct OffsetsReplica {
    pub(crate) index: u32,
    pub(crate) raft: RaftGroup,
    /// Changed by apply only. Held for a look.
    pub(crate) state: Arc<Mutex<OffsetsState>>,
    mailbox: mpsc::Sender<CoordinatorRequest>,
    /// Another replica took its place.
    replaced: CancellationToken,
}

/// The offsets partitions with a replica here.
#[derive(Default)]
pub(crate) struct Coordinators {
    /// Held for one lookup or change.
    open: RwLock<BTreeMap<u32, Arc<OffsetsReplica>>>,
}

impl Coordinators {
    /// Takes a replica in and starts its coordinator.
    pub(crate) fn open(
        &self,
        core: &Arc<Core>,
        index: u32,
        raft: RaftGroup,
        state: Arc<Mutex<OffsetsState>>,
    ) {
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
        let replaced = replica.replaced.clone();
        let coordinating = tenure::run(Arc::clone(core), replica, asks);
        core.spawn_until_stop(async move {
            let _replaced = replaced.run_until_cancelled(coordinating).await;
        });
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
    ) -> Result<(Arc<OffsetsReplica>, LeaderEpoch), Failure> {
        let replica = self.open.read().get(&offsets_partition_of(group)).cloned();
        let replica = replica.ok_or(ErrorCode::NotCoordinator)?;
        let epoch = replica.serving_epoch()?;
        Ok((replica, epoch))
    }
}

impl OffsetsReplica {
    pub(crate) fn serving_epoch(&self) -> Result<LeaderEpoch, Failure> {
        let role = self.raft.role();
        let hint = role.leader.map(|node| LeaderHint {
            node,
            epoch: role.epoch,
        });
        let elsewhere = Failure::elsewhere(ErrorCode::NotCoordinator, hint);
        role.serving_epoch().ok_or(elsewhere)
    }

    /// Whether this replica was elected and does not serve yet.
    pub(crate) fn is_taking_over(&self) -> bool {
        self.raft.role().state == RoleState::Leader { ready: false }
    }

    /// Puts a question to the coordinator and waits for its answer.
    pub(crate) async fn ask<T>(
        &self,
        question: impl FnOnce(oneshot::Sender<Result<T, Failure>>) -> CoordinatorRequest,
    ) -> Result<T, Failure> {
        let (answer, answered) = oneshot::channel();
        self.mailbox
            .try_send(question(answer))
            .map_err(|_| ErrorCode::Busy)?;
        // The coordinator ended with the question in its hands.
        answered
            .await
            .unwrap_or_else(|_| Err(ErrorCode::NotCoordinator.into()))
    }

    /// Waits until the group is empty for certain, so that outsiders may commit to it.
    pub(crate) async fn standalone(&self, group: GroupName) -> Result<(), Failure> {
        let asked = self.ask(|reply| CoordinatorRequest::Standalone { group, reply });
        let timed_out = |_| Err(ErrorCode::CoordinatorLoading.into());
        tokio::time::timeout(METADATA_TIMEOUT, asked)
            .await
            .unwrap_or_else(timed_out)
    }

    /// The group in full, with all that was decided before.
    pub(crate) async fn describe(&self, group: GroupName) -> Result<Description, Failure> {
        self.read_index().await?;
        self.ask(|reply| CoordinatorRequest::Describe { group, reply })
            .await
    }

    /// The groups of this coordinator.
    pub(crate) async fn list(&self) -> Result<Vec<ListedGroup>, Failure> {
        self.ask(|reply| CoordinatorRequest::List { reply }).await
    }

    /// Which of `topics` members of a group read.
    pub(crate) async fn readership(
        &self,
        group: GroupName,
        topics: Vec<String>,
    ) -> Result<Readership, Failure> {
        let question = |reply| CoordinatorRequest::Readership {
            group,
            topics,
            reply,
        };
        self.ask(question).await
    }

    /// Makes sure that `state` has all that was committed before.
    pub(crate) async fn read_index(&self) -> Result<(), Failure> {
        let read = tokio::time::timeout(METADATA_TIMEOUT, self.raft.read_index()).await;
        match read {
            Ok(Ok(())) => Ok(()),
            Ok(Err(ReadIndexError::NotLeader { .. } | ReadIndexError::NoQuorum)) => {
                Err(ErrorCode::NotCoordinator.into())
            }
            Ok(Err(ReadIndexError::ShuttingDown)) => Err(ErrorCode::ShuttingDown.into()),
            Err(_) => Err(ErrorCode::Timeout.into()),
        }
    }

    /// Topics that offsets are stored of and that metadata does not have.
    fn topics_gone_from(&self, state: &State) -> BTreeSet<TopicId> {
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
}
