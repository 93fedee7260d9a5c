//! Reads and changes the Raft membership of one group.
//!
//! Invariant: a membership change is committed before the next one starts.

use std::collections::BTreeSet;
use std::future::Future;
use std::time::Duration;

use floe_model::{LeaderEpoch, ReplicaId, Term};
use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::metrics::RaftMetrics;
use openraft::raft::Precondition;

use super::{Member, RaftGroup, other_leader};
use crate::binding::direct_commits::Positions;
use crate::binding::type_config::{ReplicaLocation, Types, from_raft};
use crate::replica::members;
use crate::{ChangeError, Voter};

/// The timeout for committing a membership change. It is generous, because a change of voters takes two commits, which
/// queue behind the group's records.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

impl RaftGroup {
    /// The voters in the newest membership, committed or not.
    #[must_use]
    pub fn voters(&self) -> Vec<Voter> {
        let members = self.members().into_iter();
        members
            .filter(|member| member.votes)
            .map(|member| member.replica)
            .collect()
    }

    /// The voters of each Raft configuration. There are two configurations during joint consensus, and otherwise one. A
    /// quorum needs a majority of every configuration.
    #[must_use]
    pub fn voter_sets(&self) -> Vec<Vec<Voter>> {
        let metrics = self.replica.raft.metrics();
        let membership = metrics.borrow_watched().membership_config.clone();
        let all = members(&membership);
        let voters_of = |ids: &BTreeSet<u64>| {
            let voters = all.iter().filter(|one| ids.contains(&one.replica_id.0));
            voters.copied().collect()
        };
        let configs = membership.membership().get_joint_config();
        configs.iter().map(voters_of).collect()
    }

    /// All members in the newest membership. On the leader, this includes their replication
    /// progress.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        let positions = self.replica.commits.positions();
        let metrics = self.replica.raft.metrics();
        members_in(&metrics.borrow_watched(), positions.as_deref())
    }

    /// Whether the group is in joint consensus, that is, a change of voters has started but not
    /// finished. If the leader failed midway, the next leader must call
    /// [`change_membership`](Self::change_membership) again.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        is_joint(&self.replica.raft.metrics().borrow_watched())
    }

    /// Waits until the newest membership is committed and no change is in progress, then returns
    /// all members.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub fn settled_members(&self) -> BoxFuture<'_, Result<Vec<Member>, ChangeError>> {
        Box::pin(async move {
            let mut metrics = self.replica.raft.metrics();
            let settled = async {
                loop {
                    let settled = {
                        let positions = self.replica.commits.positions();
                        let now = metrics.borrow_watched();
                        is_settled(&now).then(|| members_in(&now, positions.as_deref()))
                    };
                    match settled {
                        Some(members) => return Ok(members),
                        None => metrics
                            .changed()
                            .await
                            .map_err(|_| ChangeError::ShuttingDown)?,
                    }
                }
            };
            let settled = tokio::time::timeout(CHANGE_TIMEOUT, settled).await;
            settled.unwrap_or(Err(ChangeError::Timeout(CHANGE_TIMEOUT)))
        })
    }

    /// Adds a non-voting replica and returns when the new membership is committed. Use
    /// [`members`](Self::members) to see whether the learner has caught up.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub fn add_learner(&self, learner: Voter) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(async move {
            let location = ReplicaLocation {
                node_id: learner.node_id,
                node_uuid: learner.node_uuid,
            };
            let change = self
                .replica
                .raft
                .add_learner(learner.replica_id.0, location, false);
            self.changed(change).await
        })
    }

    /// Changes the membership so that exactly the replicas in `voters` vote, and removes the other voters from the
    /// group. Each new voter must already be a member, and `voters` must include the leader. The change is made only if
    /// this replica is the leader in `epoch`.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub fn change_membership(
        &self,
        epoch: LeaderEpoch,
        voters: BTreeSet<ReplicaId>,
    ) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(async move {
            if !voters.contains(&self.replica.spec.replica_id) {
                return Err(ChangeError::Refused {
                    reason: "leadership must be transferred before the leader is removed".into(),
                });
            }
            let voters: BTreeSet<u64> = voters.into_iter().map(|replica| replica.0).collect();
            let leads = Precondition::CommittedLeaderId {
                committed_leader_id: epoch.term().0.into(),
            };
            let raft = &self.replica.raft;
            let change = raft.change_membership_if(voters, false, [leads]);
            self.changed(change).await
        })
    }

    /// Removes replicas that do not vote.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub fn remove_learners(
        &self,
        learners: BTreeSet<ReplicaId>,
    ) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(async move {
            let learners: BTreeSet<u64> = learners.into_iter().map(|replica| replica.0).collect();
            let removal = openraft::ChangeMembers::RemoveNodes(learners);
            let change = self.replica.raft.change_membership(removal, false);
            self.changed(change).await
        })
    }

    /// Stops this replica if a read has found its log damaged, and returns whether it is damaged. A
    /// damaged replica neither leads nor votes, even after a restart, and the group continues
    /// without it.
    pub fn withdraw_damaged(&self) -> bool {
        let is_damaged = self.replica.log.is_damaged().is_some();
        if is_damaged {
            self.replica.log.mark_damaged();
            self.replica.signals.mark_damaged();
        }
        is_damaged
    }

    async fn changed<T>(
        &self,
        change: impl Future<Output = Result<T, RaftError<Types, ClientWriteError<Types>>>>,
    ) -> Result<(), ChangeError> {
        let change = async {
            let _pause = self.replica.commits.pause().await;
            change.await
        };
        let Ok(changed) = tokio::time::timeout(CHANGE_TIMEOUT, change).await else {
            return Err(ChangeError::Timeout(CHANGE_TIMEOUT));
        };
        match changed {
            Ok(_) => Ok(()),
            Err(RaftError::Fatal(_)) => Err(ChangeError::ShuttingDown),
            Err(RaftError::APIError(
                ClientWriteError::ForwardToLeader(_)
                | ClientWriteError::LogEntryDiscarded(_)
                | ClientWriteError::PreconditionFailed(_),
            )) => Err(self.no_leader()),
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_)
                | ChangeMembershipError::UncommittedLeaderLog(_),
            ))) => Err(ChangeError::InProgress),
            Err(RaftError::APIError(error)) => Err(ChangeError::Refused {
                reason: error.to_string().into(),
            }),
        }
    }

    pub(super) fn no_leader(&self) -> ChangeError {
        ChangeError::NotLeader {
            leader: other_leader(&self.replica),
        }
    }
}

/// `positions` is ahead of the metrics while entries are committed directly.
fn members_in(metrics: &RaftMetrics<Types>, positions: Option<&Positions>) -> Vec<Member> {
    let membership = &metrics.membership_config;
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let matching = |id| {
        let replication = metrics.replication.as_ref()?;
        let known = replication.get(&id)?.as_ref().map(from_raft);
        let term = Term(metrics.current_term);
        known.max(positions.and_then(|positions| positions.durable(ReplicaId(id), term)))
    };
    let written_at = membership.log_id().as_ref().map(from_raft);
    let written_at = written_at.unwrap_or_default().index;

    let member = |replica: Voter| {
        let matching = matching(replica.replica_id.0);
        Member {
            replica,
            votes: voters.contains(&replica.replica_id.0),
            matching,
            has_membership: matching.is_some_and(|last| last.index >= written_at),
        }
    };
    members(membership).into_iter().map(member).collect()
}

fn is_joint(metrics: &RaftMetrics<Types>) -> bool {
    let membership = metrics.membership_config.membership();
    membership.get_joint_config().len() > 1
}

fn is_settled(metrics: &RaftMetrics<Types>) -> bool {
    !is_joint(metrics) && *metrics.membership_config.log_id() <= metrics.last_applied
}
