//! The handles through which requests reach the group coordinators on this node.
//!
//! Each replica of an offsets partition has one coordinator. Its task owns the membership of the groups (see
//! `groups/coordinator.rs`) and receives requests through a bounded mailbox. Committed offsets are replicated
//! state, so callers read them directly and change them by proposing a command.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use floe_group::Description;
use floe_group::offsets::{self, OffsetCommit, OffsetsState};
use floe_metadata::{State, offsets_partition_of};
use floe_model::{GroupName, LeaderEpoch, MembershipKind, TopicId};
use floe_raft::ProposeError;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::Groups;
use super::expulsion::Vacancies;
use super::request::{CoordinatorRequest, ListedGroup, Readership};
use crate::core::Core;
use crate::error::{Error, RetryCause};
use crate::metadata::{Budget, Grower, Reservation};
use crate::offsets_partition::{CoordinatorHandle, OffsetsReplica, SilentMembers};

/// The coordinator of the consumer groups that hash to one offsets partition.
pub(crate) struct Coordinator {
    pub(super) core: Arc<Core>,
    pub(crate) replica: Arc<OffsetsReplica>,
    /// The committed offsets of each consumer group, and each group's fence. Only the Raft state machine changes this
    /// value.
    pub(crate) state: Arc<Mutex<OffsetsState>>,
    /// The replicated list of silent members.
    pub(crate) silent: Arc<Mutex<SilentMembers>>,
    /// The estimated memory of the groups, as the coordinator's task last measured it while it was active.
    pub(crate) groups_bytes: AtomicU64,
    pub(super) offsets_budget: Budget,
    pub(super) vacancies: Mutex<Vacancies>,
    pub(super) mailbox: mpsc::Sender<CoordinatorRequest>,
}

impl Coordinator {
    /// Sends a request to the coordinator's task and waits for the response.
    pub(crate) async fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<Result<T, Error>>) -> CoordinatorRequest,
    ) -> Result<T, Error> {
        let (reply, response) = oneshot::channel();
        self.mailbox
            .try_send(request(reply))
            .map_err(|_| Error::Retry(RetryCause::CoordinatorQueueFull))?;
        // The channel closes when the coordinator ends before it has answered.
        response
            .await
            .unwrap_or_else(|_| Err(Error::NotCoordinator(None)))
    }

    /// Waits until the group is certainly empty, so that a client that is not a member may commit offsets.
    pub(crate) async fn standalone(&self, group: GroupName) -> Result<(), Error> {
        let asked = self.ask(|reply| CoordinatorRequest::Standalone { group, reply });
        let timed_out = |_| Err(Error::Retry(RetryCause::GroupChanging));
        self.replica
            .in_time(std::pin::pin!(asked))
            .await
            .unwrap_or_else(timed_out)
    }

    /// Describes a group. The result includes everything that was committed before this call.
    pub(crate) async fn describe(&self, group: GroupName) -> Result<Description, Error> {
        self.replica.read_index().await?;
        self.ask(|reply| CoordinatorRequest::Describe { group, reply })
            .await
    }

    /// The groups of this coordinator.
    pub(crate) async fn list(&self) -> Result<Vec<ListedGroup>, Error> {
        self.ask(|reply| CoordinatorRequest::List { reply }).await
    }

    /// Which of `topics` the members of a group subscribe to.
    pub(crate) async fn readership(
        &self,
        group: GroupName,
        topics: Vec<String>,
    ) -> Result<Readership, Error> {
        let request = |reply| CoordinatorRequest::Readership {
            group,
            topics,
            reply,
        };
        self.ask(request).await
    }

    /// The kind of a group that the metadata or the offsets log has.
    pub(super) fn stored_kind(&self, state: &State, group: &GroupName) -> Option<MembershipKind> {
        let fenced = || self.state.lock().fenced(group).map(|fence| fence.kind);
        state.group(group).map(|record| record.kind).or_else(fenced)
    }

    /// Topics that have committed or staged offsets but are missing from metadata.
    pub(crate) fn topics_gone_from(&self, state: &State) -> BTreeSet<TopicId> {
        let stored = self.state.lock();
        let ids = stored.groups().flat_map(|group| stored.committed_by(group));
        let ids = ids.filter(|(partition, _)| !state.restores().is_running(&partition.topic_id));
        let staged = stored.groups().flat_map(|group| stored.staged_by(group));
        let ids = ids.map(|(partition, _)| *partition).chain(staged);
        let ids = ids.map(|partition| partition.topic_id);
        ids.filter(|id| state.topic(id).is_none()).collect()
    }

    /// Tells the coordinator that a group was deleted.
    pub(crate) async fn forget(&self, group: GroupName) {
        // If the coordinator's task has ended, its in-memory state is gone already.
        drop(
            self.mailbox
                .send(CoordinatorRequest::Forget { group })
                .await,
        );
    }

    /// Proposes a command as the coordinator of `epoch`, and converts any failure into an error for the
    /// client.
    pub(crate) async fn command(
        &self,
        epoch: LeaderEpoch,
        command: &offsets::Command,
    ) -> Result<offsets::OffsetsEffect, Error> {
        let outcome = match self.admit(command)?.filter(|it| !it.is_empty()) {
            Some(reserved) => self.propose_reserved(epoch, command, reserved).await,
            None => self.propose(epoch, command).await,
        };

        match outcome {
            Ok(Ok(applied)) => Ok(applied),
            Ok(Err(refused)) => Err(refused.into()),
            Err(ProposeError::NotLeader { .. }) => Err(Error::NotCoordinator(None)),
            Err(error) => Err(error.into()),
        }
    }

    /// Reserves the memory for the offsets that a command would add.
    fn admit(&self, command: &offsets::Command) -> Result<Option<Reservation>, Error> {
        let copied: Vec<_>;
        let (group, offsets) = match command {
            offsets::Command::CopyOffsets { group, offsets, .. } => {
                copied = offsets.iter().map(|it| it.0.clone()).collect();
                (group, &copied)
            }
            offsets::Command::Commit { group, offsets, .. }
            | offsets::Command::RestoreOffsets { group, offsets } => (group, offsets),
            offsets::Command::Stage(stage) => (&stage.group, &stage.offsets),
            _ => return Ok(None),
        };
        let (budget, state) = (&self.offsets_budget, self.state.lock());
        let (used, staged) = (state.offsets_bytes() as u64, state.staged_bytes() as u64);
        let growth = state.growth_bytes(group, offsets) as u64;
        let grower = match state.committed_by(group).next() {
            Some(_) => Grower::Existing,
            None => Grower::New,
        };
        if !matches!(command, offsets::Command::Stage(_)) {
            return budget.reserve(used, growth, grower).map(Some);
        }
        // Staged offsets take memory beside the committed ones at first, and then replace them.
        budget.check(used, 0, growth, grower)?;
        let bytes: usize = offsets.iter().map(OffsetCommit::size_bytes).sum();
        budget
            .reserve_temporary(used, staged, bytes as u64)
            .map(Some)
    }

    pub(crate) async fn propose(
        &self,
        epoch: LeaderEpoch,
        command: &offsets::Command,
    ) -> Result<offsets::Outcome, ProposeError> {
        let bytes = offsets::encode(command).into();
        decode_outcome(&self.replica.propose(epoch, bytes).await?)
    }

    /// Holds the reservation in a task, because the command is applied even if the caller is cancelled or times out.
    /// Raft's limit on unanswered proposals bounds these tasks.
    async fn propose_reserved(
        &self,
        epoch: LeaderEpoch,
        command: &offsets::Command,
        reserved: Reservation,
    ) -> Result<offsets::Outcome, ProposeError> {
        let queued = self.replica.queue(epoch, offsets::encode(command).into());
        let (reply, response) = oneshot::channel();
        self.core.spawn_until_stop(async move {
            let applied = queued.await;
            drop(reserved);
            // The caller may have stopped waiting.
            drop(reply.send(applied));
        });

        let applied = async { response.await.unwrap_or(Err(ProposeError::Unknown)) };
        decode_outcome(&self.replica.outcome(applied).await?)
    }
}

fn decode_outcome(outcome: &[u8]) -> Result<offsets::Outcome, ProposeError> {
    offsets::decode_outcome(outcome).map_err(|error| {
        tracing::error!(%error, "unreadable outcome of an offsets command");
        ProposeError::Unknown
    })
}

impl CoordinatorHandle for Coordinator {
    fn replica(&self) -> &OffsetsReplica {
        &self.replica
    }
}

impl Groups {
    /// The coordinator of `group` and its epoch, if this node leads the group's offsets partition.
    pub(crate) fn coordinator_for(
        &self,
        group: &GroupName,
    ) -> Result<(Arc<Coordinator>, LeaderEpoch), Error> {
        self.coordinator_at(offsets_partition_of(group))
    }

    /// The coordinator of an offsets partition and its epoch, if this node leads the partition.
    pub(crate) fn coordinator_at(
        &self,
        index: u32,
    ) -> Result<(Arc<Coordinator>, LeaderEpoch), Error> {
        let coordinator = self.coordinators.get(index)?;
        let epoch = coordinator.replica.serving_epoch()?;
        Ok((coordinator, epoch))
    }
}
