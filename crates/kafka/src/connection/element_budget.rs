//! Limits the array elements of the requests that a gateway handles at the same time.
//!
//! An element can have one byte in a request, and take hundreds in its decoded form, its handler and its response. The
//! budgets for frames do not cover that.
//!
//! Invariants:
//! - No request has more elements than fit the whole budget.
//! - A request that waits for the budget holds only its frame.

use floe_kafka_codec::ApiKey;
use tokio::sync::{Semaphore, SemaphorePermit};

/// A request up to this cost is not counted, so that wide requests never delay ordinary ones.
const FREE_COST_MAX: usize = 1 << 10;

pub(crate) struct ElementBudget {
    permits: Semaphore,
    cost_max: usize,
}

/// What one request holds of the budget.
pub(crate) struct ElementShare<'a> {
    budget: &'a ElementBudget,
    wanted: u32,
    permit: Option<SemaphorePermit<'a>>,
}

impl ElementBudget {
    pub(crate) fn new(elements_max: usize) -> Self {
        Self {
            permits: Semaphore::new(elements_max),
            cost_max: elements_max,
        }
    }

    /// The most elements that one request may have.
    pub(crate) fn elements_max(&self, api: ApiKey) -> usize {
        self.cost_max / element_cost(api).max(1)
    }

    pub(crate) fn share(&self) -> ElementShare<'_> {
        ElementShare {
            budget: self,
            wanted: 0,
            permit: None,
        }
    }
}

impl ElementShare<'_> {
    /// Reserves the elements of a request. If that fails, the caller must drop the decoded request and [wait](Self::wait).
    pub(crate) fn try_reserve(&mut self, api: ApiKey, elements: usize) -> bool {
        let cost = elements * element_cost(api);
        if cost <= FREE_COST_MAX || self.permit.is_some() {
            return true;
        }

        self.wanted = u32::try_from(cost).unwrap_or(u32::MAX);
        self.permit = self.budget.permits.try_acquire_many(self.wanted).ok();
        self.permit.is_some()
    }

    pub(crate) async fn wait(&mut self) {
        // The semaphore is never closed.
        self.permit = self.budget.permits.acquire_many(self.wanted).await.ok();
    }
}

fn element_cost(api: ApiKey) -> usize {
    match api {
        // The response lists dozens of settings for each name.
        ApiKey::DescribeConfigs | ApiKey::CreateTopics => 8,
        // The handler has a large future for each element.
        ApiKey::ListOffsets
        | ApiKey::DeleteRecords
        | ApiKey::DeleteTopics
        | ApiKey::ElectLeaders => 8,
        // These wait for records or for other members, so they must neither hold the budget nor wait for it.
        ApiKey::Fetch
        | ApiKey::ShareFetch
        | ApiKey::JoinGroup
        | ApiKey::SyncGroup
        | ApiKey::ConsumerGroupHeartbeat
        | ApiKey::ShareGroupHeartbeat => 0,
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_wide_request_waits_for_another_one_while_ordinary_ones_pass() {
        let budget = ElementBudget::new(80_000);
        let mut first = budget.share();
        let widest = budget.elements_max(ApiKey::DescribeConfigs);
        assert!(first.try_reserve(ApiKey::DescribeConfigs, widest));

        assert!(budget.share().try_reserve(ApiKey::Metadata, FREE_COST_MAX));
        assert!(budget.share().try_reserve(ApiKey::Fetch, 80_000));

        let mut second = budget.share();
        assert!(!second.try_reserve(ApiKey::Metadata, 80_000));
        assert!(second.wait().now_or_never().is_none());

        drop(first);
        assert!(second.wait().now_or_never().is_some());
        assert!(second.try_reserve(ApiKey::Metadata, 80_000));
        assert!(!budget.share().try_reserve(ApiKey::Metadata, 2_000));
    }
}
