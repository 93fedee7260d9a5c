//! Room in memory for answers to readers.
//!
//! What is read for a client stays in memory until the client's socket took it, and a client may
//! take its time. All answers of a node share one budget. The last half of it is given out batch
//! by batch, so that readers who take nothing leave something for the others, and whoever finds no
//! room waits for it.

use std::time::Duration;

use floe_record::StampedBatch;
use tokio::sync::{OwnedSemaphorePermit, watch};

use super::byte_budget::{ByteBudget, shrink};

/// How long readers wait for room before clients that do not read their answers lose theirs.
const WANT: Duration = Duration::from_millis(100);

/// The room of one node.
pub(crate) struct AnswerRoom {
    budget: ByteBudget,
    /// How many readers wait for room.
    waiting: watch::Sender<usize>,
}

impl AnswerRoom {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            budget: ByteBudget::new(bytes_max),
            waiting: watch::Sender::new(0),
        }
    }

    /// The most bytes that an answer may have now; 0 means a single batch.
    pub(crate) fn share_bytes(&self) -> usize {
        (self.budget.bytes_max() / 2).saturating_sub(self.budget.bytes_in_use())
    }

    /// Room for `bytes`: what was waited for, if that is enough, or else what is free.
    pub(crate) fn take(
        &self,
        waited_for: Option<OwnedSemaphorePermit>,
        bytes: usize,
    ) -> Option<OwnedSemaphorePermit> {
        waited_for
            .filter(|room| self.budget.covers(room, bytes))
            .or_else(|| self.budget.take(bytes))
    }

    /// Waits for room for `bytes`; first come, first served.
    pub(crate) async fn wait(&self, bytes: usize) -> OwnedSemaphorePermit {
        let _waiting = WaitingReader::new(&self.waiting);
        self.budget.wait(bytes).await
    }

    /// Resolves when readers have waited for [`WANT`] on end. After a shorter wait they get room anyway.
    pub(crate) async fn is_wanted(&self) {
        let mut waiting = self.waiting.subscribe();
        loop {
            // The wait cannot fail, because `self` owns the sender.
            drop(waiting.wait_for(|&count| count > 0).await);
            let eased = waiting.wait_for(|&count| count == 0);
            if tokio::time::timeout(WANT, eased).await.is_err() {
                return;
            }
        }
    }

    pub(crate) fn bytes_in_use(&self) -> usize {
        self.budget.bytes_in_use()
    }
}

/// One reader that waits.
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

/// Ties `room` to `batches`, which are sent and dropped together: it is free again when their bytes
/// are gone. What they do not need is free at once.
pub(crate) fn hold(mut room: OwnedSemaphorePermit, batches: &mut Vec<StampedBatch>) {
    // A batch may be larger than its room, if its topic allowed more when it was written.
    shrink(
        &mut room,
        batches.iter().map(StampedBatch::size_bytes).sum(),
    );
    if let Some(last) = batches.pop() {
        batches.push(last.with_companion(room));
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
        let room = AnswerRoom::new(MAX);
        let mut answer = batches(10_000);
        hold(room.take(None, MAX / 2).unwrap(), &mut answer);
        assert_eq!(answer, batches(10_000));
        let size_bytes: usize = answer.iter().map(StampedBatch::size_bytes).sum();
        assert_eq!(room.bytes_in_use(), size_bytes.next_multiple_of(64));
        let on_its_way = answer.remove(1).body().slice(9_000..);
        drop(answer);
        assert!(room.bytes_in_use() > 20_000);
        drop(on_its_way);
        assert_eq!(room.bytes_in_use(), 0);
    }

    #[test]
    fn the_last_half_is_given_out_batch_by_batch() {
        let room = AnswerRoom::new(MAX);
        assert_eq!(room.share_bytes(), MAX / 2);
        let _held = room.take(None, MAX / 2).unwrap();
        assert_eq!(room.share_bytes(), 0);
        assert!(room.take(None, MAX / 4).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn who_waits_is_known_and_gets_the_room_before_those_who_come_later() {
        let room = AnswerRoom::new(MAX);
        let held = room.take(None, MAX).unwrap();
        assert!(room.is_wanted().now_or_never().is_none());
        let mut first = Box::pin(room.wait(MAX / 2));
        assert!(futures::poll!(&mut first).is_pending());
        assert!(
            room.is_wanted().now_or_never().is_none(),
            "not for a moment"
        );
        room.is_wanted().await;
        drop(held);
        assert!(room.take(None, MAX).is_none());
        let first = first.await;
        assert!(room.is_wanted().now_or_never().is_none());
        assert!(room.take(Some(first), MAX / 2).is_some());
    }
}
