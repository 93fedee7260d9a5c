//! Implements `flush`, which waits until every record enqueued so far has an outcome.

use super::ProducerCore;

/// A flush in progress. While it exists, batches are sent without lingering.
pub(super) struct FlushGuard<'a> {
    shared: &'a ProducerCore,
    upto: u64,
}

impl<'a> FlushGuard<'a> {
    pub(super) fn start(shared: &'a ProducerCore) -> Self {
        let mut buffers = shared.buffers.lock();
        buffers.flushes += 1;
        let upto = buffers.close_batches();
        drop(buffers);
        shared.wake.notify_one();
        Self { shared, upto }
    }

    pub(super) async fn finish(self) {
        loop {
            let settled = self.shared.settled.notified();
            tokio::pin!(settled);
            settled.as_mut().enable();
            if self.shared.buffers.lock().is_settled_below(self.upto) {
                return;
            }
            settled.await;
        }
    }
}

impl Drop for FlushGuard<'_> {
    fn drop(&mut self) {
        self.shared.buffers.lock().flushes -= 1;
    }
}
