//! Leader transfer: moves the leadership of a Raft group to another replica.
//!
//! Openraft accepts no writes during a transfer. Only its election timer would abort one, and that is off on leaders, so
//! this module must ensure that every transfer ends.
//!
//! Invariants:
//! - A transfer always ends, even if the caller stops waiting: either the target is elected or the
//!   leader steps down.
//! - A successful transfer does not wait for the old leader's disk.
//! - One transfer runs at a time, within one term. A late request would block the next term's
//!   writes forever.

use std::sync::Arc;
use std::time::Duration;

use floe_model::{LeaderEpoch, NodeId, ReplicaId};
use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::{oneshot, watch};

use super::RaftGroup;
use crate::binding::type_config::{RaftVote, to_raft};
use crate::{ChangeError, Role, RoleState, Voter};

/// How long the leader waits for the target to take over before it repeats the request. A target that lags ignores the
/// request, and writes are blocked until one succeeds.
const TRANSFER_RETRY: Duration = Duration::from_millis(100);
/// How long each phase of a transfer may take on fast disks. Writes are blocked during the last phase, so this bounds
/// the interruption.
const TRANSFER_LIMIT: Duration = Duration::from_secs(1);
const _: () = assert!(TRANSFER_RETRY.as_millis() < TRANSFER_LIMIT.as_millis());
/// How often the leader checks whether the target has caught up. It is short, because the target usually lacks only the
/// appends that are in flight.
const CATCH_UP_POLL: Duration = Duration::from_millis(2);
/// The maximum number of attempts that a leader makes to step down. An attempt is a vote request, which openraft may
/// reject if the request's last log id is outdated.
const STEP_DOWN_TRIES: u32 = 5;
/// A replica id that no replica ever has. A leader steps down by voting for this id in the next term.
const NOBODY: ReplicaId = ReplicaId(0);

impl RaftGroup {
    /// Transfers leadership to the replica on `node` and waits for the new leader. The transfer
    /// continues if the caller drops the future.
    ///
    /// # Errors
    /// See [`ChangeError`]. After `Timeout` this replica is no longer the leader, and any voter may
    /// be elected.
    pub fn transfer_to(&self, node: NodeId) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(async move {
            let voter = self.voter_on(node)?;
            let turn = Arc::clone(&self.replica.transfer).try_acquire_owned();
            let turn = turn.map_err(|_| ChangeError::InProgress)?;

            let mut role = self.watch_role();
            let before = *role.borrow_and_update();
            if !matches!(before.state, RoleState::Leader { .. }) {
                return Err(self.no_leader());
            }
            if node == self.core.config.node_id {
                return Ok(());
            }

            let (done, outcome) = oneshot::channel();
            let group = self.clone();
            // Run the transfer in its own task. If it were cancelled halfway, the leader would
            // accept no writes.
            self.core.spawn(async move {
                let handed_over = group.run_transfer(voter, before.epoch, role).await;
                drop(turn);
                drop(done.send(handed_over));
            });

            outcome.await.unwrap_or(Err(ChangeError::ShuttingDown))
        })
    }

    /// Waits until the replica on `node` has answered a new heartbeat and has stored the current log, so that a transfer
    /// to it will be quick. The group accepts writes meanwhile, and keeps its leader if this fails.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub fn prepare_transfer(&self, node: NodeId) -> BoxFuture<'_, Result<(), ChangeError>> {
        Box::pin(async move {
            let target = self.voter_on(node)?.replica_id;
            if target == self.replica_id() {
                return Ok(());
            }

            // The permit also lifts the recovery throttle.
            let _turn = self
                .replica
                .transfer
                .try_acquire()
                .map_err(|_| ChangeError::InProgress)?;

            let begun = self.core.now();
            let term = self.role().epoch.term();
            let acknowledged = &self.replica.acknowledged;
            let round = acknowledged.begin_round();
            let end = self.log().last_log_id();

            while matches!(self.role().state, RoleState::Leader { .. }) {
                let beat = self.replica.raft.trigger().heartbeat().await;
                beat.map_err(|_| ChangeError::ShuttingDown)?;

                let caught_up = async {
                    acknowledged
                        .confirmed(round, term, |followers| followers.contains(&target))
                        .await;
                    while acknowledged.end(target, term) < end {
                        tokio::time::sleep(CATCH_UP_POLL).await;
                    }
                };

                let outcome = tokio::time::timeout(TRANSFER_RETRY, caught_up).await;
                if outcome.is_ok() {
                    return Ok(());
                }

                self.check_deadline(node, begun)?;
            }

            Err(self.no_leader())
        })
    }

    fn voter_on(&self, node: NodeId) -> Result<Voter, ChangeError> {
        let mut voters = self.voters().into_iter();
        voters
            .find(|voter| voter.node_id == node)
            .ok_or(ChangeError::NoReplica(node))
    }

    /// Fails if a phase of the transfer to `target` has taken too long. The limit is computed anew each time, because
    /// the disks can become slow during the transfer.
    fn check_deadline(&self, target: NodeId, begun: Duration) -> Result<(), ChangeError> {
        // An idle journal would not show that the disk is slow.
        self.core.journal.probe_disk();
        let has_failed = self.core.liveness.lock().suspects(target);
        let limit = match has_failed || self.core.stop.is_cancelled() {
            true => TRANSFER_LIMIT,
            // The last entries must be replicated before the election starts.
            false => TRANSFER_LIMIT + 2 * self.disk_patience(),
        };
        match self.core.now() < begun + limit {
            true => Ok(()),
            false => Err(ChangeError::Timeout(limit)),
        }
    }

    async fn run_transfer(
        &self,
        voter: Voter,
        epoch: LeaderEpoch,
        mut role: watch::Receiver<Role>,
    ) -> Result<(), ChangeError> {
        let _pause = self.replica.commits.pause().await;

        // Send a heartbeat first: a follower that has not heard from the leader since its restart
        // would not start an election, and openraft sends no heartbeats during a transfer.
        let beat = self.replica.raft.trigger().heartbeat().await;
        beat.map_err(|_| ChangeError::ShuttingDown)?;

        let begun = self.core.now();
        loop {
            // Repeat the transfer request in each iteration, because openraft sends the request only once, and a
            // follower whose log lags ignores the request.
            let asked = self.replica.raft.trigger();
            let asked = asked.transfer_leader(voter.replica_id.0).await;
            asked.map_err(|_| ChangeError::ShuttingDown)?;

            // Each request waits for the target's disk, so frequent ones would only pile up there.
            let pause = (self.disk_patience() / 10).clamp(TRANSFER_RETRY, TRANSFER_LIMIT / 2);
            let over = role.wait_for(|role| role.epoch > epoch);
            let over = tokio::time::timeout(pause, over).await;
            match over.map(|seen| seen.is_ok()) {
                Ok(true) => return self.await_new_leader(role).await,
                Ok(false) => return Err(ChangeError::ShuttingDown),
                Err(_) => {}
            }

            // The role changes only when the new term is on the local disk, which may be the reason for the transfer.
            let claim = self.core.liveness.lock().claimant(self.id());
            if claim.is_some_and(|(node, claimed)| node == voter.node_id && claimed > epoch) {
                return Ok(());
            }

            if let Err(timeout) = self.check_deadline(voter.node_id, begun) {
                self.step_down().await?;
                return Err(timeout);
            }
        }
    }

    /// Waits until a leader of the new term is known.
    async fn await_new_leader(&self, mut role: watch::Receiver<Role>) -> Result<(), ChangeError> {
        let limit = TRANSFER_LIMIT + self.disk_patience();
        let led = role.wait_for(|role| role.leader.is_some());
        let leader = match tokio::time::timeout(limit, led).await {
            Ok(Ok(role)) => role.leader,
            Ok(Err(_)) => return Err(ChangeError::ShuttingDown),
            Err(_) => return Err(ChangeError::Timeout(limit)),
        };
        if leader != Some(self.core.config.node_id) {
            return Ok(());
        }
        // This replica was re-elected, and the last transfer request may have blocked writes in its new term.
        self.step_down().await?;
        Err(ChangeError::Timeout(limit))
    }

    /// Ends this replica's leadership after a failed transfer.
    ///
    /// Openraft refuses writes once a transfer has started, and a leader never starts a new election. A leader does
    /// yield to a vote in a higher term, however, so this function casts a vote for [`NOBODY`] in the next term.
    ///
    /// The vote cannot name a real replica. That replica would consider itself a candidate, and a former leader that
    /// considers itself a candidate never starts another election.
    async fn step_down(&self) -> Result<(), ChangeError> {
        let _pause = self.replica.pause_direct_paths().await;
        let mut vote = self.replica.raft.metrics().borrow_watched().vote;
        let mut last = self.replica.log.last_log_id().map(to_raft);
        for _ in 0..STEP_DOWN_TRIES {
            if vote.leader_id.voted_for != self.replica.spec.replica_id.0 {
                return Ok(());
            }
            let next = RaftVote::new(vote.leader_id.term + 1, NOBODY.0);
            let voted = self.replica.vote_despite_lease(next, last).await;
            let voted = voted.map_err(|_| ChangeError::ShuttingDown)?;
            if voted.vote_granted {
                return Ok(());
            }
            (vote, last) = (voted.vote, voted.last_log_id);
        }
        tracing::error!(group = %self.id(), ?vote, "the leader failed to step down after a leader transfer");
        Err(ChangeError::InProgress)
    }

    /// Transfers leadership to a reachable voter, trying the most up-to-date voter first and those with slow disks last.
    pub(crate) async fn transfer_away(&self) {
        let me = self.core.config.node_id;
        let mut others: Vec<_> = self
            .members()
            .into_iter()
            .filter(|member| member.votes && member.replica.node_id != me)
            .collect();
        others.sort_by_cached_key(|member| {
            let is_avoided = self.core.liveness.lock().is_avoided(member.replica.node_id);
            (is_avoided, std::cmp::Reverse(member.matching))
        });
        for member in others {
            let node = member.replica.node_id;
            let alive = !self.core.liveness.lock().suspects(node);
            let is_connected = self.core.links.process_at(node).is_some();
            if alive && is_connected && self.transfer_to(node).await.is_ok() {
                return;
            }
        }
    }
}
