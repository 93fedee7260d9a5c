//! The state shared by a consumer, its fetcher task and its membership task.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use floe_model::{ErrorCode, TopicId, TopicName};
use floe_rpc::{Assignor, CommitOffsets, CommittedOffset, PartitionKey};
use parking_lot::Mutex;
use tokio::sync::{Notify, broadcast};
use tokio_util::sync::CancellationToken;

use super::assignment::{Commit, HeldPartitions};
use super::builder::{FetchSettings, REBALANCE_TIMEOUT_DEFAULT};
use super::membership::RETRY_PAUSE;
use super::pattern::TopicPatterns;
use super::revocation::Hook;
use super::{RebalanceEvent, Start};
use crate::client::warn_limited;
use crate::error::Cause;
use crate::routing::{Call, Coordinator};
use crate::{Client, Error};

/// Shared state of one consumer.
pub(super) struct ConsumerCore {
    pub(super) client: Client,
    pub(super) fetch: FetchSettings,
    /// `None` for a consumer without a group.
    pub(super) group: Option<MembershipSettings>,
    /// Locked only briefly.
    pub(super) holding: Mutex<HeldPartitions>,
    /// Wakes the fetcher task when the state changes.
    pub(super) fetch_wake: Notify,
    /// Wakes the membership task when the state changes.
    pub(super) member_wake: Notify,
    /// Whether the membership task must send a heartbeat immediately.
    is_heartbeat_requested: AtomicBool,
    pub(super) events: broadcast::Sender<RebalanceEvent>,
    pub(super) stop: CancellationToken,
}

/// The group settings from the builder.
pub(super) struct MembershipSettings {
    pub(super) coordinator: Coordinator,
    pub(super) topics: Vec<TopicName>,
    pub(super) patterns: Option<TopicPatterns>,
    pub(super) before_revoke: Option<Hook>,
    pub(super) instance_id: Option<String>,
    pub(super) start: Start,
    /// The partition count of each topic when this consumer was built.
    pub(super) partition_counts: BTreeMap<TopicId, u32>,
    pub(super) auto_commit: Option<Duration>,
    pub(super) session_timeout: Duration,
    pub(super) rebalance_timeout: Duration,
    pub(super) assignor: Assignor,
}

impl MembershipSettings {
    /// Returns where to start in a partition that has no committed offset. A partition that was created after this
    /// consumer was built is read from its beginning, regardless of `start`, because all its records are new.
    pub(super) fn start_of(&self, key: PartitionKey) -> Start {
        let count = self.partition_counts.get(&key.topic_id);
        match count.is_some_and(|&count| key.partition.0 < count) {
            true => self.start,
            false => Start::Start,
        }
    }
}

impl ConsumerCore {
    pub(super) fn new(
        client: Client,
        fetch: FetchSettings,
        group: Option<MembershipSettings>,
    ) -> Self {
        // `lease_until` is the time until which the consumer may return messages. A consumer without a group has no
        // such limit. A group member may return nothing until it has joined.
        let lease_until = match group {
            Some(_) => Duration::ZERO,
            None => Duration::MAX,
        };
        let member_id = client.new_member_id();
        Self {
            client,
            fetch,
            group,
            holding: Mutex::new(HeldPartitions::new(member_id, lease_until)),
            fetch_wake: Notify::new(),
            member_wake: Notify::new(),
            is_heartbeat_requested: AtomicBool::new(false),
            events: broadcast::Sender::new(super::events::EVENTS_KEPT),
            stop: CancellationToken::new(),
        }
    }

    /// How long a revoked partition waits for the application. The rest of the rebalance timeout is for the commit.
    pub(super) fn release_timeout(&self) -> Duration {
        let group = self.group.as_ref();
        group.map_or(REBALANCE_TIMEOUT_DEFAULT, |group| group.rebalance_timeout) / 2
    }

    /// How long a drain starts handlers that close gaps. The last ones have as long again to finish.
    pub(super) fn gap_timeout(&self) -> Duration {
        self.release_timeout() / 2
    }

    /// Makes the membership task send a heartbeat immediately.
    pub(super) fn request_heartbeat(&self) {
        self.is_heartbeat_requested.store(true, Ordering::Relaxed);
        self.member_wake.notify_one();
    }

    pub(super) fn take_heartbeat_request(&self) -> bool {
        self.is_heartbeat_requested.swap(false, Ordering::Relaxed)
    }

    /// Publishes a rebalance event to all subscribers.
    pub(super) fn publish(&self, event: RebalanceEvent) {
        tracing::debug!(?event, "rebalance");
        // The send fails only if there are no subscribers.
        drop(self.events.send(event));
    }

    /// Drops a partition that the group has reassigned to another member.
    pub(super) fn lose_one(&self, key: PartitionKey, error: &Error) {
        let names = {
            let mut holding = self.holding.lock();
            holding.assign_not_before = self.client.core.env.clock.now() + RETRY_PAUSE;
            holding.lose(&[key])
        };

        if !names.is_empty() {
            warn_limited!(self.client, "the partition was reassigned to another member", %error, partition = %names[0]);
            self.publish(RebalanceEvent::Lost(names));
        }
        self.request_heartbeat();
    }

    /// Drops all partitions, because this consumer is no longer a member of the group.
    pub(super) fn lose_all(&self) {
        let names = {
            let mut holding = self.holding.lock();
            let keys: Vec<PartitionKey> = holding.partitions.keys().copied().collect();
            holding.lose(&keys)
        };
        if !names.is_empty() {
            self.publish(RebalanceEvent::Lost(names));
        }
    }

    /// Commits offsets to the group. Partitions that this member no longer owns do not block the
    /// others.
    ///
    /// # Errors
    /// `Fenced` if the member no longer owns some partitions. The others are still committed.
    pub(super) async fn commit_each(&self, commit: Commit, timeout: Duration) -> Result<(), Error> {
        let clock = &self.client.core.env.clock;
        let due = clock.now() + timeout;
        let mut fenced = None;
        let mut parts = vec![commit];
        while let Some(mut part) = parts.pop() {
            let left = due.saturating_sub(clock.now());
            match self.commit(&part, left).await {
                Err(error) if error.code() == Some(ErrorCode::FencedToken) => {
                    fenced.get_or_insert(error);
                    if part.progress.len() > 1 {
                        let progress = part.progress.split_off(part.progress.len() / 2);
                        let number = part.number;
                        parts.extend([part, Commit { number, progress }]);
                    }
                }
                outcome => outcome?,
            }
        }
        fenced.map_or(Ok(()), Err)
    }

    /// Commits offsets to the group atomically.
    pub(super) async fn commit(&self, commit: &Commit, timeout: Duration) -> Result<(), Error> {
        let Some(group) = &self.group else {
            return Err(Cause::NoGroup.into());
        };
        if commit.progress.is_empty() {
            self.client.yield_if_busy().await;
            return Ok(());
        }
        let ask = |call: Call| {
            let request = self.commit_request(group, commit);
            async move { call.api.commit_offsets(call.context, request).await }
        };
        self.client
            .ask_coordinator(&group.coordinator, timeout, ask)
            .await?;
        self.holding.lock().committed(commit);
        self.member_wake.notify_one();
        Ok(())
    }

    pub(super) fn commit_request(
        &self,
        group: &MembershipSettings,
        commit: &Commit,
    ) -> CommitOffsets {
        let offsets = commit.progress.iter().map(|progress| {
            (
                CommittedOffset {
                    key: progress.key,
                    offset: progress.offset,
                    leader_epoch: progress.epoch,
                },
                progress.token,
            )
        });
        CommitOffsets {
            group: group.coordinator.group.clone(),
            member_id: self.holding.lock().member_id.clone(),
            number: commit.number,
            offsets: offsets.collect(),
        }
    }
}
