//! An interface for blocking file I/O that is written as a state machine with bounded steps.
//!
//! In production, a dedicated thread drives each machine. In the simulator, a task drives it and
//! lets virtual time pass between steps, so a crash can happen between any two steps.
//!
//! Invariant: a write counts as durable only from the next step on, so a machine acknowledges data
//! in the step after the one that wrote it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;

/// What the driver does after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// There is more to do.
    Again,
    /// Wait until woken.
    Idle,
    /// Wait until the state machine is woken, or until the given duration has passed.
    IdleFor(Duration),
    /// Finished; the machine is dropped.
    Done,
}

/// Blocking work in steps.
pub trait IoMachine: Send + 'static {
    /// Does one bounded piece of work.
    fn step(&mut self) -> Step;
}

/// Wakes an idle `IoMachine`. Waking is cheap if the machine is already running. If the machine is woken just
/// before it starts to wait, the wakeup is not lost.
#[derive(Clone, Debug, Default)]
pub struct IoWake {
    shared: Arc<WakeSignal>,
}

#[derive(Debug, Default)]
struct WakeSignal {
    /// Whether a wake is pending. The lock is never held during a step.
    awake: Mutex<bool>,
    thread: Condvar,
    task: Notify,
    /// Whether a task runs [`IoWake::relay`].
    has_relay: AtomicBool,
    relayed: Notify,
}

impl IoWake {
    /// Makes the next or current wait return.
    pub fn wake(&self) {
        let mut awake = self.shared.awake.lock();
        if !*awake {
            *awake = true;
            self.shared.thread.notify_one();
            self.shared.task.notify_one();
        }
    }

    /// Like [`wake`](Self::wake), but first lets the tasks that are ready now run, so that they can add their work.
    pub fn wake_after_ready_tasks(&self) {
        match self.shared.has_relay.load(Ordering::Relaxed) {
            true => self.shared.relayed.notify_one(),
            false => self.wake(),
        }
    }

    /// Delivers the wake-ups of `wake_after_ready_tasks` to a thread. It never returns.
    pub(crate) async fn relay(&self) {
        self.shared.has_relay.store(true, Ordering::Relaxed);
        loop {
            self.shared.relayed.notified().await;
            crate::yield_to_ready_tasks().await;
            self.wake();
        }
    }

    /// Blocks the calling thread until woken or until `limit` has passed.
    pub(crate) fn wait_blocking(&self, limit: Option<Duration>) {
        let mut awake = self.shared.awake.lock();
        if !*awake {
            match limit {
                Some(limit) => {
                    self.shared.thread.wait_for(&mut awake, limit);
                }
                None => self.shared.thread.wait(&mut awake),
            }
        }
        *awake = false;
    }

    /// The async version of `wait_blocking`.
    pub(crate) async fn wait(&self, limit: Option<Duration>) {
        if !std::mem::take(&mut *self.shared.awake.lock()) {
            let woken = self.shared.task.notified();
            match limit {
                Some(limit) => drop(tokio::time::timeout(limit, woken).await),
                None => woken.await,
            }
            *self.shared.awake.lock() = false;
        }
    }
}
