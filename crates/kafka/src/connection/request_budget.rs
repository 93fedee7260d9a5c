//! The memory budget for the requests in progress on all connections of a gateway.
//!
//! Small, ordinary and large requests have separate budgets, so that larger requests never delay
//! smaller ones. For example, heartbeats are still processed while an overloaded node blocks its
//! producers.

use std::sync::Arc;

use floe_kafka_codec::ApiKey;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::GatewayLimits;

/// The maximum size of a request that uses the memory budget for small requests. A Produce request never uses
/// that budget, because a Produce request may wait for a long time.
pub(crate) const SMALL_BYTES_MAX: usize = 16 << 10;

/// The three budgets. Clones share them.
#[derive(Clone)]
pub(crate) struct RequestBudget {
    small: Arc<Semaphore>,
    ordinary: Arc<Semaphore>,
    large: Arc<Semaphore>,
    ordinary_bytes_max: usize,
    /// The size of `large`. A larger request takes all of it.
    large_bytes_max: usize,
}

impl RequestBudget {
    pub(crate) fn new(limits: &GatewayLimits) -> Self {
        Self {
            small: Arc::new(Semaphore::new(limits.small_in_progress_bytes_max)),
            ordinary: Arc::new(Semaphore::new(limits.in_progress_bytes_max)),
            large: Arc::new(Semaphore::new(limits.large_in_progress_bytes_max)),
            ordinary_bytes_max: limits.first_frame_bytes_max,
            large_bytes_max: limits.large_in_progress_bytes_max,
        }
    }

    /// Creates the private budget of an unauthenticated connection, which fits exactly one frame.
    pub(crate) fn for_unauthenticated(limits: &GatewayLimits) -> Self {
        let all = Arc::new(Semaphore::new(limits.login_frame_bytes_max));
        Self {
            small: Arc::clone(&all),
            ordinary: Arc::clone(&all),
            large: all,
            ordinary_bytes_max: limits.login_frame_bytes_max,
            large_bytes_max: limits.login_frame_bytes_max,
        }
    }

    /// Returns the unused bytes of the memory budget for ordinary requests, which includes all but the largest
    /// Produce requests.
    pub(crate) fn free_bytes(&self) -> usize {
        self.ordinary.available_permits()
    }

    /// Waits until `size` bytes of the memory budget are free, and reserves them for a request frame. `begun`
    /// holds the first bytes of the frame, which identify the request's API.
    pub(crate) async fn acquire(&self, size: usize, begun: &[u8]) -> OwnedSemaphorePermit {
        let budget = match size {
            ..=SMALL_BYTES_MAX if !is_produce(begun) => &self.small,
            _ if size <= self.ordinary_bytes_max => &self.ordinary,
            _ => &self.large,
        };
        let permits = u32::try_from(size.min(self.large_bytes_max)).unwrap_or(u32::MAX);
        let acquired = Arc::clone(budget).acquire_many_owned(permits).await;
        acquired.expect("the budget's semaphore is never closed")
    }
}

/// Whether a frame that starts with these bytes is a Produce request.
pub(crate) fn is_produce(begun: &[u8]) -> bool {
    begun.starts_with(&ApiKey::Produce.number().to_be_bytes())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn small_requests_pass_while_those_with_records_wait() {
        let limits = GatewayLimits::default();
        let budget = RequestBudget::new(&limits);
        let produce = ApiKey::Produce.number().to_be_bytes();
        let heartbeat = ApiKey::Heartbeat.number().to_be_bytes();
        let is_free = |size, begun| budget.acquire(size, begun).now_or_never().is_some();

        let _large = budget.acquire(limits.frame_bytes_max, &produce).await;
        let _ordinary = budget
            .ordinary
            .acquire_many(u32::try_from(limits.in_progress_bytes_max).unwrap())
            .await;
        assert!(!is_free(limits.frame_bytes_max, &produce));
        assert!(!is_free(limits.first_frame_bytes_max, &produce));
        assert!(!is_free(100, &produce));
        assert!(!is_free(SMALL_BYTES_MAX + 1, &heartbeat));
        assert!(is_free(SMALL_BYTES_MAX, &heartbeat));
    }

    #[tokio::test]
    async fn a_request_above_a_lowered_budget_is_processed_alone() {
        let limits = GatewayLimits {
            large_in_progress_bytes_max: 16 << 20,
            ..GatewayLimits::default()
        };
        let budget = RequestBudget::new(&limits);
        let produce = ApiKey::Produce.number().to_be_bytes();
        let largest = budget.acquire(limits.frame_bytes_max, &produce).await;
        assert!(budget.acquire(3 << 20, &produce).now_or_never().is_none());
        drop(largest);
        assert!(budget.acquire(3 << 20, &produce).now_or_never().is_some());
    }
}
