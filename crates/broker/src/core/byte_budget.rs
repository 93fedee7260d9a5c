//! A limit on the memory that a node uses for one purpose, such as produce requests or fetch responses.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The bytes that one semaphore permit stands for. Counting in larger units lets a large limit fit a
/// semaphore.
const BYTES_PER_PERMIT: usize = 64;

/// A limit on memory, from which requests reserve bytes. A request for more than the whole limit reserves the whole
/// limit.
pub(crate) struct ByteBudget {
    permits: Arc<Semaphore>,
    permits_max: usize,
}

impl ByteBudget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let permits_max = bytes_max.div_ceil(BYTES_PER_PERMIT).min(u32::MAX as usize);
        Self {
            permits: Arc::new(Semaphore::new(permits_max)),
            permits_max,
        }
    }

    /// Reserves `bytes`, or returns `None` if they are not free now.
    pub(crate) fn take(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.permits)
            .try_acquire_many_owned(self.wanted(bytes))
            .ok()
    }

    /// Waits until `bytes` are free and reserves them. Waiters are served in order of arrival.
    pub(crate) async fn wait(&self, bytes: usize) -> OwnedSemaphorePermit {
        let permits = Arc::clone(&self.permits);
        let taken = permits.acquire_many_owned(self.wanted(bytes)).await;
        taken.expect("the semaphore is never closed")
    }

    /// Whether `taken` has at least the permits that a request for `bytes` would get.
    pub(crate) fn covers(&self, taken: &OwnedSemaphorePermit, bytes: usize) -> bool {
        taken.num_permits() >= self.wanted(bytes) as usize
    }

    pub(crate) fn bytes_max(&self) -> usize {
        self.permits_max * BYTES_PER_PERMIT
    }

    pub(crate) fn bytes_in_use(&self) -> usize {
        (self.permits_max - self.permits.available_permits()) * BYTES_PER_PERMIT
    }

    fn wanted(&self, bytes: usize) -> u32 {
        let wanted = bytes.div_ceil(BYTES_PER_PERMIT).clamp(1, self.permits_max);
        u32::try_from(wanted).expect("the budget has at most 2^32 permits")
    }
}

/// Releases the part of a reservation that exceeds `bytes`.
pub(crate) fn shrink(taken: &mut OwnedSemaphorePermit, bytes: usize) {
    let needed = bytes.div_ceil(BYTES_PER_PERMIT);
    drop(taken.split(taken.num_permits().saturating_sub(needed)));
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_full_budget_refuses_until_bytes_come_back() {
        let budget = ByteBudget::new(1024);
        let mut held = budget.take(1000).unwrap();
        assert!(budget.take(64).is_none());
        assert_eq!(budget.bytes_in_use(), 1024);
        shrink(&mut held, 900);
        assert!(budget.take(64).is_some());
        drop(held);
        let all = budget.take(1 << 40).unwrap();
        assert_eq!(budget.bytes_in_use(), 1024, "a huge one takes all");
        assert!(budget.covers(&all, 1 << 40));
    }
}
