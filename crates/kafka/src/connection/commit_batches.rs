//! Collects the OffsetCommit requests that wait behind each other on a connection, so that they can share a sync.
//!
//! Invariants:
//! - A batch has only consecutive requests, so no commit passes another request.
//! - A batch starts in the turn of its first request and takes no more requests from then on. A lone commit therefore
//!   waits for nothing, and a connection has at most one batch in progress.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;

use crate::context::RequestContext;
use crate::dispatch::{self, Answer, RawRequest, WaitingCommit};

/// The largest size of the requests in a batch of several. One request of this size can cause the same work.
const BATCH_BYTES_MAX: usize = 256 << 10;

#[derive(Default)]
struct Batch {
    /// Empty once the batch has started.
    requests: Vec<WaitingCommit>,
    size_bytes: usize,
    /// The answers that the connection's writer has not taken yet.
    answers: VecDeque<Answer>,
}

impl Batch {
    fn accepts(&self, size_bytes: usize) -> bool {
        !self.requests.is_empty() && self.size_bytes + size_bytes <= BATCH_BYTES_MAX
    }
}

/// Assigns the commits of one connection to batches.
#[derive(Default)]
pub(super) struct CommitBatches {
    /// The batch of the previous request, if that is an unanswered commit.
    last: Weak<Mutex<Batch>>,
}

impl CommitBatches {
    /// Adds a commit. The returned future must not be polled before all earlier requests are answered.
    pub(super) fn add(
        &mut self,
        cx: RequestContext,
        received: RawRequest,
    ) -> BoxFuture<'static, Answer> {
        let size_bytes = received.body.len();
        let last = self.last.upgrade();
        let batch = last
            .filter(|batch| batch.lock().accepts(size_bytes))
            .unwrap_or_default();
        self.last = Arc::downgrade(&batch);

        let mut open = batch.lock();
        open.size_bytes += size_bytes;
        open.requests.push(WaitingCommit { cx, received });
        drop(open);

        next_answer(batch).boxed()
    }

    /// Notes a request of another kind, which later commits must not pass.
    pub(super) fn end_batch(&mut self) {
        self.last = Weak::new();
    }
}

async fn next_answer(batch: Arc<Mutex<Batch>>) -> Answer {
    let requests = std::mem::take(&mut batch.lock().requests);
    if !requests.is_empty() {
        // Boxed, because only the first request of a batch needs this state.
        let answers = Box::pin(dispatch::answer_commits(requests)).await;
        batch.lock().answers = answers;
    }

    // The answers end before a malformed request.
    batch.lock().answers.pop_front().unwrap_or(Answer::Close)
}
