//! The queue of a connection's unanswered requests, between the reader and the writer of that connection.
//!
//! Invariant: the reader and the writer run in one task, which polls the writer after the reader. Adding a request
//! therefore wakes nobody, which saves one poll of the connection per request.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Poll, Waker};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use crate::dispatch::Answer;

/// A request whose response is sent after all earlier responses.
pub(super) struct PendingAnswer {
    pub(super) answer: BoxFuture<'static, Answer>,
    /// The request's share of the memory budget.
    pub(super) _budget: OwnedSemaphorePermit,
}

pub(super) struct Pipeline {
    unanswered_max: usize,
    /// Never contended. The mutex only lets the task move between threads.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    queued: VecDeque<PendingAnswer>,
    /// Whether the writer is working on a request that it took from the queue.
    is_answering: bool,
    is_closed: bool,
    waiting_reader: Option<Waker>,
}

impl State {
    fn unanswered(&self) -> usize {
        self.queued.len() + usize::from(self.is_answering)
    }
}

impl Pipeline {
    pub(super) fn new(unanswered_max: usize) -> Self {
        Self {
            unanswered_max,
            state: Mutex::default(),
        }
    }

    /// Waits until another request may be read.
    pub(super) fn wait_for_space(&self) -> impl Future<Output = ()> {
        poll_fn(|context| {
            let mut state = self.state.lock();
            if state.unanswered() < self.unanswered_max {
                return Poll::Ready(());
            }
            state.waiting_reader = Some(context.waker().clone());
            Poll::Pending
        })
    }

    pub(super) fn push(&self, pending: PendingAnswer) {
        self.state.lock().queued.push_back(pending);
    }

    /// Whether every request has been answered.
    pub(super) fn is_empty(&self) -> bool {
        self.state.lock().unanswered() == 0
    }

    /// Whether the writer could start on a request.
    pub(super) fn has_work_for_writer(&self) -> bool {
        let state = self.state.lock();
        !state.is_answering && !state.queued.is_empty()
    }

    /// Makes the writer end after the queued requests.
    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
    }

    /// Marks the previous request as answered, and waits for the next one.
    pub(super) fn next(&self) -> impl Future<Output = Option<PendingAnswer>> {
        poll_fn(|_| {
            let mut state = self.state.lock();
            let next = state.queued.pop_front();
            state.is_answering = next.is_some();
            if let Some(reader) = state.waiting_reader.take() {
                reader.wake();
            }
            match next {
                None if !state.is_closed => Poll::Pending,
                next => Poll::Ready(next),
            }
        })
    }
}
