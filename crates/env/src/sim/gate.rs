//! Pauses a simulated process, as SIGSTOP pauses a real one. Each simulated host has a `Gate`, a switch that all of
//! the host's tasks, I/O threads and sockets check before they run.
//!
//! Invariant: while the gate is shut, no task, thread or socket of the host makes progress, but time keeps
//! advancing. Timers that expire during the pause fire when the gate opens.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use parking_lot::Mutex;

/// A switch that pauses one simulated process while it is shut. A gate starts open, and clones share its state.
#[derive(Clone, Debug, Default)]
pub struct Gate {
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    is_shut: bool,
    waiting: Vec<Waker>,
}

impl Gate {
    /// Pauses the process.
    pub fn shut(&self) {
        self.state.lock().is_shut = true;
    }

    /// Resumes the process.
    pub fn open(&self) {
        let waiting = {
            let mut state = self.state.lock();
            state.is_shut = false;
            std::mem::take(&mut state.waiting)
        };
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Whether the process is paused.
    #[must_use]
    pub fn is_shut(&self) -> bool {
        self.state.lock().is_shut
    }

    /// Ready while the gate is open.
    pub fn poll_pass(&self, context: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if !state.is_shut {
            return Poll::Ready(());
        }
        let waker = context.waker();
        if !state.waiting.iter().any(|known| known.will_wake(waker)) {
            state.waiting.push(waker.clone());
        }
        Poll::Pending
    }

    /// Waits until the gate is open.
    pub async fn pass(&self) {
        poll_fn(|context| self.poll_pass(context)).await;
    }

    /// Runs the future `held`, polling it only while the simulated process is not paused (the gate is open).
    pub async fn hold<F: Future>(self, held: F) -> F::Output {
        let mut held = pin!(held);
        poll_fn(move |context| {
            ready!(self.poll_pass(context));
            held.as_mut().poll(context)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn what_is_held_goes_on_when_the_gate_opens_and_finds_that_time_has_passed() {
        let gate = Gate::default();
        let begun = tokio::time::Instant::now();
        let work = async move {
            tokio::time::sleep(Duration::from_millis(10)).await;
            begun.elapsed()
        };
        let held = tokio::spawn(gate.clone().hold(work));
        tokio::time::sleep(Duration::from_millis(1)).await;
        gate.shut();
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert!(gate.is_shut() && !held.is_finished());
        gate.open();
        let elapsed = held.await.unwrap();
        assert!(elapsed >= Duration::from_millis(51), "{elapsed:?}");
    }
}
