//! Accounts for the memory that each connection's produce requests hold until their batches have an outcome.
//!
//! A connection is not read while its request waits for memory, so TCP slows the producer down and nothing is refused.
//!
//! Invariants:
//! - The admitted requests of all connections fit the node's budget. Each connection has at most one more.
//! - A connection that holds more than is still free waits for its own requests first. So the connections of a slow
//!   partition cannot take all of the memory, and others are not held up.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::sync::{Notify, OwnedSemaphorePermit};

/// The produce requests of one connection that are in the node's memory.
#[derive(Debug, Default)]
pub struct ProducerAccount {
    held_bytes: AtomicUsize,
    released: Notify,
    resends_in_order: AtomicBool,
}

/// The memory that one produce request has reserved from the node's budget. Dropping this value releases the memory.
pub(crate) struct ProduceMemory {
    // This field must be dropped before `charge`. Dropping `charge` wakes the connection, which must then find the
    // memory already released.
    _permit: OwnedSemaphorePermit,
    charge: Charge,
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

impl ProduceMemory {
    /// See [`ProducerAccount::set_resends_in_order`].
    pub(super) fn client_resends_in_order(&self) -> bool {
        self.charge.account.resends_in_order.load(Ordering::Relaxed)
    }
}

impl ProducerAccount {
    /// Declares whether the client never resends a batch while an earlier one is outstanding elsewhere (ADR 11).
    pub fn set_resends_in_order(&self, in_order: bool) {
        self.resends_in_order.store(in_order, Ordering::Relaxed);
    }

    /// Waits until the produce requests of this connection hold at most as much memory as is still free for other
    /// connections.
    pub(crate) async fn wait_for_own_requests(&self, free_bytes: impl Fn() -> usize) {
        while self.held_bytes.load(Ordering::Acquire) > free_bytes() {
            self.released.notified().await;
        }
    }

    /// Counts a request's share of the node's budget as held by this connection.
    pub(crate) fn charge(
        self: &Arc<Self>,
        permit: OwnedSemaphorePermit,
        size_bytes: usize,
    ) -> ProduceMemory {
        self.held_bytes.fetch_add(size_bytes, Ordering::AcqRel);
        ProduceMemory {
            _permit: permit,
            charge: Charge {
                account: Arc::clone(self),
                size_bytes,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn a_connection_whose_requests_are_stuck_leaves_memory_to_others() {
        let budget = Arc::new(Semaphore::new(64));
        let free_bytes = || budget.available_permits();
        let take = |account: &Arc<ProducerAccount>| {
            account.wait_for_own_requests(free_bytes).now_or_never()?;
            Some(account.charge(Arc::clone(&budget).try_acquire_owned().ok()?, 1))
        };
        let [stuck, other] = [(); 2].map(|()| Arc::new(ProducerAccount::default()));
        let mut held: Vec<_> = std::iter::from_fn(|| take(&stuck)).collect();
        assert_eq!(held.len(), 33);
        assert!(take(&other).is_some());

        let mut next = std::pin::pin!(stuck.wait_for_own_requests(free_bytes));
        assert!(futures::poll!(&mut next).is_pending());
        held.pop();
        assert!(futures::poll!(&mut next).is_ready());
    }
}
