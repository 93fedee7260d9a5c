//! Sends metadata commands from any node to the controller, and serves them on the controller.
//!
//! A command is retried until its outcome is known or the timeout expires. It can therefore appear in the log
//! twice, or long after the call has returned.
//!
//! Invariants:
//! - Every command is safe to repeat. Either it has a request id, by which the state machine deduplicates it, or it
//!   is conditional and its caller treats the refusal of a repetition as success.
//! - When a call succeeds, the command has also been applied on this node.

use std::time::Duration;

use bytes::Bytes;
use floe_access::Phase;
use floe_env::Env;
use floe_metadata::{Command, MetadataEffect, MetadataRefusal};
use floe_model::{LogId, LogIndex, NodeId, RaftGroupId, RequestId};
use floe_raft::{
    AppliedEntry, CallError, Member, OnFullDisk, Proposal, ProposeError, RaftGroup, RaftNode,
    ReadIndexError,
};
use floe_rpc::{
    ClusterReply, ClusterRequest, LeaderHint, MetadataGroup, MetadataReplica, Payload, WaitTarget,
};
use parking_lot::RwLock;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::admission::Admitted;
use super::view::{MetadataView, MetadataWatch};
use super::{Admission, closing_fence};
use crate::error::{Error, timed_out};

/// The timeout of one attempt, after which the controller is looked up again.
const ATTEMPT: Duration = Duration::from_secs(2);
/// The delay between attempts, unless a change of leader is noticed earlier.
const RETRY: Duration = Duration::from_millis(20);

/// Why a command did not take effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ProposalError {
    /// The state machine refused it.
    #[error(transparent)]
    Refused(#[from] MetadataRefusal),
    /// The command did not reach the controller, or its outcome is unknown.
    #[error("no outcome: {0}")]
    NoOutcome(#[from] Error),
}

impl From<ProposalError> for Error {
    fn from(rejected: ProposalError) -> Self {
        match rejected {
            ProposalError::Refused(refusal) => refusal.into(),
            ProposalError::NoOutcome(failure) => failure,
        }
    }
}

/// A client for the current controller, which may be this node.
pub(crate) struct ControllerClient {
    node_id: NodeId,
    raft: RaftNode,
    view: MetadataWatch,
    /// This node's replica of the metadata group, while one is running.
    group: RwLock<Option<RaftGroup>>,
    pub(crate) admission: Admission,
    env: Env,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl ControllerClient {
    pub(crate) fn new(
        node_id: NodeId,
        raft: RaftNode,
        view: MetadataWatch,
        admission: Admission,
        env: Env,
        tasks: TaskTracker,
        stop: CancellationToken,
    ) -> Self {
        Self {
            node_id,
            raft,
            view,
            group: RwLock::default(),
            admission,
            env,
            tasks,
            stop,
        }
    }

    /// Sets this node's replica of the metadata group. It changes only if the disk was restored.
    pub(crate) fn set_group(&self, group: Option<RaftGroup>) {
        *self.group.write() = group;
    }

    pub(crate) fn group(&self) -> Option<RaftGroup> {
        self.group.read().clone()
    }

    /// The node that leads the metadata group, if known.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let role = self.group()?.role();
        // On a slow disk, the local replica records a new controller long after the election.
        let claim = self.raft.claimant(RaftGroupId::METADATA);
        let successor = claim.filter(|&(_, epoch)| epoch > role.epoch);
        successor.map(|(node, _)| node).or(role.leader)
    }

    /// Whether this node is the controller and can serve requests.
    pub(crate) fn is_local(&self) -> bool {
        self.group()
            .is_some_and(|group| group.role().serving_epoch().is_some())
    }

    /// How much longer than usual a commit may take, because most of the metadata voters have slow disks. An attempt that
    /// is abandoned earlier would be repeated without ever succeeding.
    pub(crate) fn disk_patience(&self) -> Duration {
        self.raft.disk_patience(RaftGroupId::METADATA)
    }

    /// Proposes `command` and waits until its outcome is applied here.
    pub(crate) async fn propose(
        &self,
        command: &Command,
        timeout: Duration,
    ) -> Result<MetadataEffect, ProposalError> {
        self.check_level(command, timeout).await?;
        let bytes = floe_metadata::encode(command);
        self.propose_encoded(bytes.into(), timeout).await
    }

    /// Like [`propose`](Self::propose), but the command takes effect only once, however often and through whichever
    /// nodes it is proposed with this id.
    pub(crate) async fn propose_request(
        &self,
        id: RequestId,
        command: &Command,
        timeout: Duration,
    ) -> Result<MetadataEffect, ProposalError> {
        self.check_level(command, timeout).await?;
        let bytes = floe_metadata::encode_request(id, command);
        self.propose_encoded(bytes.into(), timeout).await
    }

    /// Refuses a command that requires a higher feature level than the cluster has, before the command is sent. The
    /// check is made on the sending node because a controller that runs an older build could not decode the command,
    /// and so could not report a useful error.
    async fn check_level(&self, command: &Command, timeout: Duration) -> Result<(), ProposalError> {
        let wanted = command.level();
        if wanted <= self.view.state().level() {
            return Ok(());
        }
        let current = self.confirm(timeout).await?.state.level();
        match wanted <= current {
            true => Ok(()),
            false => Err(MetadataRefusal::BelowLevel { current, wanted }.into()),
        }
    }

    async fn propose_encoded(
        &self,
        bytes: Bytes,
        timeout: Duration,
    ) -> Result<MetadataEffect, ProposalError> {
        let attempts = async {
            if closing_fence::applies()
                && self.confirm(timeout).await?.state.access().phase() == Phase::Closed
            {
                // The client retries, and is then authorized against the current ACLs.
                return Err(Error::NotController(None));
            }
            let (index, outcome) = self.propose_bytes(&bytes).await?;
            self.view.applied(Some(index)).await;
            Ok::<_, Error>(outcome)
        };
        let timeout = timeout + self.disk_patience();
        let outcome = tokio::time::timeout(timeout, attempts)
            .await
            .unwrap_or_else(|_| Err(timed_out(WaitTarget::Controller, timeout)))?;
        match floe_metadata::decode_outcome(&outcome) {
            Ok(outcome) => Ok(outcome?),
            Err(error) => {
                tracing::error!(%error, "could not decode the result of a metadata command");
                Err(Error::Internal.into())
            }
        }
    }

    /// Proposes an encoded metadata command, and retries until the outcome is known. The caller must apply a timeout.
    pub(crate) async fn propose_bytes(&self, command: &Bytes) -> Result<(LogIndex, Bytes), Error> {
        loop {
            match self.propose_once(command).await {
                Ok(done) => return Ok(done),
                Err(failure) if failure.is_retriable() => self.pause().await,
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Waits until the local metadata contains every change acknowledged before this call.
    pub(crate) async fn confirm(&self, timeout: Duration) -> Result<MetadataView, Error> {
        let attempts = async {
            loop {
                match self.read_index_once().await {
                    Ok(index) => break Ok(self.view.applied(index).await),
                    Err(failure) if failure.is_retriable() => self.pause().await,
                    Err(failure) => break Err(failure),
                }
            }
        };
        floe_raft::patient_timeout(timeout, || self.disk_patience(), Box::pin(attempts))
            .await
            .unwrap_or_else(|_| Err(timed_out(WaitTarget::Controller, timeout)))
    }

    /// Serves a proposal on the controller. Commands above the cluster's feature level or beyond a budget are refused.
    pub(crate) async fn propose_locally(&self, command: Bytes) -> Result<(LogIndex, Bytes), Error> {
        let (request, decoded) = self.read_command(&command)?;
        let group = self.group().ok_or(Error::NotController(None))?;
        let role = group.role();
        let epoch = role.serving_epoch().ok_or_else(|| self.not_controller())?;

        let admitted = self.admission.admit(&self.view, request, decoded)?;
        let proposed = group.propose(epoch, Proposal::Control(command, OnFullDisk::Accept));
        let outcome = match admitted {
            Some(admitted) => self.keep_until_applied(admitted, proposed).await,
            None => proposed.await,
        };

        match outcome {
            Ok(applied) => Ok((applied.log_id.index, applied.outcome)),
            Err(ProposeError::NotLeader { .. }) => Err(self.not_controller()),
            Err(error) => Err(error.into()),
        }
    }

    /// Awaits a proposal in a task, because its entry is applied even if the caller gives up. Raft's limit on unanswered
    /// proposals bounds these tasks.
    async fn keep_until_applied(
        &self,
        admitted: Admitted,
        proposed: impl Future<Output = Result<AppliedEntry, ProposeError>> + Send + 'static,
    ) -> Result<AppliedEntry, ProposeError> {
        let stop = self.stop.clone();
        let keep = async move {
            let outcome = stop.run_until_cancelled(proposed).await;
            drop(admitted);
            outcome
        };

        match self.env.spawn.task(self.tasks.track_future(keep)).await {
            Ok(Some(outcome)) => outcome,
            Ok(None) | Err(_) => Err(ProposeError::Unknown),
        }
    }

    fn read_command(&self, command: &Bytes) -> Result<(Option<RequestId>, Command), Error> {
        let (request, command) = floe_metadata::decode(command).map_err(|error| {
            tracing::warn!(%error, "refused a metadata command that could not be decoded");
            Error::InvalidRequest(None)
        })?;
        let (current, wanted) = (self.view.state().level(), command.level());
        if wanted > current {
            return Err(MetadataRefusal::BelowLevel { current, wanted }.into());
        }
        Ok((request, command))
    }

    /// Serves a read index request on the controller: returns the log index that the caller must apply before it
    /// reads.
    pub(crate) async fn read_index_locally(&self) -> Result<Option<LogIndex>, Error> {
        let group = self.group().ok_or(Error::NotController(None))?;
        match group.read_index().await {
            Ok(()) => Ok(self.view.view().applied),
            Err(ReadIndexError::NotLeader { .. }) => Err(self.not_controller()),
            Err(ReadIndexError::NoQuorum) => Err(Error::NotController(None)),
            Err(ReadIndexError::ShuttingDown) => Err(Error::ShuttingDown),
        }
    }

    /// Asks the controller for the state of the metadata Raft group.
    pub(crate) async fn describe(&self) -> Result<MetadataGroup, Error> {
        let leader = self.leader().ok_or(Error::NotController(None))?;
        if leader == self.node_id {
            return self.describe_locally();
        }
        let request = ClusterRequest::DescribeMetadataGroup;
        match self.call(leader, request).await? {
            ClusterReply::MetadataGroup(group) => Ok(group),
            _ => Err(Error::Internal),
        }
    }

    /// Describes the metadata quorum. Only the controller serves this request.
    pub(crate) fn describe_locally(&self) -> Result<MetadataGroup, Error> {
        let group = self.group().ok_or(Error::NotController(None))?;
        let epoch = group.role().serving_epoch();
        let epoch = epoch.ok_or_else(|| self.not_controller())?;
        let end = |last: Option<LogId>| last.map_or(LogIndex(0), |last| last.index.next());
        let replica = |member: Member| MetadataReplica {
            node_id: member.replica.node_id,
            node_uuid: member.replica.node_uuid,
            votes: member.votes,
            log_end: if member.replica.node_id == self.node_id {
                Some(end(group.log().last_log_id()))
            } else {
                member.matching.map(|last| end(Some(last)))
            },
        };
        Ok(MetadataGroup {
            leader: self.node_id,
            epoch,
            committed_end: end(group.log().progress().applied),
            replicas: group.members().into_iter().map(replica).collect(),
        })
    }

    async fn propose_once(&self, command: &Bytes) -> Result<(LogIndex, Bytes), Error> {
        let leader = self.leader().ok_or(Error::NotController(None))?;
        if leader == self.node_id {
            return self.propose_locally(command.clone()).await;
        }
        let request = ClusterRequest::ProposeMetadata {
            command: Payload(command.clone()),
        };
        match self.call(leader, request).await? {
            ClusterReply::Proposed { index, outcome } => Ok((index, outcome.0)),
            _ => Err(Error::Internal),
        }
    }

    async fn read_index_once(&self) -> Result<Option<LogIndex>, Error> {
        let leader = self.leader().ok_or(Error::NotController(None))?;
        if leader == self.node_id {
            return self.read_index_locally().await;
        }
        match self.call(leader, ClusterRequest::MetadataReadIndex).await? {
            ClusterReply::ReadIndex { index } => Ok(index),
            _ => Err(Error::Internal),
        }
    }

    async fn call(&self, to: NodeId, request: ClusterRequest) -> Result<ClusterReply, Error> {
        self.raft
            .cluster_call(to, request, ATTEMPT + self.disk_patience())
            .await
            .map_err(|error| match error {
                CallError::Failed { failure, .. } => Error::FromPeer(failure),
                CallError::NotAPeer(_) | CallError::Down(_) | CallError::Refused { .. } => {
                    Error::NotController(None)
                }
                CallError::NoAnswer(_) => Error::Timeout,
            })
    }

    /// Waits for a change of leader, but no longer than `RETRY`.
    async fn pause(&self) {
        // A timeout is expected here.
        drop(tokio::time::timeout(RETRY, self.role_changed()).await);
    }

    /// Waits for the next role change of the local metadata replica. It never completes if the replica is missing
    /// or closed, so callers must also wait for something else.
    pub(crate) async fn role_changed(&self) {
        let Some(group) = self.group() else {
            return std::future::pending().await;
        };
        let mut role = group.watch_role();
        role.mark_unchanged();
        if role.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    fn not_controller(&self) -> Error {
        let role = self.group().map(|group| group.role());
        let hint = role.and_then(|role| {
            role.leader.map(|node| LeaderHint {
                node,
                epoch: role.epoch,
            })
        });
        Error::NotController(hint)
    }
}
