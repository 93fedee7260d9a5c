//! Admits produce requests into the node's memory for them, and makes producers wait when it is used up.
//!
//! A connection is not read while its request waits here, so TCP slows the producer down and nothing is refused.
//!
//! Invariants:
//! - The admitted requests of all connections fit the node's budget. Each connection has at most one more.
//! - A connection that holds more than is still free waits for its own requests first. So the connections of a slow
//!   partition cannot take all of the memory, and others are not held up.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Notify, OwnedSemaphorePermit};

use super::byte_budget::ByteBudget;

/// The produce requests of one connection that are in the node's memory.
#[derive(Default)]
pub struct ProducerAccount {
    held_bytes: AtomicUsize,
    released: Notify,
}

/// One request's share of the node's memory, which is released when this is dropped.
pub(crate) struct ProduceMemory {
    // Dropped first, so that the connection that is woken finds the memory free.
    _permit: OwnedSemaphorePermit,
    _charge: Option<Charge>,
}

struct Charge {
    account: Arc<ProducerAccount>,
    size_bytes: usize,
}

impl Drop for Charge {
    fn drop(&mut self) {
        let account = &self.account;
        account
            .held_bytes
            .fetch_sub(self.size_bytes, Ordering::AcqRel);
        account.released.notify_one();
    }
}

impl From<OwnedSemaphorePermit> for ProduceMemory {
    fn from(permit: OwnedSemaphorePermit) -> Self {
        Self {
            _permit: permit,
            _charge: None,
        }
    }
}

impl ProducerAccount {
    /// Waits until `size_bytes` more may be held, and takes them from `budget`. `free_elsewhere_bytes` is what is
    /// left of other memory that these requests share with those of other connections.
    pub(crate) async fn take(
        self: &Arc<Self>,
        budget: &ByteBudget,
        size_bytes: usize,
        free_elsewhere_bytes: impl Fn() -> usize,
    ) -> ProduceMemory {
        let free_bytes =
            || (budget.bytes_max() - budget.bytes_in_use()).min(free_elsewhere_bytes());
        while self.held_bytes.load(Ordering::Acquire) > free_bytes() {
            self.released.notified().await;
        }
        let permit = match budget.take(size_bytes) {
            Some(permit) => permit,
            None => budget.wait(size_bytes).await,
        };
        self.held_bytes.fetch_add(size_bytes, Ordering::AcqRel);
        ProduceMemory {
            _permit: permit,
            _charge: Some(Charge {
                account: Arc::clone(self),
                size_bytes,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_connection_whose_requests_are_stuck_leaves_memory_to_others() {
        let budget = ByteBudget::new(64 << 10);
        let [stuck, other] = [(); 2].map(|()| Arc::new(ProducerAccount::default()));
        let unlimited = || usize::MAX;
        let take = || stuck.take(&budget, 1 << 10, unlimited).now_or_never();
        let mut held: Vec<_> = std::iter::from_fn(take).collect();
        assert_eq!(held.len(), 33);
        assert!(
            other
                .take(&budget, 8 << 10, unlimited)
                .now_or_never()
                .is_some()
        );

        let mut next = std::pin::pin!(stuck.take(&budget, 1 << 10, unlimited));
        assert!(futures::poll!(&mut next).is_pending());
        held.pop();
        assert!(futures::poll!(&mut next).is_ready());
    }
}
