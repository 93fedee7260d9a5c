//! Limits the array elements of the requests that a gateway handles at the same time.
//!
//! An element can have one byte in a request, and take hundreds in its decoded form, its handler and its response. The
//! budgets for frames do not cover that.
//!
//! Invariants:
//! - No request has more elements than fit its whole pool.
//! - A request that waits for its pool holds only its frame.
//! - Fetches and membership requests can wait for long, so each kind has its own pool.
//! - Produce requests use no pool, in which one stalled producer could block the others. Their size limits their elements.

use floe_kafka_codec::ApiKey;
use tokio::sync::{Semaphore, SemaphorePermit};

/// A request up to this cost is not counted, so that wide requests never delay ordinary ones.
const FREE_COST_MAX: usize = 1 << 10;
/// A batch has more than 64 bytes, and needs at most two elements: its topic and its partition.
const PRODUCE_BYTES_PER_ELEMENT: usize = 32;
/// A few partitions without a batch get an error each, instead of closing the connection.
const PRODUCE_SPARE_ELEMENTS: usize = 64;

pub(crate) struct ElementBudget {
    ordinary: Pool,
    fetches: Pool,
    membership: Pool,
}

struct Pool {
    permits: Semaphore,
    cost_max: usize,
}

/// What one request holds of the budget.
pub(crate) struct ElementShare<'a> {
    pool: &'a Pool,
    element_cost: usize,
    wanted: u32,
    permit: Option<SemaphorePermit<'a>>,
}

impl ElementBudget {
    pub(crate) fn new(elements_max: usize) -> Self {
        let pool = |cost_max| Pool {
            permits: Semaphore::new(cost_max),
            cost_max,
        };

        Self {
            ordinary: pool(elements_max),
            fetches: pool(elements_max),
            // Even a quarter is more partitions than a coordinator's default budget holds.
            membership: pool(elements_max / 4),
        }
    }

    /// The most elements that any request of an API may have.
    pub(crate) fn elements_max(&self, api: ApiKey) -> usize {
        self.pool(api).cost_max / element_cost(api)
    }

    /// The most elements that a request of this size may have.
    pub(crate) fn request_elements_max(&self, api: ApiKey, size_bytes: usize) -> usize {
        let of_api = self.elements_max(api);
        if api != ApiKey::Produce {
            return of_api;
        }

        of_api.min(PRODUCE_SPARE_ELEMENTS + size_bytes / PRODUCE_BYTES_PER_ELEMENT)
    }

    pub(crate) fn share(&self, api: ApiKey) -> ElementShare<'_> {
        ElementShare {
            pool: self.pool(api),
            element_cost: element_cost(api),
            wanted: 0,
            permit: None,
        }
    }

    fn pool(&self, api: ApiKey) -> &Pool {
        match api {
            ApiKey::Fetch | ApiKey::ShareFetch => &self.fetches,
            ApiKey::JoinGroup
            | ApiKey::SyncGroup
            | ApiKey::ConsumerGroupHeartbeat
            | ApiKey::ShareGroupHeartbeat => &self.membership,
            _ => &self.ordinary,
        }
    }
}

impl ElementShare<'_> {
    /// Reserves the elements of a request. If that fails, the caller must drop the decoded request and [wait](Self::wait).
    pub(crate) fn try_reserve(&mut self, elements: usize) -> bool {
        let cost = elements * self.element_cost;
        if cost <= FREE_COST_MAX || self.permit.is_some() {
            return true;
        }

        self.wanted = u32::try_from(cost).unwrap_or(u32::MAX);
        self.permit = self.pool.permits.try_acquire_many(self.wanted).ok();
        self.permit.is_some()
    }

    pub(crate) async fn wait(&mut self) {
        // The semaphore is never closed.
        self.permit = self.pool.permits.acquire_many(self.wanted).await.ok();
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
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_wide_request_waits_for_another_one_of_its_kind_while_all_others_pass() {
        let kinds = [ApiKey::DescribeConfigs, ApiKey::SyncGroup, ApiKey::Fetch];
        let budget = ElementBudget::new(80_000);

        for api in kinds {
            let widest = budget.elements_max(api);
            let mut first = budget.share(api);
            assert!(first.try_reserve(widest));

            assert!(budget.share(api).try_reserve(FREE_COST_MAX / 8));
            assert!(budget.share(ApiKey::Metadata).try_reserve(FREE_COST_MAX));
            for other in kinds {
                assert_eq!(budget.share(other).try_reserve(2_000), other != api);
            }

            let mut second = budget.share(api);
            assert!(!second.try_reserve(widest));
            assert!(second.wait().now_or_never().is_none());

            drop(first);
            assert!(second.wait().now_or_never().is_some());
            assert!(second.try_reserve(widest));
            assert!(!budget.share(api).try_reserve(2_000));
        }
    }
}
