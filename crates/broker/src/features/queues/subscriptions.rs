//! Makes the share partitions that this node leads follow the subscriptions in the metadata.
//!
//! Invariants:
//! - A group begins again only for a higher number, and its state is dropped only if the metadata knows of its deletion. A
//!   leader with stale metadata therefore undoes nothing.
//! - A partition that may have lost a group's state never starts that group at its end.

use std::sync::Arc;
use std::time::Duration;

use floe_metadata::{PartitionStart, Subscription};
use floe_model::{Offset, RaftGroupId};
use futures::stream::{self, StreamExt as _};

use super::Queues;
use super::led::Led;
use crate::error::Error;
use crate::features::fetch::Isolation;
use crate::features::list_offsets::{ListOffset, OffsetSought};

const CONCURRENT_PARTITIONS: usize = 64;
const RETRY_MS: i64 = 200;
/// If an older subscription has no state in a repaired partition, the repair has probably lost that state.
const NEW_FOR_MS: i64 = 60_000;

/// Schedules the partitions that a change of the share groups may concern. Runs until the future is dropped.
pub(super) async fn follow_metadata(queues: Arc<Queues>) {
    let mut metadata = queues.core.metadata.clone();
    let (mut state, mut known) = (metadata.seen(), None);
    loop {
        let shares = state.shares();
        if !shares.is_unused()
            && known
                .as_ref()
                .is_none_or(|known| !Arc::ptr_eq(known, shares))
        {
            for partition in queues.core.partitions.all() {
                let is_subscribed = shares.of_topic(&partition.key.topic_id).next().is_some();
                if partition.serving_epoch().is_ok()
                    && (is_subscribed || !partition.state().lock().shares.is_empty())
                {
                    queues.changed.now(partition.group());
                }
            }
            queues
                .all_led()
                .iter()
                .for_each(|led| queues.changed.now(led.partition.group()));
            known = Some(Arc::clone(shares));
        }
        drop(state);
        state = metadata.changed().await;
    }
}

/// Visits the scheduled partitions. Runs until the future is dropped.
pub(super) async fn run(queues: Arc<Queues>) {
    let queues = &queues;
    loop {
        let now_ms = queues.now().monotonic_ms;
        let visits = stream::iter(queues.changed.take_due(now_ms));
        let visit = |group| async move {
            if let Err(error) = Box::pin(visit(queues, group)).await {
                tracing::debug!(%group, %error, "cannot start a share group yet");
                queues.changed.at(group, now_ms + RETRY_MS);
            }
        };
        visits
            .for_each_concurrent(CONCURRENT_PARTITIONS, visit)
            .await;
        let now_ms = queues.now().monotonic_ms;
        queues.changed.wait(now_ms, Duration::from_secs(3600)).await;
    }
}

async fn visit(queues: &Arc<Queues>, group: RaftGroupId) -> Result<(), Error> {
    let partition = queues.core.partitions.by_group(group);
    let is_over = |led: &Arc<Led>| partition.is_none() || !led.is_current();
    {
        let mut all = queues.led.lock();
        if all.get(&group).is_some_and(is_over) {
            all.remove(&group);
        }
    }
    let Some(led) = partition.and_then(|partition| queues.led(&partition).ok()) else {
        return Ok(());
    };
    let (state, key) = (queues.core.metadata.state(), led.partition.key);
    let shares = state.shares();
    led.drop_deleted(queues, |id| shares.is_deleted(&key.topic_id, id));
    for (name, subscription) in shares.of_topic(&key.topic_id) {
        let (number, _) = subscription.start_of(key.partition);
        if led.load(queues, subscription.id, name) < Some(number) {
            let at = start_offset(
                queues,
                &led,
                subscription,
                shares.settings(name).reads_committed,
            )
            .await?;
            led.begin(queues, subscription.id, name, (number, at));
        }
    }
    led.tick(queues);
    let mut all = queues.led.lock();
    // A request that still uses this value could take locks that its replacement would not know of.
    if led.is_unused()
        && Arc::strong_count(&led) == 2
        && all.get(&group).is_some_and(|it| Arc::ptr_eq(it, &led))
    {
        all.remove(&group);
    }
    Ok(())
}

async fn start_offset(
    queues: &Queues,
    led: &Led,
    subscription: &Subscription,
    reads_committed: bool,
) -> Result<Offset, Error> {
    let partition = &led.partition;
    let end = match reads_committed {
        true => partition.last_stable_offset(),
        false => partition.log().high_watermark(),
    };
    let is_lost =
        partition.history(led.epoch) > 0 && queues.now().wall_ms > subscription.at_ms + NEW_FOR_MS;
    Ok(match subscription.start_of(partition.key.partition).1 {
        PartitionStart::Offset(offset) => offset,
        PartitionStart::End if is_lost => Offset::ZERO,
        PartitionStart::End => end,
        PartitionStart::Time(at_ms) => {
            let request = ListOffset {
                key: partition.key,
                current_epoch: Some(led.epoch),
                sought: OffsetSought::Timestamp(at_ms),
                isolation: Isolation::ReadUncommitted,
            };
            let found = queues.offset_lookup.list_offset(request).await?;
            found.map_or(end, |found| found.offset)
        }
    })
}
