//! The queue of a connection's unanswered requests, between the reader and the writer of that connection.
//!
//! Invariants:
//! - The reader and the writer run in one task, which polls the writer after the reader. Adding a request therefore
//!   wakes nobody, which saves one poll of the connection per request.
//! - A [`Query`] starts before its turn only if all unanswered requests before it are queries.
//! - A query that has started keeps running while the client does not read, so it holds up no other connection.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

use crate::connection::request_budget::SMALL_BYTES_MAX;
use crate::dispatch::Answer;

/// A request that only reads, and can therefore run together with its neighbors of the same kind.
pub(super) struct Query {
    size_bytes: usize,
    /// Cancelled when all earlier requests have been answered.
    pub(super) turn: CancellationToken,
    is_finished: bool,
}

impl Query {
    pub(super) fn new(size_bytes: usize) -> Self {
        Self {
            size_bytes,
            turn: CancellationToken::new(),
            is_finished: false,
        }
    }
}

/// A request whose response is sent after all earlier responses.
pub(super) struct PendingAnswer {
    pub(super) answer: BoxFuture<'static, Answer>,
    pub(super) query: Option<Query>,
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
    /// Whether that request is a query.
    is_answering_query: bool,
    /// Whether a query has arrived since the last [`Pipeline::poll_queries`].
    has_new_query: bool,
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
        let mut state = self.state.lock();
        state.has_new_query |= pending.query.is_some();
        state.queued.push_back(pending);
    }

    /// Runs `writer`, and beside it the queries that may start before their turn.
    pub(super) fn with_queries(
        &self,
        mut writer: impl Future<Output = ()> + Unpin,
    ) -> impl Future<Output = ()> {
        poll_fn(move |context| {
            let polled = writer.poll_unpin(context);
            if polled.is_pending() {
                self.poll_queries(context);
            }
            polled
        })
    }

    /// Runs the queries that directly follow the writer's query.
    ///
    /// Together they are no larger than one small request, so they need no more memory than such a request could.
    fn poll_queries(&self, context: &mut Context<'_>) {
        let mut state = self.state.lock();
        state.has_new_query = false;
        if !state.is_answering_query {
            return;
        }

        let mut total_bytes = 0;
        for pending in &mut state.queued {
            let Some(query) = &mut pending.query else {
                break;
            };
            total_bytes += query.size_bytes;
            if total_bytes > SMALL_BYTES_MAX {
                break;
            }

            if !query.is_finished
                && let Poll::Ready(answer) = pending.answer.poll_unpin(context)
            {
                query.is_finished = true;
                pending.answer = std::future::ready(answer).boxed();
            }
        }
    }

    /// Whether every request has been answered.
    pub(super) fn is_empty(&self) -> bool {
        self.state.lock().unanswered() == 0
    }

    /// Whether the writer could start on a request.
    pub(super) fn has_work_for_writer(&self) -> bool {
        let state = self.state.lock();
        state.has_new_query || (!state.is_answering && !state.queued.is_empty())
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

            let query = next.as_ref().and_then(|next| next.query.as_ref());
            state.is_answering_query = query.is_some();
            if let Some(query) = query {
                query.turn.cancel();
            }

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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::Semaphore;

    use super::*;

    /// Queues requests, of which the queries have a size. Returns those that start early during each request's turn.
    fn early_starts(requests: &[Option<usize>]) -> Vec<Vec<usize>> {
        let pipeline = Pipeline::new(requests.len());
        let budget = Arc::new(Semaphore::new(requests.len()));
        let started = Arc::new(Mutex::new(Vec::new()));
        for (number, size_bytes) in requests.iter().enumerate() {
            let started = Arc::clone(&started);
            pipeline.push(PendingAnswer {
                answer: Box::pin(async move {
                    started.lock().push(number);
                    Answer::Nothing
                }),
                query: size_bytes.map(Query::new),
                _budget: Arc::clone(&budget).try_acquire_owned().unwrap(),
            });
        }

        let mut turns = Vec::new();
        while pipeline.next().now_or_never().is_some() {
            pipeline.poll_queries(&mut Context::from_waker(Waker::noop()));
            turns.push(std::mem::take(&mut *started.lock()));
        }
        turns
    }

    #[test]
    fn consecutive_queries_start_together_and_pass_no_other_request() {
        let query = Some(50);
        let turns = early_starts(&[query, query, query, None, query, query]);
        assert_eq!(turns, [vec![1, 2], vec![], vec![], vec![], vec![5], vec![]]);
    }

    #[test]
    fn the_queries_that_start_early_are_limited_in_size() {
        let turns = early_starts(&[Some(SMALL_BYTES_MAX / 2); 4]);
        assert_eq!(turns, [vec![1, 2], vec![3], vec![], vec![]]);
    }
}
