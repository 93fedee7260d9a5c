//! The task that maintains a consumer's group membership: it joins, sends heartbeats, follows
//! rebalances, commits and leaves.
//!
//! Each heartbeat lists the partitions that the member holds, and the response lists those that it
//! should hold. A newly assigned partition starts at its committed offset. A revoked partition is
//! released in these steps:
//! - The consumer immediately stops returning its messages.
//! - When the application has finished the messages in progress, its revocation hook runs.
//! - When the hook has ended and all messages are stored, or a deadline passes, auto-commit commits the processed offset.
//! - The next heartbeat omits the partition, which allows the group to reassign it.

mod lease;
mod leaving;
mod subscription;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use floe_model::ErrorCode;
use floe_model::ordering::CollectMap as _;
use floe_rpc::{AssignedPartition, GroupHeartbeat, GroupHeartbeatReply, PartitionKey};
use tokio::sync::oneshot;

use self::lease::Lease;
use self::subscription::MatchedTopics;
use super::partition::StartPosition;
use super::{ConsumerCore, MembershipSettings, RebalanceEvent};
use crate::client::warn_limited;
use crate::routing::Call;
use crate::{Error, ErrorKind};

/// The heartbeat interval during a rebalance.
const REBALANCE_INTERVAL: Duration = Duration::from_millis(100);
/// The pause before a join, a commit or the reading of a partition is tried again after a refusal.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The membership's state.
pub(super) struct Membership {
    shared: Arc<ConsumerCore>,
    interval: Duration,
    heartbeat_due: Duration,
    commit_due: Duration,
    is_member: bool,
    lease: Lease,
    /// Whether a join request has ever been sent.
    has_sent_join: bool,
    /// This consumer's previous member id, if the group may still count it as a member.
    former_id: Option<String>,
    matched: MatchedTopics,
    /// Revoked partitions, each with the deadline for releasing it.
    leaving: BTreeMap<PartitionKey, Duration>,
}

impl Membership {
    pub(super) fn new(shared: Arc<ConsumerCore>) -> Self {
        let now = shared.client.core.env.clock.now();
        Self {
            shared,
            interval: Duration::ZERO,
            heartbeat_due: now,
            commit_due: now,
            is_member: false,
            lease: Lease::new(now, Duration::ZERO, Duration::ZERO),
            has_sent_join: false,
            former_id: None,
            matched: MatchedTopics::default(),
            leaving: BTreeMap::new(),
        }
    }

    /// Joins the group and reports that to `joined`. Runs until the consumer is closed or dropped, and then leaves.
    pub(super) async fn run(
        mut self,
        join_timeout: Duration,
        joined: oneshot::Sender<Result<(), Error>>,
    ) -> Result<(), Error> {
        // A stop does not interrupt the join, because the request to leave could then overtake it.
        let outcome = self.join_group(join_timeout).await;
        drop(joined.send(outcome.clone()));

        match outcome {
            Ok(()) => self.work_until_stop().await,
            Err(error) if error.is_outcome_unknown() => {}
            Err(error) => return Err(error),
        }
        self.leave().await
    }

    async fn work_until_stop(&mut self) {
        let stop = self.shared.stop.clone();
        loop {
            let due = if self.is_member {
                let due = self.heartbeat_due.min(self.commit_due);
                self.leaving.values().copied().fold(due, Duration::min)
            } else {
                self.heartbeat_due
            };
            let wait = due.saturating_sub(self.now());

            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = self.shared.member_wake.notified() => {}
                () = tokio::time::sleep(wait) => {}
            }

            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                () = self.work() => {}
            }
        }
    }

    /// Does what is due: rejoins the group, or releases revoked partitions, sends a heartbeat and commits.
    async fn work(&mut self) {
        let now = self.now();
        if !self.is_member {
            if now >= self.heartbeat_due
                && let Err(error) = self.join_group(self.group().session_timeout).await
            {
                warn_limited!(
                    self.shared.client,
                    "failed to join the consumer group",
                    %error, group = %self.group().coordinator.group
                );
                self.heartbeat_due = self.now() + RETRY_PAUSE;
                if !error.is_retriable() {
                    self.shared.holding.lock().report(error);
                }
            }
            return;
        }

        self.release_revoked(now).await;

        let is_heartbeat_requested = self.shared.take_heartbeat_request();
        if is_heartbeat_requested || self.now() >= self.heartbeat_due {
            self.send_heartbeat().await;
        }

        match self.group().auto_commit {
            Some(interval) if self.now() >= self.commit_due => {
                let mut pause = interval;
                if !self.commit_processed().await {
                    pause = pause.max(RETRY_PAUSE);
                }
                self.commit_due = self.now() + pause;
            }
            Some(_) => {}
            None => self.commit_due = Duration::MAX,
        }
    }

    async fn join_group(&mut self, timeout: Duration) -> Result<(), Error> {
        self.leave_under_former_id(timeout).await?;

        self.has_sent_join = true;
        let asked_at = self.now();
        let reply = self.subscribe(timeout).await?;

        let group = self.group();
        self.lease = Lease::new(asked_at, group.session_timeout, group.rebalance_timeout);
        let mut holding = self.shared.holding.lock();
        holding.generation = reply.generation;
        holding.renew_lease(self.lease.reading_end());
        drop(holding);

        let interval = Duration::from_millis(u64::from(reply.heartbeat_interval_ms));
        self.interval = interval.clamp(Duration::from_millis(20), Duration::from_secs(60));
        self.is_member = true;
        self.heartbeat_due = self.now();
        Ok(())
    }

    async fn send_heartbeat(&mut self) {
        let sent_at = self.now();
        let request = {
            let holding = self.shared.holding.lock();
            GroupHeartbeat {
                group: self.group().coordinator.group.clone(),
                member_id: holding.member_id.clone(),
                generation: holding.generation,
                held: holding.partitions.keys().copied().collect(),
            }
        };

        let ask = |call: Call| {
            let request = request.clone();
            async move { call.api.group_heartbeat(call.context, request).await }
        };
        let left = self.lease.session_end().saturating_sub(sent_at);
        let left = left.max(self.interval);
        let client = &self.shared.client;
        let outcome = client
            .ask_coordinator(&self.group().coordinator, left, ask)
            .await;

        let reply = match outcome {
            Ok(reply) => reply,
            Err(error) => {
                self.handle_heartbeat_failure(&error);
                return;
            }
        };

        let assigned: BTreeSet<_> = reply
            .assigned
            .iter()
            .map(|partition| partition.key)
            .collect();
        let holds_revoked = request.held.iter().any(|key| !assigned.contains(key));
        self.lease.renew(sent_at, holds_revoked);
        let reading_end = self.lease.reading_end();
        self.shared.holding.lock().renew_lease(reading_end);

        let pause = if reply.rebalancing {
            REBALANCE_INTERVAL.min(self.interval)
        } else {
            self.interval
        };
        let is_changed = self.apply_assignment(reply).await;
        if is_changed {
            // The rebalance waits for this member to confirm the change.
            self.heartbeat_due = self.now();
        } else {
            self.heartbeat_due = sent_at + pause;
            Box::pin(self.refresh_subscription()).await;
        }
    }

    /// Schedules another heartbeat, or gives up all partitions and rejoins if the membership has ended.
    fn handle_heartbeat_failure(&mut self, error: &Error) {
        let now = self.now();
        self.heartbeat_due = now + REBALANCE_INTERVAL;

        let is_session_expired = self.lease.session_end() <= now;
        if !is_session_expired && !is_not_member(error) && error.is_retriable() {
            tracing::debug!(%error, "heartbeat failed");
            return;
        }

        warn_limited!(
            self.shared.client,
            "lost the group membership; rejoining",
            %error, group = %self.group().coordinator.group
        );
        self.leaving.clear();
        self.shared.lose_all();

        if error.code() == Some(ErrorCode::UnknownMember) || is_session_expired {
            let member_id = self.shared.client.new_member_id();
            let former_id = std::mem::replace(&mut self.shared.holding.lock().member_id, member_id);
            // The group may reserve partitions for the old member id until that id's session ends. Remember the old
            // id, so that a leave request can be sent for it later.
            self.former_id = if is_session_expired {
                Some(former_id)
            } else {
                None
            };
        }

        self.is_member = false;
    }

    /// Applies the assignment in a heartbeat response. Returns whether the held partitions changed.
    async fn apply_assignment(&mut self, reply: GroupHeartbeatReply) -> bool {
        let now = self.now();
        let assigned = reply
            .assigned
            .into_iter()
            .map(|partition| (partition.key, partition));
        let assigned: BTreeMap<PartitionKey, AssignedPartition> = assigned.collect();

        let mut wanted = Vec::new();
        let lost = {
            let mut holding = self.shared.holding.lock();
            holding.generation = reply.generation;
            let lost = holding.lose_interrupted(&assigned);
            self.leaving.retain(|key, _| {
                !(assigned.contains_key(key) && holding.withdraw_revocation(*key))
            });

            let held: Vec<PartitionKey> = holding.partitions.keys().copied().collect();
            for key in held {
                if !assigned.contains_key(&key) && !self.leaving.contains_key(&key) {
                    holding.suspend(key, |partition| {
                        partition.is_revoked = true;
                        partition.unfinished.drain(now + self.shared.gap_timeout());
                    });
                    self.leaving
                        .insert(key, now + self.shared.release_timeout());
                }
            }

            for (key, assigned) in assigned {
                if !holding.partitions.contains_key(&key) && now >= holding.assign_not_before {
                    wanted.push(assigned);
                }
            }
            lost
        };

        if !lost.is_empty() {
            self.shared.publish(RebalanceEvent::Lost(lost));
        }
        self.shared.fetch_wake.notify_one();

        let is_smaller = self.release_revoked(now).await;
        let is_larger = !wanted.is_empty() && self.start_assigned(wanted).await;
        is_smaller || is_larger
    }

    /// Starts the hook for the revoked partitions that are ready for it, and returns those that can be released.
    fn advance_revocations(&self, now: Duration) -> Vec<PartitionKey> {
        let mut holding = self.shared.holding.lock();
        let mut idle: Vec<_> = self.leaving.keys().copied().collect();
        idle.retain(|key| !holding.is_in_progress(*key));
        self.shared.start_hook(&mut holding, idle);

        let mut finished = Vec::new();
        for (key, due) in &self.leaving {
            if holding.is_drained(*key, self.group().auto_commit.is_some()) {
                finished.push(*key);
            } else if now >= *due {
                let partition = holding.partitions[key].name();
                warn_limited!(
                    self.shared.client,
                    "releasing a partition with unfinished work; consider a longer rebalance_timeout",
                    %partition
                );
                finished.push(*key);
            }
        }
        finished
    }

    /// Commits and releases the revoked partitions that are drained or overdue.
    async fn release_revoked(&mut self, now: Duration) -> bool {
        let finished = self.advance_revocations(now);
        if finished.is_empty() {
            return false;
        }

        if self.group().auto_commit.is_some() {
            let commit = self
                .shared
                .holding
                .lock()
                .commit_processed(|key| finished.contains(&key));
            if let Err(error) = self
                .shared
                .commit_each(commit, self.group().session_timeout / 3)
                .await
            {
                // The next owner of these partitions resumes from the last offsets that were committed
                // successfully.
                warn_limited!(self.shared.client, "failed to commit the offsets of revoked partitions", %error);
            }
        }

        self.leaving.retain(|key, _| !finished.contains(key));
        let names = self.shared.holding.lock().lose(&finished);
        self.heartbeat_due = self.now();
        if !names.is_empty() {
            self.shared.publish(RebalanceEvent::Revoked(names));
        }
        true
    }

    /// Starts reading newly assigned partitions from their committed offsets.
    async fn start_assigned(&mut self, wanted: Vec<AssignedPartition>) -> bool {
        let keys = wanted.iter().map(|partition| partition.key).collect();
        let timeout = self.group().session_timeout / 3;
        let client = &self.shared.client;
        let coordinator = &self.group().coordinator;
        let committed = match client
            .committed_offsets(coordinator, Some(keys), timeout)
            .await
        {
            Ok(committed) => committed,
            Err(error) => {
                // The next heartbeat response lists these partitions again, which retries the
                // lookup.
                warn_limited!(self.shared.client, "failed to fetch committed offsets; retrying", %error);
                return false;
            }
        };

        let committed = committed
            .into_iter()
            .map(|committed| (committed.key, committed.offset));
        let committed = committed.collect_map();

        let mut names = Vec::new();
        let mut holding = self.shared.holding.lock();
        for AssignedPartition { key, topic, token } in wanted {
            let begin = match (committed.get(&key), holding.take_begin(key)) {
                (Some(offset), _) => StartPosition::At {
                    offset: *offset,
                    is_committed: true,
                },
                (None, Some(offset)) => StartPosition::At {
                    offset,
                    is_committed: false,
                },
                (None, None) => StartPosition::of(self.group().start_of(key)),
            };
            names.push(holding.add(key, Arc::new(topic), Some(token), begin));
        }
        drop(holding);

        self.shared.fetch_wake.notify_one();
        self.shared.publish(RebalanceEvent::Assigned(names));
        true
    }

    /// Returns whether the commit has succeeded.
    async fn commit_processed(&self) -> bool {
        let commit = self.shared.holding.lock().commit_processed(|_| true);
        let timeout = self.group().session_timeout / 3;
        let Err(error) = self.shared.commit_each(commit, timeout).await else {
            return true;
        };

        warn_limited!(self.shared.client, "offset commit failed", %error, group = %self.group().coordinator.group);
        if error.kind() == ErrorKind::Fenced {
            self.shared.request_heartbeat();
        }
        false
    }

    fn group(&self) -> &MembershipSettings {
        self.shared
            .group
            .as_ref()
            .expect("only consumers of a group have a membership")
    }

    fn now(&self) -> Duration {
        self.shared.client.core.env.clock.now()
    }
}

/// Whether the error means that the member is not in the group, or that the group does not exist.
fn is_not_member(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Fenced | ErrorKind::NotFound)
}

#[cfg(test)]
mod tests;
