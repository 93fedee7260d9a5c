//! Makes the share partitions that this node leads follow the subscriptions in the metadata.
//!
//! Invariants:
//! - A group begins again only for a higher number, and its state is dropped only if the metadata knows of its deletion. A
//!   leader with stale metadata therefore undoes nothing.
//! - A partition that may have lost a group's state never starts that group at its end.

use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{PartitionStart, ShareStart, State, Subscription};
use floe_model::{GroupName, Offset, RaftGroupId};
use floe_rpc::PartitionKey;
use futures::stream::{self, StreamExt as _};

use super::Queues;
use super::fetch::{ShareFetch, ShareReads};
use super::leader::LeaderState;
use crate::error::Error;
use crate::features::fetch::Isolation;
use crate::features::list_offsets::{ListOffset, OffsetSought};

const CONCURRENT_PARTITIONS: usize = 64;
const RETRY_MS: i64 = 200;
/// If an older subscription has no state in a repaired partition, the repair has probably lost that state.
const NEW_FOR_MS: i64 = 60_000;

impl Queues {
    /// Subscribes the group to the request's topics of which this node leads a partition. Returns the refusals.
    pub(super) async fn subscribe_to_new_topics(
        &self,
        group: &GroupName,
        request: &ShareFetch,
    ) -> ShareReads {
        let start = if request.is_native {
            ShareStart::Earliest
        } else {
            ShareStart::Latest
        };
        let is_leader = |key: &PartitionKey| {
            let partition = self.core.partitions.get(key);
            partition.is_some_and(|partition| partition.serving_epoch().is_ok())
        };

        let state = self.core.metadata.state();
        let mut refused = ShareReads::new();
        for &topic_id in request.partitions.topics() {
            if state.shares().subscription(group, &topic_id).is_some() {
                continue;
            }

            let keys = request.partitions.keys_of(topic_id);
            if keys.iter().any(is_leader)
                && let Err(error) = Box::pin(self.subscribe(group, topic_id, start)).await
            {
                refused.extend(keys.iter().map(|key| (*key, Err(error.clone()))));
            }
        }
        refused
    }
}

/// Schedules the partitions that a change of the share groups may concern. Runs until the future is dropped.
pub(super) async fn follow_metadata(queues: Arc<Queues>) {
    let mut metadata = queues.core.metadata.clone();
    let mut state = metadata.seen();
    let mut known = None;

    loop {
        let shares = state.shares();
        let is_changed = known
            .as_ref()
            .is_none_or(|known| !Arc::ptr_eq(known, shares));
        if is_changed && !shares.is_unused() {
            schedule_partitions(&queues, &state).await;
            known = Some(Arc::clone(shares));
        }

        drop(state);
        state = metadata.changed().await;
    }
}

/// Schedules every partition that this node leads and that has, or should have, state of share groups.
async fn schedule_partitions(queues: &Queues, state: &State) {
    let shares = state.shares();
    let visits = queues.core.partitions.for_each(|partition| {
        if partition.serving_epoch().is_err() {
            return;
        }

        let is_subscribed = shares.of_topic(&partition.key.topic_id).next().is_some();
        if is_subscribed || !partition.state().lock().shares.is_empty() {
            queues.changed.now(partition.group());
        }
    });
    visits.await;

    for leader in &queues.leader_states() {
        queues.changed.now(leader.partition.group());
    }
}

/// Visits the scheduled partitions. Runs until the future is dropped.
pub(super) async fn run(queues: Arc<Queues>) {
    let queues = &queues;
    loop {
        let now_ms = queues.now().monotonic_ms;
        let due = queues.changed.take_due(now_ms);
        let visit_or_retry = |group| async move {
            if let Err(error) = Box::pin(visit(queues, group)).await {
                tracing::debug!(%group, %error, "cannot start a share group yet");
                queues.changed.at(group, now_ms + RETRY_MS);
            }
        };
        stream::iter(due)
            .for_each_concurrent(CONCURRENT_PARTITIONS, visit_or_retry)
            .await;

        let now_ms = queues.now().monotonic_ms;
        queues.changed.wait(now_ms, Duration::from_secs(3600)).await;
    }
}

/// Drops the deleted subscriptions of one partition, and begins those that are new or were reset.
async fn visit(queues: &Arc<Queues>, group: RaftGroupId) -> Result<(), Error> {
    let partition = queues.core.partitions.by_group(group);
    remove_if_ended(queues, group, partition.is_none());
    let Some(leader) = partition.and_then(|partition| queues.leader_state(&partition).ok()) else {
        return Ok(());
    };

    let state = queues.core.metadata.state();
    let key = leader.partition.key;
    let shares = state.shares();
    leader.drop_deleted(queues, |id| shares.is_deleted(&key.topic_id, id));

    for (name, subscription) in shares.of_topic(&key.topic_id) {
        let (number, _) = subscription.start_of(key.partition);
        if leader.load(queues, subscription.id, name) < Some(number) {
            let reads_committed = shares.settings(name).reads_committed;
            let at = start_offset(queues, &leader, subscription, reads_committed).await?;
            leader.begin(queues, subscription.id, name, number, at);
        }
    }

    leader.tick(queues);
    remove_if_unused(queues, group, &leader);
    Ok(())
}

/// Removes the leader's state, and with it the locks, if the replica is closed or the epoch has ended.
fn remove_if_ended(queues: &Queues, group: RaftGroupId, is_closed: bool) {
    let mut leaders = queues.leaders.lock();
    let Some(leader) = leaders.get(&group) else {
        return;
    };

    if is_closed || !leader.is_current() {
        leaders.remove(&group);
    }
}

fn remove_if_unused(queues: &Queues, group: RaftGroupId, leader: &Arc<LeaderState>) {
    let mut leaders = queues.leaders.lock();
    let is_registered = leaders
        .get(&group)
        .is_some_and(|known| Arc::ptr_eq(known, leader));

    // Only the map and the caller may refer to it. A request could take locks that the replacement would not know of.
    if is_registered && leader.is_unused() && Arc::strong_count(leader) == 2 {
        leaders.remove(&group);
    }
}

/// Resolves the start of a subscription to an offset of the leader's partition.
async fn start_offset(
    queues: &Queues,
    leader: &LeaderState,
    subscription: &Subscription,
    reads_committed: bool,
) -> Result<Offset, Error> {
    let partition = &leader.partition;
    let end = if reads_committed {
        partition.last_stable_offset()
    } else {
        partition.log().high_watermark()
    };
    let was_repaired = partition.history(leader.epoch) > 0;
    let is_state_lost = was_repaired && queues.now().wall_ms > subscription.at_ms + NEW_FOR_MS;

    let (_, start) = subscription.start_of(partition.key.partition);
    match start {
        PartitionStart::Offset(offset) => Ok(offset),
        PartitionStart::End if is_state_lost => Ok(Offset::ZERO),
        PartitionStart::End => Ok(end),
        PartitionStart::Time(at_ms) => {
            let request = ListOffset {
                key: partition.key,
                current_epoch: Some(leader.epoch),
                sought: OffsetSought::Timestamp(at_ms),
                isolation: Isolation::ReadUncommitted,
            };
            let found = queues.offset_lookup.list_offset(request).await?;
            Ok(found.map_or(end, |found| found.offset))
        }
    }
}
