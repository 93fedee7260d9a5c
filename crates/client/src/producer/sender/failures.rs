//! Fails batches after the delivery timeout expires, the topic is deleted or the producer is
//! closed.

use std::time::Duration;

use floe_model::PartitionIndex;

use super::Sender;
use crate::Error;
use crate::error::Cause;
use crate::producer::buffers::OpenBatch;
use crate::producer::partition_queue::{PartitionQueue, SealedBatch, SettledBatch};

impl Sender {
    /// Returns a lower bound on the time at which the oldest batch expires.
    pub(super) fn expiry_due(&self) -> Duration {
        let oldest = self.shared.buffers.lock().oldest_call;
        oldest.saturating_add(self.shared.delivery_timeout)
    }

    /// Fails the batches whose delivery timeout has expired.
    pub(super) fn expire(&mut self, now: Duration) {
        let timeout = self.shared.delivery_timeout;
        if let Some(oldest) = now.checked_sub(timeout) {
            self.fail_sealed(|queue| queue.expire(oldest, timeout));
            let gathered = self.shared.buffers.lock().take_called_by(oldest);
            self.fail_gathered(gathered, |partition| {
                let queue = self.queues.get(&partition);
                Error::from(Cause::DeadlineExceeded {
                    after: timeout,
                    is_unsure: false,
                    last: queue.and_then(|queue| queue.last_error().cloned()),
                })
            });
        }
        let sealed = self
            .queues
            .values()
            .filter_map(PartitionQueue::oldest_called_at)
            .min();
        let mut buffers = self.shared.buffers.lock();
        let oldest = sealed.into_iter().chain(buffers.oldest_called_at()).min();
        buffers.oldest_call = oldest.unwrap_or(Duration::MAX);
    }

    /// With `stop_partition_on_failure`, fails the remaining batches of every partition in which a delivery has
    /// failed. This method must run before any more batches are sent.
    pub(super) fn fail_stopped(&mut self) {
        if !self.shared.stops_on_failure {
            return;
        }
        let stopped = self.shared.buffers.lock().stopped.clone();
        for (partition, error) in stopped {
            let sealed = self
                .queues
                .get_mut(&partition)
                .map(|queue| queue.end(&error));
            self.settle(sealed.unwrap_or_default());
            let mut buffers = self.shared.buffers.lock();
            let gathered = buffers.take(partition, usize::MAX, usize::MAX);
            drop(buffers);
            self.fail_gathered(gathered, |_| error.clone());
            self.arrived(partition);
        }
    }

    /// Fails all pending batches, and makes later `enqueue` calls fail with the same error.
    pub(super) fn give_up(&mut self, error: &Error) {
        self.shared.buffers.lock().refusal = Some(error.clone());
        self.shared.resources.close();
        self.fail_pending(error);
    }

    /// Fails all pending batches, and refuses records until the topic is restored or created again.
    pub(super) fn lose_topic(&mut self, error: &Error) {
        // No batch remains in the deleted topic, so none has an unknown outcome.
        self.queues
            .values_mut()
            .for_each(PartitionQueue::start_anew);

        // The owners of these producers start new ones.
        if self.shared.transaction.is_some() || self.shared.resources.is_shared {
            return self.give_up(error);
        }

        self.is_topic_missing = true;
        self.shared.buffers.lock().missing_topic = Some(error.clone());
        self.fail_pending(error);
    }

    fn fail_pending(&mut self, error: &Error) {
        self.fail_sealed(|queue| queue.end(error));
        let gathered = self.shared.buffers.lock().take_called_by(Duration::MAX);
        self.fail_gathered(gathered, |_| error.clone());
    }

    /// Applies `give_up` to every partition queue, and completes the batches that it returns.
    fn fail_sealed(&mut self, give_up: impl Fn(&mut PartitionQueue) -> Vec<SettledBatch>) {
        let mut failed = Vec::new();
        for (partition, queue) in &mut self.queues {
            let settled = give_up(queue);
            if !settled.is_empty() {
                failed.push((*partition, settled));
            }
        }
        self.wants_identity |= self.is_idempotent() && !failed.is_empty();
        for (partition, settled) in failed {
            self.settle(settled);
            self.arrived(partition);
        }
    }

    /// Fails batches that were never sent.
    pub(super) fn fail_gathered(
        &self,
        gathered: Vec<OpenBatch>,
        why: impl Fn(PartitionIndex) -> Error,
    ) {
        for batch in gathered {
            let sealed = SealedBatch::from(batch);
            let outcome = Err(why(sealed.partition));
            self.settle(vec![SettledBatch { sealed, outcome }]);
        }
    }

    pub(super) fn settle(&self, settled: Vec<SettledBatch>) {
        for SettledBatch { sealed, outcome } in settled {
            let in_partition =
                |error: Error| error.in_partition(&self.shared.topic, sealed.partition);
            let outcome = outcome.map_err(in_partition);
            self.shared.settle(sealed, outcome);
        }
    }
}
