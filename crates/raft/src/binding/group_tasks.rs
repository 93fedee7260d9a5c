//! The tasks of one group, run as one.
//!
//! Openraft has about eight tasks for each replica, and an entry wakes most of them, some more than
//! once. As tasks of the runtime they would take turns with those of a thousand other groups, and
//! find the memory of their group cold each time. Here they are polled one after the other until
//! none has anything to do. Invariant: a wake is never lost: it sets the task's bit, and whoever
//! sets the first one wakes the whole, unless the whole is being polled and looks once more.

use std::cell::RefCell;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use floe_env::Rng;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use futures::task::AtomicWaker;
use openraft::async_runtime::AsyncRuntime as _;
use openraft_rt_tokio::TokioRuntime;
use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Tasks that a group may have at once; what exceeds it becomes a task of the runtime.
const TASKS_MAX: usize = 63;
/// Stands for tasks that were spawned and have no bit yet.
const SPAWNED: u64 = 1 << TASKS_MAX;
/// After so many rounds other tasks of the runtime have their turn.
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

/// Waits for the result of a task, which goes on without it.
pub(crate) struct TaskHandle<T>(oneshot::Receiver<Result<T, TaskFailure>>);

impl<T> Future for TaskHandle<T> {
    type Output = Result<T, TaskFailure>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let told = self.0.poll_unpin(context);
        told.map(|told| told.unwrap_or(Err(TaskFailure::Dropped)))
    }
}

/// Starts `task` in the group that the caller belongs to, if any.
pub(crate) fn spawn<T: Send + 'static>(
    task: impl Future<Output = T> + Send + 'static,
) -> TaskHandle<T> {
    let (result, told) = oneshot::channel();
    let task = async move {
        let outcome = AssertUnwindSafe(task).catch_unwind().await;
        // The caller may have stopped waiting.
        drop(result.send(outcome.map_err(|_| TaskFailure::Panicked)));
    };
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

/// Where the randomness of the next call begins. Outside a group, where only tests of openraft's storage run, it is
/// always the same.
pub(crate) fn next_seed() -> u64 {
    CURRENT.with_borrow(|current| current.as_ref().map_or(0, |group| group.rng.next_u64()))
}

/// Starts a task of the runtime, whose own handle says nothing that ours does not.
fn spawn_alone(task: BoxFuture<'static, ()>) {
    drop(TokioRuntime::spawn(task));
}

struct TaskScheduler {
    /// Equal seeds give equal elections.
    rng: Rng,
    /// Tasks that may have something to do.
    ready: AtomicU64,
    /// The group is being polled, and looks at `ready` before it rests.
    is_polled: AtomicBool,
    whole: AtomicWaker,
    spawned: Mutex<Vec<BoxFuture<'static, ()>>>,
    /// The group is being opened and may get its first task yet.
    is_opening: AtomicBool,
}

impl TaskScheduler {
    fn wake(&self, bits: u64) {
        let before = self.ready.fetch_or(bits, Ordering::SeqCst);
        if before == 0 && !self.is_polled.load(Ordering::SeqCst) {
            self.whole.wake();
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

/// All tasks of a group. Ends with the last of them.
pub(crate) struct RaftGroupTasks {
    shared: Arc<TaskScheduler>,
    slots: Vec<Slot>,
}

/// Names the group that this thread works for until it is dropped.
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
    /// The tasks of a new group, and `opening`, whose tasks they will be.
    pub(crate) fn new<F: Future>(rng: Rng, opening: F) -> (Self, OpeningFuture<F>) {
        let shared = Arc::new(TaskScheduler {
            rng,
            ready: AtomicU64::new(0),
            is_polled: AtomicBool::new(false),
            whole: AtomicWaker::new(),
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

    /// Runs them as one task of the runtime until the last has ended.
    pub(crate) fn start(self) {
        spawn_alone(self.boxed());
    }

    /// Gives new tasks their bits, and returns these.
    fn adopt(&mut self) -> u64 {
        let mut bits = 0;
        for task in std::mem::take(&mut *self.shared.spawned.lock()) {
            let free = self.slots.iter().position(|slot| slot.task.is_none());
            let place = free.unwrap_or(self.slots.len());
            if place == TASKS_MAX {
                spawn_alone(task);
                continue;
            }
            let bit = 1 << place;
            if place == self.slots.len() {
                let waker = TaskWaker {
                    shared: Arc::clone(&self.shared),
                    bit,
                };
                self.slots.push(Slot {
                    waker: Arc::new(waker).into(),
                    task: None,
                });
            }
            self.slots[place].task = Some(task);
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
            let place = ready.trailing_zeros() as usize;
            ready &= ready - 1;
            let slot = &mut self.slots[place];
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

/// Opens a group; what it spawns belongs to the group.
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
        let (tasks, opening) = RaftGroupTasks::new(Rng::from_seed(1), opening);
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
            // Two tasks of one group between two of the runtime.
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
