//! Runs all openraft tasks of one Raft group as a single Tokio task.
//!
//! Openraft has about eight tasks per replica, and each entry wakes most of them. As separate Tokio
//! tasks they would be interleaved with those of a thousand other groups and run with a cold CPU
//! cache. Here they are polled one after the other until all are idle.
//!
//! Invariant: no wake-up is lost. A wake-up sets the task's bit in a mask. Setting the first bit
//! wakes the Tokio task, unless that task is being polled and will check the mask again.

use std::cell::RefCell;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use floe_env::Rng;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use openraft::async_runtime::AsyncRuntime as _;
use openraft_rt_tokio::TokioRuntime;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::wake_queue::WakeQueue;

/// The maximum number of tasks per group. Additional tasks are spawned on the Tokio runtime. Each task needs a bit of
/// the 64-bit `ready` mask, and [`SPAWNED`] takes the last one.
const TASKS_MAX: usize = 63;
/// The bit in the `ready` mask that signals newly spawned tasks, which have not been assigned their own bit yet.
const SPAWNED: u64 = 1 << TASKS_MAX;
/// The number of polling rounds after which the group yields to other Tokio tasks. Tasks that keep waking each other
/// would otherwise hold the thread.
const ROUNDS_MAX: usize = 32;

thread_local! {
    /// The group whose task is being polled.
    static CURRENT: RefCell<Option<Arc<TaskScheduler>>> = const { RefCell::new(None) };
}

/// Why a task has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TaskFailure {
    #[error("the task panicked")]
    Panicked,
    #[error("the task was dropped")]
    Dropped,
}

/// A future for the result of a task. Dropping the handle does not cancel the task.
pub(crate) struct TaskHandle<T>(oneshot::Receiver<Result<T, TaskFailure>>);

impl<T> Future for TaskHandle<T> {
    type Output = Result<T, TaskFailure>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let told = self.0.poll_unpin(context);
        told.map(|told| told.unwrap_or(Err(TaskFailure::Dropped)))
    }
}

/// Spawns `task` in the caller's group, or on the Tokio runtime if the caller is outside any group.
pub(crate) fn spawn<T: Send + 'static>(
    task: impl Future<Output = T> + Send + 'static,
) -> TaskHandle<T> {
    let (result, told) = oneshot::channel();
    // An async block would reserve space for `task` twice, and openraft's tasks have several kilobytes each.
    let task = AssertUnwindSafe(task).catch_unwind().map(|outcome| {
        // The caller may have stopped waiting.
        drop(result.send(outcome.map_err(|_| TaskFailure::Panicked)));
    });
    let current = CURRENT.with_borrow(Clone::clone);
    match current {
        Some(shared) => {
            shared.spawned.lock().push(task.boxed());
            shared.wake(SPAWNED);
        }
        None => spawn_alone(task.boxed()),
    }
    TaskHandle(told)
}

/// The next seed from the current group's random generator. Outside a group, which happens only in
/// storage tests, the seed is 0.
pub(crate) fn next_seed() -> u64 {
    CURRENT.with_borrow(|current| current.as_ref().map_or(0, |group| group.rng.next_u64()))
}

/// Reports how much longer than usual a Raft group's requests may take, because they wait for slow disks.
pub(crate) type DiskPatience = Box<dyn Fn() -> Duration + Send + Sync>;

/// The [`DiskPatience`] of the current group, or zero outside a group.
pub(crate) fn disk_patience() -> Duration {
    CURRENT
        .with_borrow(|current| current.as_ref().map(|group| (group.disk_patience)()))
        .unwrap_or_default()
}

/// Spawns a Tokio task. Its join handle is dropped, because [`TaskHandle`] delivers the result.
fn spawn_alone(task: BoxFuture<'static, ()>) {
    drop(TokioRuntime::spawn(task));
}

struct TaskScheduler {
    /// The source of election timeouts, so that the same seed gives the same elections.
    rng: Rng,
    disk_patience: DiskPatience,
    /// One bit for each task that has been woken.
    ready: AtomicU64,
    /// Whether the Raft group's tasks are being polled right now. If so, the polling loop checks `ready` again before
    /// it returns.
    is_polled: AtomicBool,
    whole: AtomicWaker,
    /// The queue in which the group waits for its turn, or `None` if it is woken at once.
    queue: Option<Arc<WakeQueue>>,
    spawned: Mutex<Vec<BoxFuture<'static, ()>>>,
    /// Whether the group is still being opened, and so may not have spawned its first task yet.
    is_opening: AtomicBool,
}

impl TaskScheduler {
    fn wake(&self, bits: u64) {
        let before = self.ready.fetch_or(bits, Ordering::SeqCst);
        if before == 0 && !self.is_polled.load(Ordering::SeqCst) {
            match (self.whole.take(), &self.queue) {
                (Some(whole), Some(queue)) => queue.push(whole),
                (Some(whole), None) => whole.wake(),
                (None, _) => {}
            }
        }
    }
}

/// Wakes one task.
struct TaskWaker {
    shared: Arc<TaskScheduler>,
    bit: u64,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.shared.wake(self.bit);
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.shared.wake(self.bit);
    }
}

struct Slot {
    waker: Waker,
    task: Option<BoxFuture<'static, ()>>,
}

/// A future that polls all tasks of a group and completes when the last task has finished.
pub(crate) struct RaftGroupTasks {
    shared: Arc<TaskScheduler>,
    slots: Vec<Slot>,
}

/// Sets this thread's current group until the guard is dropped.
struct CurrentRaftGroup(Option<Arc<TaskScheduler>>);

impl CurrentRaftGroup {
    fn new(shared: &Arc<TaskScheduler>) -> Self {
        Self(CURRENT.replace(Some(Arc::clone(shared))))
    }
}

impl Drop for CurrentRaftGroup {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

impl RaftGroupTasks {
    /// Creates an empty set of tasks for a Raft group. Also wraps `opening`, the future that opens the group, so that
    /// the tasks that `opening` spawns join the set.
    pub(crate) fn new<F: Future>(
        rng: Rng,
        disk_patience: DiskPatience,
        queue: Option<Arc<WakeQueue>>,
        opening: F,
    ) -> (Self, OpeningFuture<F>) {
        let shared = Arc::new(TaskScheduler {
            rng,
            disk_patience,
            ready: AtomicU64::new(0),
            is_polled: AtomicBool::new(false),
            whole: AtomicWaker::new(),
            queue,
            spawned: Mutex::default(),
            is_opening: AtomicBool::new(true),
        });

        let tasks = Self {
            shared: Arc::clone(&shared),
            slots: Vec::new(),
        };
        let opening = OpeningFuture {
            opening: Box::pin(opening),
            group: OpeningRaftGroup(shared),
        };
        (tasks, opening)
    }

    /// Runs the group's tasks as one Tokio task until all of them have finished.
    pub(crate) fn start(self) {
        spawn_alone(self.boxed());
    }

    /// Assigns a bit of the `ready` mask to each newly spawned task, and returns the assigned bits.
    fn adopt(&mut self) -> u64 {
        let mut bits = 0;
        for task in std::mem::take(&mut *self.shared.spawned.lock()) {
            let free = self.slots.iter().position(|slot| slot.task.is_none());
            let index = free.unwrap_or(self.slots.len());
            if index == TASKS_MAX {
                spawn_alone(task);
                continue;
            }

            let bit = 1 << index;
            if index == self.slots.len() {
                let waker = TaskWaker {
                    shared: Arc::clone(&self.shared),
                    bit,
                };
                self.slots.push(Slot {
                    waker: Arc::new(waker).into(),
                    task: None,
                });
            }

            self.slots[index].task = Some(task);
            bits |= bit;
        }

        bits
    }

    fn poll_ready(&mut self, mut ready: u64) {
        if ready & SPAWNED != 0 {
            ready |= self.adopt();
            ready &= !SPAWNED;
        }
        while ready != 0 {
            let index = ready.trailing_zeros() as usize;
            ready &= ready - 1;
            let slot = &mut self.slots[index];
            let mut context = Context::from_waker(&slot.waker);
            if let Some(task) = &mut slot.task
                && task.as_mut().poll(&mut context).is_ready()
            {
                slot.task = None;
            }
        }
    }

    fn is_over(&self) -> bool {
        !self.shared.is_opening.load(Ordering::SeqCst)
            && self.slots.iter().all(|slot| slot.task.is_none())
    }
}

impl Future for RaftGroupTasks {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let shared = Arc::clone(&self.shared);
        let _entered = CurrentRaftGroup::new(&shared);
        shared.whole.register(context.waker());
        shared.is_polled.store(true, Ordering::SeqCst);

        for _ in 0..ROUNDS_MAX {
            let ready = shared.ready.swap(0, Ordering::SeqCst);
            if ready != 0 {
                self.poll_ready(ready);
                if !tokio::task::coop::has_budget_remaining() {
                    break;
                }
                continue;
            }

            // A task that is woken while `is_polled` is set does not wake the group, so read `ready` again after
            // clearing it.
            let is_over = self.is_over();
            shared.is_polled.store(false, Ordering::SeqCst);
            if shared.ready.load(Ordering::SeqCst) == 0 {
                return if is_over {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                };
            }
            shared.is_polled.store(true, Ordering::SeqCst);
        }

        shared.is_polled.store(false, Ordering::SeqCst);
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

/// The future that opens a group. Tasks that it spawns belong to the group.
pub(crate) struct OpeningFuture<F> {
    opening: Pin<Box<F>>,
    group: OpeningRaftGroup,
}

struct OpeningRaftGroup(Arc<TaskScheduler>);

impl Drop for OpeningRaftGroup {
    fn drop(&mut self) {
        self.0.is_opening.store(false, Ordering::SeqCst);
        self.0.wake(SPAWNED);
    }
}

impl<F: Future> Future for OpeningFuture<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let _entered = CurrentRaftGroup::new(&self.group.0);
        self.opening.as_mut().poll(context)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    #![allow(
        clippy::async_yields_async,
        reason = "a group is opened to get one of its tasks"
    )]

    use tokio::sync::mpsc;

    use super::*;

    /// Runs `opening` as that of a group.
    async fn open<T>(opening: impl Future<Output = T>) -> T {
        let (tasks, opening) = RaftGroupTasks::new(
            Rng::from_seed(1),
            Box::new(Duration::default),
            None,
            opening,
        );
        tasks.start();
        opening.await
    }

    #[tokio::test]
    async fn equal_seeds_draw_equal_numbers_in_all_tasks_of_a_group() {
        let draw = || open(async { (next_seed(), spawn(async { next_seed() }).await) });
        let (first, second) = (draw().await, draw().await);
        assert_eq!(first, second);
        assert_ne!(Ok(first.0), first.1);
    }

    fn is_in_a_group() -> bool {
        CURRENT.with_borrow(Option::is_some)
    }

    #[tokio::test]
    async fn what_a_task_spawns_belongs_to_its_group() {
        let opened = open(async { spawn(async { spawn(async { is_in_a_group() }).await }) });
        assert_eq!(opened.await.await, Ok(Ok(true)));
        assert!(!is_in_a_group());
        assert_eq!(spawn(async { is_in_a_group() }).await, Ok(false));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_wake_is_lost() {
        const MESSAGES: u64 = 50_000;
        let (first, mut second_hears) = mpsc::channel(1);
        let (second, mut first_hears) = mpsc::channel(1);
        let relay = open(async {
            // Two tasks of one group pass a message between two ordinary Tokio tasks.
            let (inner, mut outer) = mpsc::channel(1);
            spawn(async move {
                while let Some(message) = second_hears.recv().await {
                    inner.send(message).await.unwrap();
                }
            });
            spawn(async move {
                while let Some(message) = outer.recv().await {
                    second.send(message).await.unwrap();
                }
            })
        });
        let relay = relay.await;
        let sending = spawn(async move {
            for message in 0..MESSAGES {
                first.send(message).await.unwrap();
            }
        });
        for message in 0..MESSAGES {
            assert_eq!(first_hears.recv().await, Some(message));
        }
        assert_eq!(sending.await, Ok(()));
        assert_eq!(relay.await, Ok(()));
    }

    #[tokio::test]
    async fn a_busy_group_leaves_others_their_turn() {
        let (stop, mut stopped) = oneshot::channel::<()>();
        let busy = open(async {
            spawn(async move {
                while stopped.try_recv().is_err() {
                    tokio::task::yield_now().await;
                }
            })
        });
        let busy = busy.await;
        tokio::task::yield_now().await;
        stop.send(()).unwrap();
        assert_eq!(busy.await, Ok(()));
    }

    #[tokio::test]
    async fn a_task_that_panics_leaves_the_others_alone() {
        let (go, gone) = oneshot::channel::<()>();
        let spawned = open(async {
            let fails = spawn(async { panic!("as it should") });
            (fails, spawn(gone))
        });
        let (fails, other): (TaskHandle<()>, _) = spawned.await;
        assert_eq!(fails.await, Err(TaskFailure::Panicked));
        go.send(()).unwrap();
        assert_eq!(other.await, Ok(Ok(())));
    }

    #[tokio::test]
    async fn more_tasks_than_a_group_holds_run_all_the_same() {
        let spawned = open(async {
            let many = (0..3 * TASKS_MAX).map(|number| spawn(async move { number }));
            many.collect::<Vec<_>>()
        });
        for (number, task) in spawned.await.into_iter().enumerate() {
            assert_eq!(task.await, Ok(number));
        }
    }
}
