//! An interface for blocking file I/O that is written as a state machine with bounded steps.
//!
//! In production, a dedicated thread drives each machine. In the simulator, a task drives it and
//! lets virtual time pass between steps, so a crash can happen between any two steps.
//!
//! Invariant: a write counts as durable only from the next step on, so a machine acknowledges data
//! in the step after the one that wrote it.

use std::sync::Arc;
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
