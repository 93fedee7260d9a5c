//! Limits how many partitions wait in Tokio's run queue at a time.
//!
//! Tokio runs ready tasks in order. If a thousand busy partitions were all ready, every step of a liveness message would
//! wait for all of them, and a node that is merely busy would be taken for failed. Partitions therefore wait here, and
//! only a few are woken in each pass through the run queue.
//!
//! Invariants:
//! - Tasks are woken in the order in which they were queued, and none is lost, even after [`WakeQueue::run`] has ended.
//! - A task queues itself only when it goes from idle to ready, so the number of partitions bounds the queue.

use std::collections::VecDeque;
use std::task::Waker;

use floe_env::yield_to_ready_tasks;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The number of tasks that are woken in one pass. Together they run for a few milliseconds.
const TASKS_PER_PASS: usize = 64;

/// The partitions of one node that are ready to run.
#[derive(Default)]
pub(crate) struct WakeQueue {
    /// `None` unless `run` is running.
    waiting: Mutex<Option<VecDeque<Waker>>>,
    has_waiting: Notify,
}

impl WakeQueue {
    /// Wakes a task when its turn comes.
    pub(crate) fn push(&self, task: Waker) {
        let mut waiting = self.waiting.lock();
        let Some(tasks) = waiting.as_mut() else {
            drop(waiting);
            return task.wake();
        };
        tasks.push_back(task);
        if tasks.len() == 1 {
            drop(waiting);
            self.has_waiting.notify_one();
        }
    }

    /// Wakes the queued tasks, and never returns. Before and after it runs, tasks are woken at once.
    pub(crate) async fn run(&self) {
        *self.waiting.lock() = Some(VecDeque::new());
        let _running = Running(self);
        let mut due = Vec::with_capacity(TASKS_PER_PASS);
        loop {
            let mut room = TASKS_PER_PASS;
            while room > 0 {
                if let Some(tasks) = self.waiting.lock().as_mut() {
                    due.extend(tasks.drain(..tasks.len().min(room)));
                }
                room -= due.len();
                due.drain(..).for_each(Waker::wake);
                if room > 0 {
                    self.has_waiting.notified().await;
                }
            }
            yield_to_ready_tasks().await;
        }
    }
}

/// Wakes all queued tasks when [`WakeQueue::run`] is cancelled.
struct Running<'a>(&'a WakeQueue);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let tasks = self.0.waiting.lock().take();
        tasks.into_iter().flatten().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::future::poll_fn;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Poll;

    use futures::FutureExt as _;
    use tokio::task::JoinSet;

    use super::*;

    const TASKS: usize = 1000;

    /// Starts tasks that each wait for one turn and then count themselves. Returns when all of them are queued.
    async fn queue_tasks(queue: &Arc<WakeQueue>) -> (JoinSet<()>, Arc<AtomicUsize>) {
        let (mut tasks, finished) = (JoinSet::new(), Arc::new(AtomicUsize::new(0)));
        let wakers = Arc::new(Mutex::new(Vec::new()));
        for _ in 0..TASKS {
            let (wakers, finished, mut is_queued) = (wakers.clone(), finished.clone(), false);
            tasks.spawn(poll_fn(move |context| {
                if std::mem::replace(&mut is_queued, true) {
                    finished.fetch_add(1, Ordering::Relaxed);
                    return Poll::Ready(());
                }
                wakers.lock().push(context.waker().clone());
                Poll::Pending
            }));
        }
        while wakers.lock().len() < TASKS {
            tokio::task::yield_now().await;
        }
        wakers.lock().drain(..).for_each(|task| queue.push(task));
        (tasks, finished)
    }

    #[tokio::test]
    async fn another_task_does_not_wait_for_all_ready_partitions() {
        let (queue, mut running) = (Arc::new(WakeQueue::default()), JoinSet::new());
        let shared = queue.clone();
        running.spawn(async move { shared.run().await });
        let (tasks, finished) = queue_tasks(&queue).await;
        running.spawn(async move {
            // A liveness message takes several steps.
            for _ in 0..3 {
                yield_to_ready_tasks().await;
            }
            assert!(finished.load(Ordering::Relaxed) <= 4 * TASKS_PER_PASS);
        });
        running.join_next().await.unwrap().unwrap();
        assert_eq!(tasks.join_all().await.len(), TASKS);
    }

    #[tokio::test]
    async fn no_task_is_lost_when_the_queue_stops() {
        let queue = Arc::new(WakeQueue::default());
        let mut running = Box::pin(queue.run());
        assert!((&mut running).now_or_never().is_none());
        let (queued_before, finished) = queue_tasks(&queue).await;
        assert_eq!(finished.load(Ordering::Relaxed), 0);
        drop(running);
        let (queued_after, _) = queue_tasks(&queue).await;
        for tasks in [queued_before, queued_after] {
            let joined = tokio::time::timeout(std::time::Duration::from_secs(60), tasks.join_all());
            assert_eq!(joined.await.map(|done| done.len()), Ok(TASKS));
        }
    }
}
