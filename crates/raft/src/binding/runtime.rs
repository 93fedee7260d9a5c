//! The async runtime given to openraft.
//!
//! It is Tokio with four changes: the tasks of a Raft group run as one task, the channels are lighter, random numbers
//! come from the node's generator, and timeouts allow for slow disks.

use std::future::Future;
use std::time::Duration;

use openraft::OptionalSend;
use openraft::async_runtime::AsyncRuntime;
use openraft_rt_tokio::TokioRuntime;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use super::channel::ReplicaChannel;
use super::group_tasks::{self, TaskFailure, TaskHandle};
use super::watch::ReplicaWatch;

/// The Tokio runtime, except that a group's tasks run in
/// [`RaftGroupTasks`](super::group_tasks::RaftGroupTasks).
#[derive(Debug)]
pub(crate) struct RaftGroupRuntime(TokioRuntime);

impl AsyncRuntime for RaftGroupRuntime {
    type JoinError = TaskFailure;
    type JoinHandle<T: OptionalSend + 'static> = TaskHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> =
        <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = StdRng;
    type Mpsc = ReplicaChannel;
    type Watch = ReplicaWatch;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(task: T) -> TaskHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        group_tasks::spawn(task)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        // Openraft derives the timeouts of votes and heartbeats from settings that cannot change while it runs.
        TokioRuntime::timeout(duration + group_tasks::disk_patience(), future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(failure: &TaskFailure) -> bool {
        *failure == TaskFailure::Panicked
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        StdRng::seed_from_u64(group_tasks::next_seed())
    }

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}
