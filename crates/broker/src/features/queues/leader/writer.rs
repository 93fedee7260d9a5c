//! The task that commits the steps of a partition's share groups.
//!
//! Invariants:
//! - Steps are committed in the order in which they were decided, one entry at a time.
//! - An entry is repeated until it is committed or the epoch ends, so its records stay reserved after a timeout.

use std::sync::Arc;
use std::time::Duration;

use floe_env::yield_to_ready_tasks;
use floe_model::SubscriptionId;
use floe_queue::{Now, Step};
use tokio::sync::oneshot;

use super::{Commit, Inner, LeaderState, Write};
use crate::error::Error;
use crate::features::queues::Queues;
use crate::partition::Control;

/// An entry takes no further decision once it has this many steps.
const ENTRY_STEPS: usize = 2048;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

impl LeaderState {
    /// Queues steps for the writer task, and starts that task unless it is running.
    pub(super) fn submit(
        self: &Arc<Self>,
        queues: &Arc<Queues>,
        inner: &mut Inner,
        id: SubscriptionId,
        steps: Vec<Step>,
    ) -> Commit {
        if steps.is_empty() {
            return Commit(None);
        }

        let (done, commit) = oneshot::channel();
        inner.writes.push_back(Write {
            id,
            steps,
            done: Some(done),
        });

        if !inner.has_writer {
            inner.has_writer = true;
            queues
                .core
                .spawn_until_stop(Arc::clone(self).write_all(Arc::clone(queues)));
        }
        Commit(Some(commit))
    }

    /// Takes the decisions for the next log entry. If there are none, the writer task must end.
    fn next_entry(&self) -> Option<Vec<Write>> {
        let mut inner = self.inner.lock();

        let mut writes = Vec::new();
        let mut step_count = 0;
        while step_count < ENTRY_STEPS
            && let Some(write) = inner.writes.pop_front()
        {
            step_count += write.steps.len();
            writes.push(write);
        }

        inner.has_writer = step_count > 0;
        if inner.has_writer { Some(writes) } else { None }
    }

    /// The writer task. It commits the queued decisions until none is left or the epoch ends.
    async fn write_all(self: Arc<Self>, queues: Arc<Queues>) {
        // The requests that have already arrived on other connections can share the first entry.
        yield_to_ready_tasks().await;

        while let Some(mut writes) = self.next_entry() {
            let steps = writes
                .iter()
                .flat_map(|write| write.steps.iter().map(|step| (write.id, step.clone())));
            let command = Control::Share(steps.collect());

            let proposed_at = queues.core.env.clock.now();
            while let Err(error) = self.partition.control_in(self.epoch, command.clone()).await {
                self.report_error(&mut writes, &error);
                if !self.is_current() {
                    return;
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }

            self.renew_lease(&queues, proposed_at);
            self.committed(&queues, writes);
        }
    }

    /// Fails the requests that wait for the current entry or a later one. Their steps stay queued.
    fn report_error(&self, current: &mut [Write], error: &Error) {
        let mut inner = self.inner.lock();
        for write in current.iter_mut().chain(&mut inner.writes) {
            write.report(Err(error));
        }
    }

    /// Applies a committed entry to the leader's state, and answers the requests that wait for it.
    fn committed(self: &Arc<Self>, queues: &Arc<Queues>, writes: Vec<Write>) {
        let now = queues.now();
        let mut inner = self.inner.lock();

        for mut write in writes {
            for step in &write.steps {
                self.apply_committed(queues, &mut inner, write.id, step, now);
            }
            self.start_tasks(queues, &mut inner, write.id);

            inner.check_invariants(write.id);
            write.report(Ok(()));
        }

        self.changed.announce();
    }

    fn apply_committed(
        &self,
        queues: &Queues,
        inner: &mut Inner,
        id: SubscriptionId,
        step: &Step,
        now: Now,
    ) {
        if matches!(step, Step::Drop) {
            inner.dropping.remove(&id);
            queues.changed.now(self.partition.group());
            return;
        }

        let Some(loaded) = inner.share_partitions.get_mut(&id) else {
            return;
        };

        // Delivery resumes only after the newest of several resets.
        if let Step::Begin { number, .. } = step
            && *number == loaded.number
        {
            loaded.delivery = self.resume(id, now).map(|(_, delivery)| delivery);
        } else if let Some(delivery) = &mut loaded.delivery {
            delivery.committed(step, now);
            loaded.key_bytes.set(delivery.key_bytes());
        }
    }
}
