//! Runs the application's hook before a group member gives up partitions.
//!
//! Invariants:
//! - The hook has its own task, so heartbeats continue while it runs.
//! - It runs at most once for each assignment of a partition, and is cancelled when all of its partitions are gone.

use std::fmt;
use std::sync::{Arc, Weak};

use floe_model::TopicPartition;
use floe_rpc::PartitionKey;
use futures::future::{BoxFuture, join_all};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::CALL_TIMEOUT;
use super::assignment::HeldPartitions;
use super::offset_store::running;
use super::shared::ConsumerCore;
use crate::Error;
use crate::error::Cause;

/// Partitions that a consumer still owns, but is about to give up. Passed to the hook of
/// [`ConsumerBuilder::before_revoke`](crate::ConsumerBuilder::before_revoke).
#[derive(Debug)]
pub struct Revocation {
    consumer: Weak<ConsumerCore>,
    keys: Vec<PartitionKey>,
    partitions: Vec<TopicPartition>,
}

impl Revocation {
    /// Returns the partitions, in ascending order.
    #[must_use]
    pub fn partitions(&self) -> &[TopicPartition] {
        &self.partitions
    }

    /// Commits the processed messages of these partitions. With auto-commit, that happens after the hook anyway.
    ///
    /// If this future is dropped, the commit may still take effect, but never after a later one.
    ///
    /// # Errors
    /// `Fenced` if one of them has already been reassigned; the others are still committed. `Closed`, `Unavailable`,
    /// `TimedOut`.
    pub async fn commit(&self) -> Result<(), Error> {
        let consumer = running(&self.consumer)?;
        let commit = consumer
            .holding
            .lock()
            .commit_processed(|key| self.keys.contains(&key));
        consumer.commit_each(commit, CALL_TIMEOUT).await?;

        let holding = consumer.holding.lock();
        for name in &self.partitions {
            // A partition without a hook was lost and assigned again.
            let held = holding.get(name);
            if held.is_none_or(|partition| partition.hook.is_none()) {
                return Err(Error::from(Cause::Lost).in_partition(&name.topic, name.partition));
            }
        }
        Ok(())
    }
}

#[derive(Clone)]
pub(super) struct Hook(pub(super) Arc<dyn Fn(Revocation) -> BoxFuture<'static, ()> + Send + Sync>);

impl fmt::Debug for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hook")
    }
}

/// One call of the hook, which its partitions share.
#[derive(Debug)]
pub(super) struct HookCall {
    ended: CancellationToken,
    _task: AbortOnDropHandle<()>,
}

impl HookCall {
    pub(super) fn is_running(&self) -> bool {
        !self.ended.is_cancelled()
    }
}

impl ConsumerCore {
    /// Calls the hook, if there is one, with those of `keys` that it has not received yet.
    pub(super) fn start_hook(
        self: &Arc<Self>,
        holding: &mut HeldPartitions,
        mut keys: Vec<PartitionKey>,
    ) {
        let Some(group) = &self.group else {
            return;
        };
        let Some(Hook(hook)) = group.before_revoke.clone() else {
            return;
        };

        keys.retain(|key| {
            let held = holding.partitions.get(key);
            held.is_some_and(|partition| partition.hook.is_none())
        });
        if keys.is_empty() {
            return;
        }

        let mut partitions: Vec<_> = keys
            .iter()
            .map(|key| holding.partitions[key].name())
            .collect();
        partitions.sort();
        let revocation = Revocation {
            consumer: Arc::downgrade(self),
            keys: keys.clone(),
            partitions,
        };

        let ended = CancellationToken::new();
        // The guard also reports the end of a hook that panics.
        let end_guard = ended.clone().drop_guard();
        let consumer = Arc::clone(self);
        let task = self.client.core.env.spawn.task(async move {
            consumer.stop.run_until_cancelled(hook(revocation)).await;
            drop(end_guard);
            consumer.member_wake.notify_one();
        });

        let call = Arc::new(HookCall {
            ended,
            _task: AbortOnDropHandle::new(task),
        });
        for key in keys {
            if let Some(partition) = holding.partitions.get_mut(&key) {
                partition.hook = Some(Arc::clone(&call));
            }
        }
    }

    /// Calls the hook for all partitions, and waits for it as long as a rebalance would.
    pub(super) async fn run_hook_before_close(self: &Arc<Self>) {
        let ends: Vec<_> = {
            let mut holding = self.holding.lock();
            let keys = holding.partitions.keys().copied().collect();
            self.start_hook(&mut holding, keys);

            let calls = holding
                .partitions
                .values()
                .filter_map(|partition| partition.hook.as_ref());
            calls
                .map(|call| call.ended.clone().cancelled_owned())
                .collect()
        };

        let waited = tokio::time::timeout(self.release_timeout(), join_all(ends)).await;
        if waited.is_err() {
            tracing::warn!("the revocation hook timed out while the consumer was closing");
        }
    }
}
