//! Limits the memory of fetch responses that have not been sent yet.
//!
//! Fetched records stay in memory until they are written to the client's socket, and a slow client can delay
//! that indefinitely. All fetch responses of a node therefore share one budget.
//!
//! Invariants:
//! - Once half of the budget is in use, each response gets only one batch. Clients that stop reading then use
//!   up the rest slowly.
//! - A fetch that finds no free memory waits for it.

use std::time::Duration;

use floe_record::StampedBatch;
use tokio::sync::{OwnedSemaphorePermit, watch};

use super::byte_budget::{ByteBudget, shrink};

/// After fetches have waited this long for memory, the node disconnects clients that do not read their
/// responses.
const EXHAUSTED_AFTER: Duration = Duration::from_millis(100);

/// The fetch budget of one node.
pub(crate) struct FetchBudget {
    budget: ByteBudget,
    /// The number of fetches that are waiting for memory.
    waiting: watch::Sender<usize>,
}

impl FetchBudget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            budget: ByteBudget::new(bytes_max),
            waiting: watch::Sender::new(0),
        }
    }

    /// The size limit for a response that is built now. 0 means a single batch.
    pub(crate) fn share_bytes(&self) -> usize {
        (self.budget.bytes_max() / 2).saturating_sub(self.budget.bytes_in_use())
    }

    /// Reserves `bytes` of memory for a fetch response. `waited_for` is a reservation that the caller obtained earlier
    /// by waiting, and is reused if it is large enough.
    pub(crate) fn take(
        &self,
        waited_for: Option<OwnedSemaphorePermit>,
        bytes: usize,
    ) -> Option<OwnedSemaphorePermit> {
        waited_for
            .filter(|permit| self.budget.covers(permit, bytes))
            .or_else(|| self.budget.take(bytes))
    }

    /// Waits until `bytes` are free and reserves them. Waiters are served in order of arrival.
    pub(crate) async fn wait(&self, bytes: usize) -> OwnedSemaphorePermit {
        let _waiting = WaitingReader::new(&self.waiting);
        self.budget.wait(bytes).await
    }

    /// Resolves when fetches have been waiting for memory for [`EXHAUSTED_AFTER`] without a break.
    pub(crate) async fn exhausted(&self) {
        let mut waiting = self.waiting.subscribe();
        loop {
            // The wait cannot fail, because `self` owns the sender.
            drop(waiting.wait_for(|&count| count > 0).await);
            let eased = waiting.wait_for(|&count| count == 0);
            if tokio::time::timeout(EXHAUSTED_AFTER, eased).await.is_err() {
                return;
            }
        }
    }

    pub(crate) fn bytes_max(&self) -> usize {
        self.budget.bytes_max()
    }

    pub(crate) fn bytes_in_use(&self) -> usize {
        self.budget.bytes_in_use()
    }
}

/// A guard that adds one to the number of fetches waiting for memory, until the guard is dropped.
struct WaitingReader<'a>(&'a watch::Sender<usize>);

impl<'a> WaitingReader<'a> {
    fn new(count: &'a watch::Sender<usize>) -> Self {
        count.send_modify(|count| *count += 1);
        Self(count)
    }
}

impl Drop for WaitingReader<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

/// Attaches the memory reservation `permit` to `batches`, so that the memory is released when the batches have been
/// sent and dropped. Any reserved memory beyond the size of the batches is released at once.
pub(crate) fn hold(mut permit: OwnedSemaphorePermit, batches: &mut Vec<StampedBatch>) {
    // The batches can be larger than the reserved memory, if the topic's batch size limit was higher when they were
    // written.
    shrink(
        &mut permit,
        batches.iter().map(StampedBatch::size_bytes).sum(),
    );
    if let Some(last) = batches.pop() {
        batches.push(last.with_companion(permit));
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use bytes::Bytes;
    use floe_record::{BatchBuilder, Compression, Record};
    use futures::FutureExt as _;

    use super::*;

    const MAX: usize = 1 << 20;

    fn batches(value_bytes: usize) -> Vec<StampedBatch> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&Record {
            timestamp_ms: 1,
            key: None,
            value: Some(Bytes::from(vec![2; value_bytes])),
            headers: Vec::new(),
        });
        let batch = StampedBatch::split(builder.build()).unwrap();
        vec![batch.clone(), batch]
    }

    #[test]
    fn an_answer_holds_its_bytes_and_no_more_until_the_last_of_them_is_gone() {
        let permit = FetchBudget::new(MAX);
        let mut answer = batches(10_000);
        hold(permit.take(None, MAX / 2).unwrap(), &mut answer);
        assert_eq!(answer, batches(10_000));
        let size_bytes: usize = answer.iter().map(StampedBatch::size_bytes).sum();
        assert_eq!(permit.bytes_in_use(), size_bytes.next_multiple_of(64));
        let on_its_way = answer.remove(1).body().slice(9_000..);
        drop(answer);
        assert!(permit.bytes_in_use() > 20_000);
        drop(on_its_way);
        assert_eq!(permit.bytes_in_use(), 0);
    }

    #[test]
    fn the_last_half_is_given_out_batch_by_batch() {
        let permit = FetchBudget::new(MAX);
        assert_eq!(permit.share_bytes(), MAX / 2);
        let _held = permit.take(None, MAX / 2).unwrap();
        assert_eq!(permit.share_bytes(), 0);
        assert!(permit.take(None, MAX / 4).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiting_fetch_is_reported_and_gets_memory_before_later_fetches() {
        let permit = FetchBudget::new(MAX);
        let held = permit.take(None, MAX).unwrap();
        assert!(permit.exhausted().now_or_never().is_none());
        let mut first = Box::pin(permit.wait(MAX / 2));
        assert!(futures::poll!(&mut first).is_pending());
        assert!(
            permit.exhausted().now_or_never().is_none(),
            "not for a moment"
        );
        permit.exhausted().await;
        drop(held);
        assert!(permit.take(None, MAX).is_none());
        let first = first.await;
        assert!(permit.exhausted().now_or_never().is_none());
        assert!(permit.take(Some(first), MAX / 2).is_some());
    }
}
